"""The transaction coordinator: handles producer and transaction requests.

`broker/coordinator/transaction.py` makes the decisions. This module persists them in `transaction_log.py` and then
applies them:

    end → sync the decision → write markers to all partitions, and offsets to `__consumer_offsets`
        → sync those → write "complete" and respond

"Complete" shares the next sync, usually that of the next transaction. Until then a power failure would replay the
steps, so later offsets of a group are not acknowledged before it (`TransactionLog.when_synced`).

After a crash at any step, recovery finds the decision and replays all steps; duplicate markers are harmless.
Transactions that are open in a partition but unknown to the coordinator are ended.

Stages use a faster path: `one_phase_commit.py`.
"""

import sys
from collections.abc import Callable
from contextlib import suppress

from headworks.errors import Error, NotFound, Refused
from headworks.foundation.timeline import timeline_of
from headworks.streams.broker.coordinator.transaction import PREPARED, PendingOffset, Transaction, TransactionState
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.one_phase_commit import OnePhaseCommits
from headworks.streams.broker.origins import Origins
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.transaction_log import TransactionLog
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.log import Log
from headworks.streams.log.partition import COORDINATOR_EPOCH, Partition
from headworks.streams.log.waiting_calls import countdown
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import PartitionResult, TopicResult
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.inspection import WriteTxnMarkers
from headworks.streams.protocol.transactions import (
    AddOffsetsToTxn,
    AddPartitionsToTxn,
    EndTxn,
    InitProducerId,
    TxnOffsetCommit,
)

RETRY_MS = 1000
CHECK_INTERVAL_MS = 1000
RETENTION_MS = 7 * 24 * 3600 * 1000


class TransactionCoordinator:
    """Coordinates all transactional ids."""

    def __init__(self, log: Log, loop: EventLoop, groups: GroupCoordinator, origins: Origins) -> None:
        self._log, self._loop, self._groups = log, loop, groups
        self._stored = TransactionLog(log, loop)
        self.known = self._stored.known
        self.one_phase = OnePhaseCommits(log, loop, self._stored, groups, origins)
        self._check_scheduled = False

    def load(self) -> None:
        """Load the stored transactions, and complete those that were decided."""
        self._stored.load()
        self.one_phase.load()
        for transaction in list(self.known.values()):
            if transaction.stage in PREPARED:
                self._complete(transaction, lambda: None)
        self._schedule_check()

    # --- producer ids -------------------------------------------------------------------------------------------------

    @handles(InitProducerId)
    def init_producer_id(self, pending: PendingRequest) -> InitProducerId.Response | None:
        request: InitProducerId.Request = pending.request
        if request.transaction is None:
            try:
                return InitProducerId.Response(producer_id=self._log.new_producer_id(), producer_epoch=0)
            except Error as failure:
                return InitProducerId.Response(error=code_of(failure))
        if not request.transaction:
            return InitProducerId.Response(error=error_codes.INVALID_REQUEST)
        transaction = self.known.get(request.transaction) or Transaction(request.transaction)
        error = transaction.may_init(request.producer_id, request.producer_epoch, request.timeout_ms)
        if error:
            return InitProducerId.Response(error=_fenced(error, pending.version, 4))
        self.known[request.transaction] = transaction
        if transaction.stage is TransactionState.ONGOING:
            transaction.fence(may_return=request.producer_id >= 0)
            self._end(transaction, lambda: self._init(pending, transaction), commit=False)
        else:
            self._init(pending, transaction)
        return None

    def _init(self, pending: PendingRequest, transaction: Transaction) -> None:
        request: InitProducerId.Request = pending.request
        transaction.is_committing = not self.one_phase.is_flushed(transaction)
        if transaction.is_committing:  # the successor may commit the same offsets under another id
            self.one_phase.flush(transaction, lambda: self._init(pending, transaction))
            return
        now_ms = self._loop.wall_ms()
        try:
            if not transaction.init(request.producer_id, request.producer_epoch, request.timeout_ms, now_ms):
                transaction.renew(self._log.new_producer_id())
            response = InitProducerId.Response(
                producer_id=transaction.producer_id,
                producer_epoch=transaction.epoch,
                one_phase=request.one_phase,
                shared_commit=request.shared_commit,
            )
            self._stored.write(transaction, lambda: pending.answer(response))
        except Error as error:
            pending.answer(InitProducerId.Response(error=code_of(error)))

    # --- adding to a transaction --------------------------------------------------------------------------------------

    @handles(AddPartitionsToTxn)
    def add_partitions_to_txn(self, pending: PendingRequest) -> AddPartitionsToTxn.Response | None:
        request: AddPartitionsToTxn.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        keys = [(topic.name, number) for topic in request.topics for number in topic.partitions]
        missing = {key: code for key in keys if (code := self._missing(*key))}
        if not error and not missing:
            error = self._add(transaction, keys)
            error = error or self._store_ongoing(transaction, lambda: pending.answer(_added(request, 0, missing)))
            if not error:
                return None
        return _added(request, _fenced(error, pending.version, 2), missing)

    def _add(self, transaction: Transaction, keys: list[tuple[str, int]]) -> int:
        try:
            for key in keys:
                if key not in transaction.partitions:
                    partition = self._log.partition(*key)
                    assert isinstance(partition, Partition)
                    self.one_phase.end_left_open(transaction, key, partition)
        except Error as error:
            return code_of(error)
        transaction.partitions.update(keys)
        return error_codes.NONE

    def _missing(self, topic: str, number: int) -> int:
        """The error code for a transactional write to a partition, or 0 if it is allowed."""
        if not self._log.may_use(topic):
            return error_codes.TOPIC_AUTHORIZATION_FAILED
        known = self._log.topics.get(topic)
        is_writable = known is not None and 0 <= number < known.partitions and not known.internal
        return error_codes.NONE if is_writable else error_codes.UNKNOWN_TOPIC

    @handles(AddOffsetsToTxn)
    def add_offsets_to_txn(self, pending: PendingRequest) -> AddOffsetsToTxn.Response | None:
        request: AddOffsetsToTxn.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        if not error and transaction.stage is TransactionState.ONGOING:  # groups are stored with their offsets
            return AddOffsetsToTxn.Response()
        error = error or self._store_ongoing(transaction, lambda: pending.answer(AddOffsetsToTxn.Response()))
        return AddOffsetsToTxn.Response(error=_fenced(error, pending.version, 2)) if error else None

    def _find(self, name: str, producer_id: int, epoch: int) -> tuple[Transaction, int]:
        """Return the transaction, and an error code if this producer may not add to it."""
        transaction = self.known.get(name)
        if transaction is None:
            return Transaction(name), error_codes.INVALID_PRODUCER_ID_MAPPING
        return transaction, transaction.may_add(producer_id, epoch)

    def _store_ongoing(self, transaction: Transaction, on_done: Callable[[], None]) -> int:
        """Begin the transaction if necessary, and persist what was added. Returns an error code."""
        transaction.begin(self._loop.wall_ms())
        self._schedule_check()
        try:
            self._stored.write(transaction, on_done)
        except Error as error:
            return code_of(error)
        return error_codes.NONE

    @handles(TxnOffsetCommit)
    def txn_offset_commit(self, pending: PendingRequest) -> TxnOffsetCommit.Response | None:
        request: TxnOffsetCommit.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        if not error and transaction.stage is not TransactionState.ONGOING:
            error = error_codes.INVALID_TXN_STATE
        error = _fenced(error, 0, 1) or self._groups.may_commit(request)
        response = TxnOffsetCommit.Response(topics=[])
        for topic in request.topics:
            result = TopicResult(name=topic.name, partitions=[])
            response.topics.append(result)
            for requested in topic.partitions:
                partition_error = error or self._groups.check(topic.name, requested.number, requested.metadata)
                result.partitions.append(PartitionResult(number=requested.number, error=partition_error))
                if not partition_error:
                    key = request.group, topic.name, requested.number
                    transaction.positions[key] = PendingOffset(
                        requested.offset, requested.metadata or "", requested.leader_epoch
                    )
        if error:
            return response
        error = self._store_ongoing(transaction, lambda: pending.answer(response))
        for partition in [partition for result in response.topics for partition in result.partitions]:
            partition.error = partition.error or error
        return response if error else None

    def check(self, name: str, place: tuple[str, int], producer: tuple[int, int]) -> None:
        """Reject records from this (id, epoch) for a partition in which the transaction will not write a marker."""
        transaction = self.known.get(name)
        if transaction is not None and transaction.has_fenced(*producer):
            raise Refused(f"cannot write as {name!r}: fenced by a newer producer", code="invalid_producer_epoch")
        if (
            transaction is None
            or transaction.stage is not TransactionState.ONGOING
            or place not in transaction.partitions
        ):
            raise Refused(
                f"cannot write to {place[0]}-{place[1]}: the partition was not added to the transaction",
                code="invalid_txn_state",
            )

    def unstable(self, group: str, topic: str, number: int) -> bool:
        """Whether an open transaction is about to change this offset."""
        return any((group, topic, number) in transaction.positions for transaction in self.known.values())

    # --- commit and abort ---------------------------------------------------------------------------------------------

    @handles(EndTxn)
    def end_txn(self, pending: PendingRequest) -> EndTxn.Response | None:
        request: EndTxn.Request = pending.request
        transaction = self.known.get(request.transaction) or Transaction(request.transaction)
        error, must_end = transaction.end(request.producer_id, request.producer_epoch, commit=request.commit)
        if not must_end:
            return EndTxn.Response(error=_fenced(error, pending.version, 2))
        self._end(transaction, lambda: pending.answer(EndTxn.Response()), commit=request.commit)
        return None

    def _end(self, transaction: Transaction, on_done: Callable[[], None], *, commit: bool) -> None:
        transaction.decide(self._loop.wall_ms(), commit=commit)
        self._decide(transaction, on_done)

    def _decide(self, transaction: Transaction, on_done: Callable[[], None]) -> None:
        """Persist the decision, retrying while the disk is full."""
        try:
            self._stored.write(transaction, lambda: self._complete(transaction, on_done))
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._decide(transaction, on_done))

    def _complete(self, transaction: Transaction, on_done: Callable[[], None]) -> None:
        """Write the markers and offsets, then complete the transaction."""
        by_group: dict[str, list[CommittedOffset]] = {}
        if transaction.stage is TransactionState.PREPARE_COMMIT:
            for (group, topic, number), (offset, metadata, epoch) in transaction.positions.items():
                position = CommittedOffset(group, topic, number, offset, metadata, self._loop.wall_ms(), epoch)
                by_group.setdefault(group, []).append(position)
        steps = [*sorted(transaction.partitions), *by_group.values()]
        done = countdown(len(steps), lambda: self._finish(transaction, on_done))
        for key in sorted(transaction.partitions):
            self._mark(transaction, key, done)
        for positions in by_group.values():
            self._apply(positions, done)

    def _mark(self, transaction: Transaction, key: tuple[str, int], done: Callable[[], None]) -> None:
        try:
            partition = self._log.partition(*key)
            marker = partition.end_transaction(
                transaction.producer_id,
                transaction.epoch,
                commit=transaction.stage is TransactionState.PREPARE_COMMIT,
                now_ms=self._loop.wall_ms(),
            )
            partition.when(marker.last_offset + 1, done)
        except NotFound, Refused:  # the topic was deleted, or a newer epoch already ended the transaction
            done()
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._mark(transaction, key, done))

    def _apply(self, positions: list[CommittedOffset], done: Callable[[], None]) -> None:
        try:
            self._groups.apply(positions, done)
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._apply(positions, done))

    def _finish(self, transaction: Transaction, on_done: Callable[[], None]) -> None:
        transaction.finish(self._loop.wall_ms())
        try:
            self._stored.write(transaction, None)
        except Error:  # recovery rewrites the markers
            pass
        on_done()

    # --- timeouts -----------------------------------------------------------------------------------------------------

    def _schedule_check(self) -> None:
        """Schedule a timeout check if any transaction is open."""
        if not self._check_scheduled and any(
            transaction.stage is TransactionState.ONGOING for transaction in self.known.values()
        ):
            self._check_scheduled = True
            self._loop.at(self._loop.now_ms() + CHECK_INTERVAL_MS, self._check_timeouts)

    def _check_timeouts(self) -> None:
        self._check_scheduled = False
        now = timeline_of(self._log.home).now()
        for transaction in list(self.known.values()):
            due_ms, timeout_ms = transaction.due_ms(), transaction.timeout_ms
            if due_ms is not None and now.age_s((due_ms - timeout_ms) / 1000) * 1000 >= timeout_ms:
                transaction.fence(may_return=True)
                self._end(transaction, lambda: None, commit=False)
        self._schedule_check()

    def end_forgotten(self) -> None:
        """End orphaned transactions, which would block read-committed consumers forever.

        A transaction is orphaned if its state or marker is corrupt or lost, or if the broker crashed before deciding a
        one-phase commit.
        """
        by_producer = {transaction.producer_id: transaction for transaction in self.known.values()}
        for key, (producer_id, epoch, first_offset, *_) in self._log.open_transactions():
            known = by_producer.get(producer_id)
            if known is not None and (known.is_committing or key in known.partitions):
                continue
            commit = known is not None and known.has_committed(key, epoch, first_offset)
            outcome = "committed" if commit else "aborted"
            print(f"{outcome} an orphaned transaction in {key[0]}-{key[1]}", file=sys.stderr, flush=True)
            with suppress(Error):  # disk full: retried in the next round
                partition = self._log.partition(*key)
                partition.end_transaction(producer_id, epoch, commit=commit, now_ms=self._loop.wall_ms())

    @handles(WriteTxnMarkers)
    def write_txn_markers(self, pending: PendingRequest) -> None:
        """End transactions in specific partitions, so that an operator need not wait for the timeout."""
        request: WriteTxnMarkers.Request = pending.request
        response = WriteTxnMarkers.Response(markers=[])
        written: list[tuple[Partition, int]] = []
        for marker in request.markers:
            topics = []
            for topic in marker.topics:
                results = [PartitionResult(number=number) for number in topic.partitions]
                for result in results:
                    try:
                        written.append(self._write_marker(marker, topic.name, result.number))
                    except Error as error:
                        result.error = code_of(error)
                topics.append(TopicResult(name=topic.name, partitions=results))
            response.markers.append(WriteTxnMarkers.Response.Marker(producer_id=marker.producer_id, topics=topics))
        done = countdown(len(written), lambda: pending.answer(response))
        for partition, end in written:
            partition.when(end, done)

    def _write_marker(self, marker: WriteTxnMarkers.Request.Marker, topic: str, number: int) -> tuple[Partition, int]:
        partition = self._log.partition(topic, number)
        if not isinstance(partition, Partition) or self._log.topics[topic].internal:
            raise Refused(f"cannot end transactions in {topic!r}: it is an internal topic", code="read_only")
        result = partition.end_transaction(
            marker.producer_id,
            marker.producer_epoch,
            commit=marker.commit,
            coordinator_epoch=min(marker.coordinator_epoch, COORDINATOR_EPOCH),  # a higher one would fence ours
            now_ms=self._loop.wall_ms(),
        )
        return partition, result.last_offset + 1

    def expire(self) -> None:
        """Delete long-unused transactional ids."""
        now = timeline_of(self._log.home).now()
        for transaction in list(self.known.values()):
            idle = transaction.stage is not TransactionState.ONGOING and transaction.stage not in PREPARED
            idle = idle and not transaction.is_committing and self.one_phase.is_flushed(transaction)
            if idle and now.age_s(transaction.changed_ms / 1000) > RETENTION_MS / 1000:
                self._stored.write(transaction, lambda: None, forget=True)
                del self.known[transaction.name]


def _fenced(error: int, version: int, first: int) -> int:
    """Map PRODUCER_FENCED to the older error code for request versions before `first`."""
    return error_codes.INVALID_PRODUCER_EPOCH if error == error_codes.PRODUCER_FENCED and version < first else error


def _added(
    request: AddPartitionsToTxn.Request, error: int, missing: dict[tuple[str, int], int]
) -> AddPartitionsToTxn.Response:
    """Build the response. Partitions are added all or nothing."""

    def result(topic: str, number: int) -> int:
        if (topic, number) in missing:
            return missing[topic, number]
        return error or (error_codes.NOT_ATTEMPTED if missing else error_codes.NONE)

    return AddPartitionsToTxn.Response(
        topics=[
            TopicResult(
                name=topic.name,
                partitions=[
                    PartitionResult(number=number, error=result(topic.name, number)) for number in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )
