"""Records over HTTP, from a real broker: in pages, forwards and backwards, each record once."""

import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from headworks.client import Client
from headworks.streams.client import group_offsets
from headworks.streams.client.connect import connect
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import TopicPartition
from headworks.streams.log.record_batch import Record
from headworks.system.api.streaming.groups import page_of_groups
from headworks.system.api.streaming.records import UNCACHED_GROUPS_MAX, GroupTopics
from support.platform import Platform, running

pytestmark = pytest.mark.ordered

MANY = 1500
GROUPS = 300
NOW_MS = int(time.time() * 1000)


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        assert platform.get("/v1/records")["topics"] == []  # its broker is not needed yet
        status, about = platform.call("POST", "/v1/topics")
        assert status == 200, about
        with connect(about["bootstrap"]) as client:
            client.create_topic("plc.raw", 3, {})
            client.create_topic("odd", 1, {})
            records = [
                Record(b"pump-%d" % (number % 7), b'{"n": %d}' % number, timestamp_ms=NOW_MS - (MANY - number) * 1000)
                for number in range(MANY)
            ]
            client.producer().append("plc.raw", records)
            client.producer().append(
                "odd", [Record(None, bytes(range(256))), Record(b"k", b"x" * 10_000), Record(b"k", None)]
            )
            client.commit_offsets("reader", {("plc.raw", 0): 10, ("plc.raw", 1): 0, ("plc.raw", 2): 0})
        yield platform


def _pages(platform: Platform, limit: int, **query: Any) -> list[dict[str, Any]]:
    """All records, page after page."""
    records: list[dict[str, Any]] = []
    cursor = ""
    while True:
        page = platform.get(f"/v1/records/plc.raw?{urlencode({'limit': limit, 'cursor': cursor, **query})}")
        records += page["records"]
        cursor = page["cursor"]
        if not page["left"]:
            return records


@pytest.mark.parametrize("order", ["end", "start"])
def test_each_record_is_in_exactly_one_page(platform: Platform, order: str) -> None:
    values = [record["value"] for record in _pages(platform, 137, **{"from": order})]
    expected = [f'{{"n": {number}}}' for number in range(MANY)]
    assert values == (expected if order == "start" else expected[::-1])


def test_key_time_and_condition_filters_combine(platform: Platform) -> None:
    since = (NOW_MS - 1_000_000) / 1000
    records = _pages(platform, 10, since=since, until=since + 100, key="pump-[13]", where="value.n >= 550")
    assert [record["value"] for record in records] == [f'{{"n": {n}}}' for n in range(550, 600) if n % 7 in (1, 3)]


def test_a_search_by_time_uses_the_time_of_each_record(platform: Platform) -> None:
    def at(minute: int) -> int:
        return NOW_MS // 1000 - 86_400 + 60 * minute

    minutes = [*range(540, 720), *range(600, 610)]  # 09:00 to 11:59, and ten late ones
    with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
        client.create_topic("late", 1, {})
        client.producer().append("late", [Record(None, b"%d" % n, timestamp_ms=1000 * at(n)) for n in minutes])

        def found(**query: int) -> list[int]:
            return [int(record["value"]) for record in platform.get(f"/v1/records/late?{urlencode(query)}")["records"]]

        assert found(since=at(600), until=at(605)) == [*range(600, 605), *range(600, 605)]
        assert found(since=at(718), until=at(730)) == [718, 719]
        assert found(until=at(602), limit=4) == [601, 600, 601, 600]
        client.delete_topic("late")


def test_a_search_without_matches_reports_completion(platform: Platform) -> None:
    page = platform.get("/v1/records/plc.raw?key=valve")
    assert (page["records"], page["left"]) == ([], 0)


def test_values_are_shown_and_downloaded_unchanged(platform: Platform) -> None:
    last, long, binary = platform.get("/v1/records/odd")["records"]
    assert (last["value"], last["size"]) == (None, 0)
    assert (long["value"], long["size"]) == ("x" * 4096, 10_000)
    assert (binary["key"], binary["base64"]) == (None, ["value"])
    assert Client(platform.home).exchange("GET", "/v1/records/odd/0/0") == (200, bytes(range(256)))


def test_topics_have_their_rate_and_the_lag_of_their_readers(platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.producer().append("odd", [Record(b"k", b"new")])
    odd, raw = platform.get("/v1/records")["topics"]
    assert (odd["records"], raw["records"], raw["partitions"]) == (4, MANY, 3)
    known = {"unit": "", "reads": False, "late": True, "movable": True}
    assert raw["readers"] == [{"group": "reader", "lag": MANY - 10, "members": 0, **known}]
    assert 0 < odd["rate"] <= 1


def test_transaction_markers_are_not_counted_as_records(platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("staged", 1, {})
        writer = client.transactions("stage")
        for _ in range(3):
            writer.append("staged", [Record(None, b"x")])
            writer.commit_moves([])
        starts = [(("staged", 0), offset) for offset in range(7)]
        assert client.counts_from(starts) == [3, 2, 2, 1, 1, 0, 0]
        client.commit_offsets("behind", {("staged", 0): 1})
    (staged,) = platform.get("/v1/records?filter=staged")["topics"]
    assert (staged["records"], staged["readers"][0]["lag"], staged["rate"]) == (3, 2, 0.05)


def test_many_groups_need_few_requests(platform: Platform) -> None:
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("busy", 1, {})
        client.producer().append("busy", [Record(None, b"x")] * 5)
        for number in range(GROUPS):
            client.commit_offsets(f"group-{number:05}", {("busy", 0): number % 5})
        asked = client._connection._number  # type: ignore[attr-defined]
        assert len(group_offsets.lags(client, group_offsets.readers(client), "busy")) == GROUPS
        assert client._connection._number - asked <= 5 + GROUPS / 1000  # type: ignore[attr-defined]
    (busy,) = platform.get("/v1/records?filter=busy")["topics"]
    assert (busy["groups"], len(busy["readers"])) == (GROUPS, 200)
    assert min(reader["lag"] for reader in busy["readers"]) == 2  # 300 groups are 1 to 5 behind: these are the slowest


def test_a_page_of_topics_never_asks_for_the_offsets_of_other_groups(platform: Platform) -> None:
    asked: list[str] = []

    class NotingClient(EmbeddedClient):
        def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
            asked.extend(names)
            return super().offsets_of_groups(names)

    with NotingClient(platform.get("/v1/topics")["bootstrap"]) as client:
        for topic in ("shown", "hidden"):
            client.create_topic(topic, 1, {})
            client.commit_offsets(f"of-{topic}", {(topic, 0): 0})
        known = GroupTopics()
        assert known.lags(client, set()) == []
        assert [lag.group for lag in known.lags(client, {"shown"})] == asked == ["of-shown"]
        client.commit_offsets("of-hidden", {("shown", 0): 0})
        assert {lag.group for lag in known.lags(client, {"shown"})} == {"of-shown", "of-hidden"}


def test_a_broker_that_cannot_list_readers_is_queried_only_for_known_and_new_groups(platform: Platform) -> None:
    asked: list[str] = []

    class NotingClient(EmbeddedClient):
        def groups_of_topics(self, topics: Sequence[str]) -> None:
            return None

        def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
            asked[:] = names
            return super().offsets_of_groups(names)

    with NotingClient(platform.get("/v1/topics")["bootstrap"]) as client:
        for topic, many in (("crowded", UNCACHED_GROUPS_MAX), ("calm", 1)):
            client.create_topic(topic, 1, {})
            for number in range(many):
                client.commit_offsets(f"{topic}-{number}", {(topic, 0): 0})
        known = GroupTopics()
        known.lags(client, {"calm"})
        assert len(asked) > UNCACHED_GROUPS_MAX
        client.commit_offsets("calm-new", {("calm", 0): 0})
        assert sorted(lag.group for lag in known.lags(client, {"calm"})) == sorted(asked) == ["calm-0", "calm-new"]


def test_a_page_queries_only_its_own_groups_unless_sorted_by_lag(platform: Platform) -> None:
    asked: list[str] = []

    class NotingClient(EmbeddedClient):
        def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
            asked.extend(names)
            return super().offsets_of_groups(names)

    names = [f"paged-{number}" for number in range(6)]
    with NotingClient(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic("paged", 1, {})
        client.producer().append("paged", [Record(None, b"x")] * 5)
        for number, name in enumerate(names):
            client.commit_offsets(name, {("paged", 0): 5 - number})
        page = page_of_groups(client, "paged-", slice(2, 4), by_lag=False)
    assert [group.group for group in page.groups] == asked == names[2:4]
    slowest = platform.get("/v1/groups?filter=paged-&sort=lag&limit=1")
    assert slowest["groups"] == [{"group": "paged-5", "lag": 5, "members": 0, "topics": ["paged"]}]
    assert slowest["count"] == page.count == len(names)


@pytest.mark.parametrize(
    ("count", "size"), [(40_000, 2000), pytest.param(1_000_000, 100, marks=pytest.mark.slow)], ids=["40k", "1M"]
)
def test_a_large_search_is_paginated_and_buffers_few_records(platform: Platform, count: int, size: int) -> None:
    """Only the older half matches, far from the start of the search."""
    topic, pid = f"large-{count}", platform.system_pid()
    with connect(platform.get("/v1/topics")["bootstrap"]) as client:
        client.create_topic(topic, 1, {})
        producer = client.producer()
        for first in range(0, count, 5000):
            key = b"old" if first < count // 2 else b"new"
            producer.append(topic, [Record(key, b"x" * size)] * 5000)
    platform.get(f"/v1/records/{topic}")  # what it needs for any topic
    Path(f"/proc/{pid}/clear_refs").write_text("5")  # forget the largest size so far
    before_kb, left, cursor = _peak_kb(pid), count, ""
    while True:
        page = platform.get(f"/v1/records/{topic}?{urlencode({'key': 'old', 'limit': 50, 'cursor': cursor})}")
        if page["records"]:
            break
        assert 0 < page["left"] < left, "an answer without records says how far it has come"
        left, cursor = page["left"], page["cursor"]
    assert [record["offset"] for record in page["records"]] == [*range(count // 2 - 1, count // 2 - 51, -1)]
    assert _peak_kb(pid) - before_kb < 25_000


def _peak_kb(pid: int) -> int:
    """Return the peak memory of a process."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM")))


def test_invalid_record_requests_are_explained(platform: Platform) -> None:
    for path, status, text in (
        ("none", 404, "cannot find the topic none"),
        ("plc.raw?cursor=x", 400, "cannot use cursor"),
        ("plc.raw?where=value.%3E", 400, "cannot parse the condition"),
        ("plc.raw/0/99999", 404, "cannot find record 99999"),
    ):
        actual_status, answer = platform.call("GET", f"/v1/records/{path}")
        assert (actual_status, text in answer["message"]) == (status, True), answer
