"""The messages and current values of alarms, and retiring their keys."""

from __future__ import annotations

import pytest

from headworks.model.alert_rules import RuleSpec
from headworks.stage.rules.alarm_text import render_message
from headworks.stage.rules.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record


@pytest.mark.parametrize(
    ("template", "payload", "text"),
    [
        ("{key}: {t:.1f} {unit}", b'{"t": 95.26, "unit": "{key}"}', "pump: 95.3 {key}"),
        ("{a.b} {a.b.c} {missing}", b'{"a": {"b": true}}', "true ? ?"),
        ("{t:.2f}", b'{"t": "n/a"}', "n/a"),
        ("{t:.2f}", b'{"t": 1e999}', "1E+999"),
        ("{value:.0f}", b"95.2", "95"),
        ("{t}{t}", b'{"t": "%s"}' % (b"x" * 5000), "x" * 300),
    ],
    ids=range(6),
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
