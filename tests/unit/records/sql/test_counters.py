"""`counter_delta`, and late records in queries with state."""

import json
import random

import msgspec
import pytest

from headworks.model.stage.specs import StageSpec, StateSpec
from headworks.records.sql.advice import split_advice
from headworks.records.sql.statements import stage_query_problem
from headworks.stage.assemble import transform_of
from headworks.stage.signals import late_records
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

START_S = 1_700_000_000
DIFFERENCE = "select kwh - previous.kwh as used from records where used is not null"


def query(arguments="kwh"):
    return f"select counter_delta({arguments}) as used from records where used is not null"


def stage(sql, store=None, **state):
    assert stage_query_problem(sql) is None
    return transform_of(StageSpec("a", ("b",), sql, state=StateSpec(**state)), "", store=store)


def feed(transform, *readings):
    """Readings are a minute apart, unless given as (minute, value)."""
    pairs = [reading if isinstance(reading, tuple) else (index, reading) for index, reading in enumerate(readings)]
    records = [Record(b"m", json.dumps({"kwh": kwh}).encode(), (), (START_S + 60 * at) * 1000) for at, kwh in pairs]
    return transform.apply("a", 0, records)


def used(result):
    return [json.loads(record.value)["used"] for record in result.records]


CASES = {
    "late": ("kwh", [(0, 5000), (2, 5002), (1, 5001), (3, 5003)], [2, 1]),
    "late without device times": ("kwh", [5000, 5002, 5001, 5003], [2, 1]),
    "repeated": ("kwh", [(0, 5000), (1, 5001), (1, 5001), (2, 5001)], [1, 0]),
    "redelivered burst": ("kwh", [5000, 5004, 5001, 5002, 5003, 5005], [4, 1]),
    "glitch": ("kwh", [5000, 0, 5001], [1]),
    "long glitch": ("kwh", [5000, *[0] * 20, 5001], [1]),
    "reset": ("kwh", [100, 107, 3, 5, 6], [7, 5, 1]),
    "reset to zero": ("kwh", [0, 0, 100, 0, 0, 2], [0, 100, 2]),
    "failed readings": ("kwh", [100, None, "n/a", -1, "", "102"], [2]),
    "fractions": ("kwh", [5000.1, 5000.3], [0.2]),
    "large integers": ("kwh", [2**60, 2**60 + 1], [1]),
    "rollover": ("kwh, null, 65536", [65530, 4, 6], [10, 2]),
    "rollover to zero": ("kwh, null, 65536", [65530, 0, 6], [12]),
    "glitch near the rollover": ("kwh, null, 65536", [65000, 0, 65001], [1]),
    "redelivery across the rollover": ("kwh, null, 65536", [65530, 4, 65530, 6], [10, 2]),
    "reset despite a rollover": ("kwh, 1, 65536", [60000, 3, 5], [5]),
    "spike": ("kwh, 1", [5000, 999999, 999999, 5001], [1]),
    "spike without a maximum rate": ("kwh", [5000, 5001, 999999, 5002], [1, 1]),
    "spike after a glitch": ("kwh", [5000, 5001, 0, 999999, 5002], [1, 1]),
    "lasting load after standby": ("kwh", [5000, 5001, 9001, 13001, 17001], [1, 8000, 4000]),
    "burst of a new counter": ("kwh", [1, 2, 900, 901], [1, 898, 1]),
    "burst of an old counter": ("kwh", [5000, 5001, 7001, 7002], [1, 2000, 1]),
    "reset of an old counter": ("kwh", [5000, 5001, 0, 0, 900], [1, 900]),
    "reset during an outage": ("kwh", [(0, 5000), (1, 5001), (900, 800), (901, 801)], [1, 801]),
    "outage": ("kwh, 1", [(0, 5000), (100, 11000)], [6000]),
    "coarse steps": ("kwh, 0.01", [7, 8, 8, 9, 9], [1, 1]),
    "timestamp in the future": ("kwh", [(0, 1), (10**8, 2), (2, 3)], [1, 1]),
    "clock reset to 1970": ("kwh", [(0, 1), (1 - START_S // 60, 2)], [1]),
}


@pytest.mark.parametrize(("arguments", "readings", "expected"), CASES.values(), ids=CASES)
def test_counter_increases_are_computed(arguments, readings, expected):
    transform = stage(query(arguments))
    result = feed(transform, *readings)
    conditions, _ = split_advice(transform.warning)
    assert (repr(used(result)), result.failed, conditions) == (repr(expected), {}, "")


@pytest.mark.parametrize(
    ("arguments", "readings", "undeclared", "finding", "declared"),
    [
        ("kwh", [0, 1, 1, 0, 0, 1, 1, 0, 0, 1, 1, 0, 0, 1, 2], 2, "fell to 0", 5),
        ("kwh", [0, 500, 0, 0, 500], 500, "fell to 0", 1000),
        ("kwh", [0, 500, 500, 0, 0, 500, 500, 0, 0, 520, 520, 0, 0, 480, 480, 0, 0, 500], 1020, "fell to 0", 2500),
        ("kwh", [5000, 5001, 0, 1, 5004, 5005], 5006, "counted as a reset", 5),
        ("kwh, null, 65536", [50000, 50010, 50020, 4, 14, 24], 15560, "counted as a rollover", 44),
    ],
)
def test_a_misjudged_reset_is_reported_and_can_be_declared(arguments, readings, undeclared, finding, declared):
    transform = stage(query(arguments))
    assert sum(used(feed(transform, *readings))) == undeclared
    conditions, advice = split_advice(transform.warning)
    assert not conditions and "`kwh` of 'm'" in advice and finding in advice and "'resets'" in advice
    assert sum(used(feed(stage(query("kwh, 'resets'")), *readings))) == declared


@pytest.mark.parametrize(
    ("arguments", "readings", "expected", "finding"),
    [
        ("kwh", [0, 0, 5, 5, 900], [0, 5, 0, 895], ""),
        ("kwh", [5000, 5001, 9001, 13001], [1, 8000], ""),
        ("kwh, 1, 65536", [65530, 0, 6], [12], ""),
        ("kwh", [500, 0, 0], [], "fell to 0"),
        ("kwh", [500, 490, 501], [1], "fell, which was ignored"),
        ("kwh", [500, 490, 480], [], "fell, which was ignored"),
        ("kwh, 1", [500, 9999, 501], [1], "implausible reading"),
        ("kwh", [(2, 502), (1, 501), (0, 500)], [], "late readings"),
        ("kwh, 'resets'", [0, 100, 90, 0, 0, 7], [100, 90, 0, 0, 7], ""),
        ("kwh, null, 'resets'", [0.3, 0.27], [0.27], ""),
        ("kwh, 'resets'", [500, 501, 0, 510], [1, 0, 510], "far faster"),
        ("kwh, 'resets'", [(0, 7), (1, 3), (1, 3), (2, 4)], [3, 1], ""),
        ("kwh, 'resets'", [100, 91, 101], [1], "implausible reading"),
        ("kwh, 'resets'", [100, *range(91, 98)], [5, 1], "was not counted"),
        ("kwh, 'resets'", [1, 2, 900], [1, 898], "far faster"),
        ("kwh, 'resets'", [5000, 5001, 0, 5002], [1, 0, 1], "level before a reset"),
        ("kwh, 1, 'resets'", [5000, 0, 1, 5004], [0, 1, 3], "level before a reset"),
        ("kwh, 1, 'resets'", [10, 9999, 11, 2], [1, 2], "implausible reading"),
        ("kwh, 1, 'resets'", [5000, 2000, 2002], [2], "was not counted"),
    ],
)
def test_only_guesses_are_reported(arguments, readings, expected, finding):
    transform = stage(query(arguments))
    assert used(feed(transform, *readings)) == expected
    assert finding in transform.warning if finding else not transform.warning


def test_readings_that_the_stage_skips_as_late_are_reported():
    transform = stage(query(), late="skip")
    feed(transform, (2, 502), (1, 501))
    assert "'m' had late readings" in transform.warning


def test_advice_about_many_keys_is_bounded_and_no_condition():
    transform = stage(query())
    records = [Record(b"a; %d" % key, b'{"kwh": %d}' % kwh, (), 0) for key in range(150) for kwh in (9, 0, 9)]
    transform.apply("a", 0, records)
    conditions, advice = split_advice(transform.warning)
    assert not conditions and "and 97 more" in advice and len(advice) < 600


def test_stored_counters_keep_their_released_layout():
    store = StateStore("sql")
    time_ms = START_S * 1000
    released = [0, time_ms, None, None, {"kwh": [[time_ms, 100], [time_ms, 100], None, 0.0, 0.0]}]
    store.put(b"m", msgspec.msgpack.encode(released))
    assert used(feed(stage(query("kwh, 'resets'"), store), (1, 3))) == [3]
    assert len(msgspec.msgpack.decode(store.entries[b"m"])[4]["kwh"]) == 5


@pytest.mark.parametrize(
    ("arguments", "readings", "expected"),
    [
        ("kwh, 1", [0, 5000, 5002], [2]),
        ("kwh, 1", [5000, 2000, 2002], [2]),
        ("kwh", [5000, *range(4000, 4007)], [5, 1]),
        ("kwh", [50450, 50460, 5047, 5048, 5049], [10, 1, 1]),  # the scale is corrected
        ("kwh", [5045, 5046, 50470, 50480, 50490], [1, 10, 10]),
        ("kwh", [5045, 5046, *[50460] * 1000, 50470], [1, 10]),
        ("kwh", [900000, 900000, 90000, 90001], [0, 1]),
        ("kwh, 0.001", [0, 10, 20], []),
    ],
)
def test_an_unexplained_change_is_reported_and_not_counted(arguments, readings, expected):
    transform = stage(query(arguments))
    assert used(feed(transform, *readings)) == expected
    assert "counter `kwh` of 'm' was not counted" in transform.warning


@pytest.mark.parametrize("seed", range(5))
def test_the_total_survives_disorder_glitches_and_rollovers(seed):
    rng, total, readings = random.Random(seed), 0, [(0, 0)]
    for minute in range(1, 300):
        total += rng.randrange(50)
        readings.append((minute, 0 if rng.random() < 0.1 else total % 1000))
        readings += rng.choices(readings, k=rng.randrange(3))
    assert sum(used(feed(stage(query("kwh, 1, 1000")), *readings, (300, total % 1000)))) == total


def test_an_edit_keeps_the_counter_unless_the_reading_changes():
    store = StateStore("sql")
    feed(stage(query(), store), 100)
    assert used(feed(stage("select 2 * COUNTER_DELTA ( KWH, 9 ) as used from records", store), (1, 103))) == [6]
    assert used(feed(stage(query("kwh * 10"), store), (2, 104), (3, 105))) == [10]


def test_counters_combine_with_each_other_and_with_earlier_records():
    sql = """select counter_delta(kwh), counter_delta(max(kwh, 2)) as b, previous.kwh, 'counter_delta(' as s,
        coalesce(last_output.n, 0) + 1 as n from records"""
    expected = {"counter_delta(kwh)": 4, "b": 3, "previous_kwh": 1, "s": "counter_delta(", "n": 2}
    assert json.loads(feed(stage(sql), 1, 5).records[1].value) == expected


@pytest.mark.parametrize(
    ("sql", "reading", "reason"),
    [
        (query(), "broken", "not a number"),
        (query("kwh, null, 10"), 11, "exceeds the rollover"),
        (query("kwh, iif(kwh = 2, 0, 9)"), 2, "must be positive"),
        ("select counter_delta(j.atom) as used from records, json_each(kwh) j where used", [2, 3], "several readings"),
    ],
)
def test_a_dead_letter_leaves_the_counter_unchanged(sql, reading, reason):
    result = feed(stage(sql), 1, reading, 4)
    assert reason in result.failed[1] and used(result) == [3]


@pytest.mark.parametrize("arguments", ["", "a, 1, 2, 3", "a, 1, 2, 'resets'"])
def test_the_number_of_arguments_is_validated(arguments):
    assert "wrong number of arguments" in stage_query_problem(query(arguments))[0]


@pytest.mark.parametrize("arguments", ["a, 'reset'", "a, 'RESETS'", "a, 'resets', 2"])
def test_the_declaration_of_resets_is_validated(arguments):
    assert "invalid string argument" in stage_query_problem(query(arguments))[0]


@pytest.mark.parametrize("more", [0, 50], ids=["singly", "batch"])
def test_late_records_are_skipped_only_on_request(more):
    readings = [(0, 5000), (2, 5002), (1, 5001), (2, 5003), *[(3, 5003)] * more]
    assert used(feed(stage(DIFFERENCE), *readings))[:3] == [2, -1, 2]
    transform = stage(DIFFERENCE, late="skip")
    result = feed(transform, *readings)
    assert (used(result)[:2], result.outcomes) == ([2, 1], {"filtered": [0], "late": [2]})
    assert feed(transform, *[(1, 0)] * (more + 1)).counts(more + 1).late == more + 1


def test_a_late_reading_does_not_expire_its_counter():
    result = feed(stage(query(), expire_s=600), (100, 7), (1, 2), (101, 8))
    assert (used(result), result.outcomes["late"]) == ([1], [1])


def test_a_key_that_stays_late_is_reported(monkeypatch):
    monkeypatch.setattr(late_records, "TOLERATED_S", 0.0)
    transform = stage(DIFFERENCE, late="skip")
    feed(transform, (9, 1), (1, 1), (10, 1), (2, 1))
    assert not transform.warning
    feed(transform, (3, 1))
    assert "check its clock" in transform.warning
