"""One-phase commits: a whole transaction in one request, which waits for the disk once instead of four times.

    records and the decision → one sync of the redo log → markers and offsets → the response

The decision is a conditional batch (`log/partition_sync.py`), so no power cut leaves it without its records. Records
that do not fit the redo log are synced before the decision is written.

Nothing is stored before the records, so the decision includes their first offset in each partition. After a crash, an
open transaction that begins at any other offset was never decided, and is aborted.

Markers and offsets take effect immediately, because recovery replays them from the decision. Every later record of the
transactional id must therefore repeat those not yet synced. They are *flushed* (synced, and dropped from the record)
every ten seconds, and before acknowledging another offset of the group, which recovery would overwrite.

A shared commit begins many of them in one turn of the event loop, so they share that sync.

Read next: `transaction_coordinator.py` for ordinary transactions, `protocol/transactions.py` for the request,
`commit_throttle.py` for the commit rate.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from headworks.errors import Error, NotFound, Refused
from headworks.streams.broker.commit_throttle import CommitThrottle, FinishedCommit
from headworks.streams.broker.coordinator.transaction import PendingOffset, Transaction, TransactionState
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.origins import Origins
from headworks.streams.broker.pending_request import Connection, PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.transaction_log import TransactionLog
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.joined_writes import ValidatedBatches
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.waiting_calls import countdown
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.transactions import OnePhaseCommit, SharedCommit

FLUSH_MS = 10_000  # only consumers of `__consumer_offsets` wait for it
RETRY_MS = 1000
PartitionKey = tuple[str, int]
Positions = dict[tuple[str, str, int], PendingOffset]
Answer = Callable[[OnePhaseCommit.Response], None]


class Commit(NamedTuple):
    """A commit in progress. `firsts` holds its first offset in each partition written so far."""

    answer: Answer
    transaction: Transaction
    batches: dict[PartitionKey, tuple[Partition, ValidatedBatches]]
    positions: Positions
    firsts: dict[PartitionKey, int]


class Unflushed:
    """The markers and offsets of one transactional id that are not known to be synced."""

    def __init__(self, transaction: Transaction) -> None:
        self.transaction = transaction
        self.ends: dict[Partition, int] = {}  # the offset up to which each must be synced
        self.positions: Positions = {}
        self._partition_keys: dict[Partition, PartitionKey] = {}  # partitions with markers

    def add(self, marked: dict[PartitionKey, Partition], logs: list[Partition], positions: Positions) -> None:
        """Track new writes. `logs` are the partitions to which the offsets were written."""
        self.ends |= {partition: partition.end for partition in (*marked.values(), *logs)}
        self.positions |= positions
        self._partition_keys |= {partition: key for key, partition in marked.items()}

    def markers(self) -> list[PartitionKey]:
        """The partitions whose markers are not yet durable."""
        return [
            key
            for partition, key in self._partition_keys.items()
            if not partition.closed and partition.synced_end < self.ends[partition]
        ]

    def remove(self, ends: dict[Partition, int], positions: Positions) -> bool:
        """Drop the writes that were synced, and return whether none remain."""
        self.ends = {partition: end for partition, end in self.ends.items() if ends.get(partition) != end}
        self.positions = _without(self.positions, positions)
        self._partition_keys = {
            partition: key for partition, key in self._partition_keys.items() if partition in self.ends
        }
        return not self.ends and not self.positions


class OnePhaseCommits:
    """Handles the one-phase commits of all transactional ids."""

    def __init__(
        self, log: Log, loop: EventLoop, stored: TransactionLog, groups: GroupCoordinator, origins: Origins
    ) -> None:
        self._log, self._loop, self._stored, self._groups = log, loop, stored, groups
        self._origins = origins
        self._unflushed: dict[str, Unflushed] = {}
        self._will_flush = False
        self._throttle = CommitThrottle()

    def load(self) -> None:
        """Replay the markers and offsets that may not have reached the disk."""
        for transaction in self._stored.known.values():
            if transaction.firsts or transaction.moved:
                transaction.is_committing = True
                self._complete(transaction, list(transaction.firsts), dict(transaction.moved), lambda: None)

    # --- before the decision ----------------------------------------------------------------------------------------

    @handles(OnePhaseCommit)
    def one_phase_commit(self, pending: PendingRequest) -> None:
        began_ms = self._loop.now_ms()

        def answer(response: OnePhaseCommit.Response) -> None:
            if not response.error:
                response.throttle_ms = self._throttle_ms(pending.request, began_ms)
            pending.answer(response)

        self._begin(pending.request, pending.connection, answer)

    @handles(SharedCommit)
    def shared_commit(self, pending: PendingRequest) -> None:
        """A tick has one request in progress at a time, so it needs no throttle."""
        commits = pending.request.commits
        results = [OnePhaseCommit.Response() for _ in commits]

        def answer(index: int, response: OnePhaseCommit.Response) -> None:
            results[index] = response
            done()

        done = countdown(len(commits), lambda: pending.answer(SharedCommit.Response(results=results)))
        for index, request in enumerate(commits):
            self._begin(request, pending.connection, partial(answer, index))

    def _begin(self, request: OnePhaseCommit.Request, connection: Connection, answer: Answer) -> None:
        transaction = self._stored.known.get(request.transaction) or Transaction(request.transaction)
        errors = (self._groups.check(offset.topic, offset.number, offset.metadata) for offset in request.offsets)
        if error := transaction.may_commit(request.producer_id, request.producer_epoch) or max(errors, default=0):
            answer(OnePhaseCommit.Response(error=error))
            return
        positions = {
            (request.group, offset.topic, offset.number): PendingOffset(offset.offset, offset.metadata)
            for offset in request.offsets
        }
        stage = transaction.stage
        try:
            commit = Commit(answer, transaction, self._validated(request, connection), positions, {})
            transaction.stage, transaction.is_committing = TransactionState.EMPTY, True
            if stage is not TransactionState.EMPTY:  # after a crash, the stored state would commit our records
                self._stored.write(transaction, lambda: self._append(commit))
                return
        except Error as failure:
            transaction.stage, transaction.is_committing = stage, False
            answer(OnePhaseCommit.Response(error=code_of(failure), message=str(failure)))
            return
        self._append(commit)

    def _validated(
        self, request: OnePhaseCommit.Request, connection: Connection
    ) -> dict[PartitionKey, tuple[Partition, ValidatedBatches]]:
        validated, now_ms = dict[PartitionKey, tuple[Partition, ValidatedBatches]](), self._loop.wall_ms()
        for batch in request.batches:
            topic = batch.topic or request.topic
            partition = self._log.partition(topic, batch.number)
            batches = partition.validate(batch.records, now_ms=now_ms)
            assert isinstance(partition, Partition)  # other types fail validation
            header = batches.headers[0]
            is_ours = (header.producer_id, header.producer_epoch) == (request.producer_id, request.producer_epoch)
            if not is_ours or not header.attributes & TRANSACTIONAL or (topic, batch.number) in validated:
                raise Refused("cannot accept a batch that does not belong to the transaction", code="invalid_record")
            validated[topic, batch.number] = partition, self._origins.stamped(connection, topic, batches)
        return validated

    def _append(self, commit: Commit) -> None:
        try:
            for key, (partition, batches) in commit.batches.items():
                self.end_left_open(commit.transaction, key, partition)
                (written,) = partition.append_all([batches], now_ms=self._loop.wall_ms())
                if isinstance(written, Error):
                    raise written
                if written.duplicate:  # the original may have been aborted
                    raise Refused("cannot repeat a one-phase commit", code="out_of_order_sequence")
                commit.firsts[key] = written.base_offset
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

    def end_left_open(self, transaction: Transaction, key: PartitionKey, partition: Partition) -> None:
        """End a transaction of this producer that a crash left open, or its next records would become part of it."""
        if (leftover := partition.state.producers.open_of(transaction.producer_id)) is not None:
            commit = transaction.has_committed(key, leftover.producer_epoch, leftover.first_offset)
            partition.end_transaction(
                leftover.producer_id, leftover.producer_epoch, commit=commit, now_ms=self._loop.wall_ms()
            )

    def _abort(self, commit: Commit, error: Error) -> None:
        transaction = commit.transaction
        for key in commit.firsts:
            with suppress(Error):  # the coordinator ends it later
                partition, now_ms = commit.batches[key][0], self._loop.wall_ms()
                partition.end_transaction(transaction.producer_id, transaction.epoch, commit=False, now_ms=now_ms)
        transaction.is_committing = False
        commit.answer(OnePhaseCommit.Response(error=code_of(error), message=str(error)))

    def _decide(self, commit: Commit, after: Sequence[Partition] = ()) -> None:
        """`after`: the partitions whose records are not durable yet."""
        transaction = commit.transaction
        before = transaction.firsts, transaction.moved
        transaction.firsts = self._unsynced(transaction) | commit.firsts
        transaction.moved, transaction.changed_ms = transaction.moved | commit.positions, self._loop.wall_ms()
        respond = partial(commit.answer, OnePhaseCommit.Response())
        durable = countdown(
            1 + len(after), lambda: self._complete(transaction, commit.firsts, commit.positions, respond)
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
        """The first offsets of earlier commits whose markers could still be lost in a power failure."""
        unflushed = self._unflushed.get(transaction.name)
        keys = set(unflushed.markers() if unflushed else ())
        return {key: first for key, first in transaction.firsts.items() if key in keys}

    # --- after the decision -----------------------------------------------------------------------------------------

    def _complete(
        self,
        transaction: Transaction,
        partitions: Iterable[PartitionKey],
        positions: Positions,
        on_done: Callable[[], None],
    ) -> None:
        """Write offsets and markers, retrying while the disk is full. Call `on_done` once readers can see them."""
        now_ms, by_group = self._loop.wall_ms(), dict[str, list[CommittedOffset]]()
        for key, (offset, metadata, _) in positions.items():
            by_group.setdefault(key[0], []).append(CommittedOffset(*key, offset, metadata, now_ms))
        try:
            logs = [self._groups.apply_decided(offsets) for offsets in by_group.values()]
            marked = {
                target: marked_partition
                for target in partitions
                if (marked_partition := self._mark(transaction, target)) is not None
            }
        except Error:
            self._loop.at(
                self._loop.now_ms() + RETRY_MS, lambda: self._complete(transaction, partitions, positions, on_done)
            )
            return
        unflushed = self._unflushed.setdefault(transaction.name, Unflushed(transaction))
        unflushed.add(marked, logs, positions)
        transaction.is_committing = False
        if not self._will_flush:
            self._will_flush = True
            self._loop.at(self._loop.now_ms() + FLUSH_MS, self._flush_all)
        visible = countdown(len(marked), on_done)
        for partition in marked.values():
            partition.when(partition.end, visible)

    def _throttle_ms(self, request: OnePhaseCommit.Request, began_ms: int) -> int:
        finished = FinishedCommit(request.topic, began_ms, self._loop.now_ms())
        return self._throttle.throttle_ms(request.transaction, finished, [item.topic for item in request.offsets])

    def _mark(self, transaction: Transaction, key: PartitionKey) -> Partition | None:
        """Write the commit marker if it is missing. Returns None if the topic was deleted."""
        try:
            partition = self._log.partition(*key)
        except NotFound:
            return None
        assert isinstance(partition, Partition)
        ongoing = partition.state.producers.open_of(transaction.producer_id)
        if ongoing is not None and ongoing.first_offset == transaction.firsts[key]:
            partition.commit_decided(ongoing.producer_id, ongoing.producer_epoch, now_ms=self._loop.wall_ms())
        return partition

    # --- flushing ---------------------------------------------------------------------------------------------------

    def _flush_all(self) -> None:
        """One timer serves all transactional ids, so that they share the syncs."""
        self._will_flush = False
        for unflushed in list(self._unflushed.values()):
            self.flush(unflushed.transaction, lambda: None)

    def flush_group(self, group: str, on_done: Callable[[], None]) -> None:
        """Call `on_done` once recovery would no longer replay earlier offsets of this group."""
        affected = [
            unflushed for unflushed in self._unflushed.values() if any(key[0] == group for key in unflushed.positions)
        ]
        done = countdown(len(affected), lambda: self._stored.when_synced(on_done))
        for unflushed in affected:
            self.flush(unflushed.transaction, done)

    def is_flushed(self, transaction: Transaction) -> bool:
        """Whether the markers and offsets of all its commits are durable."""
        return transaction.name not in self._unflushed

    def flush(self, transaction: Transaction, on_done: Callable[[], None]) -> None:
        """Sync the markers and offsets written so far, then store the transaction without those offsets."""
        if (unflushed := self._unflushed.get(transaction.name)) is None:
            on_done()
            return
        ends, positions = dict(unflushed.ends), dict(unflushed.positions)
        synced = countdown(len(ends), lambda: self._forget(unflushed, ends, positions, on_done))
        for partition in ends:
            partition.when_synced(synced)

    def _forget(
        self, unflushed: Unflushed, ends: dict[Partition, int], positions: Positions, on_done: Callable[[], None]
    ) -> None:
        transaction = unflushed.transaction
        before, transaction.moved = transaction.moved, _without(transaction.moved, positions)
        try:
            if transaction.moved != before:
                self._stored.write(transaction, None)
        except Error:
            transaction.moved = before
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._forget(unflushed, ends, positions, on_done))
            return
        if unflushed.remove(ends, positions) and self._unflushed.get(transaction.name) is unflushed:
            del self._unflushed[transaction.name]
        on_done()


def _without(positions: Positions, others: Positions) -> Positions:
    """Compares by identity, so that a later commit of an equal offset is kept."""
    return {key: offset for key, offset in positions.items() if others.get(key) is not offset}
