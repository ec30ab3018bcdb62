"""Shared commits: many transactional producers advance their groups in one request, which waits for the disk once.

Each entry is fenced like a one-phase commit. It can only move an offset forward, and never changes its metadata, so a
delayed request cannot undo a later transaction of its producer, or an operator's reset of the group.

Read next: `protocol/transactions.py` for the request, `stage/alarms/shared_commits.py` for its sender.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from headworks.errors import Error
from headworks.streams.broker.coordinator.transaction import Transaction
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.waiting_calls import countdown
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.transactions import SharedCommit


class SharedCommitHandler:
    """`transactions` are those of the transaction coordinator, by transactional id."""

    def __init__(self, loop: EventLoop, transactions: Mapping[str, Transaction], groups: GroupCoordinator) -> None:
        self._loop, self._transactions, self._groups = loop, transactions, groups

    @handles(SharedCommit)
    def shared_commit(self, pending: PendingRequest) -> None:
        request: SharedCommit.Request = pending.request
        response = SharedCommit.Response(results=[SharedCommit.Response.Result() for _ in request.advances])
        done = countdown(len(request.advances), lambda: pending.answer(response))
        for advance, result in zip(request.advances, response.results, strict=True):
            result.error = self._check(advance) or self._apply(advance, done)
            if result.error:
                done()

    def _check(self, advance: SharedCommit.Request.Advance) -> int:
        """Returns an error code."""
        transaction = self._transactions.get(advance.transaction) or Transaction(advance.transaction)
        if error := transaction.may_commit(advance.producer_id, advance.producer_epoch):
            return error
        for offset in advance.offsets:
            if error := self._groups.check(offset.topic, offset.number, offset.metadata):
                return error
            latest = self._groups.latest_written(advance.group, offset.topic, offset.number)
            if latest is None or latest.metadata != offset.metadata or latest.offset > offset.offset:
                return error_codes.INVALID_TXN_STATE
        return error_codes.NONE

    def _apply(self, advance: SharedCommit.Request.Advance, on_done: Callable[[], None]) -> int:
        """Returns an error code, in which case `on_done` is not called."""
        now_ms = self._loop.wall_ms()
        positions = [
            CommittedOffset(advance.group, offset.topic, offset.number, offset.offset, offset.metadata, now_ms)
            for offset in advance.offsets
        ]
        try:
            self._groups.apply(positions, on_done)
        except Error as error:
            return code_of(error)
        return error_codes.NONE
