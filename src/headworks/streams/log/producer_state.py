"""Producer state: what a partition remembers of its producers, so that no record is written twice and no transaction
half. Pure.

An idempotent producer numbers its records per partition. The last five batches of each producer reveal a repeated
batch, which is answered again and not written again, and a gap, which is refused. A producer that was forgotten may
begin with any number. A new epoch begins at 0 and fences all older ones.

A transaction begins with its first batch and ends with a *marker*, a batch of its own that says commit or abort.
Readers of committed records stop before the oldest transaction whose marker is missing or not yet synced (the last
stable offset), and learn which ranges were aborted.

All of this is a view: replaying the headers of the log gives the same state, and a snapshot (`encode`) only makes that
shorter. Called by `partition.py`.
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from headworks.errors import Refused
from headworks.streams.log.record_batch import BatchHeader
from headworks.timeline import Moment

BATCHES_KEPT = 5
EXPIRES_MS = 24 * 3600 * 1000
TRANSACTIONAL, CONTROL = 0x10, 0x20
_SEQUENCES = 2**31


class LogPosition(NamedTuple):
    """A byte in a partition: the segment by its base offset, then the position in its file. Places compare."""

    base: int
    position: int


class WrittenBatch(NamedTuple):
    """A batch that was written."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int
    at_ms: int


class OpenTransaction(NamedTuple):
    """A transaction without a marker. `place` is where its first batch lies."""

    producer_id: int
    producer_epoch: int
    first_offset: int
    started_ms: int
    place: LogPosition


class AbortedTransaction(NamedTuple):
    """A transaction that does not count. In the order of `last_offset`, that of its marker."""

    last_offset: int
    first_offset: int
    producer_id: int


class ProducerState:
    """What is known of one producer id."""

    __slots__ = ("batches", "coordinator_epoch", "epoch", "open", "seen_ms")

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self.batches: list[WrittenBatch] = []  # no deque: it takes twice the memory, and there may be many producers
        self.open: OpenTransaction | None = None
        self.coordinator_epoch = -1
        self.seen_ms = 0


class ProducerStates:
    """All producers of one partition."""

    def __init__(self) -> None:
        self.known: dict[int, ProducerState] = {}
        self.aborted: list[AbortedTransaction] = []
        self._open: dict[int, OpenTransaction] = {}  # by producer id, oldest first
        self._ended: deque[tuple[int, OpenTransaction]] = (
            deque()
        )  # (offset of the marker, transaction), until the marker is synced

    # --- before writing ---------------------------------------------------------------------------------------------

    def check(self, header: BatchHeader) -> WrittenBatch | None:
        """None when the batch may be written; the earlier one when it is a repetition; else `Refused`."""
        producer = self.known.get(header.producer_id)
        if producer is None:
            return None
        if header.producer_epoch < producer.epoch:
            raise self._fenced(header.producer_id, header.producer_epoch, producer.epoch)
        if producer.open and not header.attributes & TRANSACTIONAL:
            raise Refused(
                "cannot write non-transactional records while a transaction is open", code="invalid_txn_state"
            )
        first = header.base_sequence
        if header.producer_epoch > producer.epoch:
            if first != 0:
                raise self._gap(header, 0)
            return None
        if not producer.batches:
            return None
        last = (first + header.last_offset_delta) % _SEQUENCES
        for sent in producer.batches:
            if sent.first_sequence == first and sent.last_sequence == last:
                return sent
        expected = (producer.batches[-1].last_sequence + 1) % _SEQUENCES
        if first != expected:
            raise self._gap(header, expected)
        return None

    def check_end(self, producer_id: int, producer_epoch: int, coordinator_epoch: int) -> None:
        """Whether this coordinator may end a transaction of this producer."""
        producer = self.known.get(producer_id)
        if producer is None:
            return
        if producer_epoch < producer.epoch:
            raise self._fenced(producer_id, producer_epoch, producer.epoch)
        if coordinator_epoch < producer.coordinator_epoch:
            raise Refused(
                f"cannot end a transaction: coordinator epoch {coordinator_epoch} is stale",
                code="coordinator_fenced",
            )

    @staticmethod
    def _fenced(producer_id: int, epoch: int, newest: int) -> Refused:
        return Refused(
            f"cannot write as producer {producer_id} with epoch {epoch}: fenced by epoch {newest}",
            code="invalid_producer_epoch",
        )

    @staticmethod
    def _gap(header: BatchHeader, expected: int) -> Refused:
        return Refused(
            f"cannot write sequence {header.base_sequence} of producer {header.producer_id}: expected sequence "
            f"{expected}",
            code="out_of_order_sequence",
        )

    # --- after writing, and when replaying --------------------------------------------------------------------------

    def add(self, header: BatchHeader, place: LogPosition, now_ms: int) -> None:
        """A batch of records was written. Only for those with a producer id."""
        producer = self._producer(header.producer_id, header.producer_epoch, now_ms)
        if header.base_sequence >= 0:
            last = (header.base_sequence + header.last_offset_delta) % _SEQUENCES
            producer.batches.append(
                WrittenBatch(
                    header.base_sequence, last, header.base_offset, header.last_offset, header.max_timestamp_ms
                )
            )
            del producer.batches[:-BATCHES_KEPT]
        if header.attributes & TRANSACTIONAL and not producer.open:
            producer.open = OpenTransaction(
                header.producer_id, header.producer_epoch, header.base_offset, now_ms, place
            )
            self._open[header.producer_id] = producer.open

    def end(self, header: BatchHeader, *, commit: bool, coordinator_epoch: int, now_ms: int) -> None:
        """A marker was written."""
        producer = self._producer(header.producer_id, header.producer_epoch, now_ms)
        producer.coordinator_epoch = coordinator_epoch
        ended = self._open.pop(header.producer_id, None)
        producer.open = None
        if ended is None:
            return
        self._ended.append((header.base_offset, ended))
        if not commit:
            insort(self.aborted, AbortedTransaction(header.base_offset, ended.first_offset, header.producer_id))

    def _producer(self, producer_id: int, epoch: int, now_ms: int) -> ProducerState:
        producer = self.known.get(producer_id)
        if producer is None:
            producer = self.known[producer_id] = ProducerState(epoch)
        elif epoch != producer.epoch:
            producer.epoch = epoch
            producer.batches.clear()
        producer.seen_ms = now_ms
        return producer

    # --- for readers ------------------------------------------------------------------------------------------------

    def unstable(self, high_watermark: int) -> OpenTransaction | None:
        """The oldest transaction that committed readers must not see yet."""
        if not self._open and not self._ended:
            return None
        while self._ended and self._ended[0][0] < high_watermark:
            self._ended.popleft()
        oldest = next(iter(self._open.values()), None)
        for _, ended in self._ended:
            if oldest is None or ended.first_offset < oldest.first_offset:
                oldest = ended
        return oldest

    def open_of(self, producer_id: int) -> OpenTransaction | None:
        """That of one producer."""
        return self._open.get(producer_id)

    def transactions(self) -> list[OpenTransaction]:
        """The open ones, oldest first."""
        return list(self._open.values())

    def aborted_in(self, first: int, end: int) -> list[tuple[int, int]]:
        """(producer id, first offset) of what was aborted and touches the offsets from `first` up to `end`."""
        found = [aborted for aborted in self.aborted if aborted.last_offset >= first and aborted.first_offset < end]
        return sorted(((aborted.producer_id, aborted.first_offset) for aborted in found), key=lambda pair: pair[1])

    # --- maintenance
    # -------------------------------------------------------------------------------------------------------

    def forget(self, *, log_start: int, now_ms: int, now: Moment | None = None) -> None:
        """Forget what lies before the log's start, and producers that were silent for long."""
        now = now or Moment.at(now_ms / 1000)
        self.aborted = [aborted for aborted in self.aborted if aborted.last_offset >= log_start]
        for producer_id in [
            producer_id
            for producer_id, producer in self.known.items()
            if not producer.open and now.age_s(producer.seen_ms / 1000) > EXPIRES_MS / 1000
        ]:
            del self.known[producer_id]

    def last_offsets(self) -> frozenset[int]:
        """The last offset of each producer's last batch: compaction must keep their sequences."""
        return frozenset(producer.batches[-1].last_offset for producer in self.known.values() if producer.batches)

    def forget_markers(self, offsets: Collection[int]) -> None:
        """Compaction has removed these markers together with all that was aborted by them."""
        if offsets:
            self.aborted = [aborted for aborted in self.aborted if aborted.last_offset not in offsets]

    def encode(self) -> dict[str, Any]:
        """For a snapshot."""
        return {
            "producers": [
                [producer_id, producer.epoch, producer.coordinator_epoch, producer.seen_ms, list(producer.batches)]
                for producer_id, producer in self.known.items()
            ],
            "open": list(self._open.values()),
            "aborted": list(self.aborted),
        }

    @classmethod
    def decode(cls, data: dict[str, Any]) -> ProducerStates:
        """What `encode` gave, after a trip through JSON."""
        self = cls()
        for producer_id, epoch, coordinator_epoch, seen_ms, batches in data["producers"]:
            producer = self.known[producer_id] = ProducerState(epoch)
            producer.coordinator_epoch, producer.seen_ms = coordinator_epoch, seen_ms
            producer.batches.extend(WrittenBatch(*sent) for sent in batches)
        for producer_id, epoch, first_offset, started_ms, place in data["open"]:
            opened = OpenTransaction(producer_id, epoch, first_offset, started_ms, LogPosition(*place))
            self._open[opened.producer_id] = self.known[opened.producer_id].open = opened
        self.aborted = [AbortedTransaction(*aborted) for aborted in data["aborted"]]
        return self

    def __iter__(self) -> Iterator[tuple[int, ProducerState]]:
        return iter(self.known.items())
