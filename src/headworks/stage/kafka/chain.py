"""Rewires a running chain of stages without skipping or repeating a record.

    raw ─a─► A ─b─► B ─archive─►        becomes        raw ─b─► B ─a─► A ─archive─►

The notes on the stages' offsets (`notes.py`) record the actual connections, and the *wiring* is the desired state.
Inserting, removing and reordering stages all take the same steps:

1. **Pause.** A stage whose source has changed pauses in its old source. If upstream stages change too, it waits
   for them to pause, and drains their output. All stages leave a topic at the same offsets.
2. **Take over.** If its new path omits its predecessor, it continues from that stage's position, and pauses there.
3. **Switch.** When all have paused, one of them writes the offsets of the whole new chain in one transaction.

The notes thus always describe a connected chain, so a process may be killed or the wiring changed again at any time.
Transactional ids serve as locks: the group's id protects its notes while it reads, and the app's id once it has paused.
Waiting is signalled by raising `Unavailable`.

Called by `topics.py`. Read next: `chain_state.py`, `chain_steps.py`.
"""

import random
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from headworks.errors import Conflict, Unavailable
from headworks.model.stage.specs import Start
from headworks.stage.kafka import chain_steps, notes
from headworks.stage.kafka.chain_state import ChainState, Reader, Wiring
from headworks.stage.kafka.chain_steps import Step
from headworks.stage.kafka.notes import CONNECTED, JOINING, LEFT, PAUSED, READING, Notes, of_kind
from headworks.streams.client.interface import END, KafkaClient, Move

ALL = -1  # stands for all partitions in a transactional id
ATTEMPTS_MAX = 6  # to write notes while other stages contend for the transactional id
BACKOFF_S_MAX = 3.0


class Chain(NamedTuple):
    """A source's view of its stage. `start` is where a new stage begins, and `share` is (instance number, count).

    `wiring` returns the chain's desired wiring, which is empty if the stage reads another cluster.
    """

    start: Start = "oldest"
    share: tuple[int, int] = (1, 1)
    wiring: Callable[[], Wiring] = dict

    def has(self, partition: int) -> bool:
        """Whether this instance reads the partition."""
        return partition % self.share[1] == self.share[0] - 1


class Handover:
    """One stage instance's part in rewiring a chain. `topic` is the desired source of its group."""

    def __init__(self, client: KafkaClient, group: str, topic: str, chain: Chain) -> None:
        self._client, self._group, self._topic, self._chain = client, group, topic, chain
        self._lock = f"{group.partition('.')[0]}.stages:chain"
        self._upstream = ""  # as of the last call to `last_offsets`

    def former(self) -> str | None:
        """The topic that this instance must leave, if any. Waits while the instance is paused in all its topics."""
        while True:
            chain = ChainState(self._client, {self._group: self._topic})
            reading = [reader for reader in chain.moving if self._has(chain.at(reader, *READING))]
            paused = [reader for reader in chain.readers([self._group]) if self._has(chain.at(reader, PAUSED))]
            if {*reading} & {*paused} or (paused and not self._chain.wiring()):  # other instances, or another cluster
                self._commit([self._lock], partial(self._resumed, paused))
            elif reading or not paused:
                return reading[0].topic if reading else None
            else:
                self._advance(self._read_state())

    def _has(self, by_partition: Notes) -> bool:
        return any(map(self._chain.has, by_partition))

    def _resumed(self, readers: Sequence[Reader]) -> Step:
        return chain_steps.renoted(self._read_state(), readers, JOINING)

    def announce(self, topic: str, leaving: Notes) -> None:
        """Write this stage's notes in a topic that it is leaving. The target must then be reopened."""
        reader = Reader(self._group, topic)

        def step() -> Step:
            current = stable_notes(self._client, reader, list(leaving))
            if of_kind(current, PAUSED) or not of_kind(current, *READING):
                raise Unavailable(f"another stage has paused this stage in {topic}")
            return {reader: leaving}

        if self._chain.wiring():
            self._commit([transaction_of(self._group, ALL)], step)
            return
        for number, note in leaving.items():  # no chain, and an external cluster may not allow transactions
            text = notes.text(note._replace(kind=LEFT) if note.kind == PAUSED else note)
            self._client.commit_offsets(self._group, {(topic, number): note.offset}, text)

    def last_offsets(self, topic: str, id: str) -> dict[int, int]:
        """The offsets up to which a topic must be read before leaving it. This stage's notes are already `leaving`."""
        chain = self._read_state()
        if not self._chain.wiring():
            own = chain.at(Reader(self._group, topic), *CONNECTED)
            return {number: min(end, own[number].reached) for number, end in chain.offsets(topic, own, END).items()}
        if self._pause_replaced(chain):
            chain = self._read_state()
        self._upstream = chain.upstream(topic)
        return chain.last_offsets(topic, id)

    def pause(self, topic: str, offsets: dict[int, int], id: str) -> None:
        """Record that the topic has been read up to `last_offsets`."""
        paused = notes.Noted(0, PAUSED, id, 0, upstream=self._upstream)
        self.announce(topic, {number: paused._replace(offset=offset) for number, offset in offsets.items()})

    def join(self, id: str) -> tuple[dict[int, int], Start]:
        """Wait until this stage may read its source, which has this topic id.

        Returns the initial offsets by partition, and the start for other partitions. Offsets noted by a step take
        precedence.
        """
        chain = self._read_state()
        if chain.is_new_branch(self._group):
            return {}, self._chain.start
        while not chain.joined(self._group) and self._advance(chain):
            chain = self._read_state()
        start = "oldest" if chain_steps.continues(chain, self._group) else self._chain.start
        return chain_steps.first_offsets(chain, self._group, id), start

    def _read_state(self) -> ChainState:
        wiring = self._chain.wiring() or {self._group: self._topic}
        if wiring.get(self._group) != self._topic:
            raise Unavailable("the configuration of this stage changed again; its next run continues the work")
        return ChainState(self._client, dict(wiring))

    def _advance(self, chain: ChainState) -> bool:
        """Take the next step for the whole chain. Returns False if none is needed."""
        if self._pause_replaced(chain):
            return True
        if not chain_steps.next_step(chain):  # without the lock, which would abort the step of another stage
            return False
        self._commit([self._lock], self._step_or_none)
        return True

    def _step_or_none(self) -> Step:
        try:
            return chain_steps.next_step(self._read_state())
        except Unavailable:  # another stage was faster, and this one may now be able to read
            return {}

    def _pause_replaced(self, chain: ChainState) -> bool:
        """Fence and pause the replaced stages. Returns False if all were already paused."""
        active = {
            stage: numbers for stage in sorted(chain_steps.replaced(chain)) if (numbers := [*chain.at(stage, *READING)])
        }
        for reader, numbers in active.items():
            ids = [transaction_of(reader.group, part) for part in (ALL, *numbers)]
            self._commit(ids, partial(self._paused, reader, numbers))
        return bool(active)

    def _paused(self, reader: Reader, numbers: Sequence[int]) -> Step:
        reading = of_kind(stable_notes(self._client, reader, numbers), *READING)
        return {reader: {number: note._replace(kind=PAUSED) for number, note in reading.items()}}

    def _commit(self, ids: Sequence[str], decide: Callable[[], Step]) -> None:
        """Acquire the transactional ids, then decide and commit. Retries if another process has taken the first id."""
        for attempt in range(1, ATTEMPTS_MAX + 1):
            began_at = time.monotonic()
            try:
                writer, *_ = map(self._client.transactions, ids)
                if moves := [_move(reader, own) for reader, own in decide().items() if own]:
                    writer.commit_moves(moves)
                return
            except Conflict:
                if attempt == ATTEMPTS_MAX:
                    raise
                time.sleep(random.uniform(0, min(BACKOFF_S_MAX, (time.monotonic() - began_at) * 2**attempt)))


def transaction_of(group: str, partition: int) -> str:
    """The transactional id under which a stage writes the records from a partition, or from `ALL`."""
    return f"{group}:{'all' if partition == ALL else partition}"


def stable_notes(client: KafkaClient, reader: Reader, numbers: Sequence[int]) -> Notes:
    """The notes in these partitions, once no open transaction can change them."""
    committed = client.committed(reader.group, [(reader.topic, number) for number in numbers]) if numbers else {}
    return {number: notes.parse(entry) for (_, number), entry in committed.items()}


def _move(reader: Reader, by_partition: Notes) -> Move:
    offsets = {(reader.topic, number): note.offset for number, note in by_partition.items()}
    return Move(
        reader.group, offsets, {(reader.topic, number): notes.text(note) for number, note in by_partition.items()}
    )
