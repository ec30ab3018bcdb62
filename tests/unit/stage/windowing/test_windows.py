"""Window boundaries, watermarks, checkpoints and queries."""

import json
import random
import re
from collections import Counter
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Refused
from headworks.model.stage.positions import Position
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.interface import Batch
from headworks.stage.windowing import window_buffer
from headworks.stage.windowing.window_grid import DAY_MS, WEEK_MS, WindowGrid, grid_of
from headworks.stage.windowing.windows import Assignment, Mark, Windows, split_mark
from headworks.streams.log.record_batch import Record

MINUTE, HOUR, LATE, NOW = 60_000, 3_600_000, 10_000, 1_800_000_000_000


def add(windows: Windows, time_ms: int, offset: int = 0, partition: int = 0, now_ms: int = NOW) -> Assignment:
    batch = Batch(partition, [Record(None, b"{}", (), time_ms, offset)], [Position(offset + 1)], Position(offset + 1))
    return windows.assign(batch, Position(offset), now_ms)


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp() * 1000)


@pytest.mark.parametrize(
    ("days", "zone", "start", "end"),
    [
        (1, "America/Los_Angeles", "2024-03-10T00:00-08:00", "2024-03-11T00:00-07:00"),
        (1, "Europe/Berlin", "2024-10-27T00:00+02:00", "2024-10-28T00:00+01:00"),
        (1, "America/Havana", "2024-03-10T01:00-04:00", "2024-03-11T00:00-04:00"),  # no midnight
        (1, "America/Havana", "2024-11-03T00:00-04:00", "2024-11-04T00:00-05:00"),  # two midnights
        (1, "Pacific/Apia", "2011-12-29T00:00-10:00", "2011-12-31T00:00+14:00"),  # a skipped day
        (7, "Asia/Kolkata", "2024-01-01T00:00+05:30", "2024-01-08T00:00+05:30"),
        (7, "UTC", "2024-01-01T00:00Z", "2024-01-08T00:00Z"),
    ],
)
def test_days_and_weeks_follow_the_zone(days: int, zone: str, start: str, end: str) -> None:
    grid, bounds = grid_of(days * 86_400, {"TZ": zone}), (ms(start), ms(end))
    assert {grid.bounds(time_ms) for time_ms in (*range(*bounds, HOUR), bounds[1] - 1)} == {bounds}
    assert grid.bounds(bounds[1])[0] == bounds[1]


def test_only_daily_windows_need_a_known_zone() -> None:
    assert grid_of(60, {"TZ": "CET-1"}).bounds(1) == (0, MINUTE)
    with pytest.raises(Refused, match="time zone"):
        grid_of(86_400, {"TZ": "CET-1"})


@pytest.mark.parametrize(
    ("grid", "closed", "end"),
    [
        (WindowGrid(HOUR), "2024-01-04T10:30Z", "2024-01-04T11:00Z"),
        (WindowGrid(DAY_MS, "America/Los_Angeles"), "2024-01-04T00:00Z", "2024-01-04T08:00Z"),
        (WindowGrid(WEEK_MS), "2024-01-04T00:00Z", "2024-01-11T00:00Z"),
    ],
)
def test_a_window_starts_where_the_stored_one_ended(grid: WindowGrid, closed: str, end: str) -> None:
    windows = Windows(grid, 0, {0: Mark(ms(closed), 2)})
    assert add(windows, ms(closed)).accepted
    assert add(windows, ms(closed) - 1, 1) == ({}, [], [])
    assert add(windows, ms(closed) - 1, 2).late
    assert windows.close_oldest() == (ms(closed), ms(end))


@pytest.mark.parametrize("ahead_ms", [5_000, 50_000, HOUR])
def test_a_future_timestamp_counts_once_the_clock_has_reached_it(ahead_ms: int) -> None:
    windows = Windows(WindowGrid(1000), 0, {})
    add(windows, NOW - 1)
    add(windows, NOW + ahead_ms)
    assert windows.watermark(NOW) == NOW - 1
    assert windows.watermark(NOW, idle_ms=DAY_MS) == NOW
    assert windows.watermark(NOW + ahead_ms) == NOW + ahead_ms
    assert add(windows, NOW + DAY_MS + 1).future


@pytest.mark.parametrize(("age_ms", "idle_ms"), [(DAY_MS, DAY_MS + LATE), (30 * DAY_MS, MINUTE + LATE)])
def test_idleness_closes_a_backfill_sooner_than_a_recent_window(age_ms: int, idle_ms: int) -> None:
    windows = Windows(WindowGrid(DAY_MS), LATE, {})
    add(windows, NOW - age_ms)
    assert not windows.has_due(windows.watermark(NOW, idle_ms - 1))
    assert windows.has_due(windows.watermark(NOW, idle_ms))


def test_partitions_keep_the_marks_of_their_previous_instances() -> None:
    windows = Windows(WindowGrid(MINUTE), LATE, {0: Mark(MINUTE, 9), 1: Mark(2 * MINUTE, 9)})
    assert add(windows, 70_000, 5).accepted and add(windows, 70_000, 5, partition=1) == ({}, [], [])
    assert windows.checkpoint({0: Position(6), 1: Position(6)}) == {0: (5, "/60000:9"), 1: (6, "/120000:9")}


@pytest.mark.parametrize("seed", range(50))
def test_crashes_change_no_result(seed: int) -> None:
    rng, clock, partitions = random.Random(seed), LATE, (list[int](), list[int]())
    for _ in range(100):
        clock += rng.randrange(8_000)
        rng.choice(partitions).append(clock - rng.randrange(LATE))
    expected = Counter(time_ms - time_ms % MINUTE for times in partitions for time_ms in times)
    results, stored = list[tuple[int, int]](), {0: Position(0), 1: Position(0)}
    while len(results) < len(expected):
        marks = {number: split_mark(position)[1] or Mark() for number, position in stored.items()}
        offsets = {number: position.offset for number, position in stored.items()}
        windows, counts = Windows(WindowGrid(MINUTE), LATE, marks), Counter[int]()
        while rng.random() > 0.03:
            behind = {number: offset < len(partitions[number]) for number, offset in offsets.items()}
            if windows.has_due(windows.partition_watermark(behind) if any(behind.values()) else NOW):
                start_ms, end_ms = windows.close_oldest()
                results.append((start_ms, counts[end_ms]))
                stored = windows.checkpoint({number: Position(offset) for number, offset in offsets.items()})
            elif behind[number := rng.randrange(2)]:
                accepted, late, _ = add(windows, partitions[number][offsets[number]], offsets[number], number)
                assert not late
                counts.update(accepted.keys())
                offsets[number] += 1
    assert results == sorted(expected.items())


def test_the_buffer_returns_records_unchanged_after_spilling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(window_buffer, "CACHE_KB", 64)
    buffer, rng = window_buffer.WindowBuffer(), random.Random(0)
    records = [Record(None, rng.randbytes(5000), (("a", None), ("ü", b"\xff")), n, n) for n in range(200)]
    for record in records:
        buffer.add(record.offset % 2, 7, [record])
    assert buffer.remove(0) == buffer.count == 100
    assert list(buffer.read(1)) == [(7, [record]) for record in records[1::2]]


def run(sql: str, *values: Any) -> tuple[list[Any], dict[int, str]]:
    """The values have descending timestamps."""
    records = [Record(None, json.dumps(value).encode(), (), 100 - index) for index, value in enumerate(values)]
    results, failed = WindowQuery(sql).run(enumerate(records), 0)
    return [json.loads(result.value or b"") for result in results], failed


def test_a_query_sees_one_window_at_a_time() -> None:
    query = WindowQuery("select unit as key, avg(c) as c, max(absent) as absent from records group by unit")
    for start_ms, readings, mean in ((0, (1, 3), b"2.0"), (MINUTE, (100,), b"100.0")):
        records = [Record(None, b'{"unit": "a", "c": %d}' % reading) for reading in readings]
        expected = Record(b"a", b'{"c":%s,"absent":null}' % mean, (), start_ms)
        assert query.run(enumerate(records), start_ms) == ([expected], {})


def test_rows_are_in_timestamp_order() -> None:
    assert run("select group_concat(n) as n from records", {"n": 1}, {"n": 2}, {"n": 3})[0] == [{"n": "3,2,1"}]


def test_only_unprocessable_records_are_left_out() -> None:
    values = [{"payload": {"c": 1}}, {"payload": "timeout"}, [1], {"payload": {"c": 3}}, {"payload": "{"}]
    results, failed = run("select avg(payload ->> 'c') as c from records", *values)
    assert results == [{"c": 2.0}] and sorted(failed) == [1, 2, 4] and "malformed JSON" in failed[1]
    assert run("select avg(payload ->> 'c') as c from records", values[1]) == ([], {0: failed[1]})


def test_an_overflow_rejects_the_whole_window() -> None:
    results, failed = run("select sum(n) as n from records", {"n": 2**62}, {"n": 2**62})
    assert not results and failed == dict.fromkeys((0, 1), "cannot run the query: integer overflow")


@pytest.mark.parametrize("value", [{"a\0": 1}, {"Headworks_Record": 1}, dict.fromkeys(map(str, range(897)), 1)])
def test_a_record_with_impossible_columns_is_left_out(value: dict[str, int]) -> None:
    results, failed = run("select * from records", {"n": 1}, value)
    assert results == [{"n": 1}] and list(failed) == [1]


def test_the_means_of_a_minute_need_less_than_a_tenth_of_the_bytes() -> None:
    """With the query of the example, and its reading each second."""
    sql = re.findall(r"sql: (.*)", (Path(__file__).parents[4] / "examples/station/platform.yaml").read_text())[-1]
    readings = [{"level": 1.6 + n / 997, "flow": n / 7, "quality": "good"} for n in range(60)]
    (mean,), failed = run(sql, *readings)
    assert not failed and 10 * len(json.dumps(mean)) < len(json.dumps(readings))
