"""Endpoints for the size, rate and consumers of topics, and for their records.

    GET /v1/records                       all topics, with rates and the lag of their readers
    GET /v1/records/plc.raw?key=pump-*    records, newest first
    GET /v1/records/plc.raw/0/17          the raw value of one record

These serve users and dashboards, like `hw topic`. Programs that process records use the Kafka protocol.
"""

import asyncio
import base64
import heapq
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Literal

import msgspec
from msgspec.structs import replace
from starlette.responses import Response

from headworks.errors import NotFound, Refused, Unavailable
from headworks.model import search as terms
from headworks.records.record_fields import decoding_fault, record_filter, redacted_record
from headworks.streams.broker.journal_topics import is_reserved
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import is_set, number
from headworks.system.api.streaming.group_readers import Reader, buffering_stages, describe_group
from headworks.system.api.streaming.record_search import Found, Search
lazy from headworks.streams.client import group_offsets
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.embedded import EmbeddedClient
lazy from headworks.streams.client.group_offsets import Lag, records_between
lazy from headworks.streams.client.interface import COUNT, END, START, KafkaClient, TopicPartition
lazy from headworks.streams.client.offset_ranges import timestamps_between
lazy from headworks.streams.declared_readers import is_internal
lazy from headworks.streams.log.record_batch import Record

RETRY_TIMEOUT_S = 2.0
RATE_S = 60.0
TOPICS_MAX = 200
RECORDS_MAX = 500
READERS_MAX = 200  # listed for each topic
SHOWN_BYTES = 4096  # of a value; the single-record endpoint returns all of it
TIME_MAX = 4e9
UNCACHED_GROUPS_MAX = 200  # with more groups in an external cluster, their topics are cached …
CACHE_TTL_S = 30.0  # … for this long


class TopicUse(msgspec.Struct, frozen=True):
    """A topic's size and consumers. `rate` is in records per second over the last minute."""

    name: str
    partitions: int
    records: int
    rate: float
    readers: list[Reader]
    declared: bool = False
    fault: str = ""
    groups: int = 0  # total number; `readers` lists the 200 with the most lag


class TopicUses(msgspec.Struct, frozen=True):
    """Response of GET /v1/records. `count` is the total number of matching topics; at most 200 are listed."""

    topics: list[TopicUse]
    count: int
    schema: str = "hw.topic.use/1"


class RecordShape(msgspec.Struct, frozen=True):
    """A record. `value` is truncated to 4 kB, and `size` is its full length.

    `base64` lists the fields that are binary and therefore encoded. `fault`: why the value cannot be decoded.
    """

    partition: int
    offset: int
    at: float
    key: str | None
    value: str | None
    size: int
    headers: list[tuple[str, str]] = []
    base64: list[Literal["key", "value"]] = []
    fault: str = ""


class RecordPage(msgspec.Struct, frozen=True):
    """Response of GET /v1/records/{topic}. `left` counts the unsearched offsets; pass `cursor` to continue."""

    topic: str
    records: list[RecordShape]
    left: int
    cursor: str
    schema: str = "hw.record.page/1"


class GroupTopics:
    """Finds the consumer groups of the topics on a page.

    The embedded broker reports them directly. Kafka requires fetching the offsets of all groups, so with many groups
    the mapping is cached, and a page queries only its own consumers and new groups.
    """

    def __init__(self) -> None:
        self._topics: dict[str, set[str]] = {}
        self._full_query_at = -CACHE_TTL_S

    def lags(self, client: KafkaClient, topics: Collection[str]) -> list[Lag]:
        """Return the lag of all groups that consume these topics, and possibly of others. Callable from any thread."""
        if (exact := client.groups_of_topics(sorted(topics))) is not None:
            return group_offsets.lags(client, [name for name in exact if not is_internal(name)])
        names, now = group_offsets.readers(client), time.monotonic()
        asks_all = len(names) <= UNCACHED_GROUPS_MAX or now - self._full_query_at > CACHE_TTL_S
        cached = {} if asks_all else self._topics
        queried = [name for name in names if not cached.get(name) or not cached[name].isdisjoint(topics)]
        group_lags = group_offsets.lags(client, queried)
        read: dict[str, set[str]] = {}
        for lag in group_lags:
            read.setdefault(lag.group, set()).add(lag.topic)
        self._topics = cached | read
        self._full_query_at = now if asks_all else self._full_query_at
        return group_lags


_group_topics = GroupTopics()


@endpoint("GET", "/v1/records", role="viewer", query=("filter", "all", "sort"))
async def uses(context: ApiContext, http: Http) -> TopicUses:
    """List topics with their size, write rate and consumer lag.

    `filter` has search terms for the name, `all=1` includes the platform's journals, and `sort=lag` sorts by
    descending lag instead of by name.
    """
    search = terms.Search(http.query_params.get("filter", ""))
    specs = context.topics.specs
    if context.broker.state == "off" and not specs:
        return TopicUses([], 0)
    faults, by_lag = await asyncio.to_thread(context.topics.faults_now), http.query_params.get("sort") == "lag"
    shows_all = is_set(http, "all")

    def is_wanted(name: str) -> bool:
        return search.finds(name) and not name.startswith("__") and (shows_all or not is_reserved(name))

    existing, count = await with_client(context, lambda client: _uses(client, is_wanted, by_lag=by_lag))
    state = context.controller.state
    buffering = buffering_stages(context.unit_data.stage_targets())
    rows = [
        replace(
            use,
            readers=[describe_group(state, reader, use.rate, buffering) for reader in use.readers],
            declared=use.name in specs,
            fault=faults.get(use.name, ""),
        )
        for use in existing
    ]
    missing = sorted(specs.keys() - {use.name for use in existing}) if count <= TOPICS_MAX else []
    rows += [
        TopicUse(name, 0, 0, 0.0, [], True, faults.get(name) or "the topic does not exist yet")
        for name in missing
        if is_wanted(name)
    ]
    return TopicUses(rows, max(count, len(rows)))


@endpoint(
    "GET",
    "/v1/records/{topic}",
    role="viewer",
    query=("key", "where", "cursor", "from", "redacted"),
    numbers=("limit", "partition", "since", "until"),
)
async def records(context: ApiContext, http: Http) -> RecordPage:
    """Read a topic's records, newest first, or oldest first with `from=start` or `since`.

    `key` is a pattern such as `pump-*`, and `where` a condition such as `value.celsius > 80`. `redacted=1` removes
    secrets before filtering. `since` and `until` apply to each record's timestamp.
    """
    topic, limit = http.path_params["topic"], int(number(http, "limit", 50, RECORDS_MAX))
    test = record_filter(http.query_params.get("key", ""), http.query_params.get("where", ""))
    redactor = await redactor_for(context, http)

    def read_topic(client: KafkaClient) -> RecordPage:
        search = _search(client, topic, http)
        search.test = test
        search.view = (lambda record: redacted_record(record, redactor)) if redactor else None
        matches = search.page(client, limit)
        return RecordPage(topic, [_shape(match) for match in matches], search.left, _cursor(search))

    return await with_client(context, read_topic)


@endpoint("GET", "/v1/records/{topic}/{partition:int}/{offset:int}", role="viewer", query=("redacted",))
async def value(context: ApiContext, http: Http) -> Response:
    """Download a record's raw value; `redacted=1` masks secrets."""
    redactor = await redactor_for(context, http)
    topic, partition, offset = (http.path_params[name] for name in ("topic", "partition", "offset"))

    def read_topic(client: KafkaClient) -> Record | None:
        topic_partition = (topic, partition)
        if topic_partition not in partitions_of(client, topic) or not _has_offset(client, topic_partition, offset):
            return None
        # A fetch returns whole batches.
        fetched = (candidate for batch in client.fetch({topic_partition: offset}) for candidate in batch.records)
        return next((candidate for candidate in fetched if candidate.offset == offset), None)

    record = await with_client(context, read_topic)
    if record is None:
        raise NotFound(f"cannot find record {offset} of {topic}-{partition}", code="no_such_record")
    name = f"{topic}-{partition}-{offset}"
    headers = {"content-disposition": f'attachment; filename="{name}"'}
    data = redacted_record(record, redactor).value if redactor else record.value
    return Response(data or b"", media_type="application/octet-stream", headers=headers)


async def with_client[T](context: ApiContext, operation: Callable[[KafkaClient], T]) -> T:
    """Connect to the broker and call `operation` with the client, in a thread."""
    broker = context.broker
    if broker.state not in ("up", "external"):
        problem = await asyncio.to_thread(broker.trouble)
        raise Unavailable(f"cannot read topics: {problem or 'the broker is not running'}", code="no_broker")

    def work() -> T:
        with connect(broker.place(), RETRY_TIMEOUT_S) as client:
            return operation(client)

    return await asyncio.to_thread(work)


def _uses(client: KafkaClient, is_wanted: Callable[[str], bool], *, by_lag: bool = False) -> tuple[list[TopicUse], int]:
    """Return the first matching topics, by name or by lag, and the total number of matches."""
    topics = {name: topic for name, topic in client.topics().items() if is_wanted(name)}
    lags = _group_topics.lags(client, set(topics if by_lag else sorted(topics)[:TOPICS_MAX]))
    largest = _largest_lags(lags) if by_lag else {}
    shown = sorted(topics, key=lambda name: (-largest.get(name, 0), name))[:TOPICS_MAX]
    partitions = [(name, part.number) for name in shown for part in topics[name].partitions]
    ends, _ = client.offsets_and_damage(partitions, END)
    if isinstance(client, EmbeddedClient):
        counts, _ = client.offsets_and_damage(partitions, COUNT)
    else:  # offsets also count transaction markers and compacted records
        starts, _ = client.offsets_and_damage(partitions, START)
        counts = {partition: end - starts.get(partition, end) for partition, end in ends.items()}
    rates = rates_of(client, ends)
    behind: dict[str, dict[str, int]] = {name: {} for name in shown}
    for lag in lags:
        if (groups := behind.get(lag.topic)) is not None:
            groups[lag.group] = groups.get(lag.group, 0) + lag.records
    listed = {name: heapq.nlargest(READERS_MAX, groups, key=groups.__getitem__) for name, groups in behind.items()}
    members = client.count_all_members(sorted({group for groups in listed.values() for group in groups}))
    rows = []
    for name in shown:
        topic_partitions = [partition for partition in partitions if partition[0] == name and partition in ends]
        rows.append(
            TopicUse(
                name,
                len(topics[name].partitions),
                sum(counts.get(partition, 0) for partition in topic_partitions),
                rates.get(name, 0.0),
                [Reader(group, behind[name][group], members.get(group, 0)) for group in sorted(listed[name])],
                groups=len(behind[name]),
            )
        )
    return rows, len(topics)


def rates_of(client: KafkaClient, ends: Mapping[TopicPartition, int]) -> dict[str, float]:
    """Return each topic's records per second over the last minute, given its partitions' end offsets."""
    before, _ = client.offsets_and_damage(list(ends), int((time.time() - RATE_S) * 1000))
    starts = [(partition, before.get(partition, end)) for partition, end in ends.items()]
    new: dict[str, int] = {}
    for ((topic, _), _), count in records_between(client, starts, ends).items():
        new[topic] = new.get(topic, 0) + count
    return {topic: round(count / RATE_S, 2) for topic, count in new.items()}


def _largest_lags(lags: Iterable[Lag]) -> dict[str, int]:
    """Return the lag of each topic's slowest group."""
    sums: dict[tuple[str, str], int] = {}
    for lag in lags:
        sums[lag.topic, lag.group] = sums.get((lag.topic, lag.group), 0) + lag.records
    return {topic: records for (topic, _), records in sorted(sums.items(), key=lambda entry: entry[1])}


def partitions_of(client: KafkaClient, topic: str) -> list[TopicPartition]:
    """The partitions of a topic; NotFound when there is no such topic."""
    topics = client.topics()
    if topic not in topics:
        raise NotFound(f"cannot find the topic {topic}", hint="list topics with `hw topic ls`", code="no_such_topic")
    return [(topic, part.number) for part in topics[topic].partitions]


def _has_offset(client: KafkaClient, partition: TopicPartition, offset: int) -> bool:
    return client.offsets([partition], START)[partition] <= offset < client.offsets([partition], END)[partition]


def _search(client: KafkaClient, topic: str, http: Http) -> Search:
    """Build the search from the query parameters."""
    query, partitions = http.query_params, partitions_of(client, topic)
    if "partition" in query:
        partitions = [
            topic_partition
            for topic_partition in partitions
            if topic_partition[1] == number(http, "partition", 0, 2**31)
        ]
    backwards = query.get("from", "end") != "start" and "since" not in query
    since_ms = int(number(http, "since", 0, TIME_MAX) * 1000) if "since" in query else None
    until_ms = int(number(http, "until", TIME_MAX, TIME_MAX) * 1000) if "until" in query else None
    starts = client.offsets(partitions, START if since_ms is None else since_ms)
    ends = client.offsets(partitions, END)  # a late record can follow any newer one
    ranges = {
        topic_partition: (starts[topic_partition], max(starts[topic_partition], ends[topic_partition]))
        for topic_partition in partitions
    }
    for partition, at in _parse_cursor(query.get("cursor", "")):
        topic_partition = (topic, partition)
        if topic_partition in ranges:
            start, end = ranges[topic_partition]
            ranges[topic_partition] = (
                (start, max(start, min(at, end))) if backwards else (min(max(at, start), end), end)
            )
    return Search(ranges, backwards, timestamps_between(since_ms, until_ms))


def _cursor(search: Search) -> str:
    return ",".join(f"{partition[1]}:{span[1 if search.backwards else 0]}" for partition, span in search.ranges.items())


def _parse_cursor(cursor: str) -> list[tuple[int, int]]:
    try:
        return [(int(pair.partition(":")[0]), int(pair.partition(":")[2])) for pair in cursor.split(",") if pair]
    except ValueError as error:
        raise Refused(f"cannot use cursor={cursor[:100]!r}", hint="pass the cursor from a previous response") from error


def _shape(match: Found) -> RecordShape:
    partition, record = match
    (key, is_key), (data, is_data) = _text(record.key), _text(record.value)
    binary: list[Literal["key", "value"]] = [*(() if is_key else ("key",)), *(() if is_data else ("value",))]
    headers = [(name, _text(content)[0] or "") for name, content in record.headers]
    at, full_value = record.timestamp_ms / 1000, record.value or b""
    return RecordShape(
        partition, record.offset, at, key, data, len(full_value), headers, binary, decoding_fault(full_value)
    )


def _text(data: bytes | None) -> tuple[str | None, bool]:
    """Return the start of a value as text or base64, and whether it is text."""
    if data is None:
        return None, True
    try:
        data.decode()
    except UnicodeDecodeError:
        return base64.b64encode(data[:SHOWN_BYTES]).decode(), False
    return data[:SHOWN_BYTES].decode(errors="ignore"), True
