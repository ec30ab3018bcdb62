"""Produce and consume records from Python units, without a separate Kafka client.

    from headworks.unit import topics

    topics.write("plc.raw", {"level": 1.62}, key="pump-1")       # written once; durable on return

    for record in topics.read("plc.raw"):                        # resumes at the committed offset
        print(record.key, record.json())

    for batch in topics.batches("plc.raw"): …                    # for bulk processing

    topics.each("orders", handle)                                # retries failures, then dead-letters

    for batch in topics.transactions("orders"):                  # exactly-once processing
        for order in batch:
            batch.write("invoices", {"order": order.key})

Values are bytes or JSON-serializable objects. The topic's declared schema, conversions, accepted versions, `attempts`
and `backoff` apply. Consumers pick up changes to the declaration; producers keep the schema they started with.

A record counts as processed when the next one is requested, so a killed program receives its last records again. The
instances of a unit share the partitions. During a rolling update each run uses its own release's declaration, and hands
over records that only the other release accepts (`handover.py`).

These functions are thread-safe, and block while the broker is unavailable.

Read next: `headworks/streams/client/dead_letters.py`.
"""

import json
import logging
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial, wraps
from typing import Any, NamedTuple, cast

import msgspec

from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.model.records.wire_format import without_schema_id
from headworks.model.specs import TopicSpec
from headworks.native.forks import after_fork
from headworks.records.conversion import ReadRecords
from headworks.streams.client import dead_letters
from headworks.streams.client.connect import ClusterAddress, connect
from headworks.streams.client.consumer import instance_of_run
from headworks.streams.client.dead_letter_topics import DeadLetterTopics, create_dead_letter_topic
from headworks.streams.client.embedded_cluster import SEVERAL_NODES
from headworks.streams.client.interface import (
    END,
    START,
    ConsumerRecord,
    GroupReader,
    KafkaClient,
    RecordProducer,
    Transactions,
)
from headworks.streams.client.topics import require_topics
from headworks.streams.kafka.connection import SCHEME, SHARED_PREFIX, ClusterConnection
from headworks.streams.log.record_batch import Record
from headworks.unit import this_run
from headworks.unit.calls import Endpoint, call, variable
from headworks.unit.handover import HandoverReader
from headworks.unit.storing_node import StoringNode

RETRY_TIMEOUT_S = 300.0
COMMIT_S = 1.0
OWED_MS = 50  # between commits of a busy consumer: each waits for the disk and delays the next records
BACKOFF_S_MAX = 300.0
REFRESH_S = 30.0  # how often a consumer refreshes the declarations; it also does so before dead-lettering
REFRESH_TIMEOUT_S = 30.0  # how long to wait for that refresh before dead-lettering
WAITING_BYTES_MAX = 16 * 1024 * 1024  # buffered per transaction; more is sent before the commit
RENEW_S = 24 * 3600.0  # brokers forget a transactional id that was not used for a week
REGISTER_S = 5.0  # a reader starts without the system process after this time
DECLARED = "/v1/self/topics"
log = logging.getLogger("headworks")  # writes to stderr unless the program configures logging
Value = bytes | str | int | float | bool | None | Mapping[str, Any] | list[Any]
_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
DeadLetterWriter = Callable[[str, Record], None]


class Message(NamedTuple):
    """A consumed record. `at` is in seconds since the epoch. For duplicate header names, the last value wins."""

    topic: str
    partition: int
    offset: int
    key: str | None
    value: bytes | None
    at: float
    headers: dict[str, str]

    def json(self) -> Any:
        """Parse the value as JSON. Return None if the record has no value."""
        if self.value is None:
            return None
        text = without_schema_id(self.value)
        try:
            return msgspec.json.decode(text)
        except ValueError:  # the slower parser also accepts NaN, and raises the errors that callers expect
            return json.loads(text)


class Transaction(list[Message]):
    """A batch of consumed records and the output derived from them.

    `write` buffers records until the next transaction is requested. They are then committed atomically with the
    consumer's offsets, so slow processing does not block other consumers.
    """

    def __init__(self, topics: Topics, writer: Transactions, dead: DeadLetterTopics) -> None:
        super().__init__()
        self._topics, self._writer, self._dead = topics, writer, dead
        self._dead_letters: dict[str, list[Record]] = {}
        self._pending: dict[str, list[Record]] = {}
        self._pending_bytes, self._has_writes = 0, False

    def write(self, topic: str, value: Value, key: str | None = None, headers: Mapping[str, str] | None = None) -> None:
        """Write a record when this transaction commits."""
        self.write_all(topic, [(key, value)], headers)

    def write_all(
        self, topic: str, pairs: Iterable[tuple[str | None, Value]], headers: Mapping[str, str] | None = None
    ) -> None:
        """Write (key, value) pairs when this transaction commits."""
        self.add(topic, self._topics.records(topic, pairs, headers))

    def add(self, topic: str, records: Sequence[Record]) -> None:
        """Write encoded records when this transaction commits."""
        self._has_writes = True
        self._pending.setdefault(topic, []).extend(records)
        self._pending_bytes += sum(len(record.value or b"") for record in records)
        if self._pending_bytes > WAITING_BYTES_MAX:
            self._send()

    def bury(self, topic: str, letter: Record) -> None:
        """Write a dead letter when this transaction commits. Must precede all other writes."""
        self._has_writes = True
        self._dead_letters.setdefault(topic, []).append(letter)

    def _send(self) -> None:
        if self._dead_letters:
            self._dead.write_in(self._writer, self._dead_letters)
            self._dead_letters = {}
        waiting, self._pending, self._pending_bytes = self._pending, {}, 0
        for topic, records in waiting.items():
            self._writer.append(topic, records)

    def end(self, member: GroupReader) -> None:
        """Commit the transaction, or abort it if its partitions were reassigned to another consumer."""
        if not self._has_writes:
            member.commit()
            return
        try:
            self._send()
        except Error:
            self._writer.abort()
            raise
        member.commit_with(self._writer)


class Topics:
    """Producer and consumer for a platform's topics. Use one instance per thread.

    `bootstrap` and the client's `name` default to the environment. The address of an external cluster starts with
    `kafka://`.
    """

    def __init__(self, bootstrap: str = "", name: str = "", patience_s: float = RETRY_TIMEOUT_S) -> None:
        cluster = ClusterConnection.from_environment()
        default_bootstrap = cluster.bootstrap if cluster else os.environ.get("HEADWORKS_BOOTSTRAP", "")
        self._is_external = bootstrap not in ("", default_bootstrap)
        self._address: ClusterAddress = bootstrap if self._is_external else cluster or default_bootstrap
        if (shared := ClusterConnection.from_environment(prefix=SHARED_PREFIX)) and bootstrap == shared.bootstrap:
            self._address = shared
        app, unit = variable("HEADWORKS_APP"), variable("HEADWORKS_UNIT")
        self.name = name or (f"{app}/{unit}" if unit else "somebody")
        self._timeout_s = patience_s
        self._existing_topics: set[str] = set()  # topics known to exist
        self._declarations_path = DECLARED
        self._latest_specs: dict[str, TopicSpec] | None = None  # the current declarations, for consumers
        self._other_release_specs: dict[str, TopicSpec] = {}  # the other release's declarations during a rolling update
        self._refreshed_at, self._is_unavailable = -REFRESH_S, False
        self._records = ReadRecords()
        after_fork(self._reset_after_fork)

    def _reset_after_fork(self) -> None:
        """Reset after a fork: the child must not share its parent's connections and sequence numbers."""
        for name in ("_cluster", "_writer", "_dead"):
            self.__dict__.pop(name, None)
        self._records = ReadRecords()

    @cached_property
    def _cluster(self) -> KafkaClient:
        if not self._address:
            raise Unavailable("cannot reach a broker: HEADWORKS_BOOTSTRAP is not set", hint="run the program as a unit")
        try:
            return self._connect(self._address)
        except Refused as error:
            if error.code != SEVERAL_NODES:
                raise
            return self._connect(f"{SCHEME}{self._address}")

    def _connect(self, address: ClusterAddress) -> KafkaClient:
        cluster, node = connect(address, self._timeout_s), StoringNode()
        cluster.on_wait = lambda error: log.warning("%s; retrying", node.named_in(error).message)
        if self._is_external:  # verify that the user-supplied address is a broker
            cluster.persist(lambda: cluster.topics([]))
        return cluster

    @cached_property
    def _writer(self) -> RecordProducer:
        return self._cluster.producer()

    @cached_property
    def _dead(self) -> DeadLetterTopics:
        return DeadLetterTopics(self._cluster)

    @cached_property
    def specs(self) -> dict[str, TopicSpec]:
        """The topic declarations at the time of first access; empty without a platform."""
        endpoint = Endpoint()
        return _parse_specs(call(endpoint, "GET", self._declarations_path)) if endpoint.path and endpoint.token else {}

    def _spec(self, topic: str, max_age_s: float) -> TopicSpec | None:
        """A topic's declaration, at most `max_age_s` old, or the last known one while the platform is unavailable.

        With a `max_age_s` of 0, waits for the platform once per outage.
        """
        if time.monotonic() - self._refreshed_at >= max_age_s:
            endpoint = Endpoint(patience_s=0.0 if max_age_s or self._is_unavailable else REFRESH_TIMEOUT_S)
            if endpoint.path and endpoint.token:
                try:
                    response = call(endpoint, "GET", self._declarations_path)
                    self._latest_specs, self._other_release_specs, self._is_unavailable = (
                        _parse_specs(response),
                        _parse_specs(response, "other"),
                        False,
                    )
                except Error:
                    self._is_unavailable = self._is_unavailable or not max_age_s
            self._refreshed_at = time.monotonic()
        return (self.specs if self._latest_specs is None else self._latest_specs).get(topic)

    def cluster(self) -> str:
        """The Kafka cluster ID. Store it with any saved offsets, which are valid only in that cluster."""
        self._cluster.persist(lambda: self._cluster.topics([]))
        return self._cluster.id

    # --- writing

    def write(self, topic: str, value: Value, key: str | None = None, headers: Mapping[str, str] | None = None) -> None:
        """Write a record durably. Raises Refused if the topic rejects it."""
        self.write_all(topic, [(key, value)], headers)

    def write_all(
        self, topic: str, pairs: Iterable[tuple[str | None, Value]], headers: Mapping[str, str] | None = None
    ) -> None:
        """Write a batch of (key, value) pairs."""
        if topic in self.specs:
            self._wait_for_topics([topic])
        self._writer.append(topic, self.records(topic, pairs, headers))

    def records(
        self, topic: str, pairs: Iterable[tuple[str | None, Value]], headers: Mapping[str, str] | None = None
    ) -> list[Record]:
        """Records for a topic, with the headers that name their writer and schema."""
        encoded = tuple((name, text.encode()) for name, text in (headers or {}).items())
        signed = dead_letters.with_provenance(Record(headers=encoded), self.name, self.specs.get(topic)).headers
        return [Record(None if key is None else key.encode(), _encode_value(value), signed) for key, value in pairs]

    # --- reading

    def read(self, *topics: str, group: str = "", new_only: bool = False) -> Iterator[Message]:
        """Yield records indefinitely. Records that cannot be accepted or converted are dead-lettered.

        `group` is the consumer group and defaults to this unit. With `new_only`, a new group starts at the latest
        offset instead of the earliest.
        """
        for message, _ in self._read(topics, group or self.name.replace("/", "."), END if new_only else START):
            yield message

    def batches(
        self, *topics: str, group: str = "", new_only: bool = False, commit_every_s: float = 0.0
    ) -> Iterator[list[Message]]:
        """Like `read`, but yield lists of records, or an empty list after one idle second.

        A batch is committed when the next one is requested. `commit_every_s` limits the commit frequency to save disk
        writes; after a restart, records since the last commit are delivered again.
        """
        group = group or self.name.replace("/", ".")
        self._wait_for_topics(topics)
        with self._join(group, topics, END if new_only else START) as member:
            commit_at = 0.0
            while True:
                fetched = list(member.read())
                yield [message for consumed in fetched if (message := self._to_message(consumed, group))]
                if time.monotonic() >= commit_at:
                    member.commit()
                    commit_at = time.monotonic() + commit_every_s

    def transactions(self, *topics: str, group: str = "", new_only: bool = False) -> Iterator[Transaction]:
        """Like `batches`, but commit each batch's writes atomically with its offsets.

        This gives exactly-once processing, even if the program is killed or replaced.
        """
        group = group or self.name.replace("/", ".")
        self._wait_for_topics(topics)
        instance = instance_of_run(group)
        id = f"{group}.{instance or uuid.uuid4().hex}"
        writer, created_at = self._cluster.transactions(id), time.monotonic()  # aborts a killed run's open transaction
        with self._join(group, topics, END if new_only else START, instance) as member:
            while True:
                fetched = list(member.read())
                if time.monotonic() - created_at > RENEW_S:
                    writer, created_at = self._cluster.transactions(id), time.monotonic()
                batch = Transaction(self, writer, self._dead)
                batch += [message for consumed in fetched if (message := self._to_message(consumed, group, batch.bury))]
                yield batch
                batch.end(member)

    def each(self, topic: str, handle: Callable[[Message], object], group: str = "") -> None:
        """Call `handle` for each record indefinitely.

        A record that fails is retried as configured for the topic, then dead-lettered.
        """
        group = group or self.name.replace("/", ".")
        for message, record in self._read((topic,), group, START):
            spec = self._spec(topic, REFRESH_S) or TopicSpec(topic)
            for attempt in range(1, spec.attempts + 1):
                try:
                    handle(message)
                    break
                except Exception as error:  # any failure is retried, then dead-lettered
                    reason = f"{type(error).__name__}: {error}"
                    progress = f"attempt {attempt} of {spec.attempts}"
                    log.exception("cannot process record %s of %s (%s)", message.offset, topic, progress)
                if attempt < spec.attempts:
                    time.sleep(backoff_s(attempt, spec.backoff_s, BACKOFF_S_MAX))
            else:
                self._dead_letter(message, record, group, attempts=spec.attempts, reason=reason)

    def _wait_for_topics(self, topics: Iterable[str]) -> None:
        """Wait until these topics exist, since the platform may not have created them yet."""
        missing = [topic for topic in topics if topic not in self._existing_topics]
        if missing:
            self._cluster.persist(lambda: require_topics(self._cluster, missing))
            self._existing_topics.update(missing)

    def _read(self, topics: Iterable[str], group: str, first: int) -> Iterator[tuple[Message, Record]]:
        self._wait_for_topics(topics)
        with self._join(group, topics, first) as member:
            committed_at, commit_deferred = time.monotonic(), False
            try:
                while True:
                    commit_deferred = time.monotonic() - committed_at < OWED_MS / 1000
                    if not commit_deferred:
                        committed_at = time.monotonic()
                    for consumed in member.read(OWED_MS) if commit_deferred else member.read(commit=True):
                        if message := self._to_message(consumed, group):
                            yield message, consumed.record
                        if time.monotonic() - committed_at > COMMIT_S:
                            member.commit()
                            committed_at = time.monotonic()
            except GeneratorExit:
                if commit_deferred:
                    with suppress(Error):
                        member.commit()
                raise

    def _join(self, group: str, topics: Iterable[str], first: int, instance: str | None = None) -> GroupReader:
        self._register(group)
        join = partial(self._cluster.consumer, group, list(topics), first, instance or instance_of_run(group))
        return HandoverReader(group, join, self._is_for_other_release)

    def _register(self, group: str) -> None:
        """Declare a group that is not named after the unit. For an external cluster, also check for missed records."""
        endpoint = Endpoint(patience_s=REGISTER_S)
        is_known = group == self.name.replace("/", ".") and not isinstance(self._address, ClusterConnection)
        if endpoint.path and endpoint.token and not (is_known or self._is_external):
            try:
                call(endpoint, "POST", "/v1/self/readers", _encode({"group": group}).encode())
            except Error as error:
                log.warning("cannot declare the consumer group %s as a reader: %s", group, error.message)

    def _is_for_other_release(self, consumed: ConsumerRecord) -> bool:
        """Whether only the other release of a rolling update accepts this record."""
        for max_age_s in (REFRESH_S, 0.0):
            spec = self._spec(consumed.topic, max_age_s)
            if spec is None or dead_letters.is_accepted(consumed.record, spec):
                return False
        other = self._other_release_specs.get(consumed.topic)
        return other is not None and dead_letters.is_accepted(consumed.record, other)

    def declaration(self, topic: str) -> TopicSpec | None:
        """The current declaration of a topic, which may have changed since this process started."""
        return self._spec(topic, REFRESH_S)

    def converted(self, topic: str, record: Record) -> Record:
        """Convert a record to the topic's current schema version. Raises Refused if that is impossible."""
        try:
            return self._records.converted(record, self._spec(topic, REFRESH_S))
        except Refused:  # the cached declaration may be older than this record
            return self._records.converted(record, self._spec(topic, 0.0))

    def _to_message(
        self, consumed: ConsumerRecord, group: str, write: DeadLetterWriter | None = None
    ) -> Message | None:
        """Convert a record for the consumer, or dead-letter the original and return None.

        `write` can put the dead letter into a transaction. Also returns None for a record redriven for another group.
        """
        if (record := dead_letters.for_group(consumed.record, consumed.topic, group)) is None:
            return None
        converted, reason = self._records.usable(record, self._spec(consumed.topic, REFRESH_S))
        if reason:  # the cached declaration may be stale
            converted, reason = self._records.usable(record, self._spec(consumed.topic, 0.0))
        message = message_of(consumed.topic, consumed.partition, converted)
        if not reason:
            return message
        self._dead_letter(message, consumed.record, group, attempts=0, reason=reason, write=write)
        return None

    def _dead_letter(
        self,
        message: Message,
        record: Record,
        group: str,
        *,
        attempts: int,
        reason: str,
        write: DeadLetterWriter | None = None,
    ) -> None:
        letter = dead_letters.dead(record, (message.topic, message.partition), group, attempts, reason)
        (write or self._dead.write)(dead_letters.topic_for(message.topic), letter)
        summary = f"record {message.offset} of {message.topic} was dead-lettered: {reason}"
        log.error("%s; retry it with `hw topic redrive %s`", summary, message.topic)
        this_run.status(summary)  # for `hw why` and `hw status`


def make_dead(cluster: KafkaClient, topic: str) -> None:
    """Create a dead-letter topic without a time limit, unless it exists."""
    create_dead_letter_topic(cluster, topic)


def _parse_specs(response: bytes, key: str = "topics") -> dict[str, TopicSpec]:
    return msgspec.convert(json.loads(response).get(key, {}), dict[str, TopicSpec])


def message_of(topic: str, partition: int, record: Record) -> Message:
    """Convert a consumed record to a `Message`."""
    headers = {name: (value or b"").decode("utf-8", "replace") for name, value in record.headers}
    key = None if record.key is None else record.key.decode("utf-8", "surrogateescape")
    return Message(topic, partition, record.offset, key, record.value, record.timestamp_ms / 1000, headers)


def _encode_value(value: Value) -> bytes | None:
    if value is None or isinstance(value, bytes):
        return value
    return _encode(value).encode()


class _SharedProducer(Topics):
    """Shared under a lock, because a producer per thread would open a connection per web request."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.RLock()

    def _reset_after_fork(self) -> None:
        super()._reset_after_fork()
        self._lock = threading.RLock()  # its holder does not exist in the forked process

    def write_all(
        self, topic: str, pairs: Iterable[tuple[str | None, Value]], headers: Mapping[str, str] | None = None
    ) -> None:
        """Write a batch of (key, value) pairs."""
        batch = list(pairs)  # a generator may block
        with self._lock:
            super().write_all(topic, batch, headers)


def _per_thread[Method: Callable[..., Any]](method: Method) -> Method:
    """The same method on an instance that belongs to the calling thread."""

    @wraps(method)
    def call_in_thread(*arguments: Any, **options: Any) -> Any:
        if not hasattr(_local, "topics"):
            _local.topics = Topics()
        return getattr(_local.topics, method.__name__)(*arguments, **options)

    return cast("Method", call_in_thread)


_shared_producer, _local = _SharedProducer(), threading.local()
write, write_all = _shared_producer.write, _shared_producer.write_all
read, batches, each = (
    _per_thread(_shared_producer.read),
    _per_thread(_shared_producer.batches),
    _per_thread(_shared_producer.each),
)
transactions, cluster = _per_thread(_shared_producer.transactions), _per_thread(_shared_producer.cluster)
