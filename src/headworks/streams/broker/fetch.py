"""The Fetch handler.

A Fetch that finds too little data becomes a `DelayedFetch`, which is woken when a partition advances. `IdlePartitions`
avoids rereading partitions that have no new records.

Read next: `response_memory.py` for memory limits, `produce.py` for writes, `protocol/fetch.py` for semantics.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import compress, count, filterfalse
from operator import attrgetter, not_
from typing import Any

from headworks.errors import Denied, Error
from headworks.streams.broker.pending_request import Connection, PendingRequest, handles
from headworks.streams.broker.response_memory import ResponseMemory
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.journal_partition import JournalPartition
from headworks.streams.log.log import Guard, Log
from headworks.streams.log.partition import Partition
from headworks.streams.protocol import error_codes, fetch
from headworks.streams.protocol.error_codes import code_for_reader

FETCH_BYTES_MAX = 50 * 1024 * 1024
WAIT_MS_MAX = 5 * 60 * 1000  # caps the wait that a client requests
COORDINATORS = {"__consumer_offsets", "__transaction_state"}
REFRESH_MS = 50  # poll interval for mounted topics while a client waits on them
IDLE_PARTITIONS_MIN = 8  # a request for fewer reads them all
IDLE_MS_MAX = 5000  # how long empty responses are reused
_RECORDS = attrgetter("records")


class IdlePartitions:
    """Caches a connection's empty responses for the partitions it has caught up on, so that a Fetch skips them.

    librdkafka has no fetch sessions: it lists all its partitions in each request, in rotating order. A response stays
    valid until its partition advances or closes. Retention moves the log start without notice, hence `IDLE_MS_MAX`.
    """

    def __init__(self, isolation: int, now_ms: int) -> None:
        self.isolation, self.created_ms = isolation, now_ms
        self.responses: dict[fetch.TopicKey, dict[fetch.RequestedPartition, fetch.FetchedPartition]] = {}
        self.on_advance: Callable[[], None] | None = None  # wakes the delayed Fetch
        self._watched: dict[Partition, tuple[fetch.TopicKey, fetch.RequestedPartition, Callable[[], None]]] = {}

    def add(
        self,
        partition: Partition,
        topic: fetch.TopicKey,
        request: fetch.RequestedPartition,
        response: fetch.FetchedPartition,
    ) -> None:
        """Remember an empty response until the partition advances."""
        self._remove(partition)
        self.responses.setdefault(topic, {})[request] = response
        self._watched[partition] = topic, request, partition.on_advance(lambda: self._advanced(partition))

    def clear(self) -> None:
        """Stop watching all partitions."""
        for partition in list(self._watched):
            self._remove(partition)

    def _advanced(self, partition: Partition) -> None:
        self._remove(partition)
        if self.on_advance:
            self.on_advance()

    def _remove(self, partition: Partition) -> None:
        if watched := self._watched.pop(partition, None):
            topic, request, cancel = watched
            self.responses[topic].pop(request, None)
            cancel()


class FetchHandler:
    """Reads the log for clients."""

    def __init__(self, log: Log, loop: EventLoop) -> None:
        self._log, self._loop = log, loop
        self.memory = ResponseMemory(loop)
        self._idle: dict[Connection, IdlePartitions] = {}
        self._waiting_for_mounted = 0
        self._refreshing = False  # a refresh is scheduled

    @handles(fetch.Fetch)
    def fetch_records(self, pending: PendingRequest) -> fetch.FetchResponse | None:
        request: fetch.FetchRequest = pending.request
        if request.session[0]:
            return fetch.FetchResponse([], error_codes.SESSION_NOT_FOUND)
        if not self.memory.share:
            guard = self._log.guard
            self.memory.wait(pending, lambda: self._retry_fetch(pending, guard))
            return None
        idle = self._idle_partitions(pending.connection, request)
        response, is_satisfied = self.read(request, idle)
        if is_satisfied or request.wait_ms <= 0:
            self.memory.hold(pending, size_of(response))
            return response
        DelayedFetch(self, pending, self._loop, idle)
        return None

    def _idle_partitions(self, connection: Connection, request: fetch.FetchRequest) -> IdlePartitions | None:
        if sum([len(partitions) for _, partitions in request.topics]) < IDLE_PARTITIONS_MIN:
            return None
        idle, now_ms = self._idle.get(connection), self._loop.now_ms()
        if idle is None:
            connection.on_close(lambda _: self._idle.pop(connection).clear())
        elif idle.isolation == request.isolation and now_ms - idle.created_ms < IDLE_MS_MAX:
            return idle
        else:
            idle.clear()
        idle = self._idle[connection] = IdlePartitions(request.isolation, now_ms)
        return idle

    def _retry_fetch(self, pending: PendingRequest, guard: Guard | None) -> None:
        """Retry a Fetch that waited for memory, with the client's permissions."""
        self._log.guard = guard
        try:
            response = self.fetch_records(pending)
        finally:
            self._log.guard = None
        if response is not None:
            pending.answer(response)

    def read(self, request: fetch.FetchRequest, idle: IdlePartitions | None) -> tuple[fetch.FetchResponse, bool]:
        """Read the available records, and report whether they suffice. No Python code runs for an idle partition."""
        budget = min(request.bytes_max, FETCH_BYTES_MAX, self.memory.share)
        size, failed = 0, False
        topics: list[tuple[fetch.TopicKey, list[fetch.FetchedPartition]]] = []
        for topic, partitions in request.topics:
            responses: list[Any] = list(map(self._idle_responses(topic, idle).get, partitions))
            for index in compress(count(), map(not_, responses)):
                requested = partitions[index]
                fetched = responses[index] = self._read(
                    topic, requested, min(requested.bytes_max, budget - size), request.isolation
                )
                size += len(fetched.records)
                failed = failed or fetched.error != 0
                if (
                    idle
                    and not fetched.error
                    and requested.offset == (fetched.stable if request.isolation else fetched.high_watermark)
                ):
                    partition = self._partition(topic, requested.number)
                    if isinstance(partition, Partition):  # a journal advances only when it is read
                        idle.add(partition, topic, requested, fetched)
            topics.append((topic, responses))
        return fetch.FetchResponse(topics), failed or size >= min(request.bytes_min, budget)

    def _idle_responses(
        self, topic: fetch.TopicKey, idle: IdlePartitions | None
    ) -> Mapping[fetch.RequestedPartition, fetch.FetchedPartition]:
        """Permissions can change between requests. Without them, each partition is read and reports the error."""
        if idle is None or not (responses := idle.responses.get(topic)):
            return {}
        if self._log.guard is not None:
            try:
                self._partition(topic, next(iter(responses)).number)
            except Error:
                return {}
        return responses

    def _partition(self, topic: fetch.TopicKey, number: int) -> Partition | JournalPartition:
        name = topic if isinstance(topic, str) else self._log.name_of(topic)
        if self._log.guard is not None and name in COORDINATORS:
            raise Denied(
                f"cannot read {name!r}: it contains the groups and transactions of other users", code="not_shared"
            )
        return self._log.partition(name, number)

    def _read(
        self, topic: fetch.TopicKey, request: fetch.RequestedPartition, bytes_max: int, isolation: int
    ) -> fetch.FetchedPartition:
        try:
            partition = self._partition(topic, request.number)
            error = epoch_error(request.leader_epoch, partition)
            if error:
                return fetch.FetchedPartition(request.number, error)
            if bytes_max <= 0:  # the response is full; the client lists this partition first next time
                ends = partition.high_watermark, partition.last_stable_offset, partition.log_start
                return fetch.FetchedPartition(request.number, 0, *ends)
            result = partition.read(request.offset, bytes_max, isolation=isolation)
        except Error as failure:
            return fetch.FetchedPartition(request.number, code_for_reader(failure))
        aborted = result.aborted if isolation else None
        ends = result.high_watermark, result.last_stable_offset, result.log_start
        return fetch.FetchedPartition(request.number, 0, *ends, aborted, result.records)

    def partitions_of(
        self, request: fetch.FetchRequest, idle: IdlePartitions | None
    ) -> Iterator[Partition | JournalPartition]:
        """The requested partitions that exist, except those that `idle` watches."""
        for topic, partitions in request.topics:
            for requested in filterfalse(self._idle_responses(topic, idle).__contains__, partitions):
                try:
                    yield self._partition(topic, requested.number)
                except Error:
                    continue

    def wait_for_mounted(self, more: int) -> None:
        """Adjust the number of waits on other processes' journals, which are polled while it is positive."""
        self._waiting_for_mounted += more
        self._refresh_later()

    def _refresh_later(self) -> None:
        if self._waiting_for_mounted and not self._refreshing:
            self._refreshing = True
            self._loop.at(self._loop.now_ms() + REFRESH_MS, self._refresh)

    def _refresh(self) -> None:
        self._refreshing = False
        self._log.refresh()
        self._refresh_later()


def size_of(response: fetch.FetchResponse) -> int:
    """The bytes of records in a response."""
    return sum([sum(map(len, map(_RECORDS, partitions))) for _, partitions in response.topics])


def epoch_error(epoch: int, partition: Partition | JournalPartition) -> int:
    """The error code for a client's leader epoch, or 0 if it is current or unspecified."""
    if epoch in {-1, partition.leader_epoch}:
        return error_codes.NONE
    return error_codes.UNKNOWN_LEADER_EPOCH if epoch > partition.leader_epoch else error_codes.FENCED_LEADER_EPOCH


class DelayedFetch:
    """A Fetch that waits, without polling, until there is enough data or it times out."""

    def __init__(
        self, records: FetchHandler, pending: PendingRequest, loop: EventLoop, idle: IdlePartitions | None
    ) -> None:
        request: fetch.FetchRequest = pending.request
        self._idle = idle
        self._records, self._begin, self._loop, self._query = records, pending, loop, request
        self._timer = loop.at(loop.now_ms() + min(request.wait_ms, WAIT_MS_MAX), lambda: self._check(late=True))
        self._cancels: Iterable[Callable[[], object]] = ()
        self._woken = False
        self._mounted = 0
        self._wait()

    def _wait(self) -> None:
        partitions = list(self._records.partitions_of(self._query, self._idle))
        if self._idle:
            self._idle.on_advance = self._wake
        self._mounted = sum(isinstance(partition, JournalPartition) for partition in partitions)
        if self._mounted:
            self._records.wait_for_mounted(self._mounted)
        self._cancels = [partition.on_advance(self._wake) for partition in partitions]

    def _wake(self) -> None:
        """Several partitions may advance in one loop iteration, so check once at its end."""
        if not self._woken:
            self._woken = True
            self._loop.soon(lambda: self._check(late=False))

    def _check(self, *, late: bool) -> None:
        if self._begin.chunks is not None:
            return
        self._woken = False
        for cancel in self._cancels:
            cancel()
        if self._idle:
            self._idle.on_advance = None
        if self._mounted:
            self._records.wait_for_mounted(-self._mounted)
            self._mounted = 0
        if self._begin.connection.closed:
            self._timer.cancel()
            return
        memory = self._records.memory
        if not memory.share:
            memory.wait(self._begin, lambda: self._check(late=late))
            return
        response, is_satisfied = self._records.read(self._query, self._idle)
        if is_satisfied or late:
            self._timer.cancel()
            memory.hold(self._begin, size_of(response))
            self._begin.answer(response)
        else:
            self._wait()
