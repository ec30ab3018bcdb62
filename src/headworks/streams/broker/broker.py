"""Dispatches requests to their handlers, independently of sockets and wire encoding.

    request ──► handle ──► the method with `@handles(…)` ──► a response, or None if it is deferred (`pending.answer`)

Records: `produce.py`, `fetch.py`, `records.py`. Topics: `topics.py`, `configs.py`. Groups: `group_coordinator.py`.
Transactions: `transaction_coordinator.py`, `one_phase_commit.py`. Access control: `login.py`, `authorizer.py`,
`user_permissions.py`, `origins.py`. Request semantics: `protocol/`. Background work: `maintenance.py`.
Declared readers: `reader_positions.py`, `reader_retention.py`, `disk_pressure.py`.
"""

from collections.abc import Iterable
from typing import Any

from headworks.streams.access import Guest
from headworks.streams.broker.administration import AdministrationHandler
from headworks.streams.broker.authorizer import Authorizer
from headworks.streams.broker.configs import ConfigHandler
from headworks.streams.broker.disk_pressure import DiskPressure
from headworks.streams.broker.fetch import FetchHandler
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.inspection import InspectionHandler
from headworks.streams.broker.journal_topics import JournalTopics
from headworks.streams.broker.login import LoginHandler
from headworks.streams.broker.maintenance import Maintenance
from headworks.streams.broker.origins import Origins
from headworks.streams.broker.pending_request import HANDLERS, Connection, PendingRequest, handlers_of, handles
from headworks.streams.broker.produce import ProduceHandler
from headworks.streams.broker.quotas import Quotas
from headworks.streams.broker.reader_positions import ReaderPositions
from headworks.streams.broker.reader_retention import ReaderRetention
from headworks.streams.broker.records import RecordHandler
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.topics import NODE, TopicHandler
from headworks.streams.broker.transaction_coordinator import TransactionCoordinator
from headworks.streams.broker.user_permissions import response_for, topic_guard
from headworks.streams.log.log import Log
from headworks.streams.protocol import error_codes, produce
from headworks.streams.protocol.api import Api, ApiVersions
from headworks.streams.protocol.groups import GROUP, TRANSACTION, FindCoordinator
from headworks.streams.protocol.registry import ACCEPTED, APIS


class Broker:
    """Serves requests from one log."""

    def __init__(self, log: Log, loop: EventLoop, cluster: str) -> None:
        groups = GroupCoordinator(log, loop)
        origins = Origins(loop.now_ms)
        transactions = TransactionCoordinator(log, loop, groups, origins)
        groups.unstable, groups.when_synced = transactions.unstable, transactions.one_phase.flush_group
        self._produce = ProduceHandler(log, loop, transactions.check, origins)
        journals = JournalTopics(log)
        readers = ReaderPositions(log, groups)
        log.readers = retention = ReaderRetention(log, groups, readers)
        pressure = DiskPressure(log, loop, readers, retention)
        log.on_roll = lambda: loop.soon(pressure.try_to_relieve)
        groups.is_declared, groups.on_join = readers.is_kept, retention.group_joined
        groups.is_stage = readers.is_stage
        self._log, self._authorizer = log, Authorizer(log.home, readers.is_reserved)
        self._authorizer.refresh()
        self.access = self._authorizer.access
        self.quotas = Quotas(self.access, loop)
        self._logins = LoginHandler(self.access, loop)
        topics = TopicHandler(log, loop, cluster, groups.forget_topic, journals)
        inspection = InspectionHandler(log, loop, transactions.known, self.access)
        self._methods = handlers_of(
            self,
            self._produce,
            FetchHandler(log, loop),
            RecordHandler(log),
            topics,
            ConfigHandler(log),
            groups,
            transactions,
            transactions.one_phase,
            self._logins,
            inspection,
            AdministrationHandler(log),
        )
        journals.refresh()
        transactions.load()
        topics.epochs.begin(groups.exported_topics)
        self.maintenance = Maintenance(
            log,
            loop,
            [
                journals.refresh,
                self._authorizer.refresh,
                readers.refresh,
                groups.expire,
                transactions.expire,
                transactions.end_forgotten,
            ],
        )
        self.maintenance.shared_keys = origins.shared_keys
        self.maintenance.after_retention += [retention.assess, lambda _: pressure.relieve()]

    def handle(self, pending: PendingRequest) -> Any:
        """Return the response, or None if it is deferred."""
        if pending.api is not produce.Produce:
            self._produce.write()  # preserve request order
        method, user = self._methods[pending.api], self._authorizer.user(pending)
        if user is None:
            self._log.guard = self._authorizer.guard(pending.connection)
        else:
            self._log.guard = topic_guard(user, pending.api)
            if not isinstance(user, Guest):
                self.quotas.count(user, pending)
        try:
            return method(pending) if user is None else response_for(user, pending, method)
        finally:
            self._log.guard = None  # later work was already authorized, or is the broker's own

    def connected(self, connection: Connection) -> None:
        """Start the login timeout if a new client must authenticate."""
        if self._authorizer.must_log_in(connection):
            self._logins.expect(connection)

    @handles(ApiVersions)
    def api_versions(self, _: PendingRequest) -> ApiVersions.Response:
        return ApiVersions.Response(APIS.values())

    @handles(FindCoordinator)
    def find_coordinator(self, pending: PendingRequest) -> FindCoordinator.Response:
        """One node coordinates all groups and transactions."""
        request: FindCoordinator.Request = pending.request
        host, port = pending.connection.address
        if request.kind not in {GROUP, TRANSACTION}:
            error, message = (
                error_codes.INVALID_REQUEST,
                f"cannot find a coordinator: key type {request.kind} is not supported",
            )
            unknown = [
                FindCoordinator.Response.Coordinator(key=key, error=error, message=message) for key in request.keys
            ]
            return FindCoordinator.Response(error=error, message=message, coordinators=unknown)
        coordinators = [
            FindCoordinator.Response.Coordinator(key=key, node=NODE, host=host, port=port) for key in request.keys
        ]
        return FindCoordinator.Response(node=NODE, host=host, port=port, coordinators=coordinators)


def unanswered(kinds: Iterable[type[Api]]) -> list[str]:
    """The names of the APIs that have no handler."""
    return [kind.name for kind in kinds if kind not in HANDLERS]


assert not unanswered(ACCEPTED.values()), f"APIs without a handler: {unanswered(ACCEPTED.values())}"
