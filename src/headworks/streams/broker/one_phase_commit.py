"""One-phase commits: a whole transaction in one request, which waits for the disk once instead of four times.

    records and the decision → one sync of the redo log → markers and offsets → the response

The decision is a conditional batch (`log/partition_sync.py`), so no power cut leaves it without its records. Records
that do not fit the redo log are synced before the decision is written.

Nothing is stored before the records. So the decision names the offset at which its records begin in each partition:
after a crash, an open transaction that begins elsewhere was never decided, and is aborted.

Markers and offsets count at once, because a broker that starts writes them again from the decision. So every later
record of the transactional id repeats what is not synced yet. They are *flushed* (synced, and taken out of the record)
every ten seconds, and before another offset of the group is confirmed, which a start would overwrite.

Ordinary transactions: `transaction_coordinator.py`. The request: `protocol/transactions.py`. How often stages
should commit: `commit_throttle.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from headworks.errors import Error, NotFound, Refused
from headworks.streams.broker.commit_throttle import CommitThrottle, FinishedCommit
from headworks.streams.broker.coordinator.transaction import PendingOffset, Transaction, TransactionState
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.transaction_log import TransactionLog
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.joined_writes import ValidatedBatches
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.waiting_calls import countdown
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.transactions import OnePhaseCommit

FLUSH_MS = 10_000  # only consumers of `__consumer_offsets` wait for it
RETRY_MS = 1000
PartitionKey = tuple[str, int]
Positions = dict[tuple[str, str, int], PendingOffset]


class Commit(NamedTuple):
    """A request on its way. `firsts`: where its records begin, as far as they are written."""

    pending: PendingRequest
    transaction: Transaction
    batches: dict[PartitionKey, tuple[Partition, ValidatedBatches]]
    positions: Positions
    firsts: dict[PartitionKey, int]
    began_ms: int


class Unflushed:
    """What the commits of one transactional id have written, and no sync is known to have covered."""

    def __init__(self, transaction: Transaction) -> None:
        self.transaction = transaction
        self.ends: dict[Partition, int] = {}  # up to which each must be synced
        self.positions: Positions = {}
        self._places: dict[Partition, PartitionKey] = {}  # of those with markers

    def add(self, marked: dict[PartitionKey, Partition], logs: list[Partition], positions: Positions) -> None:
        """`logs`: where the positions were written."""
        self.ends |= {partition: partition.end for partition in (*marked.values(), *logs)}
        self.positions |= positions
        self._places |= {partition: place for place, partition in marked.items()}

    def markers(self) -> list[PartitionKey]:
        """The partitions whose markers are not on the disk."""
        return [place for one, place in self._places.items() if not one.closed and one.synced_end < self.ends[one]]

    def remove(self, ends: dict[Partition, int], positions: Positions) -> bool:
        """These were synced. Whether that was all."""
        self.ends = {one: end for one, end in self.ends.items() if ends.get(one) != end}
        self.positions = _without(self.positions, positions)
        self._places = {one: place for one, place in self._places.items() if one in self.ends}
        return not self.ends and not self.positions


class OnePhaseCommits:
    """Of all transactional ids."""

    def __init__(self, log: Log, loop: EventLoop, stored: TransactionLog, groups: GroupCoordinator) -> None:
        self._log, self._loop, self._stored, self._groups = log, loop, stored, groups
        self._unflushed: dict[str, Unflushed] = {}
        self._will_flush = False
        self._throttle = CommitThrottle()

    def load(self) -> None:
        """Write again what may not have reached the disk."""
        for transaction in self._stored.known.values():
            if transaction.firsts or transaction.moved:
                transaction.is_committing = True
                self._carry_out(transaction, list(transaction.firsts), dict(transaction.moved), lambda: None)

    # --- before the decision ----------------------------------------------------------------------------------------

    @handles(OnePhaseCommit)
    def commit(self, pending: PendingRequest) -> OnePhaseCommit.Response | None:
        request: OnePhaseCommit.Request = pending.request
        transaction = self._stored.known.get(request.transaction) or Transaction(request.transaction)
        faults = (self._groups.check(one.topic, one.number, one.metadata) for one in request.offsets)
        if error := transaction.may_commit(request.producer_id, request.producer_epoch) or max(faults, default=0):
            return OnePhaseCommit.Response(error=error)
        positions = {
            (request.group, one.topic, one.number): PendingOffset(one.offset, one.metadata) for one in request.offsets
        }
        stage = transaction.stage
        try:
            commit = Commit(pending, transaction, self._validated(request), positions, {}, self._loop.now_ms())
            transaction.stage, transaction.is_committing = TransactionState.EMPTY, True
            if stage is not TransactionState.EMPTY:  # after a crash that stage would commit our records
                self._stored.write(transaction, lambda: self._append(commit))
                return None
        except Error as failure:
            transaction.stage, transaction.is_committing = stage, False
            return OnePhaseCommit.Response(error=code_of(failure), message=str(failure))
        self._append(commit)
        return None

    def _validated(self, request: OnePhaseCommit.Request) -> dict[PartitionKey, tuple[Partition, ValidatedBatches]]:
        found, now_ms = dict[PartitionKey, tuple[Partition, ValidatedBatches]](), self._loop.wall_ms()
        for one in request.batches:
            partition = self._log.partition(request.topic, one.number)
            batches = partition.validate(one.records, now_ms=now_ms)
            assert isinstance(partition, Partition)  # others refuse
            header = batches.headers[0]
            is_ours = (header.producer_id, header.producer_epoch) == (request.producer_id, request.producer_epoch)
            if not is_ours or not header.attributes & TRANSACTIONAL or (request.topic, one.number) in found:
                raise Refused("cannot accept a batch that does not belong to the transaction", code="invalid_record")
            found[request.topic, one.number] = partition, batches
        return found

    def _append(self, commit: Commit) -> None:
        try:
            for place, (partition, batches) in commit.batches.items():
                self.end_left_open(commit.transaction, place, partition)
                (written,) = partition.append_all([batches], now_ms=self._loop.wall_ms())
                if isinstance(written, Error):
                    raise written
                if written.duplicate:  # the first one may have been aborted
                    raise Refused("cannot repeat a one-phase commit", code="out_of_order_sequence")
                commit.firsts[place] = written.base_offset
        except Error as error:
            self._abort(commit, error)
            return
        partitions = [partition for partition, _ in commit.batches.values()]
        if self._log.redo.is_on and all(partition.fits_redo_log for partition in partitions):
            self._decide(commit, after=partitions)
            return
        synced = countdown(len(partitions), lambda: self._decide(commit))
        for partition in partitions:
            partition.when(partition.end, synced)

    def end_left_open(self, transaction: Transaction, place: PartitionKey, partition: Partition) -> None:
        """End what a crash has left open for this producer, or its next records would share their fate."""
        if (left := partition.state.producers.open_of(transaction.producer_id)) is not None:
            commit = transaction.has_committed(place, left.producer_epoch, left.first_offset)
            partition.end_transaction(left.producer_id, left.producer_epoch, commit=commit, now_ms=self._loop.wall_ms())

    def _abort(self, commit: Commit, error: Error) -> None:
        transaction = commit.transaction
        for place in commit.firsts:
            with suppress(Error):  # the coordinator finds it again
                partition, now_ms = commit.batches[place][0], self._loop.wall_ms()
                partition.end_transaction(transaction.producer_id, transaction.epoch, commit=False, now_ms=now_ms)
        transaction.is_committing = False
        commit.pending.answer(OnePhaseCommit.Response(error=code_of(error), message=str(error)))

    def _decide(self, commit: Commit, after: Sequence[Partition] = ()) -> None:
        """`after`: the partitions whose records are not durable yet."""
        transaction = commit.transaction
        before = transaction.firsts, transaction.moved
        transaction.firsts = self._unsynced(transaction) | commit.firsts
        transaction.moved, transaction.changed_ms = transaction.moved | commit.positions, self._loop.wall_ms()
        answer = partial(self._answer, commit)
        durable = countdown(
            1 + len(after), lambda: self._carry_out(transaction, commit.firsts, commit.positions, answer)
        )
        try:
            for (topic, number), (partition, _) in commit.batches.items():
                if partition.closed:
                    raise NotFound(f"cannot write to {topic}-{number}: the topic was deleted", code="unknown_topic")
            self._stored.write(transaction, durable, after=after)
        except Error as error:
            transaction.firsts, transaction.moved = before
            self._abort(commit, error)
            return
        for partition in after:
            partition.when(partition.end, durable)

    def _unsynced(self, transaction: Transaction) -> dict[PartitionKey, int]:
        """Earlier commits whose markers a power failure may still take."""
        unflushed = self._unflushed.get(transaction.name)
        places = set(unflushed.markers() if unflushed else ())
        return {place: first for place, first in transaction.firsts.items() if place in places}

    # --- after the decision -----------------------------------------------------------------------------------------

    def _carry_out(
        self, transaction: Transaction, places: Iterable[PartitionKey], positions: Positions, then: Callable[[], None]
    ) -> None:
        """Offsets and markers, however long the disk is full; continue when readers see them."""
        now_ms, by_group = self._loop.wall_ms(), dict[str, list[CommittedOffset]]()
        for key, (offset, metadata, _) in positions.items():
            by_group.setdefault(key[0], []).append(CommittedOffset(*key, offset, metadata, now_ms))
        try:
            logs = [self._groups.apply_decided(offsets) for offsets in by_group.values()]
            marked = {place: one for place in places if (one := self._mark(transaction, place)) is not None}
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._carry_out(transaction, places, positions, then))
            return
        unflushed = self._unflushed.setdefault(transaction.name, Unflushed(transaction))
        unflushed.add(marked, logs, positions)
        transaction.is_committing = False
        if not self._will_flush:
            self._will_flush = True
            self._loop.at(self._loop.now_ms() + FLUSH_MS, self._flush_all)
        shown = countdown(len(marked), then)
        for partition in marked.values():
            partition.when(partition.end, shown)

    def _answer(self, commit: Commit) -> None:
        finished = FinishedCommit(commit.pending.request.topic, commit.began_ms, self._loop.now_ms())
        wait_ms = self._throttle.throttle_ms(commit.transaction.name, finished, [key[1] for key in commit.positions])
        commit.pending.answer(OnePhaseCommit.Response(throttle_ms=wait_ms))

    def _mark(self, transaction: Transaction, place: PartitionKey) -> Partition | None:
        """Write the marker unless it is there. None when the topic is gone."""
        try:
            partition = self._log.partition(*place)
        except NotFound:
            return None
        assert isinstance(partition, Partition)
        left = partition.state.producers.open_of(transaction.producer_id)
        if left is not None and left.first_offset == transaction.firsts[place]:
            partition.commit_decided(left.producer_id, left.producer_epoch, now_ms=self._loop.wall_ms())
        return partition

    # --- flushing ---------------------------------------------------------------------------------------------------

    def _flush_all(self) -> None:
        """One timer serves all transactional ids, so that they share the syncs."""
        self._will_flush = False
        for unflushed in list(self._unflushed.values()):
            self.flush(unflushed.transaction, lambda: None)

    def flush_group(self, group: str, then: Callable[[], None]) -> None:
        """Continue when no start of the broker would write earlier offsets of this group again."""
        moving = [one for one in self._unflushed.values() if any(key[0] == group for key in one.positions)]
        done = countdown(len(moving), lambda: self._stored.when_synced(then))
        for unflushed in moving:
            self.flush(unflushed.transaction, done)

    def is_flushed(self, transaction: Transaction) -> bool:
        """Whether the markers and offsets of all its commits are on the disk."""
        return transaction.name not in self._unflushed

    def flush(self, transaction: Transaction, then: Callable[[], None]) -> None:
        """Sync the markers and offsets that are written by now, then write the transaction without these offsets."""
        if (unflushed := self._unflushed.get(transaction.name)) is None:
            then()
            return
        ends, positions = dict(unflushed.ends), dict(unflushed.positions)
        synced = countdown(len(ends), lambda: self._forget(unflushed, ends, positions, then))
        for partition in ends:
            partition.when_synced(synced)

    def _forget(
        self, unflushed: Unflushed, ends: dict[Partition, int], positions: Positions, then: Callable[[], None]
    ) -> None:
        transaction = unflushed.transaction
        before, transaction.moved = transaction.moved, _without(transaction.moved, positions)
        try:
            if transaction.moved != before:
                self._stored.write(transaction, None)
        except Error:
            transaction.moved = before
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._forget(unflushed, ends, positions, then))
            return
        if unflushed.remove(ends, positions) and self._unflushed.get(transaction.name) is unflushed:
            del self._unflushed[transaction.name]
        then()


def _without(positions: Positions, others: Positions) -> Positions:
    """A later commit of an equal offset stays."""
    return {key: one for key, one in positions.items() if others.get(key) is not one}
