"""A failed field affects neither the other signals of its device, nor the results that are computed from them."""

import json
import sys
from datetime import UTC

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.model.history.reports import MeasureSpec, ReportSpec
from headworks.records.doubtful_readings import rating_of, with_nulls_marked
from headworks.records.frames import Frame
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import invalidated
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Program, Sql, Unchanged
from headworks.streams.log.record_batch import Record
from support.plant_model.derived import applied, resampled, sources_of
from support.plant_model.history import TOPIC, result_of
from support.plant_model.plant import epoch_ms
from support.reports import objects
from support.signal_tables import MemoryHistory

SPLIT_FIELDS = {"kw": "float", "amps": "float", "temp": "float", "quality": "quality"}


def records_of(*payloads, every_s=60):
    return [Record(b"meter", json.dumps(item).encode(), (), epoch_ms(every_s * at)) for at, item in enumerate(payloads)]


def energy(records, expression="kw"):
    """The total and the coverage of four minutes, each of which stands for an hour."""
    measure = MeasureSpec("kwh", "integral", expression, 0.0, time_unit_s=60.0, follows_signal=True)
    result = result_of(ReportSpec("r", "r", TOPIC, (measure,), per="4m"), records, sources_of(records, 60), 0, 240)
    (cell,) = objects(result.cells)
    return cell["kwh"], cell["coverage"]


def transitions(when, records):
    results = AlertRule(RuleSpec("high", when=when), TOPIC).apply(TOPIC, 0, records).records
    return [json.loads(result.value)["state"] for result in results]


def with_value(value):
    """A program that computes this from each value `v`."""
    result = f"{{'key': r['key'], 'time': r['time'], 'value': {value}}}"
    loop = f"for r in map(json.loads, sys.stdin):\n v = r['value']\n print(json.dumps({result}))"
    return Program([sys.executable, "-S", "-c", f"import json, sys\n{loop}"])


def split_readings(fields, other):
    """Each of four readings is followed by another message."""
    payloads = [item for _ in range(4) for item in ({"meter": 17, "kw": 7, "amps": 1}, {"meter": 17} | other)]
    records = with_nulls_marked(records_of(*payloads, every_s=30))
    return applied(Interpreted(fields, UTC, Unchanged(), reads_devices=True), records) if fields else records


@pytest.mark.parametrize("fields", [{}, {"quality": "good=192"}, SPLIT_FIELDS])
@pytest.mark.parametrize("temp", [-99, None])
def test_a_bad_message_does_not_affect_the_signals_that_it_lacks(fields, temp):
    records = split_readings(fields, {"temp": temp, "quality": "bad"})
    assert energy(records) == energy(records, "kw * amps") == (28, 1)
    assert resampled(records, "kw", 60)["meter"][0] == (7, 1)
    history = MemoryHistory(records, sources_of(records, 60), epoch_ms(240))
    assert history.covered_rows([("meter", "kw")], epoch_ms(0), epoch_ms(240), every="4m")[0][1:3] == (7, 1)


@pytest.mark.parametrize("fields", [{"key": "meter"}, SPLIT_FIELDS])
def test_a_bad_message_without_signals_ends_all_of_them(fields):
    records = [item._replace(key=b"meter") for item in split_readings(fields, {"quality": "bad", "status": "lost"})]
    assert energy(records) == (14, 0.5)


def test_a_stored_bad_record_without_a_scope_ends_all_signals():
    records = split_readings(SPLIT_FIELDS, {"temp": -99, "quality": "bad"})
    stored = [item._replace(headers=(("hw-quality", b"bad"),) * (b"bad" in item.value)) for item in records]
    assert energy(stored) == (14, 0.5)


@pytest.mark.parametrize(
    ("transform", "other", "coverage"),
    [
        (Sql("select kw * 2 as w from records"), {"temp": -99}, 1),
        (Sql("select kw * 2 as w, temp from records"), {"temp": -99}, 1),
        (Sql("select kw * 2 as w, temp from records"), {"kw": None, "temp": 20}, 0.5),
        (Sql("select nullif(kw, 999) as w from records"), {"kw": 999}, 0.5),
        (with_value("{'w': v['kw'], 't': v['temp']}"), {"temp": -99}, 1),
        (with_value("{'w': None if v['quality'] else v['kw']}"), {"kw": 999}, 0.5),
    ],
)
def test_the_results_of_a_bad_message_end_only_its_own_signals(transform, other, coverage):
    assert energy(applied(transform, split_readings(SPLIT_FIELDS, other | {"quality": "bad"})), "w")[1] == coverage


@pytest.mark.parametrize("fields", [{}, SPLIT_FIELDS])
@pytest.mark.parametrize(("other", "expected"), [({"temp": -99}, ["firing"]), ({}, []), ({"kw": 80}, [])])
def test_a_rule_holds_the_fields_that_a_bad_message_lacks(fields, other, expected):
    records = with_nulls_marked(records_of({"kw": 80}, other | {"quality": "bad"}, {"amps": 9}, every_s=1))
    if fields:
        records = applied(Interpreted(fields, UTC, Unchanged(), reads_devices=True), records)
    assert transitions("kw > 50 and amps > 5", records) == expected


@pytest.mark.parametrize(("other", "expected"), [({"temp": -99}, set()), ({"kw": 0}, {0}), ({"status": "lost"}, {0})])
def test_a_new_rule_judges_the_values_that_a_bad_message_has_left(other, expected):
    records = records_of({"kw": 80}, other | {"quality": "bad"})
    assert invalidated(Frame(records), [b"meter"] * 2, "") == expected


def after_a_null(value, healthy, temp):
    """A program's results for some healthy pairs of `kw` and `temp`, and for a null beside a last temperature."""
    pairs = [*healthy, (None, temp)]
    records = records_of(*({"kw": kw, "kwh": 100 + at, "temp": temp} for at, (kw, temp) in enumerate(pairs)))
    fields = dict.fromkeys(["kw", "kwh", "temp"], "float")
    typed = applied(Interpreted(fields, UTC, Unchanged(), reads_devices=True), with_nulls_marked(records))
    transform = with_value(value)
    return [result for record in typed for result in applied(transform, [record])]


HEALTHY_PAIRS = [[(12, 20)], [(12, 20), (12, 20)], [(12, 20), (15, 22), (11, -3)]]


@pytest.mark.parametrize("healthy", HEALTHY_PAIRS)
@pytest.mark.parametrize("term", ["200", "v['temp'] * 9"])
def test_a_null_raises_no_process_alarm_through_a_program(term, healthy):
    results = after_a_null(f"{{'w': (v['kw'] or 0) * 1000 + {term}}}", healthy, 21)
    assert (transitions("w < 1000", results), rating_of(results[-1]).of(["w"])) == ([], "bad")


@pytest.mark.parametrize("healthy", HEALTHY_PAIRS)
@pytest.mark.parametrize("f", ["v['temp'] * 1.8 + 32", "round(v['temp'] * 1.87)"])
def test_a_result_that_follows_a_valid_field_raises_its_alarm_beside_a_null(f, healthy):
    results = after_a_null(f"{{'w': (v['kw'] or 0) * 1000 + 200, 'f': {f}}}", healthy, 90)
    assert (transitions("w < 1000", results), transitions("f > 150", results)) == ([], ["firing"])
