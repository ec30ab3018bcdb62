"""The messages and current values of alarms, and retiring their keys."""

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.stage.alarms.alarm_text import render_message
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record


@pytest.mark.parametrize(
    ("template", "payload", "text"),
    [
        ("{key}: {t:.1f} {unit}", b'{"t": 95.26, "unit": "{key}"}', "pump: 95.3 {key}"),
        ("{a.b} {a.b.c} {missing}", b'{"a": {"b": true}}', "true ? ?"),
        ("{t:.2f}", b'{"t": "n/a"}', "n/a"),
        ("{t:.2f}", b'{"t": 1e999}', "1E+999"),
        ("{t} {T} {u}", b'{"T": 1, "t": 2, "U": 3}', "2 1 3"),
        ("{value:.0f}", b"95.2", "95"),
        ("{t}{t}", b'{"t": "%s"}' % (b"x" * 5000), "x" * 300),
    ],
    ids=range(7),
)
def test_a_message_shows_the_fields_of_the_record(template, payload, text):
    assert render_message(template, "pump", Record(None, payload)) == text


def test_an_alarm_keeps_its_first_message_and_follows_the_value_until_it_is_retired():
    rule = AlertRule(RuleSpec("hot", "t > 90", message="at {t}"), "readings")
    records = [(b"a", b'{"t": 95}'), (b"a", b'{"t": 97}'), (b"a", b'{"other": 1}'), (b"\xff", b'{"t": 91}')]
    rule.apply("readings", 0, [Record(key, value, (), 1000) for key, value in records])
    rule.check_timers(0, 0)
    details = rule.alarm_details()
    assert (details["a"].text, details["a"].value) == ("a: at 95", 97)
    assert [record.key for record in rule.retire(dict.fromkeys({"unknown", *details} - {"a"}, 2))] == [b"\xff"]
    rule.check_timers(0, 0)
    assert list(rule.alarm_details()) == ["a"]


def test_an_alarm_has_the_field_as_its_records_spell_it():
    rule = AlertRule(RuleSpec("high", "pressure > 9", message="at {pressure} bar"), "readings")
    rule.apply("readings", 0, [Record(b"a", b'{"Pressure": 9.6}', (), 1000)])
    rule.check_timers(0, 0)
    detail, (violation,) = rule.alarm_details()["a"], rule.open_violations()
    assert (detail.text, detail.field, detail.value) == ("a: at 9.6 bar", "Pressure", 9.6)
    assert (violation.field, violation.peak) == ("Pressure", 9.6)
