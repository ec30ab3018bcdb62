"""Queries and the times of options in the platform's zone, compared with `zoneinfo`."""

from collections import Counter
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.operations.platform_zone import PlatformZone

BERLIN = PlatformZone("Europe/Berlin")
TIMES = [datetime(2025, 12, 31, tzinfo=UTC) + timedelta(minutes=30 * step) for step in range(48 * 367)]
Query = Callable[..., tuple[list[Any], list[str]]]


@pytest.fixture(scope="module")
def query(tmp_path_factory: pytest.TempPathFactory) -> Query:
    path = tmp_path_factory.mktemp("zone") / "year.parquet"
    columns = {"time": TIMES, "day": [moment.date() for moment in TIMES], "v": [1] * len(TIMES)}
    pq.write_table(pa.table(columns), path, row_group_size=2048)

    class OneFile(TableCatalog):
        def files(self, schema: str, name: str) -> list[list[Path]]:
            return [[path]]

    def run(sql: str, zone: PlatformZone, guard: engine.Guard | None = None) -> tuple[list[Any], list[str]]:
        catalog, rows = OneFile(None, lambda *_: None, path.parent, Scan()), []
        engine.run(sql, catalog, "256MB", lambda result: rows.extend(result.rows), guard=guard, zone=zone)
        return rows, catalog.warnings

    return run


def counts(zone: str, form: str, shift_h: int = 0) -> dict[str, str]:
    labels = (f"{moment.astimezone(ZoneInfo(zone)) - timedelta(hours=shift_h):{form}}" for moment in TIMES)
    return {label: str(count) for label, count in Counter(labels).items()}


@pytest.mark.parametrize("zone", ["America/New_York", "Asia/Kolkata", "UTC"])
def test_days_follow_any_zone(query: Query, zone: str) -> None:
    rows, _ = query("select time_bucket('1 day', time)::date, count(*) from t group by 1", PlatformZone(zone))
    assert dict(rows) == counts(zone, "%Y-%m-%d")


@pytest.mark.parametrize(
    ("label", "form", "shift_h"),
    [
        ("time::date", "%Y-%m-%d", 0),
        ("date_trunc('month', time)::timestamp", "%Y-%m-01 00:00:00", 0),
        ("time_bucket('1 day', time)::timestamp", "%Y-%m-%d 00:00:00", 0),
        ("time_bucket(interval 1 month, time)::timestamp", "%Y-%m-01 00:00:00", 0),
        ("time_bucket('1 day', time, interval 6 hour)::timestamp", "%Y-%m-%d 06:00:00", 6),
        ("time_bucket('1 day', time, timestamptz '2026-07-01 06:00')::timestamp", "%Y-%m-%d 06:00:00", 6),
        ("time_bucket('1 day', time, timestamp '2026-07-01 06:00')::timestamp", "%Y-%m-%d 06:00:00", 6),
        ("time_bucket('1 day', time::timestamp)", "%Y-%m-%d 00:00:00", 0),
        ("time_bucket('1 day', time::timestamp, interval 6 hour)", "%Y-%m-%d 06:00:00", 6),
        ("time_bucket('1 month', time::date)", "%Y-%m-01", 0),
    ],
)
def test_days_and_months_follow_the_zone(query: Query, label: str, form: str, shift_h: int) -> None:
    rows, warnings = query(f"select {label}, count(*) from t group by 1", BERLIN)
    assert dict(rows) == counts(BERLIN.name, form, shift_h) and not warnings


def test_a_bucket_can_be_shorter_or_have_its_own_zone(query: Query) -> None:
    assert query("select distinct count(*) from t group by time_bucket('1 hour', time)", BERLIN)[0] == [("2",)]
    day = "(time_bucket('1 day', time, 'Asia/Tokyo') at time zone 'Asia/Tokyo')"
    rows, _ = query(f"select {day}, count(*) from t group by 1", BERLIN)
    assert dict(rows) == counts("Asia/Tokyo", "%Y-%m-%d 00:00:00")


@pytest.mark.parametrize(("day", "hours"), [("2026-01-01", 24), ("2026-03-29", 23), ("2026-10-25", 25)])
def test_a_narrowed_scan_has_the_whole_local_day(query: Query, day: str, hours: int) -> None:
    for condition in (f"time >= '{day}' and time < date '{day}' + interval 1 day", f"time::date = '{day}'"):
        assert query(f"select count(*) from t where {condition}", BERLIN)[0] == [(str(2 * hours),)]


def test_printed_times_are_local_and_unambiguous(query: Query) -> None:
    texts = [text for (text,) in query("select time from t order by time", BERLIN)[0]]
    assert list(map(datetime.fromisoformat, texts)) == TIMES
    assert {"2026-10-25 02:30:00+02", "2026-10-25 02:30:00+01"} <= {*texts}


def test_the_zone_applies_to_the_restricted_queries_of_ssh_users(query: Query) -> None:
    sql = "select min(time_bucket('1 day', time)) from t"
    assert query(sql, BERLIN, lambda _: None) == ([("2025-12-31 00:00:00+01",)], [])


def test_a_zone_that_duckdb_lacks_is_refused(query: Query) -> None:
    with pytest.raises(Refused, match="does not have the time zone Mars/Olympus"):
        query("select 1", PlatformZone("Mars/Olympus"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-01-20", "2026-01-19T23:00Z"),
        ("2026-07-01 08:00", "2026-07-01T06:00Z"),
        ("2026-07-01 08:00Z", "2026-07-01T08:00Z"),
        ("0:15", "2026-03-29T22:15Z"),
        ("yesterday", "2026-03-28T23:00Z"),
        ("1h", "2026-03-29T21:30Z"),
    ],
)
def test_the_time_of_an_option_is_in_the_zone(text: str, expected: str) -> None:
    now = datetime.fromisoformat("2026-03-29T22:30Z").timestamp()
    assert BERLIN.instant(text, now) == datetime.fromisoformat(expected).timestamp()


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/New_York", "Asia/Kolkata"])
def test_the_repeated_hour_is_truncated_separately(query: Query, zone: str) -> None:
    hours = "select date_trunc('hour', time), count(*) as n from t where time > '2026-03-01' group by 1"
    assert query(f"select max(n) from ({hours})", PlatformZone(zone))[0] == [("2",)]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select epoch(max(time) - min(time)) / 3600 from autumn", "97.0"),
        ("select b - a from (select min(time) as a, max(time) as b from autumn)", "4 days 01:00:00"),
        ("select max(gap) from (select time - lag(time, 96) over (order by time) as gap from autumn)", "2 days"),
        ("select epoch(max(time) - timestamp '2026-10-23 12:00') / 3600 from autumn", "97.0"),
        ("select date '2026-10-27' - min(time) from autumn", "3 days 13:00:00"),
        ("select (max(time) - interval 1 hour) - min(time) from autumn", "4 days"),
        ("select list(distinct date_diff('hour', time, time + interval 60 minute))::text from autumn", "[1]"),
        ("select date_diff('day', min(time), max(time)) + datediff('hour', min(day), max(day)) from autumn", "100"),
        ("select max(time::date) - min(time::date) from autumn", "4"),
        ("select max(time::timestamp) - min(time::timestamp) from autumn", "4 days"),
        ("select max(epoch(time)) - min(epoch(time)) - 1 from autumn", "349199.0"),
        ("select date_trunc('day', max(time)) - date_trunc('day', min(day)) from autumn", "4 days 01:00:00"),
    ],
)
def test_a_difference_of_instants_is_their_elapsed_time(query: Query, sql: str, expected: str) -> None:
    autumn = "with autumn as (from t where time between '2026-10-23 12:00' and '2026-10-27 12:00')"
    assert query(f"{autumn} {sql}", BERLIN)[0] == [(expected,)]
