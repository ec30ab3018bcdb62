"""Rules on fields that a device sends in separate records: the warning, and `hold_fields`."""

import json

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.current_values import KnownDevice
from headworks.records.doubtful_readings import PARTIAL
from headworks.records.event_order import RETAINED
from headworks.records.frames import Frame
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import CurrentValue, CurrentValues
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.streams.log.record_batch import Record
from support.config import loaded_from

START_S, DAY_S = 1_700_000_000, 86_400
BOTH = "door = 'open' and celsius > 8"
OPEN, CLOSED, WARM, COLD = {"door": "open"}, {"door": "closed"}, {"celsius": 9.5}, {"celsius": 4}
NORMAL = CLOSED | COLD


class Rule:
    """With `has_fields`, the records are those of a source stage with `fields`."""

    def __init__(self, when=BOTH, has_fields=False, **settings):
        self.rule, self.has_fields = AlertRule(RuleSpec("r", when, **settings), "readings"), has_fields

    def record(self, value, key="a", age_s=0, headers=()):
        if self.has_fields and value is not None:
            if invalid := [name for name in value if value[name] is None]:
                headers += (("hw-invalid", json.dumps(invalid).encode()),)
            if "quality" not in value and not value.keys() >= NORMAL.keys():
                headers += (PARTIAL,)
            value = dict.fromkeys(NORMAL) | value
        payload = None if value is None else json.dumps(value).encode()
        return Record(key.encode(), payload, headers, round((START_S + self.rule.timers.now - age_s) * 1000))

    def send(self, *values, gap_s=1, **options):
        states = []
        for value in values:
            states += self.apply([self.record(value, **options)]) + self.wait(gap_s)
        return states

    def apply(self, records):
        result = self.rule.apply("readings", 0, records)
        assert not result.failed
        return states_of(result.records)

    def wait(self, seconds):
        self.rule.timers.now += seconds
        return states_of(self.rule.check_timers(self.rule.timers.now, 0))

    def judge(self, *records):
        values = [CurrentValue(record, KnownDevice(0, 0)) for record in records]
        return states_of(self.rule.judge_current(CurrentValues(values)))

    def restart(self, when=BOTH, **settings):
        store, self.rule = self.rule.store, AlertRule(RuleSpec("r", when, **settings), "readings")
        self.rule.store = store
        self.rule.restore()

    @property
    def warns(self):
        return "separate records" in self.rule.warning


def states_of(transitions):
    return [json.loads(record.value)["state"] for record in transitions]


with_and_without_fields = pytest.mark.parametrize("has_fields", [False, True])


@with_and_without_fields
@pytest.mark.parametrize("path", ["single", "batch", "skip"])
@pytest.mark.parametrize(
    ("values", "wait_s"), [([WARM, OPEN], 10), ([WARM] * 3, 10), ([OPEN], 61)], ids=["both", "repeated", "once"]
)
def test_separate_fields_raise_a_warning_until_a_complete_record(has_fields, path, values, wait_s):
    rule = Rule(has_fields=has_fields)
    records = [rule.record(value) for value in [NORMAL] * 4 + values]
    if path == "skip":
        assert rule.rule.skip(Frame(records), KeyPatterns())
    else:
        assert not any(map(rule.apply, [records] if path == "batch" else [[record] for record in records]))
    rule.wait(wait_s)
    assert "alarms of a, because `celsius` and `door` arrive in separate records; set `hold_fields" in rule.rule.warning
    rule.restart()
    rule.wait(1)
    assert rule.warns
    rule.send(NORMAL)
    assert not rule.warns


def test_a_new_rule_warns_from_the_current_values():
    rule = Rule("volts * amps > 2000")
    rule.judge(rule.record({"volts": 230}, age_s=DAY_S), rule.record({"amps": 10}, age_s=DAY_S))
    rule.wait(10)
    assert rule.warns


@with_and_without_fields
@pytest.mark.parametrize("gap_s", [1, 15, 300, 3600])
def test_an_occasional_omission_raises_no_warning(has_fields, gap_s):
    rule = Rule(has_fields=has_fields)
    for value in [NORMAL] * 3 + [OPEN, NORMAL, NORMAL, NORMAL, WARM, WARM, NORMAL]:
        rule.send(value, gap_s=gap_s)
        assert not rule.warns


@with_and_without_fields
@pytest.mark.parametrize(
    ("when", "sent"),
    [
        ("door = 'open' or celsius > 8", {"a": [NORMAL, COLD, CLOSED]}),
        ("door is null and celsius > 8", {"a": [NORMAL, COLD, CLOSED]}),
        (BOTH, {"door": [OPEN], "probe": [WARM], "meter": [{"kwh": 1}], "room": [NORMAL, {"kwh": 1}]}),
        (BOTH, {"failed": [NORMAL, *[OPEN | {"celsius": None}] * 3]}),
    ],
    ids=["or", "null test", "kinds of devices", "failed sensor"],
)
def test_a_rule_that_works_raises_no_warning(has_fields, when, sent):
    rule = Rule(when, has_fields)
    for key, values in sent.items():
        rule.send(*values * 3, key=key)
    rule.wait(DAY_S)
    assert not rule.warns


@with_and_without_fields
@pytest.mark.parametrize("in_one_batch", [False, True])
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([NORMAL, WARM, OPEN, {"kwh": 1}, COLD, WARM, CLOSED], ["firing", "resolved"] * 2),
        ([WARM, {"celsius": None}, CLOSED, OPEN], []),
        ([WARM, OPEN, {"celsius": None}, OPEN], ["firing"]),
        ([WARM, OPEN, {"celsius": None}, CLOSED], ["firing", "resolved"]),
        ([WARM, {"quality": "bad"}, OPEN, OPEN], []),
        ([WARM, OPEN, COLD | {"quality": "uncertain"}, OPEN], ["firing"]),
        ([WARM, None, OPEN, OPEN], []),
        ([WARM, None, OPEN, WARM], ["firing"]),
    ],
)
def test_held_fields_are_judged_together(has_fields, in_one_batch, values, expected):
    rule = Rule(has_fields=has_fields, hold_fields=True)
    assert (rule.apply(list(map(rule.record, values))) if in_one_batch else rule.send(*values)) == expected
    rule.wait(DAY_S)
    assert not rule.warns


def test_a_value_holds_for_days_and_across_a_restart_but_only_for_its_device():
    settings = {"hold_fields": True, "by": "room", "message": "{celsius} in {name}"}
    rule = Rule(**settings)
    rule.send(WARM | {"room": 1, "name": "dairy"}, gap_s=3 * DAY_S)
    rule.restart(**settings)
    assert rule.send(OPEN | {"room": 2}, OPEN | {"room": 1}) == ["firing"]
    assert rule.rule.alarms.listed[0].text == "1: 9.5 in dairy"


def test_a_new_rule_combines_old_current_values_with_its_backlog():
    rule = Rule(hold_fields=True)
    old = rule.record(WARM | CLOSED, age_s=3 * DAY_S)
    assert rule.send(CLOSED, OPEN) == []
    assert rule.judge(old) == ["firing"]
    assert rule.send(CLOSED, OPEN) == ["resolved", "firing"]


def test_late_and_retained_records_replace_no_value():
    rule = Rule(hold_fields=True)
    rule.send(NORMAL)
    assert rule.send(WARM, age_s=100) + rule.send(WARM, headers=(RETAINED,)) + rule.send(OPEN) == []


def test_held_values_follow_a_clock_that_was_set_back():
    rule = Rule(hold_fields=True)
    rule.send(NORMAL)
    assert rule.send(WARM, *[OPEN] * 5, age_s=3600, gap_s=10) == ["firing"]
    assert rule.send(COLD, CLOSED, OPEN, age_s=3600) == ["resolved"]


def test_values_are_deleted_with_their_device_or_the_setting():
    rule = Rule(hold_fields=True)
    rule.send(WARM)
    rule.rule.retire({"a": 2e10})
    assert rule.send(OPEN) == []
    rule.restart()
    rule.restart(hold_fields=True)
    assert rule.send(WARM) == []


@pytest.mark.parametrize(("silent_s", "expected"), [(DAY_S - 10, ["firing"]), (DAY_S, [])])
def test_the_values_of_a_silent_key_are_forgotten(silent_s, expected):
    settings = {"hold_fields": True, "forget_s": DAY_S}
    rule = Rule(**settings)
    rule.wait(5 * DAY_S)
    rule.send(WARM, gap_s=silent_s / 2)
    rule.restart(**settings)
    for _ in range(2):
        rule.wait(silent_s / 4)
    assert any(key.startswith(b"fields") for key in rule.rule.store.entries) == bool(expected)
    assert rule.send(OPEN) == expected


def test_any_record_of_a_key_keeps_its_values():
    rule = Rule(hold_fields=True, forget_s=DAY_S)
    rule.send(WARM, *[{"battery": 80}] * 5, gap_s=DAY_S / 2)
    assert rule.send(OPEN) == ["firing"]


def test_the_setting_reaches_the_rule(tmp_path):
    rules = "{r: {topic: readings, when: a * b > 1, hold_fields: true}}"
    text = f"platform: plant\ntopics: {{readings: {{}}}}\nalerts: {{rules: {rules}}}\n"
    assert loaded_from(tmp_path, text).spec.units["main/alert-r"].stage.rule.hold_fields
