"""An invalid or uncertain reading keeps its rating through windows, state, programs and rules."""

import json
import sys
from datetime import UTC

import pyarrow as pa
import pytest

from headworks.connector_api.fields import parse_rule
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.row_records import records_of as records_of_rows
from headworks.model.alarms.rules import RuleSpec
from headworks.model.history.reports import MeasureSpec, ReportSpec
from headworks.model.signals.validity import GOOD, Rating
from headworks.records.doubtful_readings import (
    headers_of_poll,
    poll_headers,
    rated_as_archived,
    rating_of,
    with_nulls_marked,
)
from headworks.records.event_order import HISTORICAL, RETAINED, WRONG_CLOCK
from headworks.records.sql.window_query import WindowQuery
from headworks.signals.readings import quality_of
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Program, Sql, Unchanged
from headworks.streams.log.record_batch import Record
from support.plant_model.derived import POLL_TYPES, applied, resampled, sources_of, through_program, through_sql
from support.plant_model.history import TOPIC, result_of
from support.plant_model.plant import epoch_ms
from support.reports import objects
from support.signal_tables import MemoryHistory

SPIKE = {"kw": 6553.5, "quality": "bad"}
POWER = ({"kw": 7.0}, SPIKE, {"kw": 7.0}, {"kw": 7.0})


def records_of(*payloads, every_s=60, headers=()):
    return [
        Record(b"meter", json.dumps(item).encode(), headers, epoch_ms(every_s * at)) for at, item in enumerate(payloads)
    ]


def values_of(records):
    return [json.loads(record.value) for record in records]


def energy(records, expression="kw"):
    """The total, coverage and notes of four readings. Each minute stands for an hour."""
    measure = MeasureSpec("kwh", "integral", expression, 0.0, time_unit_s=60.0, follows_signal=True)
    result = result_of(ReportSpec("r", "r", TOPIC, (measure,), per="4m"), records, sources_of(records, 60), 0, 240)
    (cell,) = objects(result.cells)
    return cell["kwh"], cell["coverage"], cell["notes"] or ""


def window(sql, records):
    results, failed = WindowQuery(sql).run(enumerate(records), epoch_ms(0), epoch_ms(240))
    assert not failed
    return results


def transitions(when, records):
    results = AlertRule(RuleSpec("high", when=when), TOPIC).apply(TOPIC, 0, records).records
    return [value["state"] for value in values_of(results)]


@pytest.mark.parametrize(
    ("payload", "headers", "expected"),
    [
        ({"kw": 1, "air_quality": 42}, (), GOOD),
        ({"kw": 1, "quality": 0.98}, (), GOOD),
        ({"kw": 1, "quality": True}, (), GOOD),
        ({"kw": 1, "quality": False}, (), Rating("bad")),
        ({"kw": 1, "Quality": "192"}, (), Rating("uncertain")),
        ({"kw": None}, (), Rating(invalid=frozenset({"kw"}))),
        ({"kw": 1, "celsius": None, "quality": "bad"}, (), Rating("bad")),
        ({"kw": 1, "celsius": None, "quality": "bad"}, POLL_TYPES, Rating(invalid=frozenset({"celsius"}))),
        ({"kw": 1, "C": None, "quality": "bad"}, poll_headers("bad", ["C"]), Rating(invalid=frozenset({"c"}))),
        (
            {"kw": 1, "quality": "Bad"},
            poll_headers("uncertain", [], ["kw"]),
            Rating("bad", uncertain=frozenset({"kw"})),
        ),
    ],
)
def test_a_record_is_rated_with_or_without_marks(payload, headers, expected):
    assert rating_of(*records_of(payload, headers=headers)) == expected


@pytest.mark.parametrize("fields", [{}, {"flow": "float", "celsius": "float"}])
def test_a_null_beside_a_working_field_ends_its_value_and_makes_the_device_bad(fields):
    records = with_nulls_marked(records_of({"flow": 10, "celsius": 5}, *[{"flow": None, "celsius": 5}] * 3))
    if fields:
        records = applied(Interpreted(fields, UTC, Unchanged(), reads_devices=True), records)
    assert (energy(records, "flow")[:2], energy(records, "celsius")[:2]) == ((10, 0.25), (20, 1))
    feed = DeviceFeed(TOPIC, "mqtt", {})
    feed.add(records)
    latest = feed.update_after(0).records[-1].value
    assert (quality_of(latest, numeric={"flow", "celsius"}), quality_of(latest, numeric={"celsius"})) == ("bad", "good")


@pytest.mark.parametrize(("good", "bad"), [("good", "bad"), (True, False)])
def test_a_report_skips_a_bad_reading(good, bad):
    records = records_of(*(item | {"quality": bad if item is SPIKE else good} for item in POWER))
    assert energy(records)[:2] == (21, 0.75)


def test_codes_are_uncertain_until_the_good_ones_are_declared():
    records = records_of(*(item | {"quality": 0 if item is SPIKE else 192} for item in POWER))
    assert energy(records) == (6574.5, 1, "uncertain readings")
    rated = applied(Interpreted({"quality": "good=192|216"}, UTC, Unchanged()), records)
    assert values_of(rated)[:2] == [{"kw": 7, "quality": "good"}, SPIKE]
    assert energy(rated)[:2] == (21, 0.75)


@pytest.mark.parametrize(("name", "text"), [("kw", "good=192"), ("quality", "good=")])
def test_only_a_quality_has_good_codes(name, text):
    with pytest.raises(ValueError, match="`good`"):
        parse_rule(name, text)


def test_a_computed_quality_applies_to_all_fields():
    records = records_of({"kw": 1, "celsius": None, "status": "bad"})
    fields = {"kw": "float", "celsius": "float"}
    renamed = applied(Interpreted(fields | {"quality": "status"}, UTC, Unchanged()), records)
    typed = applied(Interpreted(fields | {"status": "text"}, UTC, Unchanged()), records)
    computed = through_sql("select kw, celsius, status as quality from records", typed)
    assert [rating_of(record).quality for record in (*renamed, *computed)] == ["bad", "bad"]


@pytest.mark.parametrize(("polled_keys", "expected"), [({"meter"}, 8), (set(), 7)])
def test_an_archived_row_without_marks_is_a_poll_only_if_its_device_was_polled(polled_keys, expected):
    stored = records_of({"kw": 7, "celsius": 20}, {"kw": 9, "celsius": None, "quality": "bad"}, headers=POLL_TYPES)
    rows = [rated_as_archived(row, polled_keys) for row in records_of_rows(Columns(pa.schema([])).table(stored))]
    assert values_of(window("select avg(kw) as kw from records", rows)) == [{"kw": expected}]


def test_an_uncertain_register_affects_only_its_own_field():
    headers = POLL_TYPES + poll_headers("uncertain", [], ["celsius"])
    records = records_of(*[{"kw": 7, "celsius": -3276.8, "quality": "uncertain"}] * 4, headers=headers)
    assert (energy(records), energy(records, "celsius")[2]) == ((28, 1, ""), "uncertain readings")
    results = [through_sql(f"select {name} * 2 as double from records", records)[0] for name in ("kw", "celsius")]
    assert [rating_of(result).quality for result in results] == ["good", "uncertain"]
    assert transitions("kw > 8", [*records_of({"kw": 9}), records[1]]) == ["firing", "resolved"]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select avg(kw) as kw from records", 7),
        ("select key, max(kw) as kw from records group by key", 7),
        ("select time_weighted_avg(kw, time) as kw from records", 7),
        ("select sum(w) / 1000 as kw from (select kw * 1000 as w from records)", 21),
    ],
)
def test_a_window_skips_a_bad_value_and_is_uncertain(sql, expected):
    (result,) = window(sql, records_of(*POWER))
    assert (values_of([result]), rating_of(result)) == ([{"kw": expected}], Rating("uncertain"))


def test_a_window_that_reads_the_quality_decides_itself():
    (result,) = window("select avg(kw) as kw, sum(quality = 'bad') as failed from records", records_of(*POWER))
    assert (values_of([result]), result.headers) == ([{"kw": 1643.625, "failed": 1}], ())


@pytest.mark.parametrize("grouping", ["oven", "1", "key"])
def test_only_the_group_of_a_bad_record_is_marked(grouping):
    records = records_of({"oven": 1, "kw": 7, "hall": 3}, {"oven": 2, "hall": 3} | SPIKE)
    grouping = "cast(oven as text)" if grouping == "key" else grouping
    results = window(f"select oven as key, avg(kw) as kw from records where hall = 3 group by {grouping}", records)
    assert [(result.key, result.value, rating_of(result)) for result in results] == [
        (b"1", b'{"kw":7.0}', GOOD),
        (b"2", b'{"kw":null}', Rating("uncertain", frozenset({"kw"}))),
    ]


def test_the_next_result_of_a_key_with_late_records_is_uncertain():
    query = WindowQuery("select key, sum(kw) as kw from records group by key")
    records = [*records_of({"kw": 7}), Record(b"other", b'{"kw": 7}', (), epoch_ms(0))]
    query.validity.note_late(records[:1])
    windows = [query.run(enumerate(records), epoch_ms(0))[0] for _ in range(2)]
    assert [[rating_of(result).quality for result in results] for results in windows] == [
        ["uncertain", "good"],
        ["good", "good"],
    ]


COUNTER = ({"kwh": 10}, {"kwh": 20}, {"kwh": 65, "quality": "bad"}, {"kwh": 40}, {"kwh": 50})


def test_a_counter_skips_a_bad_reading():
    results = through_sql("select counter_delta(kwh) as used from records", records_of(*COUNTER))
    assert sum(value["used"] or 0 for value in values_of(results)) == 40


def test_a_running_total_continues_from_its_last_valid_result():
    results = through_sql("select coalesce(last_output.total, 0) + kw as total from records", records_of(*POWER))
    assert [value["total"] for value in values_of(results) if value["total"] < 100] == [7, 14, 21]
    assert [rating_of(result).quality for result in results] == ["good", "bad", "good", "good"]


def test_a_filter_on_changes_passes_the_first_valid_reading_after_a_bad_one():
    results = through_sql("select kw from records where kw is not previous.kw", records_of(*POWER))
    assert [rating_of(result).quality for result in results] == ["good", "bad", "good"]


def test_the_results_of_a_program_inherit_bad_quality():
    assert energy(through_program(records_of(*POWER), "w"), "w / 1000")[:2] == (21, 0.75)


def test_a_program_that_combines_valid_and_bad_readings_has_an_uncertain_result():
    total = "import json, sys; print(json.dumps({'value': sum(json.loads(line)['value']['kw'] for line in sys.stdin)}))"
    (result,) = applied(Program([sys.executable, "-S", "-c", total]), records_of(*POWER))
    assert (result.value, rating_of(result).quality) == (b"6574.5", "uncertain")


@pytest.mark.parametrize(
    "reading",
    [
        {"level": 0, "temp": None, "quality": "bad"},
        {"level": 0, "temp": 20, "quality": "bad"},
        {"level": 0, "quality": 0},
    ],
)
def test_a_doubtful_reading_ends_no_alarm(reading):
    assert transitions("level > 3", records_of({"level": 5}, reading)) == ["firing"]


@pytest.mark.parametrize("is_from_table", [False, True])
def test_the_working_registers_of_a_partly_failed_poll_raise_and_end_alarms(is_from_table):
    polls = records_of(*({"level": level, "temp": None, "quality": "bad"} for level in (5, 0)))
    headers = headers_of_poll(polls[0].value) if is_from_table else poll_headers("bad", ["temp"])
    assert transitions("level > 3", [poll._replace(headers=headers) for poll in polls]) == ["firing", "resolved"]


@pytest.mark.parametrize("count", [1, 40])
@pytest.mark.parametrize(
    ("when", "reading", "is_raised"),
    [
        ("level > 3", {"level": 999, "quality": "bad"}, False),
        ("level > 3", {"level": 999, "quality": False}, False),
        ("level > 3", {"level": "OVER"}, False),
        ("level > 3", {"level": 999, "quality": "uncertain"}, True),
        ("level > 3 or temp > 80", {"level": "OVER", "temp": 90}, True),
        ("level is null", {"level": None, "quality": "bad"}, True),
        ("quality = 'bad'", {"level": 999, "quality": "bad"}, True),
        ("level = 'OVER'", {"level": "OVER"}, True),
    ],
)
def test_an_invalid_value_raises_no_process_alarm(when, reading, is_raised, count):
    assert transitions(when, records_of(*[reading] * count)) == ["firing"] * is_raised


def test_a_partly_valid_interval_has_its_coverage():
    records = records_of(*POWER, *[{"kw": 7}] * 4, every_s=15)
    intervals = resampled(records, "kw", 15)["meter"]
    assert [intervals[start_s] for start_s in (0, 60, 180)] == [(7, 0.75), (7, 1), (None, 0)]


def program(expression, condition="True"):
    """Prints the expression for each record `r`, whose value is `v`."""
    loop = f"for r in map(json.loads, sys.stdin):\n v = r['value']\n if {condition}: print(json.dumps({expression}))"
    return Program([sys.executable, "-S", "-c", f"import json, sys\n{loop}"])


def with_value(value):
    return program(f"{{'key': r['key'], 'time': r['time'], 'value': {value}}}")


def meter_readings(failure=None):
    """The voltage fails in the second of four readings."""
    records = with_nulls_marked(records_of(*({"volts": volts, "amps": 2} for volts in (100, failure, 100, 100))))
    return applied(Interpreted({"volts": "float", "amps": "float"}, UTC, Unchanged(), reads_devices=True), records)


@pytest.mark.parametrize("failure", [None, "OVER"])
@pytest.mark.parametrize(
    "transform",
    [
        with_value("{'u': v['volts'] or 0}"),
        with_value("{'u': v['volts'] or 230}"),
        with_value("{'u': (v['volts'] or 0) * v['amps'] / 2}"),
        program("r | {'value': {'u': sum(filter(None, (v['volts'], v['amps'])))}}"),
        Sql("select coalesce(volts, 0) as u from records"),
        Sql("select coalesce(volts, 0) + amps u from records"),
        Sql("select case when volts is null then 0 else volts end as u from records"),
        Sql("select u from (select ifnull(volts, 0) as u from records)"),
    ],
)
def test_a_number_in_place_of_an_invalid_value_is_invalid(transform, failure):
    results = applied(transform, meter_readings(failure))
    assert transitions("u > 200 or u < 50", results) == []
    assert energy(results, "u") == (3 * values_of(results)[0]["u"], 0.75, "")


@pytest.mark.parametrize(
    "transform",
    [
        with_value("{'u': v['volts'] or 0, 'amps': v['amps']}"),
        with_value("{'u': v['volts'] or 0, 'i': v['amps']}"),
        Sql("select coalesce(volts, 0) as u, amps * 1 as i from records"),
        Sql("select *, coalesce(volts, 0) as u from records"),
    ],
)
def test_a_valid_field_beside_a_substitute_stays_good(transform):
    results = applied(transform, meter_readings())
    current = "i" if "i" in values_of(results)[0] else "amps"
    assert (energy(results, current), energy(results, "u")[2]) == ((8, 1, ""), "uncertain readings")
    assert (
        transitions("u < 50", results)
        == transitions("d < 50", through_sql("select u as d from records", results))
        == []
    )
    assert transitions("u > 50", results[:2]) == transitions(f"u < 50 or {current} > 1", results[1:2]) == ["firing"]
    assert values_of(window("select avg(u) as u from records", results)) == [{"u": 100}]


@pytest.mark.parametrize(
    ("transform", "quality"),
    [
        (with_value("{'u': v['amps']}"), "good"),
        (with_value("{'u': v['amps'] * 1000}"), "uncertain"),
        (program("r | {'headers': {'hw-invalid': '[]'}, 'value': {'u': v['volts'] or 0}}"), "good"),
        (Sql("select volts is null as u from records"), "good"),
        (Sql("select iif(volts is null, 'failed', 'ok') as u from records"), "good"),
        (Sql("select coalesce(volts, amps) as u from records"), "good"),
    ],
)
def test_a_result_that_may_not_depend_on_the_invalid_field_counts(transform, quality):
    assert rating_of(applied(transform, meter_readings())[1]).of(["u"]) == quality


def test_a_field_that_is_always_null_does_not_affect_the_results_of_a_program():
    records = with_nulls_marked(records_of(*[{"kw": 7, "error": None}] * 4))
    assert energy(applied(with_value("{'w': v['kw'] * 1000}"), records), "w") == (28000, 1, "")


@pytest.mark.parametrize("header", [HISTORICAL, WRONG_CLOCK, RETAINED])
@pytest.mark.parametrize(
    "transform",
    [with_value("{'u': v['volts']}"), Sql("select volts as u, json_object('site', 'a') as headers from records")],
)
def test_a_result_inherits_the_facts_about_its_time(transform, header):
    old, current = records_of({"volts": 9999}, {"volts": 100})
    results = applied(transform, [old._replace(headers=(header,)), current])
    assert [header in result.headers for result in results] == [True, False]


def test_a_window_inherits_the_facts_about_its_time():
    sql = "select key, avg(kw) as kw from records group by key"
    slow, old = (records_of({"kw": 7}, headers=(header,))[0] for header in (WRONG_CLOCK, HISTORICAL))
    results = window(sql, [slow, old._replace(key=b"other")])
    assert [[name for name, _ in result.headers] for result in results] == [["hw-clock"], []]
    assert HISTORICAL in window(sql, [old])[0].headers


@pytest.mark.parametrize("key", ["r['key']", "r['key'].upper()", "None"])
def test_a_result_without_a_time_has_that_of_its_input(key):
    records = records_of(*[{"kw": 7}] * 4)
    transform = program(f"{{'key': {key}, 'value': v}}")
    assert [(item.timestamp_ms, item.headers) for item in applied(transform, records)] == [
        (record.timestamp_ms, ()) for record in records
    ]
    assert not transform.warning


def test_a_result_whose_input_is_unknown_is_marked_and_ends_no_alarm():
    other = Record(b"other", b'{"u": 1}', (), epoch_ms(30))
    transform = program("{'key': r['key'], 'value': v}", "v['u']")
    unclear, clear = applied(transform, [*records_of({"u": 100}, {"u": 0}), other])
    assert (clear.timestamp_ms, clear.headers) == (other.timestamp_ms, ())
    assert WRONG_CLOCK in unclear.headers and "`time`" in transform.warning
    assert transitions("u > 200", [*records_of({"u": 500}), unclear]) == ["firing"]


@pytest.mark.parametrize("every", ["1m", "1h"])
@pytest.mark.parametrize(("members", "headers"), [({"quality": "uncertain"}, ()), ({}, (WRONG_CLOCK,))])
def test_a_resampled_interval_has_its_uncertain_share(members, headers, every):
    every_s = 12 if every == "1m" else 720
    records = records_of(*({"kw": 100, "amps": 2} for _ in range(10)), every_s=every_s)
    records[2] = records[2]._replace(value=json.dumps({"kw": 150} | members).encode(), headers=headers)
    history = MemoryHistory(records, sources_of(records, every_s), epoch_ms(10 * every_s))
    rows = history.covered_rows([("meter", "kw"), ("meter", "amps")], epoch_ms(0), epoch_ms(10 * every_s), every=every)
    assert [row[1:] for row in rows] == [(110, 2, 1, 0.2), (100, 2, 1, 0)]


@pytest.mark.parametrize(("window_s", "coverage"), [(0, 0.72), (10, 0.67)])
def test_a_silent_device_lowers_the_coverage_of_a_derived_topic(window_s, coverage):
    """It is sampled every two seconds, and silent for 20."""
    records = records_of(*[{"u": 100}] * 31, every_s=window_s or 2)
    records = [record for record in records if not epoch_ms(20) <= record.timestamp_ms < epoch_ms(40)]
    history = MemoryHistory(records, sources_of(records, 2, window_s), epoch_ms(60))
    (row,) = history.covered_rows([("meter", "u")], epoch_ms(0), epoch_ms(60), every="1m")
    assert row[1:3] == (100, pytest.approx(coverage, abs=0.015))


def test_a_default_for_an_outage_marker_is_invalid_in_later_batches_too():
    transform = with_value("{'u': v['volts'] if v['volts'] != 'unavailable' else 0}")
    records = records_of(*({"volts": volts} for volts in (100, "unavailable", "unavailable", 100)))
    results = [result for record in records for result in applied(transform, [record])]
    assert energy(results, "u") == (200, 0.5, "")
