"""The transaction coordinator: answers requests about producers and transactions.

What a transaction decides is `broker/coordinator/transaction.py`. Here it is written to `transaction_log.py` and then
done:

    end → the decision is on the disk → markers into all partitions, positions into `__consumer_offsets`
        → all of that is on the disk → "complete" is written, and the client hears of it

"Complete" shares the next sync, mostly that of the next transaction. Until then a power failure would repeat the steps,
so no later offset of a group is confirmed before it: `TransactionLog.when_synced`.

A broker that dies between any two steps finds the decision when it starts, and takes all steps again; a second marker
does no harm. What is open in partitions and belongs to no transaction is ended.

Stages have a shorter way: `one_phase_commit.py`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress

from headworks.errors import Error, NotFound, Refused
from headworks.streams.broker.coordinator.transaction import PREPARED, PendingOffset, Transaction, TransactionState
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.one_phase_commit import OnePhaseCommits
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
from headworks.timeline import timeline_of

RETRY_MS = 1000
LOOK_EVERY_MS = 1000
KEPT_MS = 7 * 24 * 3600 * 1000


class TransactionCoordinator:
    """All transactional ids."""

    def __init__(self, log: Log, loop: EventLoop, groups: GroupCoordinator) -> None:
        self._log, self._loop, self._groups = log, loop, groups
        self._stored = TransactionLog(log, loop)
        self.known = self._stored.known
        self.one_phase = OnePhaseCommits(log, loop, self._stored, groups)
        self._looking = False

    def load(self) -> None:
        """Read what is kept, and continue with what was decided."""
        self._stored.load()
        self.one_phase.load()
        for transaction in list(self.known.values()):
            if transaction.stage in PREPARED:
                self._carry_out(transaction, lambda: None)
        self._look_later()

    # --- identities -------------------------------------------------------------------------------------------------

    @handles(InitProducerId)
    def init(self, pending: PendingRequest) -> InitProducerId.Response | None:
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
        if transaction.is_committing:  # the successor may use another id for the same offsets
            self.one_phase.flush(transaction, lambda: self._init(pending, transaction))
            return
        now_ms = self._loop.wall_ms()
        try:
            if not transaction.init(request.producer_id, request.producer_epoch, request.timeout_ms, now_ms):
                transaction.renew(self._log.new_producer_id())
            response = InitProducerId.Response(
                producer_id=transaction.producer_id, producer_epoch=transaction.epoch, one_phase=request.one_phase
            )
            self._stored.write(transaction, lambda: pending.answer(response))
        except Error as error:
            pending.answer(InitProducerId.Response(error=code_of(error)))

    # --- what belongs to a transaction ------------------------------------------------------------------------------

    @handles(AddPartitionsToTxn)
    def add_partitions(self, pending: PendingRequest) -> AddPartitionsToTxn.Response | None:
        request: AddPartitionsToTxn.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        places = [(topic.name, number) for topic in request.topics for number in topic.partitions]
        missing = {place: fault for place in places if (fault := self._missing(*place))}
        if not error and not missing:
            error = self._add(transaction, places)
            error = error or self._go_on(transaction, lambda: pending.answer(_added(request, 0, missing)))
            if not error:
                return None
        return _added(request, _fenced(error, pending.version, 2), missing)

    def _add(self, transaction: Transaction, places: list[tuple[str, int]]) -> int:
        try:
            for place in places:
                if place not in transaction.partitions:
                    partition = self._log.partition(*place)
                    assert isinstance(partition, Partition)
                    self.one_phase.end_left_open(transaction, place, partition)
        except Error as error:
            return code_of(error)
        transaction.partitions.update(places)
        return error_codes.NONE

    def _missing(self, topic: str, number: int) -> int:
        """Why a transaction cannot write there; 0 when it can."""
        if not self._log.may_use(topic):
            return error_codes.TOPIC_AUTHORIZATION_FAILED
        known = self._log.topics.get(topic)
        there = known is not None and 0 <= number < known.partitions and not known.internal
        return error_codes.NONE if there else error_codes.UNKNOWN_TOPIC

    @handles(AddOffsetsToTxn)
    def add_offsets(self, pending: PendingRequest) -> AddOffsetsToTxn.Response | None:
        request: AddOffsetsToTxn.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        if not error and transaction.stage is TransactionState.ONGOING:  # groups are stored with their offsets
            return AddOffsetsToTxn.Response()
        error = error or self._go_on(transaction, lambda: pending.answer(AddOffsetsToTxn.Response()))
        return AddOffsetsToTxn.Response(error=_fenced(error, pending.version, 2)) if error else None

    def _find(self, name: str, producer_id: int, epoch: int) -> tuple[Transaction, int]:
        """The transaction, and whether this producer may add to it."""
        transaction = self.known.get(name)
        if transaction is None:
            return Transaction(name), error_codes.INVALID_PRODUCER_ID_MAPPING
        return transaction, transaction.may_add(producer_id, epoch)

    def _go_on(self, transaction: Transaction, then: Callable[[], None]) -> int:
        """Something was added: write it down."""
        transaction.begin(self._loop.wall_ms())
        self._look_later()
        try:
            self._stored.write(transaction, then)
        except Error as error:
            return code_of(error)
        return error_codes.NONE

    @handles(TxnOffsetCommit)
    def commit_positions(self, pending: PendingRequest) -> TxnOffsetCommit.Response | None:
        request: TxnOffsetCommit.Request = pending.request
        transaction, error = self._find(request.transaction, request.producer_id, request.producer_epoch)
        if not error and transaction.stage is not TransactionState.ONGOING:
            error = error_codes.INVALID_TXN_STATE
        error = _fenced(error, 0, 1) or self._groups.may_commit(request)
        response = TxnOffsetCommit.Response(topics=[])
        for topic in request.topics:
            done = TopicResult(name=topic.name, partitions=[])
            response.topics.append(done)
            for one in topic.partitions:
                wrong = error or self._groups.check(topic.name, one.number, one.metadata)
                done.partitions.append(PartitionResult(number=one.number, error=wrong))
                if not wrong:
                    place = request.group, topic.name, one.number
                    transaction.positions[place] = PendingOffset(one.offset, one.metadata or "", one.leader_epoch)
        if error:
            return response
        error = self._go_on(transaction, lambda: pending.answer(response))
        for partition in [partition for done in response.topics for partition in done.partitions]:
            partition.error = partition.error or error
        return response if error else None

    def check(self, name: str, place: tuple[str, int], producer: tuple[int, int]) -> None:
        """Refuse records of this (id, epoch) for a partition where the transaction will not write a marker."""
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
        """Whether an open transaction is about to change this position."""
        return any((group, topic, number) in transaction.positions for transaction in self.known.values())

    # --- the end ----------------------------------------------------------------------------------------------------

    @handles(EndTxn)
    def end(self, pending: PendingRequest) -> EndTxn.Response | None:
        request: EndTxn.Request = pending.request
        transaction = self.known.get(request.transaction) or Transaction(request.transaction)
        error, now = transaction.end(request.producer_id, request.producer_epoch, commit=request.commit)
        if not now:
            return EndTxn.Response(error=_fenced(error, pending.version, 2))
        self._end(transaction, lambda: pending.answer(EndTxn.Response()), commit=request.commit)
        return None

    def _end(self, transaction: Transaction, then: Callable[[], None], *, commit: bool) -> None:
        transaction.decide(self._loop.wall_ms(), commit=commit)
        self._decide(transaction, then)

    def _decide(self, transaction: Transaction, then: Callable[[], None]) -> None:
        """Write the decision, however long the disk is full."""
        try:
            self._stored.write(transaction, lambda: self._carry_out(transaction, then))
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._decide(transaction, then))

    def _carry_out(self, transaction: Transaction, then: Callable[[], None]) -> None:
        """Markers and positions; then the transaction is complete."""
        by_group: dict[str, list[CommittedOffset]] = {}
        if transaction.stage is TransactionState.PREPARE_COMMIT:
            for (group, topic, number), (offset, metadata, epoch) in transaction.positions.items():
                position = CommittedOffset(group, topic, number, offset, metadata, self._loop.wall_ms(), epoch)
                by_group.setdefault(group, []).append(position)
        steps = [*sorted(transaction.partitions), *by_group.values()]
        done = countdown(len(steps), lambda: self._finish(transaction, then))
        for place in sorted(transaction.partitions):
            self._mark(transaction, place, done)
        for positions in by_group.values():
            self._apply(positions, done)

    def _mark(self, transaction: Transaction, place: tuple[str, int], done: Callable[[], None]) -> None:
        try:
            partition = self._log.partition(*place)
            marker = partition.end_transaction(
                transaction.producer_id,
                transaction.epoch,
                commit=transaction.stage is TransactionState.PREPARE_COMMIT,
                now_ms=self._loop.wall_ms(),
            )
            partition.when(marker.last_offset + 1, done)
        except (NotFound, Refused):  # the topic is gone, or a newer epoch has ended this already
            done()
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._mark(transaction, place, done))

    def _apply(self, positions: list[CommittedOffset], done: Callable[[], None]) -> None:
        try:
            self._groups.apply(positions, done)
        except Error:
            self._loop.at(self._loop.now_ms() + RETRY_MS, lambda: self._apply(positions, done))

    def _finish(self, transaction: Transaction, then: Callable[[], None]) -> None:
        transaction.finish(self._loop.wall_ms())
        try:
            self._stored.write(transaction, None)
        except Error:  # after a restart the markers are written once more
            pass
        then()

    # --- time -------------------------------------------------------------------------------------------------------

    def _look_later(self) -> None:
        """Look for transactions whose time is over, as long as there are open ones."""
        if not self._looking and any(one.stage is TransactionState.ONGOING for one in self.known.values()):
            self._looking = True
            self._loop.at(self._loop.now_ms() + LOOK_EVERY_MS, self._check_timeouts)

    def _check_timeouts(self) -> None:
        self._looking = False
        now = timeline_of(self._log.home).now()
        for transaction in list(self.known.values()):
            due_ms, timeout_ms = transaction.due_ms(), transaction.timeout_ms
            if due_ms is not None and now.age_s((due_ms - timeout_ms) / 1000) * 1000 >= timeout_ms:
                transaction.fence(may_return=True)
                self._end(transaction, lambda: None, commit=False)
        self._look_later()

    def end_forgotten(self) -> None:
        """End what is open in partitions and belongs to no transaction: what was written about it, or its marker,
        is damaged or gone, or the broker died before the decision of a one-phase commit. Readers of committed records
        would wait there for ever.
        """
        by_producer = {one.producer_id: one for one in self.known.values()}
        for place, (producer_id, epoch, first_offset, *_) in self._log.open_transactions():
            known = by_producer.get(producer_id)
            if known is not None and (known.is_committing or place in known.partitions):
                continue
            commit = known is not None and known.has_committed(place, epoch, first_offset)
            told = "committed" if commit else "aborted"
            print(f"{told} an orphaned transaction in {place[0]}-{place[1]}", file=sys.stderr, flush=True)
            with suppress(Error):  # a full disk: it is found again
                partition = self._log.partition(*place)
                partition.end_transaction(producer_id, epoch, commit=commit, now_ms=self._loop.wall_ms())

    @handles(WriteTxnMarkers)
    def write_markers(self, pending: PendingRequest) -> None:
        """End transactions in some partitions, for people who do not want to wait until they time out."""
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
        """Forget ids that were not used for long."""
        now = timeline_of(self._log.home).now()
        for transaction in list(self.known.values()):
            idle = transaction.stage is not TransactionState.ONGOING and transaction.stage not in PREPARED
            idle = idle and not transaction.is_committing and self.one_phase.is_flushed(transaction)
            if idle and now.age_s(transaction.changed_ms / 1000) > KEPT_MS / 1000:
                self._stored.write(transaction, lambda: None, forget=True)
                del self.known[transaction.name]


def _fenced(error: int, version: int, first: int) -> int:
    """Clients before version `first` know only the older word for a fenced producer."""
    return error_codes.INVALID_PRODUCER_EPOCH if error == error_codes.PRODUCER_FENCED and version < first else error


def _added(
    request: AddPartitionsToTxn.Request, error: int, missing: dict[tuple[str, int], int]
) -> AddPartitionsToTxn.Response:
    """All partitions, or none."""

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
