"""Records over HTTP: how much each topic holds and how fast it grows, who reads it, and the records themselves.

    GET /v1/records                       all topics, with rates and the lag of their readers
    GET /v1/records/plc.raw?key=pump-*    records, the newest first
    GET /v1/records/plc.raw/0/17          the value of one record, byte by byte

Programs that process records use the Kafka protocol; this is for people and dashboards. `hw topic` shows the same.
"""

from __future__ import annotations

import asyncio
import base64
import heapq
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Literal, TypeVar

import msgspec
from msgspec.structs import replace
from starlette.responses import Response

from headworks.errors import NotFound, Refused, Unavailable
from headworks.model.predicate import parse
from headworks.redact import Redactor
from headworks.streams.broker.journal_topics import is_reserved
from headworks.streams.record_fields import RecordFields, decoding_fault
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.group_readers import Reader, described
from headworks.system.api.record_search import Found, Search, Test
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import is_set, number

if TYPE_CHECKING:
    from headworks.streams.client.group_offsets import Lag
    from headworks.streams.client.interface import KafkaClient, TopicPartition
    from headworks.streams.log.record_batch import Record

T = TypeVar("T")
PATIENCE_S = 2.0
RATE_S = 60.0
TOPICS_MAX = 200
RECORDS_MAX = 500
READERS_MAX = 200  # listed for each topic
SHOWN_BYTES = 4096  # of a value; the call for one record has all of it
TIME_MAX = 4e9
ALL_ASKED_MAX = 200  # groups of an external cluster; of more it is remembered which topics they read …
REMEMBERED_S = 30.0  # … for so long


class TopicUse(msgspec.Struct, frozen=True):
    """What a topic holds. `rate`: new records a second in the last minute."""

    name: str
    partitions: int
    records: int
    rate: float
    readers: list[Reader]
    declared: bool = False
    fault: str = ""
    groups: int = 0  # that read it; `readers` has the 200 that are furthest behind


class TopicUses(msgspec.Struct, frozen=True):
    """Answer of GET /v1/records. `count`: all topics that fit; at most 200 are listed."""

    topics: list[TopicUse]
    count: int
    schema: str = "hw.topic.use/1"


class RecordShape(msgspec.Struct, frozen=True):
    """A record. `value` is cut after 4 kB; `size` is that of all of it. `base64` names what is no text.
    `fault`: why the value cannot be decoded.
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
    """Answer of GET /v1/records/{topic}. `left`: offsets that were not looked at yet; `cursor` continues there."""

    topic: str
    records: list[RecordShape]
    left: int
    cursor: str
    schema: str = "hw.record.page/1"


class GroupTopics:
    """Which groups read the topics of a page. The embedded broker says so. Kafka tells it only with the offsets of all
    groups, so with many groups that is remembered: a page asks only for its readers, and for groups that are new.
    """

    def __init__(self) -> None:
        self._topics: dict[str, set[str]] = {}
        self._asked_all_at = -REMEMBERED_S

    def lags(self, client: KafkaClient, topics: Collection[str]) -> list[Lag]:
        """Of all groups that read one of these topics, and perhaps of others. In any thread."""
        from headworks.streams.client import group_offsets
        from headworks.streams.declared_readers import is_internal

        if (exact := client.groups_of_topics(sorted(topics))) is not None:
            return group_offsets.lags(client, [name for name in exact if not is_internal(name)])
        names, now = group_offsets.readers(client), time.monotonic()
        asks_all = len(names) <= ALL_ASKED_MAX or now - self._asked_all_at > REMEMBERED_S
        known = {} if asks_all else self._topics
        asked = [name for name in names if not known.get(name) or not known[name].isdisjoint(topics)]
        found = group_offsets.lags(client, asked)
        read: dict[str, set[str]] = {}
        for lag in found:
            read.setdefault(lag.group, set()).add(lag.topic)
        self._topics = known | read
        self._asked_all_at = now if asks_all else self._asked_all_at
        return found


_group_topics = GroupTopics()


@endpoint("GET", "/v1/records", query=("filter", "all", "sort"))
async def uses(context: ApiContext, http: Http) -> TopicUses:
    """List topics with their size, write rate and consumer lag.

    `filter`: a part of the names. `all=1`: also the journals of the platform itself. `sort=lag`: those with the largest
    lag of all, not the first by name.
    """
    word, specs = http.query_params.get("filter", ""), context.topics.specs
    if context.broker.state == "off" and not specs:
        return TopicUses([], 0)
    faults, by_lag = await asyncio.to_thread(context.topics.faults_now), http.query_params.get("sort") == "lag"
    shows_all = is_set(http, "all")

    def is_wanted(name: str) -> bool:
        return word in name and not name.startswith("__") and (shows_all or not is_reserved(name))

    there, count = await with_client(context, lambda client: _uses(client, is_wanted, by_lag=by_lag))
    state = context.controller.state
    found = [
        replace(
            one,
            readers=[described(state, reader, one.rate) for reader in one.readers],
            declared=one.name in specs,
            fault=faults.get(one.name, ""),
        )
        for one in there
    ]
    missing = sorted(specs.keys() - {one.name for one in there}) if count <= TOPICS_MAX else []
    found += [
        TopicUse(name, 0, 0, 0.0, [], True, faults.get(name) or "the topic does not exist yet")
        for name in missing
        if is_wanted(name)
    ]
    return TopicUses(found, max(count, len(found)))


@endpoint(
    "GET",
    "/v1/records/{topic}",
    query=("key", "where", "cursor", "from", "redacted"),
    numbers=("limit", "partition", "since", "until"),
)
async def records(context: ApiContext, http: Http) -> RecordPage:
    """Read a topic's records, newest first, or oldest first with `from=start` or `since`.

    `key` is a pattern such as `pump-*`, `where` a condition such as `value.celsius > 80`. `redacted=1`: without
    secrets, in which nothing is searched either.
    """
    topic, limit = http.path_params["topic"], int(number(http, "limit", 50, RECORDS_MAX))
    test = _test(http.query_params.get("key", ""), http.query_params.get("where", ""))
    redactor = await redactor_for(context, http)

    def read_topic(client: KafkaClient) -> RecordPage:
        search = _search(client, topic, http)
        search.test = test
        search.view = (lambda record: _redacted(record, redactor)) if redactor else None
        found = search.page(client, limit)
        return RecordPage(topic, [_shape(one) for one in found], search.left, _cursor(search))

    return await with_client(context, read_topic)


@endpoint("GET", "/v1/records/{topic}/{partition:int}/{offset:int}", query=("redacted",))
async def value(context: ApiContext, http: Http) -> Response:
    """Download a record's raw value; `redacted=1` masks secrets."""
    redactor = await redactor_for(context, http)
    topic, partition, offset = (http.path_params[name] for name in ("topic", "partition", "offset"))

    def read_topic(client: KafkaClient) -> Record | None:
        place = (topic, partition)
        if place not in partitions_of(client, topic) or not _has(client, place, offset):
            return None
        there = (one for batch in client.fetch({place: offset}) for one in batch.records)  # batches are fetched whole
        return next((one for one in there if one.offset == offset), None)

    found = await with_client(context, read_topic)
    if found is None:
        raise NotFound(f"cannot find record {offset} of {topic}-{partition}", code="no_such_record")
    name = f"{topic}-{partition}-{offset}"
    headers = {"content-disposition": f'attachment; filename="{name}"'}
    data = _redacted(found, redactor).value if redactor else found.value
    return Response(data or b"", media_type="application/octet-stream", headers=headers)


async def with_client(context: ApiContext, look: Callable[[KafkaClient], T]) -> T:
    """What `look` finds out about topics, in a thread."""
    broker = context.broker
    if broker.state not in ("up", "external"):
        trouble = await asyncio.to_thread(broker.trouble)
        raise Unavailable(f"cannot read topics: {trouble or 'the broker is not running'}", code="no_broker")

    def work() -> T:
        from headworks.streams.client.connect import connect

        with connect(broker.place(), PATIENCE_S) as client:
            return look(client)

    return await asyncio.to_thread(work)


def _uses(client: KafkaClient, is_wanted: Callable[[str], bool], *, by_lag: bool = False) -> tuple[list[TopicUse], int]:
    """The first topics that are wanted, by name or by lag, and how many there are."""
    from headworks.streams.client.embedded import EmbeddedClient
    from headworks.streams.client.interface import COUNT, END, START

    there = {name: one for name, one in client.topics().items() if is_wanted(name)}
    lags = _group_topics.lags(client, set(there if by_lag else sorted(there)[:TOPICS_MAX]))
    largest = _largest_lags(lags) if by_lag else {}
    shown = sorted(there, key=lambda name: (-largest.get(name, 0), name))[:TOPICS_MAX]
    places = [(name, part.number) for name in shown for part in there[name].partitions]
    ends, _ = client.offsets_and_damage(places, END)
    if isinstance(client, EmbeddedClient):
        counts, _ = client.offsets_and_damage(places, COUNT)
    else:  # offsets also count transaction markers and compacted records
        starts, _ = client.offsets_and_damage(places, START)
        counts = {place: end - starts.get(place, end) for place, end in ends.items()}
    rates = rates_of(client, ends)
    behind: dict[str, dict[str, int]] = {name: {} for name in shown}
    for lag in lags:
        if (groups := behind.get(lag.topic)) is not None:
            groups[lag.group] = groups.get(lag.group, 0) + lag.records
    listed = {name: heapq.nlargest(READERS_MAX, groups, key=groups.__getitem__) for name, groups in behind.items()}
    members = client.count_all_members(sorted({group for groups in listed.values() for group in groups}))
    found = []
    for name in shown:
        own = [place for place in places if place[0] == name and place in ends]
        found.append(
            TopicUse(
                name,
                len(there[name].partitions),
                sum(counts.get(place, 0) for place in own),
                rates.get(name, 0.0),
                [Reader(group, behind[name][group], members.get(group, 0)) for group in sorted(listed[name])],
                groups=len(behind[name]),
            )
        )
    return found, len(there)


def rates_of(client: KafkaClient, ends: Mapping[TopicPartition, int]) -> dict[str, float]:
    """By topic: new records a second in the last minute. `ends`: of its partitions."""
    before, _ = client.offsets_and_damage(list(ends), int((time.time() - RATE_S) * 1000))
    new: dict[str, int] = {}
    for place, end in ends.items():
        new[place[0]] = new.get(place[0], 0) + end - min(before.get(place, end), end)
    return {topic: round(count / RATE_S, 2) for topic, count in new.items()}


def _largest_lags(lags: Iterable[Lag]) -> dict[str, int]:
    """By topic: how far the slowest of its groups is behind."""
    sums: dict[tuple[str, str], int] = {}
    for lag in lags:
        sums[lag.topic, lag.group] = sums.get((lag.topic, lag.group), 0) + lag.records
    return {topic: records for (topic, _), records in sorted(sums.items(), key=lambda one: one[1])}


def partitions_of(client: KafkaClient, topic: str) -> list[TopicPartition]:
    """The partitions of a topic; NotFound when there is no such topic."""
    there = client.topics()
    if topic not in there:
        raise NotFound(f"cannot find the topic {topic}", hint="list topics with `hw topic ls`", code="no_such_topic")
    return [(topic, part.number) for part in there[topic].partitions]


def _has(client: KafkaClient, place: TopicPartition, offset: int) -> bool:
    from headworks.streams.client.interface import END, START

    return client.offsets([place], START)[place] <= offset < client.offsets([place], END)[place]


def _search(client: KafkaClient, topic: str, http: Http) -> Search:
    """Where to look, as the parameters say."""
    from headworks.streams.client.interface import END, START

    query, places = http.query_params, partitions_of(client, topic)
    if "partition" in query:
        places = [place for place in places if place[1] == number(http, "partition", 0, 2**31)]
    backwards = query.get("from", "end") != "start" and "since" not in query
    starts, ends = client.offsets(places, START), client.offsets(places, END)
    if "since" in query:
        starts = client.offsets(places, int(number(http, "since", 0, TIME_MAX) * 1000))
    if "until" in query:
        ends = client.offsets(places, int(number(http, "until", TIME_MAX, TIME_MAX) * 1000))
    ranges = {place: (starts[place], max(starts[place], ends[place])) for place in places}
    for partition, at in _places(query.get("cursor", "")):
        place = (topic, partition)
        if place in ranges:
            start, end = ranges[place]
            ranges[place] = (start, max(start, min(at, end))) if backwards else (min(max(at, start), end), end)
    return Search(ranges, backwards)


def _cursor(search: Search) -> str:
    return ",".join(f"{place[1]}:{span[1 if search.backwards else 0]}" for place, span in search.ranges.items())


def _places(cursor: str) -> list[tuple[int, int]]:
    try:
        return [(int(one.partition(":")[0]), int(one.partition(":")[2])) for one in cursor.split(",") if one]
    except ValueError as error:
        raise Refused(f"cannot use cursor={cursor[:100]!r}", hint="pass the cursor from a previous response") from error


def _test(key: str, where: str) -> Test | None:
    if not key and not where:
        return None
    try:
        condition = parse(where) if where else None
    except ValueError as error:
        raise Refused(
            f"cannot parse the condition: {error}", hint="use an expression such as `value.celsius > 80`"
        ) from error

    def test(partition: int, record: Record) -> bool:
        fields = RecordFields(partition, record)
        if key and (record.key is None or not fnmatchcase(str(fields.get("key")), key)):
            return False
        return condition is None or bool(condition(fields))

    return test


def _redacted(record: Record, redactor: Redactor) -> Record:
    """A record without secrets, also within what is no text."""
    key, value, headers = record.key, record.value, record.headers
    return record._replace(
        key=None if key is None else redactor.known_bytes(key),
        value=None if value is None else redactor.known_bytes(value),
        headers=tuple((name, None if one is None else redactor.known_bytes(one)) for name, one in headers),
    )


def _shape(found: Found) -> RecordShape:
    partition, record = found
    (key, is_key), (data, is_data) = _text(record.key), _text(record.value)
    binary: list[Literal["key", "value"]] = [*(() if is_key else ("key",)), *(() if is_data else ("value",))]
    headers = [(name, _text(content)[0] or "") for name, content in record.headers]
    at, whole = record.timestamp_ms / 1000, record.value or b""
    return RecordShape(partition, record.offset, at, key, data, len(whole), headers, binary, decoding_fault(whole))


def _text(data: bytes | None) -> tuple[str | None, bool]:
    """The first part of a value as text, and whether it is text; else in base64."""
    if data is None:
        return None, True
    try:
        data.decode()
    except UnicodeDecodeError:
        return base64.b64encode(data[:SHOWN_BYTES]).decode(), False
    return data[:SHOWN_BYTES].decode(errors="ignore"), True
