"""The per-partition producer state that provides idempotence and transactions. Pure.

An idempotent producer numbers its records per partition. Its last five batches are kept to detect duplicates, which are
acknowledged but not rewritten, and gaps, which are rejected. An expired producer may start at any sequence number. A
new epoch starts at 0 and fences all older ones.

A transaction begins with its first batch and ends with a *marker*, a control batch that commits or aborts it.
`read_committed` readers stop at the last stable offset, before the oldest transaction whose marker is missing or
unsynced, and receive the aborted ranges.

All this state can be rebuilt by replaying the batch headers; a snapshot (`encode`) only shortens the replay. Called by
`partition.py`.
"""

from bisect import insort
from collections import deque
from collections.abc import Callable, Collection, Iterator
from typing import Any, NamedTuple

from headworks.errors import Refused
from headworks.foundation.timeline import Moment
from headworks.streams.log.record_batch import BatchHeader

BATCHES_KEPT = 5
EXPIRES_MS = 24 * 3600 * 1000
TRANSACTIONAL, CONTROL = 0x10, 0x20
_SEQUENCES = 2**31


class LogPosition(NamedTuple):
    """A byte position in a partition: a segment's base offset and a position in its file. Ordered."""

    base: int
    position: int


class WrittenBatch(NamedTuple):
    """The sequence numbers and offsets of a written batch, for detecting duplicates."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int
    at_ms: int


class OpenTransaction(NamedTuple):
    """A transaction without a marker. `place` is the position of its first batch."""

    producer_id: int
    producer_epoch: int
    first_offset: int
    started_ms: int
    place: LogPosition


class AbortedTransaction(NamedTuple):
    """The offset range of an aborted transaction. Sorts by `last_offset`, the offset of its marker."""

    last_offset: int
    first_offset: int
    producer_id: int


class ProducerState:
    """The state of one producer id."""

    __slots__ = ("batches", "coordinator_epoch", "epoch", "open", "seen_ms")

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self.batches: list[WrittenBatch] = []  # a deque would take twice the memory, for each of many producers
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
        """Return None if the batch may be written, or the original if it is a duplicate. Otherwise raise `Refused`."""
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
        """Raise `Refused` unless this coordinator may end this producer's transaction."""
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
        """Account for a written record batch, which must have a producer id."""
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
        """Account for a written transaction marker."""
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
        """The open transaction of a producer, if any."""
        return self._open.get(producer_id)

    def transactions(self) -> list[OpenTransaction]:
        """The open transactions, oldest first."""
        return list(self._open.values())

    def abort_test(self, offsets: range) -> Callable[[BatchHeader], bool]:
        """A function that returns whether a batch within these offsets belongs to an aborted transaction."""
        aborted = [txn for txn in self.aborted if txn.last_offset >= offsets.start and txn.first_offset < offsets.stop]

        def is_aborted(header: BatchHeader) -> bool:
            return bool(header.attributes & TRANSACTIONAL) and any(
                txn.producer_id == header.producer_id and txn.first_offset <= header.base_offset <= txn.last_offset
                for txn in aborted
            )

        return is_aborted

    def aborted_in(self, first: int, end: int) -> list[tuple[int, int]]:
        """The (producer id, first offset) of each aborted transaction that overlaps `first` up to `end`."""
        overlapping = [
            aborted for aborted in self.aborted if aborted.last_offset >= first and aborted.first_offset < end
        ]
        return sorted(
            ((aborted.producer_id, aborted.first_offset) for aborted in overlapping), key=lambda pair: pair[1]
        )

    # --- maintenance ------------------------------------------------------------------------------------------------

    def forget(self, *, log_start: int, now_ms: int, now: Moment | None = None) -> None:
        """Drop aborted transactions before the log start, and expire idle producers."""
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
        """Drop the aborted transactions whose markers and records compaction has removed."""
        if offsets:
            self.aborted = [aborted for aborted in self.aborted if aborted.last_offset not in offsets]

    def encode(self) -> dict[str, Any]:
        """Serialise the state for a JSON snapshot."""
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
        """Restore the output of `encode` after a JSON round trip."""
        self = cls()
        for producer_id, epoch, coordinator_epoch, seen_ms, batches in data["producers"]:
            producer = self.known[producer_id] = ProducerState(epoch)
            producer.coordinator_epoch, producer.seen_ms = coordinator_epoch, seen_ms
            producer.batches.extend(WrittenBatch(*batch) for batch in batches)
        for producer_id, epoch, first_offset, started_ms, position in data["open"]:
            transaction = OpenTransaction(producer_id, epoch, first_offset, started_ms, LogPosition(*position))
            self._open[transaction.producer_id] = self.known[transaction.producer_id].open = transaction
        self.aborted = [AbortedTransaction(*aborted) for aborted in data["aborted"]]
        return self

    def __iter__(self) -> Iterator[tuple[int, ProducerState]]:
        return iter(self.known.items())
