"""Plain and transactional producers for external clusters.

librdkafka retries idempotently, so each batch is written once and in order. Keyed records go to the same partition as
with Kafka's default partitioner, and others to a random one.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka import TopicPartition as KafkaPartition

from headworks.errors import Conflict, Error, Unavailable
from headworks.streams.client.interface import AUTOMATIC_CODEC, Changelog, Move, TopicPartition
from headworks.streams.client.retry import SILENT_S
from headworks.streams.kafka.errors import Reports, translate_error
from headworks.streams.kafka.handles import ClusterAccess, OurConsumer, OurProducer, close, make, returns
from headworks.streams.log.record_batch import GZIP_LEVEL, Record
from headworks.streams.protocol import error_codes

WRITING = {
    "enable.idempotence": True,
    "partitioner": "murmur2_random",  # compatible with Kafka's Java client
    "linger.ms": 0,  # callers block until delivery, so nothing more would accumulate
    "message.max.bytes": 100_000_000,  # let the topic's limit apply; the client's default is a megabyte
}
TICK_S = 0.1
QUEUE_S = 0.01  # the pause while the queue is full
TRANSACTION_MS = 60_000
OFFSETS_S = 15.0  # covers two sequential requests to different brokers
OVERDUE_S = 5.0
CAUSE_S = 1.0  # the wait for the cause of a fatal error, which is reported after the error itself
_FENCED = {KafkaError._FENCED, error_codes.PRODUCER_FENCED, error_codes.INVALID_PRODUCER_EPOCH}
TIMEOUT_S_MIN = 5.0  # allows for the first connection
PORTION_BYTES_MIN = 8 * 1024
PORTION_FRACTION = 0.25  # the target transfer time of a portion, as a fraction of the message timeout
PORTION_GROWTH_MAX = 8
RECORD_BYTES = 10  # overhead beyond key, value and headers
_SECONDARY_ERRORS = {  # the secondary errors of valid records after another has failed
    KafkaError._STATE, KafkaError._PURGE_QUEUE, KafkaError._PURGE_INFLIGHT, KafkaError._INVALID_DIFFERENT_RECORD,
}  # fmt: skip


class ClusterProducer:
    """`RecordProducer` for an external cluster."""

    def __init__(self, client: ClusterAccess, **settings: Any) -> None:
        self._client, self._reports = client, Reports()
        self._settings: dict[str, Any] = {**WRITING, "message.timeout.ms": self._patience_ms(), **settings}
        codec = "gzip" if client.compression == AUTOMATIC_CODEC else client.compression
        if codec != "none":  # small batches compress badly; `flush` cuts the linger time short
            self._settings |= {"compression.type": codec, "linger.ms": 100}
        if codec == "gzip":
            self._settings["compression.level"] = GZIP_LEVEL
        self._cached_producer: Producer | None = None
        self._fatal: KafkaError | None = None  # the error that made the producer unusable

    def _patience_ms(self) -> int:
        return round(1000 * max(self._client.patience_s, TIMEOUT_S_MIN))

    @property
    def _producer(self) -> Producer:
        if self._cached_producer is None:
            self._reports, self._fatal = Reports(), None
            self._cached_producer = make(OurProducer, {**self._client.settings(self._reports), **self._settings})
        return self._cached_producer

    def append(self, topic: str, records: Sequence[Record], partition: int | None = None) -> dict[int, int]:
        firsts: dict[int, int] = {}
        problems: list[KafkaError] = []

        def on_report(error: KafkaError | None, message: Message) -> None:
            if error is not None:
                problems.append(error)
            else:
                number, offset = int(message.partition() or 0), int(message.offset() or 0)
                firsts[number] = min(firsts.get(number, offset), offset)

        action = f"write to {topic}"
        try:
            for record in records:
                self._produce(topic, record, -1 if partition is None else partition, on_report)
        except KafkaException as error:
            if error.args[0].code() not in _SECONDARY_ERRORS:
                raise self._translate_error(error.args[0], action) from error
            problems.append(error.args[0])
        try:
            self._wait(action, topic)
        except KafkaException as error:
            raise self._translate_error(error.args[0], action) from error
        if problems:
            raise self._translate_error(
                min(problems, key=lambda problem: problem.code() in _SECONDARY_ERRORS), action, topic
            )
        self._reports.clear()
        return firsts

    def _produce(self, topic: str, record: Record, partition: int, on_report: Callable[..., None]) -> None:
        headers: list[Any] = list(record.headers)
        at_ms = record.timestamp_ms
        while True:
            try:
                self._producer.produce(
                    topic, record.value, record.key, partition, on_delivery=on_report, timestamp=at_ms, headers=headers
                )
                return
            except BufferError:
                self._producer.poll(QUEUE_S)

    def _wait(self, action: str, topic: str) -> None:
        """Block until every record is delivered or has failed. Report the reason if that takes long."""
        began_at, is_reported = time.monotonic(), False
        while self._producer.flush(TICK_S):
            try:
                self._reports.check()
            except Error:
                self._cached_producer = None
                raise
            if not is_reported and time.monotonic() - began_at > SILENT_S:
                is_reported = True
                if self._client.on_wait is not None:
                    reason = self._client.missing_copies(topic) or "no response yet"
                    self._client.on_wait(Unavailable(self._reports.away or f"cannot {action}: {reason}"))

    def _cause(self, error: KafkaError) -> KafkaError:
        """Resolve a generic fatal error to its cause, which librdkafka reports only once, to a poll."""
        if error.fatal():
            self._fatal = error
        if error.code() != KafkaError._FATAL:
            return error
        deadline = time.monotonic() + CAUSE_S
        while self._fatal is None and time.monotonic() < deadline:
            try:
                self._producer.poll(QUEUE_S)
            except KafkaException as exception:
                self._fatal = exception.args[0]
        return self._fatal or error

    def _translate_error(self, error: KafkaError, action: str, topic: str = "") -> Error:
        """Translate an error. After a fatal one, discard the producer so that the next append creates another."""
        error = self._cause(error)
        if topic and error.code() == KafkaError._MSG_TIMED_OUT and not self._reports.away:
            reason = self._client.missing_copies(topic)
            return Unavailable(f"cannot {action}: {reason}") if reason else translate_error(error, action)
        if error.fatal() or error.code() == KafkaError._FATAL:
            self._cached_producer = None
        return translate_error(error, action, self._reports.away)


class ClusterTransactions(ClusterProducer):
    """`Transactions` for an external cluster."""

    def __init__(self, client: ClusterAccess, id: str) -> None:
        super().__init__(client, **{"transactional.id": id, "transaction.timeout.ms": TRANSACTION_MS})
        self._settings["message.timeout.ms"] = min(self._patience_ms(), TRANSACTION_MS)
        self._is_open = self._is_stuck = False
        self._portion_bytes = PORTION_BYTES_MIN
        self._group_metadata = dict[str, Any]()  # by group
        self._call_with_retry("initialize transactions", self._producer.init_transactions, client.patience_s)

    def append(self, topic: str, records: Sequence[Record], partition: int | None = None) -> dict[int, int]:
        """Append records in portions that the network link can carry within the message timeout.

        The timeout of a record also runs while it is queued behind others.
        """
        self._begin()
        firsts, start = dict[int, int](), 0
        target_s = PORTION_FRACTION * self._settings["message.timeout.ms"] / 1000
        while start < len(records):
            allowed, self._portion_bytes = self._portion_bytes, PORTION_BYTES_MIN  # reset, in case this portion fails
            end, began_at = _portion_end(records, start, allowed), time.monotonic()
            firsts = super().append(topic, records[start:end], partition) | firsts
            growth_max = PORTION_GROWTH_MAX if end < len(records) else 1
            growth = target_s / max(time.monotonic() - began_at, target_s / growth_max)
            start, self._portion_bytes = end, max(PORTION_BYTES_MIN, round(allowed * growth))
        return firsts

    def commit_records(
        self, topic: str, records: Sequence[Record], move: Move, state: Changelog | None = None
    ) -> float:
        if state is not None:
            self.append(*state, 0)
        if records:
            self.append(topic, records)
        self.commit(move.group, move.places, metadata=move.metadata)
        return 0.0

    def _begin(self) -> None:
        if not self._is_open:
            self._call_with_retry("begin a transaction", lambda _: self._producer.begin_transaction(), 0.0)
            self._is_open = True

    def _non_member_metadata(self, group: str) -> Any:
        """The cached group metadata of a consumer that never subscribes, for committing as a non-member."""
        if group not in self._group_metadata:
            outside = make(OurConsumer, {**self._client.settings(Reports()), "group.id": group})
            try:
                self._group_metadata[group] = outside.consumer_group_metadata()
            finally:
                close(outside)
        return self._group_metadata[group]

    def commit(
        self,
        group: str,
        places: Mapping[TopicPartition, int],
        member: Any = None,
        metadata: Mapping[TopicPartition, str] | None = None,
    ) -> None:
        self._send_offsets(Move(group, places, metadata or {}), member)
        self._commit()

    def commit_moves(self, moves: Sequence[Move]) -> None:
        for move in moves:
            self._send_offsets(move, None)
        self._commit()

    def _send_offsets(self, move: Move, member: Any) -> None:
        group, positions, metadata = move
        moved = [
            KafkaPartition(*partition, offset, metadata.get(partition, "")) for partition, offset in positions.items()
        ]
        member = self._non_member_metadata(group) if member is None else member
        self._begin()
        self._call_with_retry(
            f"commit the offsets of group {group}",
            partial(self._producer.send_offsets_to_transaction, moved, member),
            OFFSETS_S,
        )

    def _commit(self) -> None:
        self._call_with_retry("end a transaction", self._producer.commit_transaction, self._client.patience_s)
        self._is_open = False

    def abort(self) -> None:
        if self._is_open:
            self._call_with_retry("end a transaction", self._producer.abort_transaction, self._client.patience_s)
            self._is_open = False

    def _call_with_retry(self, action: str, work: Callable[[float], object], timeout_s: float) -> None:
        """Run one transactional call, retrying retriable errors. `work` receives its timeout.

        After a broker failure, librdkafka sometimes blocks forever despite the timeout. The producer is then abandoned.
        """

        def step() -> Error | None:
            """Return an error that requires aborting the transaction, instead of raising it for a retry."""
            try:
                self._is_stuck = self._is_stuck or not returns(partial(work, timeout_s), timeout_s + OVERDUE_S)
            except KafkaException as error:
                kafka_error: KafkaError = error.args[0]
                if kafka_error.retriable():
                    raise Unavailable(self._reports.away or f"cannot {action}: {kafka_error.str()}") from error
                if kafka_error.txn_requires_abort():
                    return self._translate_error(kafka_error, action)
                raise self._translate_error(kafka_error, action) from error
            return None

        if (failure := self._client.persist(step)) is not None:
            raise failure
        if self._is_stuck:
            raise Unavailable(f"cannot {action}: the request timed out", code="broker_away")

    def _translate_error(self, error: KafkaError, action: str, topic: str = "") -> Error:
        """Translate an error. Never recreate the producer, since that would fence a successor with the same id."""
        error = self._cause(error)
        if error.code() in _FENCED:
            return Conflict(
                f"cannot {action}: fenced by another producer with the same transactional id", code="kafka_90"
            )
        if error.code() == error_codes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            action = f"use the transactional id {self._settings['transactional.id']}"
        return translate_error(error, action, self._reports.away)


def _portion_end(records: Sequence[Record], start: int, bytes_max: int) -> int:
    """The end index of the records from `start` that fit into `bytes_max`, including at least one."""
    size = 0
    for index in range(start, len(records)):
        record = records[index]
        size += RECORD_BYTES + len(record.key or b"") + len(record.value or b"")
        for name, value in record.headers:
            size += len(name) + len(value or b"")
        if size > bytes_max:
            return max(index, start + 1)
    return len(records)
