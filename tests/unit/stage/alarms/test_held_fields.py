"""Rules on fields that a device sends in separate records."""

import json
import random
import time

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.current_values import KnownDevice, RuleStart
from headworks.model.signals.validity import ON_CHANGE
from headworks.records.doubtful_readings import PARTIAL
from headworks.records.event_order import RETAINED
from headworks.records.frames import Frame
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import CurrentValue, CurrentValues, TopicTail, current_values
from headworks.stage.alarms.device_history import DeviceHistory
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.streams.log.record_batch import Record
from support.config import loaded_from
from support.plant_model.live import TOPIC, Topic
from support.spans import sampled, source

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


def states_of(transitions):
    return [json.loads(record.value)["state"] for record in transitions]


with_and_without_fields = pytest.mark.parametrize("has_fields", [False, True])


@with_and_without_fields
@pytest.mark.parametrize("path", ["single", "batch", "skip"])
@pytest.mark.parametrize("usual", [WARM | CLOSED, WARM], ids=["all fields", "one field"])
def test_a_device_that_repeats_its_fields_has_no_state_until_it_sends_others(has_fields, path, usual):
    rule = Rule(has_fields=has_fields)
    rule.send(dict.fromkeys(usual, 1))
    records = [rule.record(usual)] * 4
    if path == "skip":
        assert rule.rule.skip(Frame(records), KeyPatterns())
    else:
        assert not any(map(rule.apply, [records] if path == "batch" else [[record] for record in records]))
    assert not any(key.startswith(b"fields") for key in rule.rule.store.entries)
    assert rule.rule.skip(Frame([rule.record(OPEN)] * 4), KeyPatterns()) is None
    assert rule.send(OPEN) == ["firing"]


@with_and_without_fields
@pytest.mark.parametrize("seed", range(20))
def test_batches_and_skips_raise_the_same_alarms_as_single_records(has_fields, seed):
    chance, single, batched = random.Random(seed), Rule(has_fields=has_fields), Rule(has_fields=has_fields)
    values = [NORMAL] * 8 + [WARM | CLOSED] * 4 + [OPEN, CLOSED, WARM, COLD, {"kwh": 1}, {"quality": "bad"}]
    for _ in range(30):
        choices = chance.sample(values, 2)
        records = [single.record(chance.choice(choices), key=chance.choice("abc")) for _ in range(5)]
        states = [] if batched.rule.skip(Frame(records), KeyPatterns()) else batched.apply(records)
        assert states == [state for record in records for state in single.apply([record])]
        assert single.wait(1) == batched.wait(1)


def test_a_new_rule_combines_the_current_values():
    rule = Rule("volts * amps > 2000")
    assert rule.judge(rule.record({"volts": 230}, age_s=DAY_S), rule.record({"amps": 10}, age_s=DAY_S)) == ["firing"]


def test_a_limit_from_another_record_causes_no_warning():
    rule = Rule("celsius > high")
    assert rule.apply([rule.record(value) for value in (COLD, {"high": 8}, COLD, WARM)]) == ["firing"]
    rule.wait(60)
    assert not rule.rule.warning


@pytest.mark.parametrize("when", ["error is not null or celsius > 8", "coalesce(error, 0) > 0 or celsius > 8"])
def test_a_field_whose_absence_has_a_meaning_is_not_held(when):
    assert Rule(when).send(COLD | {"error": 5}, COLD) == ["firing", "resolved"]


def test_the_last_complete_record_is_recalled_after_a_restart():
    rule = Rule()
    rule.apply([last := rule.record(WARM | CLOSED)])
    rule.restart()
    current = CurrentValues([CurrentValue(last, KnownDevice(0, 0))])
    rule.rule.held.history = DeviceHistory(list, lambda: current)
    assert rule.rule.skip(Frame([rule.record(OPEN)]), KeyPatterns()) is None
    assert rule.send(OPEN) == ["firing"]


@pytest.mark.parametrize(
    ("spans", "timing", "expected"),
    [
        ([(0, 50)], ON_CHANGE, ["firing"]),
        ([(0, 20), (40, 200)], ON_CHANGE, []),
        ([(0, 20), (40, 200, "values")], ON_CHANGE, ["firing"]),
        ([(0, 200)], sampled(60), ["firing"]),
        ([(0, 200)], sampled(30), []),
    ],
    ids=["old news", "outage", "queued", "on time", "overdue"],
)
def test_a_value_is_held_only_while_it_is_valid(spans, timing, expected):
    rule = Rule()
    spans_ms = [((START_S + start) * 1000, (START_S + end) * 1000, *rest) for start, end, *rest in spans]
    rule.rule.held.history = DeviceHistory(lambda: [source(*spans_ms, timing=timing, is_open=True)], lambda: None)
    assert rule.send(OPEN, {"celsius": 12}, gap_s=100) == expected


@pytest.mark.parametrize("key", [None, b"gateway"])
@pytest.mark.parametrize("origin", ["devices", "topic", "recent"])
def test_a_new_rule_with_by_judges_the_latest_record_of_each_subject(key, origin):
    readings = [{"room": 1, "celsius": 12}, {"room": 2, "celsius": 12}, {"room": 3, "celsius": 12}]
    readings += [{"room": 2, "celsius": 4}, {"room": 4, "celsius": None, "quality": "bad"}]
    topic, now_ms = Topic(), round(time.time() * 1000)
    topic.records = [Record(key, json.dumps(value).encode(), (), now_ms, at) for at, value in enumerate(readings)]
    rule = Rule("celsius > 8", by="room").rule
    transitions = rule.judge_current(current_values(RuleStart(origin), TopicTail("room"), topic, TOPIC))
    assert [record.key for record in transitions] == [b"1", b"3"]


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
    rule = Rule(has_fields=has_fields)
    assert (rule.apply(list(map(rule.record, values))) if in_one_batch else rule.send(*values)) == expected


def test_a_value_holds_for_days_and_across_a_restart_but_only_for_its_device():
    settings = {"by": "room", "message": "{celsius} in {name}"}
    rule = Rule(**settings)
    rule.send(CLOSED | {"room": 1}, WARM | {"room": 1, "name": "dairy"}, gap_s=3 * DAY_S)
    rule.restart(**settings)
    assert rule.send(OPEN | {"room": 2}, OPEN | {"room": 1}) == ["firing"]
    assert rule.rule.alarms.listed[0].text == "1: 9.5 in dairy"


def test_a_new_rule_combines_old_current_values_with_its_backlog():
    rule = Rule()
    old = rule.record(WARM | CLOSED, age_s=3 * DAY_S)
    assert rule.send(CLOSED, OPEN) == []
    assert rule.judge(old) == ["firing"]
    assert rule.send(CLOSED, OPEN) == ["resolved", "firing"]


def test_late_and_retained_records_replace_no_value():
    rule = Rule()
    rule.send(NORMAL)
    assert rule.send(WARM, age_s=100) + rule.send(WARM, headers=(RETAINED,)) + rule.send(OPEN) == []


def test_held_values_follow_a_clock_that_was_set_back():
    rule = Rule()
    rule.send(NORMAL)
    assert rule.send(WARM, *[OPEN] * 5, age_s=3600, gap_s=10) == ["firing"]
    assert rule.send(COLD, CLOSED, OPEN, age_s=3600) == ["resolved"]


def test_values_are_deleted_with_their_device_or_their_field():
    rule = Rule()
    rule.send(WARM)
    rule.rule.retire({"a": 2e10})
    assert rule.send(OPEN) == []
    rule.restart("celsius > 8")
    rule.restart()
    assert rule.send(WARM) == []


@pytest.mark.parametrize(("silent_s", "expected"), [(DAY_S - 10, ["firing"]), (DAY_S, [])])
def test_the_values_of_a_silent_key_are_forgotten(silent_s, expected):
    settings = {"forget_s": DAY_S}
    rule = Rule(**settings)
    rule.wait(5 * DAY_S)
    rule.apply([rule.record(CLOSED)])
    rule.send(WARM, gap_s=silent_s / 2)
    rule.restart(**settings)
    for _ in range(2):
        rule.wait(silent_s / 4)
    assert any(key.startswith(b"fields") for key in rule.rule.store.entries) == bool(expected)
    assert rule.send(OPEN) == expected


def test_any_record_of_a_key_keeps_its_values():
    rule = Rule(forget_s=DAY_S)
    rule.send(CLOSED, WARM, *[{"battery": 80}] * 5, gap_s=DAY_S / 2)
    assert rule.send(OPEN) == ["firing"]


def test_hold_fields_is_accepted_and_has_no_effect(tmp_path):
    def rule_with(setting):
        rules = f"{{r: {{topic: readings, when: a * b > 1, {setting}}}}}"
        text = f"platform: plant\ntopics: {{readings: {{}}}}\nalerts: {{rules: {rules}}}\n"
        return loaded_from(tmp_path, text).spec.units["main/alert-r"]

    assert rule_with("hold_fields: true") == rule_with("")


@pytest.mark.parametrize(("collected_until_s", "expected"), [(5, []), (35, ["firing", "resolved"])])
def test_an_outage_does_not_complete_the_duration_of_a_violation_that_has_ended(collected_until_s, expected):
    rule = Rule("celsius > 8", for_s=30)
    spans = [(1000 * (START_S + start), 1000 * (START_S + end)) for start, end in ((-9, collected_until_s), (39, 50))]
    rule.rule.held.history = DeviceHistory(lambda: [source(*spans)], lambda: None)
    assert rule.apply([rule.record(WARM), rule.record(WARM, age_s=-4), rule.record(COLD, age_s=-40)]) == expected
