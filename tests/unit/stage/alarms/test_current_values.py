"""Invalid readings, and the current values from which a rule starts."""

import json
import re
import time
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.current_values import KnownDevice, KnownRecord, RuleStart
from headworks.records.event_order import HISTORICAL, QUEUED_HEADER, RETAINED
from headworks.stage.alarms import current_values as module
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import CurrentValue, CurrentValues, TopicTail, current_values
from headworks.stage.signals.topic_tail import shape_of
from headworks.stage.transforms.reading_series import readings_in
from headworks.streams.log.record_batch import Record
from support.plant_model.live import TOPIC, Topic

START_MS = 1_700_000_000_000


def record(key: str, fields: Any, at_s: float = 0, headers: Any = ()) -> Record:
    payload = fields if isinstance(fields, str) else json.dumps(fields)
    return Record(key.encode(), payload.encode(), headers, START_MS + int(at_s * 1000))


def states(transitions: list[Record]) -> list[str]:
    return [f"{value['subject']} {value['state']}" for value in (json.loads(item.value) for item in transitions)]


def send(rule: AlertRule, *records: Record) -> list[str]:
    result = rule.apply(TOPIC, 0, records)
    assert not result.failed
    return states(result.records)


def judge(rule: AlertRule, *records: Record, silent_s: Any = None, inherited: str = "") -> list[str]:
    """Each key is one letter."""
    ages_s = [(silent_s or {}).get(item.key.decode(), 0.0) for item in records]
    values = [CurrentValue(item, KnownDevice(age_s, age_s)) for item, age_s in zip(records, ages_s, strict=True)]
    transitions = rule.judge_current(CurrentValues(values, frozenset(inherited)))
    return states(transitions + rule.check_timers(rule.timers.now, rule.timers.heard_s))


def rule_of(**settings: Any) -> AlertRule:
    return AlertRule(RuleSpec("rule", **settings), TOPIC)


@pytest.mark.parametrize("in_one_batch", [False, True])
@pytest.mark.parametrize(
    ("when", "violating", "then", "ends"),
    [
        ("level > 3", {"level": 4}, {"level": 0, "quality": "bad"}, False),
        ("level > 3", {"level": 4}, {"level": 0, "quality": "Bad_Stale", "error": None}, False),
        ("level > 3", {"level": 4}, {"level": 0, "quality": "Uncertain"}, False),
        ("level > 3", {"level": 4}, {"level": 0, "other": None, "quality": "bad"}, False),
        ("level > 3", {"level": 4}, {"level": 0, "quality": 192}, False),
        ("level > 3", {"level": 4}, {"level": "1.5"}, True),
        ("level < 3", {"level": 2}, {"level": "E-17"}, False),
        ("level < low", {"level": 2, "low": 3}, {"level": "E-17", "low": 3}, False),
        ("fault = 1", {"fault": 1}, {"fault": "Comm Fail"}, False),
        ("fault", {"fault": True}, {"fault": "unavailable"}, False),
        ("value = 'OPEN'", "OPEN", "unavailable", False),
        ("value = 'OPEN'", "OPEN", "CLOSED", True),
        ("length(error) > 3", {"error": "jammed"}, {"error": "ok"}, True),
        ("a > 1 or b > 1", {"a": 2, "b": "n/a"}, {"a": 0, "b": "n/a"}, True),
        ("a > 1 and b = 'on'", {"a": 2, "b": "on"}, {"a": 0, "b": "unknown"}, True),
        ("a > 1 and b = 'on'", {"a": 2, "b": "on"}, {"a": 2, "b": "unknown"}, False),
        ("level > 3 and quality = 'good'", {"level": 4, "quality": "good"}, {"level": 4, "quality": "bad"}, True),
        ("quality = 'bad'", {"level": None, "rssi": -65}, {"level": 1, "rssi": -65}, True),
        ("quality = 'bad'", {"level": 0, "quality": "BadSensor"}, {"level": 1, "quality": "Good"}, True),
        ("quality = 'bad'", "unavailable", {"level": None}, False),
        ("quality = 'Bad'", {"quality": "Bad"}, {"quality": "Good"}, True),
    ],
)
def test_only_a_valid_reading_ends_an_alarm(
    when: str, violating: Any, then: Any, ends: bool, in_one_batch: bool
) -> None:
    rule, records = rule_of(when=when), [record("a", fields, at) for at, fields in enumerate([violating, *[then] * 4])]
    seen = send(rule, *records) if in_one_batch else [state for item in records for state in send(rule, item)]
    assert seen == ["a firing", "a resolved"][: 1 + ends]


def test_an_invalid_reading_does_not_change_which_alarms_begin() -> None:
    rule, zero = rule_of(when="level > 3", for_s=10), {"level": 0, "quality": "bad"}
    assert send(rule, record("a", {"level": 4}), record("a", zero, 5), record("a", {"level": 4}, 12)) == []
    assert send(rule, record("a", zero, 30)) == ["a firing"]


@pytest.mark.parametrize(("outage_ms", "expected"), [(b"60000", ["a firing", "a resolved"]), (b"6000", [])])
def test_a_queued_violation_counts_if_it_may_have_lasted(outage_ms: bytes, expected: list[str]) -> None:
    rule, queued = rule_of(when="level > 3", for_s=10), ((QUEUED_HEADER, outage_ms),)
    assert send(rule, record("a", {"level": 4}, 0, queued), record("a", {"level": 1}, 0.001, queued)) == expected


def test_historical_readings_are_marked_and_never_replace_a_newer_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time", lambda: START_MS / 1000 + 3600)
    rule, old = rule_of(when="level > 3"), (HISTORICAL,)
    assert send(rule, record("a", {"level": 4}, 0, old)) == ["a firing"]
    rule.check_timers(0, 0)
    assert rule.open_violations()[0].text.endswith("(earlier value, received after an outage)")
    assert send(rule, record("a", {"level": 5}, 900), record("b", {"level": 1}, 900)) == []
    for at_s in range(10, 100, 10):  # at the pace of a clock that was set back
        rule.timers.now += 10
        assert send(rule, record("a", {"level": 1}, at_s, old), record("b", {"level": 4}, at_s, old)) == []
        assert rule.check_timers(rule.timers.now, 0) == []


def test_a_rule_judges_the_newest_record_that_has_its_reading() -> None:
    rule = rule_of(when="level > 3", key="[a-e]")
    assert send(rule, record("d", {"level": 1}, 9)) == []
    high = [record(key, {"level": 4}) for key in "abcdz"]
    newer = [record("a", {"rssi": -60}, 1), record("b", {"level": 1, "x": 1}, 1), record("c", "unavailable", 1)]
    assert rule.is_starting and judge(rule, *high, *newer) == ["a firing"]
    assert rule.open_violations()[0].since_at > START_MS / 1000 + 100, "the alarm starts when the value is judged"
    rule.restore()
    assert not rule.is_starting and not rule.warning


def test_forgotten_keys_and_triggers_are_not_judged() -> None:
    records = [record(key, {"level": 4}) for key in "ab"]
    assert judge(rule_of(when="level > 3", forget_s=60), *records, silent_s={"a": 61}) == ["b firing"]
    assert not rule_of(silent_s=60, notifies=False).is_starting


def test_a_renamed_rule_continues_the_alarms_that_have_not_recovered() -> None:
    rule = rule_of(when="level > 3", until="level < 2", for_s=600)
    levels = {"a": 4, "b": 2.5, "c": 1, "d": None, "e": 4}
    records = [record(key, {"level": level}) for key, level in levels.items()]
    assert judge(rule, *records, inherited="abcd") == ["a firing", "b firing", "d firing"]


def test_a_rule_on_silence_starts_from_silent_devices_and_keeps_them_through_an_edit() -> None:
    rule, records = rule_of(silent_s=20, key="[ab]"), [record(key, {}) for key in "abc"]
    assert judge(rule, *records, silent_s={"a": 600, "b": 3, "c": 600}) == ["a firing"]
    wider = rule_of(silent_s=20)
    wider.store = rule.store
    wider.reset(is_rewound=False)
    wider.restore()
    assert judge(wider, *records, silent_s={"a": 600, "b": 3, "c": 600}) == ["c firing"]
    assert send(wider, record("a", {}, headers=(RETAINED,))) == []
    assert send(wider, record("a", {})) == ["a resolved"]


def test_a_topic_that_is_already_silent_has_one_alarm() -> None:
    assert judge(rule_of(silent_s=20), record("a", {}), record("b", {}), silent_s={"a": 600, "b": 601}) == [
        "None firing"
    ]


def test_the_topic_overrides_the_table_and_deleted_keys_stay_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    topic: Any = Topic()
    written = [record("early", 1), record("retired", 1), record("deleted", 1), Record(b"deleted", None), record("a", 2)]
    topic.records = [item._replace(offset=offset) for offset, item in enumerate(written)]
    table = [KnownRecord(key, shape_of(None, b"1"), b"1", START_MS) for key in ("a", "expired")]
    start = RuleStart("topic", table, {"early": KnownDevice(0, 0)}, {"retired": time.time()})

    def read(start: RuleStart) -> tuple[dict[bytes, bytes], tuple[str, ...]]:
        current = current_values(start, TopicTail(), topic, TOPIC)
        return {value.record.key: value.record.value for value in current.values}, current.unread

    assert read(start) == ({b"expired": b"1", b"early": b"1", b"a": b"2"}, ())
    assert read(replace(start, origin="recent", records=[])) == ({}, ())
    monkeypatch.setattr(module, "OFFSETS_MAX", 4)
    assert read(start) == ({b"expired": b"1", b"a": b"2"}, ("early",))


@pytest.mark.parametrize(
    ("fields", "headers", "expected"),
    [
        ({"flow": 9, "quality": "BadNotConnected"}, (), {"flow": None}),
        ({"flow": "Comm Fail", "bar": 2}, (), {"flow": None}),
        ({"flow": None, "bar": 2}, (("hw-invalid", b'["flow"]'),), {"flow": None}),
        ({"flow": None, "bar": 2}, (), {}),
        ({"flow": 9, "quality": "uncertain"}, (), {"flow": 9}),
    ],
)
def test_an_invalid_reading_ends_the_value_of_latest(fields: Any, headers: Any, expected: Any) -> None:
    assert readings_in(record("a", fields, headers=headers), ["flow"]) == expected


@pytest.mark.parametrize("copies", [1, 5], ids=["single", "batch"])
def test_a_retained_message_never_supersedes_a_live_reading(copies: int) -> None:
    def retained(key: str, level: int) -> list[str]:
        return send(rule, *[record(key, {"level": level}, 9, (RETAINED,))] * copies)

    rule = rule_of(when="level > 3")
    judge(rule)
    assert send(rule, record("a", {"level": 4}), record("b", {"level": 1})) == ["a firing"]
    assert retained("a", 1) == retained("c", 1) == [] and not rule.warning
    assert retained("b", 7) == [] and "a retained message of b violates the rule" in rule.warning
    assert retained("c", 7) == ["c firing"]
    assert send(rule, record("c", {"level": 1}, 10)) == ["c resolved"]
    assert send(rule, *(record(key, {"level": 1}) for key in "defgh")) == []
    assert not any(retained(key, 7) for key in "dbefgh")
    assert re.search(r"retained messages of b, d, e.* and \d more violate the rule", rule.warning)


def test_a_new_rule_prefers_a_live_value_to_a_later_retained_message() -> None:
    topic: Any = Topic()
    written = [record("b", {"level": 1}), record("a", {"level": 1}, 9, (RETAINED,))]
    written += [record(key, {"level": 7}, 9, (RETAINED,)) for key in "bc"]
    topic.records = [item._replace(offset=offset) for offset, item in enumerate(written)]
    start = RuleStart("topic", [KnownRecord("a", shape_of(None, b'{"level": 4}'), b'{"level": 4}', START_MS)])
    rule = rule_of(when="level > 3")
    assert send(rule, *written[1:], record("d", {"level": 7}, 9, (RETAINED,))) == []
    transitions = rule.judge_current(current_values(start, TopicTail(), topic, TOPIC))
    assert sorted(states(transitions)) == ["a firing", "c firing", "d firing"]


@pytest.mark.parametrize("settings", [{}, {"message": "{key} is high"}])
def test_an_alarm_from_an_unconfirmed_value_is_marked(settings: Any) -> None:
    rule, high = AlertRule(RuleSpec("rule", when="level > 3", **settings), TOPIC), {"level": 4}
    rule.begin_backlog(RuleStart(unconfirmed=frozenset("ab")))
    transitions = rule.apply(TOPIC, 0, [record("a", high), record("live", high)]).records
    records = [record("b", high), record("c", high, headers=(RETAINED,)), record("good", high)]
    values = [CurrentValue(item, KnownDevice(0, 0)) for item in records]
    transitions += rule.judge_current(CurrentValues(values, unconfirmed=frozenset("ab")))
    marked = {item.key: b"unconfirmed value" in item.value for item in transitions}
    assert marked == {b"a": True, b"b": True, b"c": True, b"live": False, b"good": False}


def test_a_renamed_rule_does_not_repeat_violations_that_have_ended() -> None:
    rule = rule_of(when="level > 3")
    rule.begin_backlog(RuleStart(reported_until=dict.fromkeys("ab", START_MS / 1000 + 1)))
    ended = [record(key, {"level": level}, at_s) for at_s, level in enumerate((4, 1)) for key in "abc"]
    assert send(rule, *ended, record("b", {"level": 4}, 2)) == ["c firing", "c resolved", "b firing"]


def test_a_renamed_rule_judges_a_value_that_was_queued_with_an_ended_violation() -> None:
    rule = rule_of(when="level > 3")
    rule.begin_backlog(RuleStart(reported_until={"a": START_MS / 1000}))
    queued = [record("a", {"level": level}) for level in (4, 1, 5)]
    assert send(rule, *queued) == []
    assert states(rule.judge_current(CurrentValues([CurrentValue(queued[-1], KnownDevice(0, 0))]))) == ["a firing"]


@pytest.mark.parametrize(("when", "warns"), [("level > 3", False), ("levle > 3", True)])
def test_a_field_from_an_earlier_run_is_not_reported_as_missing(when: str, warns: bool) -> None:
    first, restarted = rule_of(when="level > 3"), rule_of(when=when)
    send(first, record("a", {"level": 4}))
    first.check_timers(0, 0)
    restarted.store = first.store
    restarted.restore()
    restarted.check_timers(0, 0)
    send(restarted, record("b", {"rssi": -60}))
    assert ("no record so far has the field" in restarted.warning) == warns


def test_the_documented_rule_alarms_only_on_valid_readings() -> None:
    when = "level > 3 and coalesce(quality, 'good') != 'bad' and typeof(level) != 'text'"
    rule = rule_of(when=when, until="level <= 3 and coalesce(quality, 'good') = 'good'")
    invalid = [{"level": 999, "quality": "BadSensor"}, {"level": "OVER"}, {"level": 0, "quality": "bad"}]
    messages = [*invalid, {"level": 4}, *invalid, {"level": 1}]
    seen = [send(rule, record("a", fields, at_s)) for at_s, fields in enumerate(messages)]
    assert seen == [[], [], [], ["a firing"], [], [], [], ["a resolved"]]


def test_a_violation_whose_recovery_was_queued_has_an_unknown_duration() -> None:
    rule, queued = rule_of(when="level > 3", for_s=10), ((QUEUED_HEADER, b"18000"),)
    assert send(rule, record("a", {"level": 4})) == []
    firing, _ = rule.apply(TOPIC, 0, [record("a", {"level": 1}, 20, queued)]).records
    assert "duration unknown" in json.loads(firing.value)["text"]
