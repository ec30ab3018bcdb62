"""Chooses the slot in which a stage continues. Pure.

A topic of the platform is identified by its cluster, so any node may continue its slot. The broker's epochs show
whether a position belongs to another copy of the topic; then the stage forks the slot where the two copies diverge.

For other sources the epochs of the home identify the writer. Where the evidence is ambiguous, the user decides.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from headworks.connector_api.claims import Claim, Slot
from headworks.model.stage.positions import Position, topic_id
from headworks.stage.positions.writer import BrokerEpoch, SourceTopic, Writer


class Choice(NamedTuple):
    """Continue `slot`, or start a new one if it is None."""

    slot: Slot | None = None
    fork_at: Mapping[int, Position] | None = None  # leave `slot` to its writer, and start a new one at these positions
    warning: str = ""
    question: str = ""  # the reason why only the user can decide whether `slot` applies


def choose(writer: Writer, slots: Sequence[Slot], default_key: str, held: Slot | None = None) -> Choice:
    """`held`: the slot that this process has used so far, with the positions that it wrote."""
    own = writer.claim
    claimed = [slot for slot in slots if slot.claim_text and slot.claim.target == own.target]
    claimed = [slot for slot in claimed if slot.claim.table == own.table]
    claimed.sort(key=lambda slot: (_latest_shared_epoch(writer, slot.claim), slot.claim.generation), reverse=True)
    unclaimed = max(
        (slot for slot in slots if not slot.claim_text and _may_be_of_source(writer, slot)),
        key=lambda slot: (slot.key == default_key, sum(position.offset for position in slot.positions.values())),
        default=None,
    )
    if writer.reach != "platform":
        return _for_home(writer, claimed, held) or _for_newcomer(writer, claimed, unclaimed)
    related = [slot for slot in claimed if slot.claim.location == own.location]
    is_foreign = (
        bool(related and writer.epochs and related[0].claim.epoch)
        and _latest_shared_epoch(writer, related[0].claim) < 0
    )
    if unclaimed is not None and (not related or (is_foreign and unclaimed.key == default_key)):
        return check_history(writer, unclaimed)
    if is_foreign and len(related) > 1:
        return _fork_at_copy(writer, related[0])
    return check_history(writer, related[0], is_running=held is not None) if related else Choice()


def _latest_shared_epoch(writer: Writer, claim: Claim) -> int:
    """The index of the latest epoch that a claim shares with the writer; -1 if there is none."""
    return next((writer.epochs.index(epoch) for epoch in (claim.epoch, claim.origin) if epoch in writer.epochs), -1)


def _may_be_of_source(writer: Writer, slot: Slot) -> bool:
    if writer.topic is not None:
        return bool(positions_in(writer.topic, slot.positions))
    return bool(slot.positions) and writer.home.legacy_change != "table"


def positions_in(topic: SourceTopic, positions: Mapping[int, Position]) -> dict[int, Position]:
    """Those of the positions that refer to this topic."""
    return {
        number: position
        for number, position in positions.items()
        if topic_id(position.note) == topic.id and number in topic.ends
    }


# --- topics of the platform


def check_history(writer: Writer, slot: Slot, *, is_running: bool = False) -> Choice:
    """Continue the slot if the source topic has the records that its positions count; otherwise fork it."""
    topic, claim = writer.topic, slot.claim
    if topic is None or not topic.epochs or claim.epoch == writer.claim.epoch:
        return Choice(slot)
    boundary = _epoch_after(claim, topic.epochs)
    if boundary is None:
        return _fork_at_copy(writer, slot) if claim.epoch else Choice(slot)
    common = dict.fromkeys(topic.ends, 0) | dict(enumerate(boundary.ends))
    positions = positions_in(topic, slot.positions)
    if not boundary.ends or all(position.offset <= common[number] for number, position in positions.items()):
        return Choice(slot)
    is_current = bool(claim.epoch) and (is_running or boundary.restore != claim.restore)
    if not is_current and any(offset > common.get(number, 0) for number, offset in topic.copied.items()):
        return Choice(slot)  # a version without claims has delivered from this log since
    clamped = {
        number: position if position.offset <= common[number] else Position(common[number], topic.id)
        for number, position in positions.items()
    }
    backlog = sum(common[number] - position.offset for number, position in clamped.items())
    warning = f"the source was restored or cloned; if the original still runs, up to {backlog:,} records arrive twice"
    return Choice(slot, clamped, warning if backlog else "")


def count_diverged(writer: Writer, choice: Choice) -> int:
    """An upper bound of the records that the target received from another history of the source topic.

    The position of an upstream stage is restored or cloned with the topic, so that stage may write them again. They
    cannot be skipped by count: their order and offsets may differ, and new records may be among them.
    """
    topic, slot = writer.topic, choice.slot
    if topic is None or slot is None or not topic.epochs:
        return 0
    positions = positions_in(topic, slot.positions)
    if choice.fork_at is not None:
        resumed = {number: position.offset for number, position in choice.fork_at.items()} or topic.copied
        return sum(max(0, position.offset - resumed.get(number, 0)) for number, position in positions.items())
    if not positions and slot.claim.restore != writer.claim.restore:  # of a topic that is newer than the backup
        return sum(position.offset for position in slot.positions.values())
    return 0


def _epoch_after(claim: Claim, epochs: Sequence[BrokerEpoch]) -> BrokerEpoch | None:
    """The first epoch whose records the claim's writer cannot have read; None if that is unknown."""
    if not claim.epoch:
        return next((epoch for epoch in epochs if epoch.restore and epoch.restore == epochs[-1].restore), None)
    shared = [index for index, epoch in enumerate(epochs) if epoch.id == claim.epoch]
    shared = shared or [index for index, epoch in enumerate(epochs) if epoch.restore == claim.restore]
    if shared:
        return next(iter(epochs[shared[-1] + 1 :]), None)
    return None if claim.restore else epochs[0]  # the backup predates epochs


def _fork_at_copy(writer: Writer, slot: Slot) -> Choice:
    """A slot without positions continues at the consumer group in the source, which never skips a record."""
    topic = writer.topic
    assert topic is not None
    uncertain = sum(
        max(0, min(position.offset, topic.ends[number]) - topic.copied.get(number, topic.starts[number]))
        for number, position in positions_in(topic, slot.positions).items()
    )
    warning = f"another copy of this home has written to the target; up to {uncertain:,} records may arrive twice"
    return Choice(slot, {}, warning if uncertain else "")


# --- tables and external clusters


def _for_home(writer: Writer, claimed: Sequence[Slot], held: Slot | None) -> Choice | None:
    """Choose among the slots of this home, its copies and its cluster; None if there are none."""
    own = writer.claim
    related = [
        slot for slot in claimed if _latest_shared_epoch(writer, slot.claim) >= 0 or _is_shared(writer, slot.claim)
    ]
    for slot in related:
        claim = slot.claim
        if claim.by == own.by and (claim.address == own.address or claim.location == own.location):
            return _check_copy(writer, slot, held)
    if not related or writer.topic is not None:
        return None
    changed = "database" if related[0].claim.by == own.by else "`by` column"
    return Choice(related[0], question=f"it was stored for another {changed}")


def _is_shared(writer: Writer, claim: Claim) -> bool:
    """Whether the slot is this stage's although its claim has none of this home's epochs."""
    own, home = writer.claim, writer.home
    if not (claim.epoch and own.epoch):  # without a system process, only the source identifies the writer
        return _is_same_source(writer, claim)
    if not home.is_clustered or claim.platform != own.platform:
        return False
    if home.placement != "chosen":
        return writer.reach == "network" and claim.location == own.location
    if writer.reach == "file":
        return _is_same_source(writer, claim)
    return claim.location == own.location or (writer.reach == "network" and claim.address == own.address)


def _is_same_source(writer: Writer, claim: Claim) -> bool:
    own = writer.claim
    is_same_machine = (claim.machine, claim.host) == (own.machine, own.host)
    return claim.location == own.location and (writer.reach == "network" or is_same_machine)


def _check_copy(writer: Writer, slot: Slot, held: Slot | None) -> Choice:
    """A local database may have been restored or cloned together with the home."""
    own, claim = writer.claim, slot.claim
    if writer.reach == "network" or _is_shared(writer, claim):
        return Choice(slot)
    is_known = claim.epoch in writer.epochs
    if held is not None and not is_known:
        return Choice(slot, held.positions, "a copy of this home writes to the target too; rows may arrive twice")
    is_restored = bool(own.restore) and claim.restore != own.restore
    if not is_known and not is_restored:
        return Choice(slot, question="another copy of this home has used it")
    if own.table and not own.by:  # change capture detects a restored database itself
        return Choice(slot)
    if is_restored or (claim.machine != own.machine and any(position.offset for position in slot.positions.values())):
        warning = (
            f"this home was {'restored' if is_restored else 'moved or cloned'}; if {own.table} was copied with it, "
            f"new rows before position {offsets_text(slot)} are skipped until you run `hw stage replay`; "
            "otherwise no rows are skipped, and a replay would only add duplicates"
        )
        return Choice(slot, warning=warning)
    return Choice(slot)


def _for_newcomer(writer: Writer, claimed: Sequence[Slot], unclaimed: Slot | None) -> Choice:
    own, home = writer.claim, writer.home
    if unclaimed is not None:
        has_moved = home.legacy_change is None and home.is_clustered and writer.reach == "network"
        if writer.topic is not None or not own.epoch or home.legacy_change == "none" or has_moved:
            return Choice(unclaimed)
        return Choice(unclaimed, question="an earlier version stored it without its writer and source")
    for slot in claimed:
        claim = slot.claim
        may_have_moved = home.is_clustered and home.placement == "chosen" and claim.platform == own.platform
        if _is_same_source(writer, claim) or (may_have_moved and claim.address == own.address):
            return Choice(slot, question="another home stored it, possibly for the same source")
        if claim.adopted and home.legacy_change in ("none", "address") and writer.topic is None:
            return Choice(
                slot, question="an earlier version shared it with another home, so both may have skipped rows"
            )
    return Choice()


def first_key(writer: Writer, choice: Choice, slots: Iterable[Slot]) -> str:
    """The key by which the writer was known before it took this slot; empty if it is new or a clone."""
    own, slot = writer.claim, choice.slot
    if slot is not None and choice.fork_at is None:
        return slot.claim.first_key
    if slot is not None and own.restore and slot.claim.restore != own.restore:
        return slot.claim.first_key or slot.key
    earlier = (slot for slot in slots if writer.reach != "platform" and slot.claim.epoch in writer.epochs)
    return next((slot.claim.first_key or slot.key for slot in earlier), "")


def offsets_text(slot: Slot) -> str:
    """The offsets of the first partitions, for messages."""
    offsets = [str(position.offset) for _, position in sorted(slot.positions.items())]
    return ", ".join(offsets[:3] or ["0"]) + (", …" if offsets[3:] else "")
