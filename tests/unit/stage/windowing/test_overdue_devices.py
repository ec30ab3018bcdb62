"""A window's result is uncertain if a sampled device of its group was overdue."""

import json

import pytest

from headworks.model.signals.spans import Enrolment
from headworks.model.signals.validity import ON_CHANGE, UNKNOWN
from headworks.records.doubtful_readings import rating_of
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.windowing.overdue_devices import OverdueDevices
from headworks.streams.log.record_batch import Record
from support.spans import sampled, source

BY_KEY = "select key, avg(kw) as kw from records group by key"
BY_HALL = "select hall as key, avg(kw) as kw from records group by hall"
TOTAL = "select sum(kw) as kw from (select avg(kw) as kw from records group by key)"
HALLS = {"a": "north", "b": "north", "c": "south"}
EVERY_5_S = sampled(5)
HEALTHY = range(0, 180, 5)


def reading(key, time_s):
    return Record(key.encode(), json.dumps({"kw": 7, "hall": HALLS[key]}).encode(), (), time_s * 1000)


def meters(timing=EVERY_5_S, **settings):
    return source((0, 600_000), keys=HALLS, timing=timing, **settings)


def marked_in(query, minute, **times_s):
    """The keys of the uncertain results."""
    records = [reading(key, at) for key, own in times_s.items() for at in own if at // 60 == minute]
    results, failed = query.run(enumerate(records), minute * 60_000, (minute + 1) * 60_000)
    assert results and not failed
    return [(result.key or b"all").decode() for result in results if rating_of(result).quality == "uncertain"]


def marks(sql, recorded, **times_s):
    query = WindowQuery(sql, OverdueDevices(lambda: [recorded]))
    return [marked_in(query, minute, **times_s) for minute in range(3)]


def without(start_s, end_s):
    return [at for at in HEALTHY if not start_s <= at < end_s]


@pytest.mark.parametrize(
    ("times_s", "minutes"),
    [
        pytest.param(without(65, 115), [1], id="silence"),
        pytest.param(without(65, 70), [], id="one lost message"),
        pytest.param(without(0, 10), [0], id="late start"),
        pytest.param(without(55, 65), [1], id="across a boundary"),
        pytest.param(without(30, 60), [0], id="up to a boundary"),
        pytest.param([*HEALTHY[::-3], *HEALTHY[1::3]], [], id="out of order"),
        pytest.param(without(70, 90)[::-1], [1], id="reversed"),
    ],
)
def test_a_window_is_uncertain_if_its_device_was_overdue(times_s, minutes):
    assert marks(BY_KEY, meters(), a=times_s, b=HEALTHY) == [["a"] * (minute in minutes) for minute in range(3)]


@pytest.mark.parametrize(
    "recorded",
    [meters(timing=ON_CHANGE), meters(timing=UNKNOWN), meters(timing=UNKNOWN, derivation="reduced", window_s=5)],
    ids=["changes", "events", "windows of events"],
)
def test_changes_and_events_are_never_overdue(recorded):
    assert marks(TOTAL, recorded, a=[30, 90, 150], b=[1]) == [[], [], []]


@pytest.mark.parametrize("silence_s", [(65, 100), (55, 120)], ids=["partly", "throughout"])
@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (BY_HALL, ["north"]),
        (TOTAL, ["all"]),
        (f"{BY_HALL} having count(*) > 2", ["north", "south"]),
        ("select avg(kw) as kw from records where hall = 'north'", ["all"]),
        ("select avg(kw) as kw from records where hall = 'south'", []),
    ],
)
def test_a_silent_device_marks_the_result_that_it_shares(sql, expected, silence_s):
    assert marks(sql, meters(), a=without(*silence_s), b=HEALTHY, c=HEALTHY) == [[], expected, []]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (BY_KEY, []),
        (TOTAL, ["all"]),
        (BY_HALL, ["north", "south"]),
        ("select max(kw) from records where key > 'a'", []),
    ],
)
def test_a_device_that_died_before_the_start_marks_results_until_it_is_retired(sql, expected):
    recorded = meters()
    recorded.enrolments.append(Enrolment(100_000, None, ["a"], 2))
    assert marks(sql, recorded, b=HEALTHY, c=HEALTHY) == [expected, expected, []]


def test_a_window_of_windows_is_uncertain_only_if_it_lacks_one():
    recorded = meters(derivation="reduced", window_s=20)
    assert marks(BY_KEY, recorded, a=[0, 20, 40, 60, 100, 120, 140, 160]) == [[], ["a"], []]


@pytest.mark.parametrize(
    ("silence_s", "expected"),
    [((10, 40), [["a"], []]), ((30, 60), [["a"], []]), ((30, 35), [[], ["a"]])],
    ids=["inside", "at the end", "tolerated"],
)
def test_a_late_record_marks_the_next_window_only_if_its_own_is_unmarked(silence_s, expected):
    query = WindowQuery(BY_KEY, OverdueDevices(lambda: [meters()]))
    first = marked_in(query, 0, a=without(*silence_s))
    query.validity.note_late([reading("a", 30)])
    assert [first, marked_in(query, 1, a=HEALTHY)] == expected
