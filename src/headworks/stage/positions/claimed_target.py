"""A target that finds and claims its slot whenever it is opened, and then delegates to the connector's target."""

import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from pkgutil import resolve_name
from typing import Any, Literal

from msgspec.structs import replace

from headworks.connector_api.claims import TAG, Claim, Slot, SlotStore, digest, position_marker
from headworks.connector_api.registry import SOURCES, TARGETS
from headworks.errors import Conflict, Unavailable
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position, topic_id
from headworks.names import short
from headworks.stage import memory
from headworks.stage.interface import Target
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.stage.kafka.topics import RENEW_S
from headworks.stage.positions.choice import (
    Choice,
    check_history,
    choose,
    count_diverged,
    first_key,
    offsets_text,
    positions_in,
)
from headworks.stage.positions.topic_slots import committed_positions
from headworks.stage.positions.writer import Writer, WriterProbe, fetch_home
from headworks.stage.route import Route
from headworks.streams.client.interface import END
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import Topics

ATTEMPTS_MAX = 5  # to claim a slot while other writers claim it too
log = logging.getLogger("headworks")


class FirstStart:
    """Tells a first start from a position that has vanished, by what the home remembers (`stage/memory.py`).

    A source that was recreated or replaced is a first start; a new target is one too.
    """

    def __init__(self, route: Route) -> None:
        self._route = route
        self._key = self._table = ""  # the key is empty once the position is remembered

    def opened(
        self, source: str, positions: Mapping[int, Position], claim: Claim | None = None, *, is_fork: bool = False
    ) -> None:
        """Report an incident if there are no positions although there were some. `claim` identifies a table."""
        route = self._route
        if not SOURCES[route.source.kind].replayable:
            return
        key = position_marker(route.target_group, source)
        self._table = digest(claim.table, claim.by, claim.location) if claim and not route.source.in_kafka else ""
        if not (positions or is_fork) and (before := memory.recall(key)) and self._has_vanished(source, before):
            effect = "skipped" if route.spec.start == "newest" else "delivered again"
            route.report(
                f"the position in {source} for {route.target.shown} has vanished, so the stage starts over; "
                f"records may be {effect}"
            )
        self._key = key
        self.stored(positions)

    def _has_vanished(self, source: str, before: str) -> bool:
        """A topic has a copy of the position, from which the stage can continue."""
        route = self._route
        if not route.source.in_kafka:
            return before == self._table
        with route.client(route.source) as client:
            has_copy = any(topic == source for topic, _ in client.committed(route.source_group))
            return not has_copy and before == f"topic {id_of(client, source)[0]}"

    def stored(self, positions: Mapping[int, Position]) -> None:
        """The target has these positions."""
        if self._key and positions:
            note = next(iter(positions.values())).note
            memory.remember(self._key, self._table or f"topic {topic_id(note)}")
            self._key = ""


class ClaimedTarget:
    """`Target` with a claim. Positions within the source's own cluster need no claim: they share its history."""

    def __init__(
        self, route: Route, create: Callable[[Route], Target], home: Callable[[], StageHome] = fetch_home
    ) -> None:
        self._route, self._create, self._probe = route, create, WriterProbe(route, home)
        self._key, self._target = route.target_group, create(route)
        slots = "" if route.same_cluster else TARGETS[route.target.kind].scheme.slots
        self._slots: SlotStore | None = resolve_name(slots)(route) if slots else None
        self._claim_text, self._renewed_at = "", 0.0
        self._first_start = FirstStart(route)
        self._held: Slot | None = None
        self._unverified: Slot | None = None  # claimed, but its previous writer is not fenced yet
        self.writer_name = self._key  # unique among the writers of the target, once it is open
        self.on_question: Literal["wait", "continue", "fork"] = "wait"

    def __getattr__(self, name: str) -> Any:
        return getattr(self._target, name)

    @property
    def written(self) -> dict[int, Position]:
        """Read-only, because an assignment would hide the target's own positions after its next `open`."""
        return self._target.written

    @property
    def key(self) -> str:
        """The key of the positions, once the target is open."""
        return self._key

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        self._probe.check_shared()
        if self._slots is None:
            positions = self._target.open(source, partitions)
            self._first_start.opened(source, positions)
            return positions
        if self._claim_text:
            self._held = Slot(self._key, self._claim_text, dict(self._target.written))
        self._claim_text = ""
        self._target.close()
        writer = self._probe.identify(source)
        with closing(self._slots) as slots:
            slots.open(len(writer.topic.ends) if writer.topic else 1)
            for _ in range(ATTEMPTS_MAX):
                known = dict[str, Slot]()
                choice = self._choose(slots, writer, known)
                self._report_regenerated(writer, choice, source)  # before a new claim replaces the evidence
                inherited = first_key(writer, choice, known.values())
                writer = writer._replace(claim=replace(writer.claim, first_key=inherited))
                if (claim := self._claim(slots, writer, choice, source)) is None:
                    continue
                positions = self._target.open(source, partitions)
                if self._is_verified(slots, writer, claim):
                    self._claim_text, self._unverified = claim.text, None
                    self.writer_name = inherited or self._key
                    self._check_topic(writer, choice, positions, source)
                    self._remember(writer, choice, claim)
                    self._first_start.opened(source, positions, claim, is_fork=choice.fork_at is not None)
                    self._probe.release()
                    return positions
        raise Unavailable(f"cannot claim a position in {self._route.target.shown}: other writers are claiming it too")

    def _remember(self, writer: Writer, choice: Choice, claim: Claim) -> None:
        if writer.reach != "platform":  # the home keeps these epochs
            memory.remember(f"claim:{digest(self._route.target_group)}", f"{claim.origin} {claim.epoch}")
        if choice.fork_at is not None:  # the session belongs to the original home
            memory.remember(memory.SESSION, "")

    def peek(self, source: str) -> Mapping[int, Position]:
        """The stored positions that apply to this writer. Creates nothing and fences no running stage."""
        route = self._route
        if route.same_cluster:
            with route.client(route.target) as client:
                return committed_positions(client, route.target_group, source)
        choice = self._peek_choice(source)
        return choice.slot.positions if choice.slot and choice.fork_at is None else choice.fork_at or {}

    def peek_key(self, source: str) -> str:
        """The key of the positions that `peek` returns."""
        slot = self._peek_choice(source).slot
        return slot.key if slot else self._route.target_group

    def _peek_choice(self, source: str) -> Choice:
        if self._slots is None:
            return Choice()
        with closing(self._slots) as slots:
            return self._choose(slots, self._probe.identify(source), {}) if slots.open_existing() else Choice()

    def _choose(self, slots: SlotStore, writer: Writer, known: dict[str, Slot]) -> Choice:
        """A fleet has a slot for each device, so the likely keys are read into `known` first."""
        choice = Choice()
        for keys in self._candidates(slots, writer):
            known |= {key: self._read(slots, key) for key in keys if key not in known}
            choice = choose(writer, list(known.values()), self._route.target_group, self._held)
            if choice.slot and choice == Choice(choice.slot) and choice.slot.claim.epoch in writer.epochs:
                break
        if not SOURCES[self._route.source.kind].replayable:  # no position can skip or repeat its records
            return Choice(choice.slot, {} if choice.question or choice.fork_at is not None else None)
        if not choice.question or choice.slot is None:
            return choice
        if self.on_question != "wait":
            return Choice(choice.slot, {} if self.on_question == "fork" else None)
        raise Conflict(
            f"cannot determine whether the stored position ({offsets_text(choice.slot)}) applies: {choice.question}",
            hint=f"choose with `hw stage replay {short(Topics().name)} --from stored|earliest|latest`",
        )

    def _candidates(self, slots: SlotStore, writer: Writer) -> Iterator[list[str]]:
        if self._held is not None:
            yield [self._held.key]
        keys = slots.list_keys()
        yield [self._route.target_group, *(key for key in keys if {*TAG.findall(key)} & {*writer.epochs})]
        yield keys

    def _read(self, slots: SlotStore, key: str) -> Slot:
        slot, before = slots.read(key), self._unverified
        return slot._replace(claim_text=before.claim_text) if before and before.key == key else slot

    def _report_regenerated(self, writer: Writer, choice: Choice, source: str) -> None:
        count = count_diverged(writer, choice)
        if not count or writer.topic is None:
            return
        if self._probe.has_upstream(source, writer.topic.id):
            self._route.report(
                f"{source} was restored or cloned, and an upstream stage may repeat up to {count:,} records that were "
                f"already delivered, or more if the original still runs; when the stages have caught up, remove the "
                f"duplicates from {self._route.target.shown} (in an archive, with `hw topic correct --deduplicate`), "
                "or replace that period with `hw stage recompute`, which also corrects counters and totals"
            )
        elif choice.fork_at is None and writer.topic.copied:
            self._route.report(
                f"the stage read another topic before the restore and continues in {source} as of the backup; "
                f"check {self._route.target.shown} for duplicates"
            )

    def _claim(self, slots: SlotStore, writer: Writer, choice: Choice, source: str) -> Claim | None:
        """Store the claim and select its key; None if another writer was faster."""
        slot, claim = choice.slot, writer.claim
        if slot is not None and choice.fork_at is None:
            before = slot.claim
            origin = before.origin if before.origin in writer.epochs else claim.origin
            is_adopted = before.adopted or not slot.claim_text
            claim = replace(claim, origin=origin, generation=before.generation, adopted=is_adopted)
            key, expected = slot.key, slot.claim_text
        else:
            claim = replace(claim, generation=slot.claim.generation + 1 if slot else 0)
            default = slots.read(self._route.target_group)
            is_free = slot is None and not default.positions and default.claim_text in ("", claim.text)
            key, expected = default.key if is_free else slots.key_with(claim.tag), ""
        if key != self._key:
            self._target.close()
            self._key, self._target = key, self._create(self._route._replace(target_group=key))
        if choice.fork_at:
            self._seed(slots, source, choice.fork_at)
        if claim.text != expected:
            if not slots.swap_claim(key, expected, claim.text) and slots.read(key).claim_text != claim.text:
                self._unverified = None
                return None
            self._renewed_at = time.time()
        self._unverified = slot if choice.fork_at is None else None
        if slot is not None and choice.fork_at is not None:
            log.warning("the position %s belongs to another history of the source; continuing as %s", slot.key, key)
        if choice.warning:
            self._route.report(choice.warning)
        return claim

    def _seed(self, slots: SlotStore, source: str, positions: Mapping[int, Position]) -> None:
        """Another instance may have forked already, and advanced since."""
        self._target.open(source, sorted(positions))
        if not slots.read(self._key).claim_text:
            self._target.write([], positions)
            self._target.flush()
        self._target.close()

    def _is_verified(self, slots: SlotStore, writer: Writer, claim: Claim) -> bool:
        """Whether the choice still holds now that other writers are fenced."""
        slot, before = slots.read(self._key), self._unverified
        if slot.claim_text != claim.text:
            self._unverified = None
            return False
        return before is None or check_history(writer, before._replace(positions=slot.positions)).fork_at is None

    def _check_topic(self, writer: Writer, choice: Choice, positions: Mapping[int, Position], source: str) -> None:
        """Report the cases in which a topic source falls back to a position that may be wrong."""
        topic, route, slot = writer.topic, self._route, choice.slot
        if isinstance(self._target, TopicTarget) and self._target.unverified:
            route.report(
                f"the stage may not read {route.target.shown} to check its last delivery, "
                f"so up to {self._target.unverified:,} records may arrive twice"
            )
        if topic is None:
            return
        if slot is None:
            skipped = sum(max(0, offset - topic.starts.get(number, offset)) for number, offset in topic.copied.items())
            if skipped and route.spec.start == "oldest":
                route.report(
                    f"the target has no position, so the stage continues at its consumer group; if the target is new "
                    f"or was restored, `hw stage replay` delivers up to {skipped:,} earlier records"
                )
            return
        own = positions_in(topic, positions)
        if any(position.offset > topic.ends[number] for number, position in own.items()):
            ends = self._probe.offsets(source, own, END)  # a previous process may have advanced since the snapshot
            if any(position.offset > ends[number] for number, position in own.items()):
                route.report(f"{source} ends before the stored position and is read again; records may arrive twice")
        previous_group = slot.claim.group or slot.key
        if writer.reach == "platform" and previous_group not in (route.source_group, route.target_group):
            self._probe.retire_group(previous_group, source)
            if positions and not own:
                route.report(f"both `from` and the address in `to` changed, so {source} is read as a new source")

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        if self._slots is not None:
            self._probe.check_epoch()
        self._target.write(records, places)
        self._first_start.stored(self._target.written)

    def tick(self) -> None:
        """See `Target`. Kafka expires a claim like any other offset, so it is renewed."""
        self._target.tick()
        self._first_start.stored(self._target.written)
        if self._slots is not None and self._route.target.in_kafka and abs(time.time() - self._renewed_at) > RENEW_S:
            with closing(self._slots) as slots:
                slots.swap_claim(self._key, self._claim_text, self._claim_text)
            self._renewed_at = time.time()

    def close(self) -> None:
        with closing(self._probe):
            self._target.close()
