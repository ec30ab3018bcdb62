"""`hw query` reads only the records that it needs, and its cache never changes a result."""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from headworks.history.topic_chunks import CHUNK_OFFSETS, chunks_in, offset_ranges
from headworks.home import Layout
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import START, KafkaClient
from headworks.streams.log.record_batch import Record
from support.broker_server import Wire
from support.cli import Site, site
from support.disks import fill as fill_disk
from support.disks import mounted
from support.waiting import wait_for

BATCH, TIME_MS = 4096, 4_000_000_000_000  # in the future, so that retention keeps the records
COUNT = 2 * CHUNK_OFFSETS + BATCH
SUMMARY = "select count(*), sum(n), typeof(any_value(n)) from {}"


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as running:
        running.up("topics: {typed: {}}\n")
        running.hw("topic", "ls").good()
        yield running


@pytest.fixture
def client(here: Site) -> Iterator[KafkaClient]:
    shutil.rmtree(here.home / Layout.QUERY_CACHE, ignore_errors=True)
    with connect(str(read(here.home))) as connection:
        yield connection


def fill(client: KafkaClient, topic: str, count: int = COUNT, value: bytes = b'{"n":%d}', **configs: str) -> None:
    """Record `n` has the timestamp `TIME_MS + n`."""
    settings = {name.replace("_", "."): text for name, text in configs.items()}
    client.create_topic(topic, 1, {"message.timestamp.after.max.ms": str(TIME_MS), **settings})
    producer = client.producer()
    for start in range(0, count, BATCH):
        numbers = range(start, min(start + BATCH, count))
        producer.append(topic, [Record(b"%d" % (n % 10), value % n, (), TIME_MS + n) for n in numbers])


def entries(here: Site) -> set[tuple[str, int]]:
    """Each conversion adds an entry, or gives one a new inode. The time bounds of chunks are tiny, and left out."""
    statuses = {path.name: path.stat() for path in (here.home / Layout.QUERY_CACHE).glob("*")}
    return {(name, status.st_ino) for name, status in statuses.items() if status.st_size > 100}


def query(here: Site, sql: str) -> tuple[list[tuple[Any, ...]], int]:
    """The rows, and the number of chunks that were converted."""
    before = entries(here)
    rows = here.hw("query", sql, "--json").good().json["rows"]
    return [tuple(row.values()) for row in rows], len(entries(here) - before)


def test_only_changed_chunks_are_converted_again(here: Site, client: KafkaClient) -> None:
    fill(client, "grows")
    sql, total = SUMMARY.format("grows"), sum(range(COUNT))
    assert query(here, sql) == ([(COUNT, total, "BIGINT")], 3)
    assert query(here, sql) == ([(COUNT, total, "BIGINT")], 0)
    writer = client.transactions("aborts")
    writer.append("grows", [Record(None, b'{"n":"aborted"}')])
    assert query(here, sql) == ([(COUNT, total, "BIGINT")], 0)
    writer.abort()
    client.producer().append("grows", [Record(None, b'{"n":0.5}')])
    assert query(here, sql) == ([(COUNT + 1, total + 0.5, "DOUBLE")], 1)
    with Wire(str(read(here.home))) as wire:  # in the middle of a batch
        topics = [{"name": "grows", "partitions": [{"partition_index": 0, "offset": 10}]}]
        wire.ask("DeleteRecords", 1, topics=topics, timeout_ms=1000)
    assert client.offsets([("grows", 0)], START) == {("grows", 0): 10}
    assert query(here, sql) == ([(COUNT - 9, total - 44.5, "DOUBLE")], 1)


def test_other_records_at_the_same_offsets_are_not_mistaken(here: Site, client: KafkaClient) -> None:
    """As after a restore, or a power cut without durability."""
    for digit in (1, 2):
        fill(client, "again", 3, b'{"n":%d%%d}' % digit)
        assert query(here, "select sum(n) from again") == ([(30 * digit + 3,)], 1)
        client.delete_topic("again")
    assert "cannot find the table" in here.hw("query", "from again").err


def test_a_chunk_depends_on_the_types_before_it(here: Site, client: KafkaClient) -> None:
    """The second chunk alone fits a double, but not after the large integer in the first."""
    fill(client, "types", CHUNK_OFFSETS, b'{"n":9007199254740993,"m":%d}')
    client.producer().append("types", [Record(None, b'{"n":0.5}', (), TIME_MS + COUNT)])
    sql = "select typeof(max(n)), max(n) from types"
    assert query(here, f"{sql} where time >= to_timestamp({(TIME_MS + COUNT) / 1000})")[0] == [("DOUBLE", 0.5)]
    for _ in range(2):
        assert query(here, sql)[0] == [("DECIMAL(38,18)", "9007199254740993." + "0" * 18)]


def test_compaction_is_reflected(here: Site, client: KafkaClient) -> None:
    fill(client, "compacted", 100)
    sql = "select count(*) from compacted where key is not null"
    assert query(here, sql)[0] == [(100,)]
    client.change_configs("compacted", {"cleanup.policy": "compact", "segment.ms": "1"})
    wait_for(lambda: sum(len(batch.records) for batch in client.fetch({("compacted", 0): 0})) == 10, "the compaction")
    assert query(here, sql)[0] == [(10,)]


def test_a_new_schema_applies_to_cached_records(here: Site, client: KafkaClient) -> None:
    client.producer().append("typed", [Record(None, b'{"n":1}')])
    assert query(here, SUMMARY.format("typed"))[0] == [(1, 1, "BIGINT")]
    (here.folder / "typed.json").write_text('{"type": "object", "properties": {"n": {"type": "number"}}}')
    here.write("topics: {typed: {schema: {file: typed.json}}}\n")
    here.hw("apply", str(here.folder)).good()
    assert query(here, SUMMARY.format("typed"))[0] == [(1, 1.0, "DOUBLE")]


def test_the_cache_tolerates_concurrent_queries_and_corrupt_entries(here: Site, client: KafkaClient) -> None:
    fill(client, "damaged")
    sql, expected = SUMMARY.format("damaged"), [(COUNT, sum(range(COUNT)), "BIGINT")]
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda _: here.hw("query", sql, "--csv").good().out, range(3))
        assert {result.splitlines()[1] for result in results} == {",".join(map(str, expected[0]))}
    query(here, sql)
    truncated, flipped, _ = (here.home / Layout.QUERY_CACHE).iterdir()
    truncated.write_bytes(truncated.read_bytes()[:-500])
    data = bytearray(flipped.read_bytes())
    data[len(data) // 2] ^= 1
    flipped.write_bytes(data)
    assert query(here, sql) == (expected, 2)


def test_limit_and_time_conditions_narrow_the_scan(here: Site, client: KafkaClient) -> None:
    fill(client, "narrow")
    client.producer().append("narrow", [Record(None, b'{"n":-1,"late":true}', (), TIME_MS)])
    assert query(here, "select n from narrow limit 2 offset 1") == ([(1,), (2,)], 1)
    recent = f"select count(*) from narrow where time >= to_timestamp({(TIME_MS + COUNT - 1000) / 1000})"
    assert query(here, recent) == ([(1000,)], 1)
    oldest = f"select n from narrow where time = to_timestamp({TIME_MS // 1000}) order by n"
    assert query(here, oldest)[0] == [(-1,), (0,)], "timestamps can be out of order"
    assert query(here, "select late from narrow limit 1")[0] == [(None,)], "a missing column needs a full scan"
    assert query(here, f"{recent} and late")[0] == [(0,)]


@pytest.mark.slow
def test_an_external_cluster_gives_the_same_chunks_each_time(here: Site, client: KafkaClient) -> None:
    client.create_topic("external", 3, {})
    values = [b"%d" % n for n in range(3 * BATCH)]
    for partition in range(3):
        records = [Record(None, value) for value in values[partition * BATCH :][:BATCH]]
        client.producer().append("external", records, partition)
    with connect(f"kafka://{read(here.home)}") as cluster:
        first, second = (list(chunks_in(cluster, offset_ranges(cluster, "external", 0))) for _ in range(2))
    assert [record.value for chunk in first for record in chunk.records()] == values
    digests = [chunk.digest for chunk in first]
    assert digests == [chunk.digest for chunk in second] and len({*digests}) == 3


def test_the_cache_gives_way_on_a_full_disk() -> None:
    with site() as small, mounted(small.home, "size=32m,mode=700"):
        try:
            small.up("topics: {few: {}}\n")
            small.hw("topic", "produce", "few", '{"n":1}').good()
            assert query(small, "select n from few") == ([(1,)], 1)
            fill_disk(small.home / "filler")
            small.write("topics: {few: {retention: 1d}}\n")
            small.hw("apply", str(small.folder)).good()  # the disk is checked after each commit
            wait_for(lambda: not entries(small), "an empty cache")
            assert query(small, "select n from few") == ([(1,)], 0)
        finally:
            small.hw("down", "--force")
