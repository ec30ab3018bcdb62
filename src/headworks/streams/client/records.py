"""Produce, fetch and offset lookups for the embedded broker.

    producer = Producer(cluster)
    producer.append("plc.raw", [Record(b"pump-1", b"…")])     # durable on return, and never duplicated
    for batch in fetch(cluster, {("plc.raw", 0): 17}): …      # committed records only

Producers are idempotent, so a batch that is resent after a connection failure is not duplicated. Keyed records go to
the same partition as with Kafka's default partitioner.

Read next: `messages.py`, and `consumer.py` for groups.
"""

import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Any

from headworks.errors import Conflict, Corrupt, Error, Refused, Unavailable
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.handover import handover
from headworks.streams.client.interface import AUTOMATIC_CODEC, END, HIGH_WATERMARK, StoredBatch, TopicPartition
from headworks.streams.client.messages import ClientFetch, ClientProduce
from headworks.streams.log.partitioner import partition_of
from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL
from headworks.streams.log.record_batch import (
    COLUMNAR_RECORDS_MIN,
    HEADER_SIZE,
    BatchHeader,
    Headers,
    PackedRecords,
    Record,
    compressed,
    fault,
    pack,
    pack_columns,
    read_header,
    seal,
)
from headworks.streams.log.record_columns import RecordColumns
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.records import ListOffsets
from headworks.streams.protocol.transactions import InitProducerId
lazy from headworks.streams.log.recovery.damage_search import find_damage

FETCH_BYTES_MAX = 8 * 1024 * 1024
PARTITION_BYTES_MAX = 1024 * 1024
BATCH_BYTES_MAX, UNCOMPRESSED_BYTES_MAX = 512 * 1024, 4 << 20
RECORD_OVERHEAD_BYTES = 32
BATCHES_MAX = 16  # in one request
REFRESH_S = 10.0  # how often a producer refreshes a topic's partition count
SEQUENCES = 2**31  # sequence numbers wrap around here
Batch = tuple[BatchHeader, bytes, bool]  # header, bytes, and whether its records are visible


def offsets(cluster: Cluster, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
    """The offset of each partition's first record at or after `time_ms`, which may also be `START` or `END`."""
    resolved, damaged = offsets_and_damage(cluster, places, time_ms)
    for error in damaged.values():
        raise error
    return resolved


def counts_from(cluster: Cluster, positions: Sequence[tuple[TopicPartition, int]]) -> list[int | None]:
    """See `KafkaClient`."""
    part = ListOffsets.Request.Topic.Partition
    topics = [
        ListOffsets.Request.Topic(
            name=name, partitions=[part(number=number, timestamp_ms=ListOffsets.COUNT_FROM - max(0, offset))]
        )
        for (name, number), offset in positions
    ]
    responses = cluster.ask(ListOffsets, ListOffsets.Request(topics=topics, isolation=1)).topics if topics else []
    results = (topic.partitions[0] for topic in responses)
    return [result.offset if result.timestamp_ms == ListOffsets.COUNT else None for result in results]


def offsets_and_damage(
    cluster: Cluster, places: Sequence[TopicPartition], time_ms: int
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
    """Like `offsets`, but return an error for each corrupt partition instead of raising."""
    if not places:
        return {}, {}
    time_ms, isolation = (END, 0) if time_ms == HIGH_WATERMARK else (time_ms, 1)
    by_topic: dict[str, list[ListOffsets.Request.Topic.Partition]] = {}
    for topic, number in places:
        part = ListOffsets.Request.Topic.Partition(number=number, timestamp_ms=time_ms)
        by_topic.setdefault(topic, []).append(part)
    topics = [ListOffsets.Request.Topic(name=name, partitions=partitions) for name, partitions in by_topic.items()]
    resolved: dict[TopicPartition, int] = {}
    damaged: dict[TopicPartition, Error] = {}
    for topic in cluster.ask(ListOffsets, ListOffsets.Request(topics=topics, isolation=isolation)).topics:
        for part in topic.partitions:
            partition = (topic.name, part.number)
            if part.error == error_codes.CORRUPT_MESSAGE:
                damaged[partition] = damage(cluster, partition)
                continue
            check(part.error, f"look up an offset in {topic.name}-{part.number}")
            resolved[partition] = part.offset
    past_end = [partition for partition, offset in resolved.items() if offset < 0]  # all records are older
    if past_end and time_ms != END:
        ends, more = offsets_and_damage(cluster, past_end, END)
        return {**{partition: offset for partition, offset in resolved.items() if offset >= 0}, **ends}, {
            **damaged,
            **more,
        }
    return resolved, damaged


def damage(cluster: Cluster, partition: TopicPartition, offset: int | None = None) -> Corrupt:
    """Build the error for a corrupt partition, with file and position if the broker's files are readable."""
    located = None if cluster.home is None else find_damage(cluster.home, *partition, offset)
    detail: dict[str, Any] = {"topic": partition[0], "partition": partition[1], "offset": offset}
    where = "" if offset is None else f" from offset {offset}"
    reason = "the records are corrupt" if located is None else located.message.removeprefix("cannot read ")
    return Corrupt(
        f"cannot read {partition[0]}-{partition[1]}{where}: {reason}",
        hint="" if cluster.home is None else "run `hw doctor records` for repair instructions",
        **detail,
        **({} if located is None else located.detail),
    )


# --- reading


def fetch(cluster: Cluster, places: Mapping[TopicPartition, int], wait_ms: int = 0) -> Iterator[StoredBatch]:
    """Yield the batches of one fetch from these offsets, waiting up to `wait_ms` for the first.

    Each partition stops at its first corrupt batch. Raises `Corrupt` only if no partition yielded anything.
    """
    response = cluster.ask(ClientFetch, fetch_request(places, wait_ms), wait_ms / 1000)
    yield from fetched_batches(cluster, places, response)


def fetch_request(places: Mapping[TopicPartition, int], wait_ms: int) -> ClientFetch.Request:
    """Build the request that `fetch` sends."""
    topics: dict[str, list[ClientFetch.Request.Topic.Partition]] = {}
    for (topic, number), offset in places.items():
        topics.setdefault(topic, []).append(
            ClientFetch.Request.Topic.Partition(number=number, offset=offset, bytes_max=PARTITION_BYTES_MAX)
        )
    request_topics = [
        ClientFetch.Request.Topic(name=name, partitions=partitions) for name, partitions in topics.items()
    ]
    return ClientFetch.Request(wait_ms=wait_ms, bytes_max=FETCH_BYTES_MAX, topics=request_topics)


def fetched_batches(
    cluster: Cluster, places: Mapping[TopicPartition, int], response: ClientFetch.Response
) -> Iterator[StoredBatch]:
    """Yield the verified batches of a fetch response; see `fetch`."""
    check(response.error, "read records")
    damaged: list[TopicPartition] = []
    has_batches = False
    for topic in response.topics:
        for part in topic.partitions:
            partition, count = (topic.name, part.number), 0
            if part.error != error_codes.CORRUPT_MESSAGE:
                check(part.error, f"read {topic.name}-{part.number} from offset {places[partition]}")
            aborted = sorted((txn.first_offset, txn.producer) for txn in part.aborted or ())
            batches = committed(part.records or b"", aborted)
            for header, data, counts in undamaged(batches, places[partition], part.high_watermark):
                count += 1
                yield StoredBatch(*partition, header, data, counts)
            has_batches = has_batches or count > 0
            if not count and (part.error or part.records):  # the broker never truncates the first batch
                damaged.append(partition)
    if damaged and not has_batches:
        raise damage(cluster, damaged[0], places[damaged[0]])


def undamaged(batches: Iterator[Batch], offset: int, end: int) -> Iterator[Batch]:
    """Yield batches up to the first corrupt one. Pure.

    The CRC does not cover offsets, but they must increase from `offset` and stay below `end`. One that is too high
    shows only in the next batch, so each batch is held back until then.
    """
    before: Batch | None = None
    for batch in batches:
        header, data, _ = batch
        if before is not None:
            if header.base_offset < offset:
                return
            yield before
        before = None
        if fault(header, data) or not offset <= header.last_offset < end:
            return
        before, offset = batch, header.last_offset + 1
    if before is not None:
        yield before


def committed(data: bytes, aborted: list[tuple[int, int]]) -> Iterator[Batch]:
    """Yield the complete batches in `data` and their visibility. `aborted`: sorted (first offset, producer). Pure."""
    at, aborting = 0, set[int]()
    while (header := read_header(data, at)) is not None and at + header.size <= len(data):
        while aborted and aborted[0][0] <= header.last_offset:
            aborting.add(aborted.pop(0)[1])
        control = bool(header.attributes & CONTROL)
        if control:
            aborting.discard(header.producer_id)
        is_visible = not control and not (header.attributes & TRANSACTIONAL and header.producer_id in aborting)
        yield header, data[at : at + header.size], is_visible
        at += header.size


# --- writing


class Producer:
    """An idempotent producer. Not thread-safe."""

    def __init__(self, cluster: Cluster, compression: str = "none") -> None:
        self._cluster, self._compression = cluster, compression
        self._producer = (-1, -1)
        self._next: dict[TopicPartition, int] = {}  # sequence numbers
        self._round_robin = 0
        self._partitions: dict[str, tuple[int, float]] = {}  # (partition count, time of the lookup)

    def append(self, topic: str, records: Sequence[Record], partition: int | None = None) -> dict[int, int]:
        """Write records durably, in order for each key. Return the first offset by partition.

        Raises `Refused` if the topic rejects a record; its whole batch is then not written.
        """
        return self._append_batches(topic, self._batches(topic, records, partition))

    def _batches(self, topic: str, records: Sequence[Record], partition: int | None) -> dict[int, list[PackedRecords]]:
        """The encoded batches of each partition."""
        shares = self._partition_records(topic, records, partition)
        return {number: list(self._encoded(share)) for number, share in shares.items()}

    def _encoded(self, records: Sequence[Record]) -> Iterator[PackedRecords]:
        """A source's batch may be larger before it is compressed, so that one request can commit a whole round."""
        is_automatic = self._compression == AUTOMATIC_CODEC
        for part in cut(records, UNCOMPRESSED_BYTES_MAX if is_automatic else BATCH_BYTES_MAX):
            packed = self._packed(part)
            if HEADER_SIZE + len(packed.body) <= BATCH_BYTES_MAX or len(part) == 1:
                yield packed
            else:
                yield from map(self._packed, cut(part))

    def _packed(self, records: Sequence[Record]) -> PackedRecords:
        if len(records) >= COLUMNAR_RECORDS_MIN:
            columns = RecordColumns.of(records)
            if packed := pack_columns(columns.keys, columns.values, columns.headers, columns.timestamps_ms):
                packed = compressed(packed, self._codec(records))
                handover.offer(packed, columns)
                return packed
        return compressed(pack(records), self._codec(records))

    def _codec(self, batch: Sequence[Record]) -> str:
        if self._compression == AUTOMATIC_CODEC:
            return "gzip" if len(batch) > 1 else "none"
        return self._compression

    def _partition_records(
        self, topic: str, records: Sequence[Record], partition: int | None
    ) -> Mapping[int, Sequence[Record]]:
        """Divide the records among the partitions."""
        by_partition: dict[int, list[Record]] = {}
        is_known = partition is not None and topic in self._partitions  # so the count does not matter
        count = self._partitions[topic][0] if is_known else self._count(topic)
        now_ms = int(time.time() * 1000)
        self._round_robin += 1
        timed = records
        times_ms = timed.timestamps_ms if isinstance(timed, RecordColumns) else map(attrgetter("timestamp_ms"), timed)
        if not all(times_ms):
            timed = [record if record.timestamp_ms else Record(*record[:3], now_ms) for record in records]
        if timed and (partition is not None or count == 1):
            return {partition or 0: timed}
        keys = {record.key for record in timed}
        partitions = {key: self._round_robin % count if key is None else partition_of(key, count) for key in keys}
        for record in timed:
            by_partition.setdefault(partitions[record.key], []).append(record)
        return by_partition

    def _append_batches(self, topic: str, batches: Mapping[int, Sequence[PackedRecords]]) -> dict[int, int]:
        """One request carries a batch of each partition, so the caller waits for the disk once."""
        firsts = dict[int, int]()
        queues = {number: deque(packed) for number, packed in batches.items()}
        while waiting := {number: queue.popleft() for number, queue in islice(queues.items(), BATCHES_MAX)}:
            self._write(topic, waiting, firsts)
            queues = {number: queue for number, queue in queues.items() if queue}
        return firsts

    def _count(self, topic: str) -> int:
        """The partition count of a topic, refreshed periodically because it can grow."""
        count, fetched_at = self._partitions.get(topic, (0, 0.0))
        if not count or time.monotonic() - fetched_at > REFRESH_S:
            count = self._cluster.persist(lambda: len(self._cluster.topics([topic], may_create=True)[topic].partitions))
            self._partitions[topic] = (count, time.monotonic())
        return count

    def _write(self, topic: str, waiting: dict[int, PackedRecords], firsts: dict[int, int]) -> None:
        try:
            self._cluster.persist(partial(self._send, topic, waiting, firsts))
        except Refused:
            raise
        except BaseException:  # the batches may be written, so reusing their sequences would lose records
            self._producer = (-1, -1)
            raise

    def _send(self, topic: str, waiting: dict[int, PackedRecords], firsts: dict[int, int]) -> None:
        if self._producer[0] < 0:
            response = self._cluster.ask(InitProducerId, InitProducerId.Request(transaction=None, timeout_ms=60_000))
            check(response.error, "get a producer id")
            self._producer, self._next = (response.producer_id, response.producer_epoch), {}
        try:
            self._send_batches(topic, waiting, firsts)
        except Conflict as error:  # the broker has expired this producer; get a new id
            self._producer = (-1, -1)
            raise Unavailable(error.message) from error

    def _send_batches(
        self, topic: str, waiting: dict[int, PackedRecords], firsts: dict[int, int], transaction: str | None = None
    ) -> None:
        """Send one batch per partition, and remove the written ones from `waiting`, even if others fail.

        Raises `Unavailable` if any remaining batch may have been written.
        """
        data = self._sealed(topic, waiting, 0 if transaction is None else TRANSACTIONAL)
        errors = list[Error]()
        for number, response in append_batches(self._cluster, topic, data, transaction).items():
            try:
                check(response.error, f"write to {topic}", response.message)
            except Error as error:
                errors.append(error)
                continue
            self._count_written((topic, number), waiting.pop(number))
            firsts.setdefault(number, response.offset)
        if errors:
            raise min(errors, key=lambda error: not isinstance(error, Unavailable))

    def _sealed(self, topic: str, batches: Mapping[int, PackedRecords], attributes: int) -> dict[int, bytes]:
        """The next batch of each partition, with its sequence number."""
        return {
            number: seal(packed, 0, (*self._producer, self._next.get((topic, number), 0)), attributes)
            for number, packed in batches.items()
        }

    def _count_written(self, partition: TopicPartition, batch: PackedRecords) -> None:
        self._next[partition] = (self._next.get(partition, 0) + batch.records) % SEQUENCES


def append_batch(cluster: Cluster, partition: TopicPartition, data: bytes, transaction: str | None = None) -> int:
    """Write one encoded batch unchanged, and return the offset of its first record."""
    topic, number = partition
    response = append_batches(cluster, topic, {number: data}, transaction)[number]
    check(response.error, f"write to {topic}", response.message)
    offset: int = response.offset
    return offset


def append_batches(cluster: Cluster, topic: str, data: Mapping[int, bytes], transaction: str | None) -> dict[int, Any]:
    """Write one batch per partition in a single request. Return each partition's response, unchecked."""
    kind = ClientProduce.Request.Topic
    request_topic = kind(
        name=topic, partitions=[kind.Partition(number=number, records=batch) for number, batch in data.items()]
    )
    response = cluster.ask(ClientProduce, ClientProduce.Request(transaction=transaction, topics=[request_topic]))
    return {part.number: part for part in response.topics[0].partitions}


def cut(records: Sequence[Record], bytes_max: int = 0) -> Iterator[Sequence[Record]]:
    """Split records into batches of at most `bytes_max`, or `BATCH_BYTES_MAX`. A larger record gets its own batch."""
    bytes_max = bytes_max or BATCH_BYTES_MAX
    if isinstance(records, RecordColumns) and records and records.has_same_headers:
        overhead_bytes = len(records) * (RECORD_OVERHEAD_BYTES + _header_bytes(records.headers[0]))
        if HEADER_SIZE + overhead_bytes + records.size_bytes <= bytes_max:
            yield records
            return
    start, size, header_bytes = 0, HEADER_SIZE, 0
    previous: Headers = ()
    for index, (key, value, headers, _, _) in enumerate(records):
        if headers != previous:
            previous, header_bytes = headers, _header_bytes(headers)
        record_bytes = RECORD_OVERHEAD_BYTES + len(key or b"") + len(value or b"") + header_bytes
        if index > start and size + record_bytes > bytes_max:
            yield records[start:index]
            start, size = index, HEADER_SIZE
        size += record_bytes
    yield records[start:]


def _header_bytes(headers: Headers) -> int:
    return sum([16 + len(name) + len(data or b"") for name, data in headers])
