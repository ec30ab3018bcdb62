"""The parts of `hw query` that need no platform: narrowing a scan, and the bounds of the cache."""

from __future__ import annotations

import json
import os
from contextlib import closing
from pathlib import Path

import duckdb
import pytest

from headworks.historian.queries.cache import BLOCK_BYTES, QueryCache
from headworks.historian.queries.scan import ALL_TIME, Scan, narrowed
from headworks.home import Layout
from headworks.operations.backup.selection import is_saved
from headworks.system.cleanup.query_cache import UNUSED_S, expire_query_cache

DAY_MS = 86_400_000


def scan_of(sql: str) -> Scan:
    with duckdb.connect() as database:
        database.execute("set TimeZone = 'UTC'; begin")
        tree = json.loads(database.execute("select json_serialize_sql(?::varchar)", [sql]).fetchall()[0][0])
        return narrowed(database, tree, Scan())


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select a as b, * from t limit 3 offset 2", Scan(rows=5)),
        ("from t where TIME > '1970-01-02' and a = 1 limit 3", Scan(range(DAY_MS - 1, ALL_TIME.stop))),
        ("from t where date '1970-01-01' + interval 1 day > time", Scan(range(ALL_TIME.start, DAY_MS + 2))),
        ("from t where time between '1970-01-02' and '1970-01-03'", Scan(range(DAY_MS - 1, 2 * DAY_MS + 2))),
    ],
)
def test_query_predicates_narrow_the_scan(sql: str, expected: Scan) -> None:
    assert scan_of(sql) == expected


def test_a_bound_can_be_relative_to_now() -> None:
    period = scan_of("from t where time between now() - interval '1 day' and now()").period
    assert len(period) == DAY_MS + 3


@pytest.mark.parametrize(
    "sql",
    [
        *(f"select {columns} from t limit 3" for columns in ("count(*)", "distinct a", "sum(a) over ()", "unnest(a)")),
        *(f"select a from t {clause} limit 3" for clause in ("where a", "order by a", "group by a", "group by all")),
        "select * replace (max(a) over () as a) from t limit 3",
        "from t limit 3%",
        "from t limit null",
        "from t offset 3",
        "from t using sample 5 limit 3",
        "from t, u limit 3",
        "with t as (select max(a) from u) from t limit 3",
        "from t union from u limit 3",
        "from t where time > '2020-01-01' or a",
        "from t where not time > '2020-01-01'",
        "from t where time not between '2020-01-01' and '2020-01-02'",
        "from t where time > a",
        "from t where a.time > '2020-01-01'",
        "from t where time > 'soon'",
        "from t where time > to_timestamp(random())",
        "from t as u(time) where time > '2020-01-01'",
        "select (select count(*) from t) from t where time > '2020-01-01'",
    ],
)
def test_statements_without_usable_bounds_scan_everything(sql: str) -> None:
    assert scan_of(sql) == Scan()


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / Layout.RUNTIME).mkdir()
    return tmp_path


def scan_through(home: Path, keys: list[str]) -> int:
    """The hits of one query in a cache for eight entries."""
    hits = 0
    with closing(QueryCache(home, 8 * BLOCK_BYTES)) as cache:
        for key in keys:
            if cache.get(key):
                hits += 1
            else:
                cache.put(key, b"value")
            assert len(os.listdir(home / Layout.QUERY_CACHE)) <= 8
    return hits


def test_a_topic_larger_than_the_cache_still_gets_hits(home: Path) -> None:
    assert [scan_through(home, list("abcdefghijkl")) for _ in range(3)] == [0, 6, 6]


def test_unused_cache_entries_are_evicted(home: Path) -> None:
    scan_through(home, list("abcdefgh"))
    for path in (home / Layout.QUERY_CACHE).iterdir():
        os.utime(path, (1, 1))
    assert [scan_through(home, list("xy")) for _ in range(3)] == [0, 0, 2]


def test_the_cache_has_one_writer_and_many_readers(home: Path) -> None:
    with closing(QueryCache(home)) as first, closing(QueryCache(home)) as second:
        first.put("a", b"1")
        second.put("b", b"2")
        assert (second.get("a"), second.get("b")) == (b"1", None)


def test_the_cache_is_private_temporary_and_not_backed_up(home: Path) -> None:
    scan_through(home, ["old", "new"])
    directory = home / Layout.QUERY_CACHE
    assert not directory.stat().st_mode & 0o077 and not is_saved(Layout.QUERY_CACHE)
    os.utime(directory / "old", (0, directory.stat().st_mtime - 2 * UNUSED_S))
    expire_query_cache(home)
    assert os.listdir(directory) == ["new"]
