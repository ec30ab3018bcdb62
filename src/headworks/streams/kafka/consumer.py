"""A consumer group member on an external cluster.

With `instance` it is a static member: a program that restarts within `SESSION_MS` keeps its partitions, without a
rebalance.

librdkafka evicts a member that does not poll regularly. A background thread therefore polls during slow processing, so
processing time is unlimited. Whatever it receives is kept for the next `read`.
"""

import sys
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Self

from confluent_kafka import Consumer, KafkaError, KafkaException, Message
from confluent_kafka import TopicPartition as KafkaPartition

from headworks.errors import Conflict, Error, NotFound, Unavailable
from headworks.streams.client.interface import WRITER_REPLACED, ConsumerRecord, TopicPartition, Transactions
from headworks.streams.kafka.errors import Reports, translate_error
from headworks.streams.kafka.fetcher import READING, TICK_S, TOGETHER, record_of
from headworks.streams.kafka.handles import ClusterAccess, OurConsumer, close, make
from headworks.streams.protocol import error_codes

SESSION_MS, REBALANCE_MS = 30_000, 60_000
IDLE_S = 45.0  # time without a `read` before the thread starts polling; less than REBALANCE_MS
IDLE_CHECK_S = 5.0
_LOST = {  # the group has rebalanced, or this member was evicted
    error_codes.ILLEGAL_GENERATION, error_codes.UNKNOWN_MEMBER, error_codes.REBALANCE_IN_PROGRESS,
    error_codes.FENCED_INSTANCE, KafkaError._ASSIGNMENT_LOST, KafkaError._STATE, KafkaError._FENCED,
}  # fmt: skip

_HARMLESS = {KafkaError._PARTITION_EOF, KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._MAX_POLL_EXCEEDED}


class ClusterConsumer:
    """`GroupReader` for an external cluster."""

    def __init__(
        self, client: ClusterAccess, group: str, topics: Iterable[str], first: int, instance: str | None
    ) -> None:
        self._client, self._group, self._topics, self._first = client, group, list(topics), first
        self._instance, self._reports = instance, Reports()
        self.kept_s = SESSION_MS / 1000 if instance else 0.0
        self._consumer: Consumer | None = None
        self.places: dict[TopicPartition, int] = {}
        self._committed: dict[TopicPartition, int] = {}  # the committed offsets
        self._waiting: deque[Message] = deque()  # not yet returned to the caller
        self._assignment_epoch = 0  # incremented whenever the assignment changes
        self._read_epoch = 0  # its value at the last `read`
        self._membership: Any = None  # the group metadata of the current generation, for transactions
        self._is_reading = False  # the caller has processed everything it received
        self._lock = threading.RLock()
        self._read_at = time.monotonic()
        self._is_paused = False
        self._fenced_error: Conflict | None = None  # fenced by another member with the same instance id
        self._closed = threading.Event()
        self._thread: threading.Thread | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # --- reading

    def read(self, wait_ms: int = 1000, *, commit: bool = False) -> Iterator[ConsumerRecord]:
        if commit:
            self.commit()
        with self._lock:
            if self._fenced_error is not None:  # rejoining would fence the other member
                raise self._fenced_error
            self._is_reading = True
            try:
                self._fill(self._joined(), wait_ms / 1000)
            except Error, KafkaException:
                self._leave()  # it may have lost its assignment; the next `read` rejoins
                raise
            finally:
                self._is_reading = False
                self._read_at = time.monotonic()
            assignment_version = self._read_epoch = self._assignment_epoch
        while True:
            with self._lock:  # the background thread may revoke the rest
                if not self._waiting or assignment_version != self._assignment_epoch:
                    return
                message = self._waiting.popleft()
            partition, offset = (str(message.topic()), int(message.partition() or 0)), int(message.offset() or 0)
            if partition not in self.places:
                continue
            if message.error() is None:
                yield ConsumerRecord(*partition, record_of(message))
                offset += 1
            with self._lock:
                if assignment_version == self._assignment_epoch:
                    self.places[partition] = offset  # decreases if the topic was recreated

    def _fill(self, consumer: Consumer, wait_s: float) -> None:
        """Poll until messages are queued or `wait_s` has passed. Raise if the cluster stays unreachable."""
        if self._is_paused:
            consumer.resume(consumer.assignment())
            self._is_paused = False
        until = time.monotonic() + wait_s
        while not self._waiting:
            left_s = until - time.monotonic()
            if left_s < 0:
                return
            self._poll(consumer, min(TICK_S, left_s))
            if self._reports.is_down:
                self._client.persist(self._client.reach)  # raises Unavailable if it stays down
                self._reports.clear()

    def _poll(self, consumer: Consumer, wait_s: float) -> None:
        """Poll once. This also runs the rebalance callbacks, `_assigned` and `_revoked`."""
        try:
            message = consumer.poll(wait_s)
        except KafkaException as fatal:  # this consumer is no longer usable
            raise self._fatal_error(fatal.args[0]) from fatal
        self._reports.check()
        if message is None:
            return
        for polled in (message, *consumer.consume(TOGETHER, 0)):
            error = polled.error()
            if error is None or (error.code() == KafkaError._PARTITION_EOF and not self._apply_eof(polled)):
                self._waiting.append(polled)
            elif error.code() == KafkaError._FATAL:
                raise self._fatal_error(error)
            elif error.code() not in _HARMLESS:
                problem = translate_error(error, f"read as a member of {self._group}", self._reports.away)
                if not isinstance(problem, Unavailable):  # librdkafka retries transient errors
                    raise problem

    def _apply_eof(self, end: Message) -> bool:
        """Apply an end-of-partition event, which skips trailing transaction markers. False if it must be queued."""
        if self._waiting or not self._is_reading:
            return False  # the preceding records come first
        partition = (str(end.topic()), int(end.partition() or 0))
        if partition in self.places:
            self.places[partition] = int(end.offset() or 0)
        return True

    def _fatal_error(self, fatal: KafkaError) -> Error:
        """Translate a fatal error, which usually means that a member with the same instance id has taken over."""
        if "group.instance.id" in fatal.str():  # the code may be just a generic fatal error
            message = (
                f"cannot read as a member of {self._group}: another consumer is using the instance id {self._instance}"
            )
            return Conflict(message, code=f"kafka_{error_codes.FENCED_INSTANCE}")
        return translate_error(fatal, f"read as a member of {self._group}")

    # --- membership

    def _joined(self) -> Consumer:
        if self._consumer is None:
            settings = {
                "group.id": self._group,
                "session.timeout.ms": SESSION_MS,
                "max.poll.interval.ms": REBALANCE_MS,
                "partition.assignment.strategy": "range",
                "auto.offset.reset": "earliest",  # after records were deleted or the topic was recreated
                **READING,
                **({"group.instance.id": self._instance} if self._instance else {}),
            }
            self._client.persist(self._client.reach)
            self._reports = Reports()
            self._consumer = make(OurConsumer, {**self._client.settings(self._reports), **settings})
            self._consumer.subscribe(
                self._topics, on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._revoked
            )
        if self._thread is None:
            self._thread = threading.Thread(target=self._keep_alive, name=f"group {self._group}", daemon=True)
            self._thread.start()
        return self._consumer

    def _assigned(self, consumer: Consumer, partitions: list[KafkaPartition]) -> None:
        """Resume the newly assigned partitions from their committed offsets."""
        assigned = [(entry.topic, entry.partition) for entry in partitions]
        self._membership = consumer.consumer_group_metadata()
        committed = self._client.offsets_and_lost(self._group, assigned)[0]
        fresh = [partition for partition in assigned if partition not in committed]
        begins = self._client.persist(lambda: self._client.offsets(fresh, self._first))
        self._committed = {partition: committed[partition] for partition in assigned if partition in committed}
        self.places = {**self._committed, **begins}
        self._waiting.clear()
        self._assignment_epoch += 1
        positions = [KafkaPartition(*partition, offset) for partition, offset in self.places.items()]
        consumer.assign(positions)
        if not self._is_paused:  # in librdkafka, a pause outlives its assignment
            consumer.resume(positions)

    def _revoked(self, _: Consumer, __: list[KafkaPartition]) -> None:
        if self._is_reading:
            self._commit()  # best effort: uncommitted records are redelivered
        self.places, self._committed = {}, {}
        self._waiting.clear()
        self._assignment_epoch += 1

    def commit(self) -> bool:
        with self._lock:
            return self._commit()

    def _commit(self) -> bool:
        changed = {
            partition: offset for partition, offset in self.places.items() if self._committed.get(partition) != offset
        }
        if not changed or self._consumer is None:
            return not changed
        consumer, action = self._consumer, f"commit the offsets of group {self._group}"
        positions = [KafkaPartition(*partition, offset) for partition, offset in changed.items()]

        def commit() -> bool:
            try:
                errors = [entry.error for entry in consumer.commit(offsets=positions, asynchronous=False)]
            except KafkaException as error:
                errors = [error.args[0]]
            codes = {problem.code() for problem in errors if problem is not None}
            if codes & _LOST:
                return False
            for problem in errors:  # the position in a deleted topic is moot
                if problem is not None and problem.code() != error_codes.UNKNOWN_TOPIC:
                    raise translate_error(problem, action, self._reports.away)
            return True

        if not self._client.persist(commit):
            return False
        self._committed |= changed
        return True

    def commit_with(self, writer: Transactions) -> bool:
        with self._lock:
            if self._consumer is None or self._read_epoch != self._assignment_epoch:
                writer.abort()
                return False
            positions = dict(self.places)
            try:
                writer.commit(self._group, positions, self._membership)
            except (Conflict, NotFound) as error:
                if error.code in WRITER_REPLACED:
                    raise
                writer.abort()
                self._leave()  # the next `read` rejoins and resumes from the committed offsets
                self.places, self._committed = {}, {}
                return False
            self._committed |= positions
            return True

    def _keep_alive(self) -> None:
        """Keep the membership alive while processing is slow. Runs in its own thread."""
        while not self._closed.wait(IDLE_CHECK_S):
            if time.monotonic() - self._read_at < IDLE_S:
                continue
            with self._lock:
                if self._consumer is None or time.monotonic() - self._read_at < IDLE_S:
                    continue
                try:
                    self._consumer.pause(self._consumer.assignment())
                    self._is_paused = True
                    self._poll(self._consumer, 0)
                except (Error, KafkaException) as error:
                    self._fenced_error = error if isinstance(error, Conflict) else None
                    self._leave()  # `read` rejoins, and raises the error if it persists

    def _leave(self) -> None:
        if self._consumer is not None:
            close(self._consumer)
        self._consumer, self._is_paused = None, False

    def close(self) -> None:
        """Leave the group. A static member keeps its partitions for `SESSION_MS`, to allow for a restart."""
        self._closed.set()
        with self._lock:
            self._leave()
        if self._thread is not None and not sys.is_finalizing():  # a daemon thread can no longer be joined then
            self._thread.join()
            self._thread = None
