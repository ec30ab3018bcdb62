"""Reads from explicit offsets without a group, for `hw topic tail`, exports and data triggers.

librdkafka prefetches from all brokers in parallel. As long as callers continue where they stopped, nothing is fetched
twice; otherwise the affected partitions are reassigned at the requested offsets.

`fetch` waits for a response, whereas `arrived` only drains prefetched records. A data trigger can thus poll four times
a second while each broker gets one request every five seconds.
"""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Message
from confluent_kafka import TopicPartition as KafkaPartition

from headworks.errors import Refused, Unavailable
from headworks.streams.client.interface import StoredBatch, TopicPartition
from headworks.streams.kafka.errors import Reports, translate_error
from headworks.streams.kafka.handles import ClusterAccess, OurConsumer, close, make
from headworks.streams.log.record_batch import Record, pack, read_header, seal
from headworks.streams.protocol import error_codes

TOGETHER = 1000  # records per `consume` call
TICK_S = 0.1
RESPONSE_TIMEOUT_S = 30.0
READING = {
    "enable.auto.commit": False,
    "enable.auto.offset.store": False,
    "enable.partition.eof": True,  # reports the position after trailing transaction markers
    "isolation.level": "read_committed",
    "fetch.wait.max.ms": 250,
    "fetch.error.backoff.ms": 50,
    "queued.max.messages.kbytes": 8192,  # the prefetch buffer
    "fetch.queue.backoff.ms": 50,  # the pause while that buffer is full; the default is a second
}
SLOW_RESPONSE_TIMEOUT_S = 300.0  # librdkafka's maximum: enough for a batch of 1 MB at 30 kbit/s
SLOW_LINK = {
    "fetch.max.bytes": 512 * 1024,  # a larger first batch is still returned whole
    "message.max.bytes": 512 * 1024,  # librdkafka rejects a value above `fetch.max.bytes`
    "receive.message.max.bytes": 100_000_000,
    "socket.timeout.ms": int(SLOW_RESPONSE_TIMEOUT_S * 1000),
}
LONG_POLL = {"fetch.wait.max.ms": 5000}  # a broker responds as soon as it has a record

# librdkafka's message for log truncation: a new leader lacked the last records, and may have reused their offsets.
_TRUNCATED = re.compile(r"truncation detected .*broker end offset is (\d+)", re.S)


class ClusterBatch(NamedTuple):
    """`RecordBatch` of an external cluster."""

    topic: str
    partition: int
    records: list[Record]
    following: int


class Fetcher:
    """Reads partitions and tracks its position in each, until `close`.

    With `slow_link`, a late response is awaited as long as the cluster answers other requests. Reconnecting would
    discard the partial response and download it again.
    """

    def __init__(
        self, client: ClusterAccess, settings: Mapping[str, Any] | None = None, *, slow_link: bool = False
    ) -> None:
        self._client, self._reports, self._slow_link = client, Reports(), slow_link
        self._settings = {**(SLOW_LINK if slow_link else {}), **(settings or {})}
        self._consumer: Consumer | None = None
        self._next: dict[TopicPartition, int] = {}  # the next offset to return
        self._awaiting_eof: set[TopicPartition] = set()  # partitions whose end has not been reached yet

    def close(self) -> None:
        """Close the connections and forget the positions."""
        if self._consumer is not None:
            close(self._consumer)
        self._consumer, self._next, self._awaiting_eof = None, {}, set()

    def fetch(self, places: Mapping[TopicPartition, int], wait_ms: int) -> list[ClusterBatch]:
        """Return the available batches. The result is empty only if no partition had records for `wait_ms`."""
        consumer = self._consumer_at(places)
        now = time.monotonic()
        until, deadline = now + wait_ms / 1000, now + RESPONSE_TIMEOUT_S
        extended_until = now + SLOW_RESPONSE_TIMEOUT_S if self._slow_link else 0.0
        batches: dict[TopicPartition, ClusterBatch] = {}
        while not batches:
            now = time.monotonic()
            left_s = TICK_S if self._awaiting_eof else max(0.0, until - now)
            message = consumer.poll(min(TICK_S, left_s))  # even a zero timeout may return prefetched records
            self._reports.check()
            if message is not None:
                for polled in (message, *consumer.consume(TOGETHER, 0)):
                    self._take(polled, batches)
            elif not self._awaiting_eof and now >= until:
                break
            elif deadline < now < extended_until and self._is_reachable():
                deadline = now + RESPONSE_TIMEOUT_S
            elif self._reports.is_down or now > deadline:
                self.close()
                raise Unavailable(
                    self._reports.away or "cannot read records: the request timed out", code="broker_away"
                )
        return list(batches.values())

    def _is_reachable(self) -> bool:
        try:
            self._client.reach()
        except Unavailable:
            return False
        return True

    def arrived(self, places: Mapping[TopicPartition, int]) -> list[ClusterBatch]:
        """Return the batches that have arrived, waiting briefly only for those already in transit."""
        if self._next != places:  # a change would take effect only after the pending long poll
            self.close()
        consumer, until = self._consumer_at(places), time.monotonic() + TICK_S
        batches: dict[TopicPartition, ClusterBatch] = {}
        while not batches:
            left_s = until - time.monotonic() if self._is_behind(consumer) else 0.0
            message = consumer.poll(max(0.0, left_s))
            self._reports.check()
            if message is not None:
                for polled in (message, *consumer.consume(TOGETHER, 0)):
                    self._take(polled, batches)
            elif self._reports.is_down:
                self.close()
                raise Unavailable(
                    self._reports.away or "cannot read records: no broker is responding", code="broker_away"
                )
            elif left_s <= 0:
                break
        return list(batches.values())

    def _is_behind(self, consumer: Consumer) -> bool:
        """Whether any cached high watermark is ahead of the current position."""
        ends = (consumer.get_watermark_offsets(KafkaPartition(*partition), cached=True)[1] for partition in self._next)
        return any(end > offset for end, offset in zip(ends, self._next.values(), strict=True))

    def _consumer_at(self, positions: Mapping[TopicPartition, int]) -> Consumer:
        """Return the consumer, positioned at these offsets."""
        if self._consumer is None:
            self._reports = Reports()
            settings = {"group.id": "headworks", "auto.offset.reset": "error", **READING, **self._settings}
            self._consumer = make(OurConsumer, {**self._client.settings(self._reports), **settings})
        moved = {partition for partition, offset in positions.items() if self._next.get(partition) != offset}
        unassigned = self._next.keys() - positions.keys() | self._next.keys() & moved
        if moved:
            self._client.topics({topic for topic, _ in moved})  # raises NotFound, where librdkafka would wait
        if unassigned:
            self._consumer.incremental_unassign([KafkaPartition(*partition) for partition in unassigned])
        if moved:
            self._consumer.incremental_assign(
                [KafkaPartition(*partition, positions[partition]) for partition in sorted(moved)]
            )
        self._next = dict(positions)
        self._awaiting_eof = self._awaiting_eof - unassigned | moved
        return self._consumer

    def _take(self, message: Message, batches: dict[TopicPartition, ClusterBatch]) -> None:
        partition = str(message.topic()), int(message.partition() or 0)
        error, offset = message.error(), int(message.offset() or 0)
        if partition not in self._next:
            return
        if error is not None and error.code() != KafkaError._PARTITION_EOF:
            self._fail(error, partition)
            return
        if error is not None:  # the end of the partition
            self._awaiting_eof.discard(partition)
        else:
            self._awaiting_eof.add(partition)
            batch = batches.setdefault(partition, ClusterBatch(*partition, [], 0))
            batch.records.append(record_of(message))
            offset += 1
        if offset > self._next[partition]:
            batches[partition] = batches.get(partition, ClusterBatch(*partition, [], 0))._replace(following=offset)
            self._next[partition] = offset

    def _fail(self, error: KafkaError, partition: TopicPartition) -> None:
        """Raise non-retriable errors. librdkafka retries the others."""
        action = f"read {partition[0]}-{partition[1]} from offset {self._next[partition]}"
        if error.code() == KafkaError._AUTO_OFFSET_RESET:
            self.close()
            code = error_codes.OFFSET_OUT_OF_RANGE
            lost = _TRUNCATED.search(error.str())
            ends = {str(partition[1]): int(lost[1])} if lost else {}
            raise Refused(f"cannot {action}: the offset is out of range", code=f"kafka_{code}", ends=ends)
        problem = translate_error(error, action)
        if not isinstance(problem, Unavailable):
            self.close()
            raise problem


def record_of(message: Message) -> Record:
    """Convert a confluent-kafka message to a record."""
    kind, at_ms = message.timestamp()
    raw_headers: Any = message.headers() or ()
    headers = tuple((name, value) for name, value in raw_headers)
    return Record(message.key(), message.value(), headers, at_ms if kind else 0, int(message.offset() or 0))


def as_batches(partition: TopicPartition, records: Sequence[Record]) -> Iterator[StoredBatch]:
    """Pack records into batches of consecutive offsets. Pure."""
    start = 0
    for index in range(1, len(records) + 1):
        if index == len(records) or records[index].offset != records[index - 1].offset + 1:
            run = records[start:index]
            data = seal(pack(run), run[0].offset)
            header = read_header(data)
            assert header is not None
            yield StoredBatch(*partition, header, data, True)
            start = index
