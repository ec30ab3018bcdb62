"""Thresholds and silence, in simulated time."""

import json
import time

import pytest

from headworks.model.alarms.rules import ALARMS_MAX, RuleSpec
from headworks.records.doubtful_readings import poll_headers
from headworks.records.truncation import truncate_marker
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record

PUMPS = [f"pump-{number}" for number in range(20)]


class Watch:
    def __init__(self, **settings):
        self.spec, self.records = RuleSpec("rule", **settings), []
        self.rule = AlertRule(self.spec, "readings")

    def send(self, key, at=None, **fields):
        time_ms = int(1000 * (self.rule.timers.now if at is None else at))
        result = self.rule.apply("readings", 0, [Record(key.encode(), json.dumps(fields).encode(), (), time_ms)])
        assert not result.failed
        self.records += result.records

    def wait(self, seconds, senders=()):
        """Each sender reports every 20 seconds."""
        for _ in range(seconds):
            timers = self.rule.timers
            timers.now += 1
            if (pump := PUMPS[int(timers.now) % 20]) in senders:
                self.send(pump)
            self.records += self.rule.check_timers(timers.now, timers.heard_s)
            self.rule.store.commit()

    def restart(self):
        store, self.rule = self.rule.store, AlertRule(self.spec, "readings")
        self.rule.store = store
        self.rule.restore()

    def transitions(self):
        values, self.records = [json.loads(record.value) for record in self.records], []
        return [(value["state"], value["subject"]) for value in values]

    def listed(self):
        return [alarm.key for alarm in self.rule.alarms.listed]


def test_a_rule_honours_duration_and_hysteresis():
    watch = Watch(when="c > 90", until="c < 85", for_s=60)
    for value in (95, 88, 95):
        watch.send("a", c=value)
        watch.wait(50)
    assert watch.transitions() == []
    watch.restart()
    watch.wait(15)
    assert watch.transitions() == [("firing", "a")]
    for value in (88, None, "n/a", 99):
        watch.send("a", c=value)
        watch.wait(20)
    assert (watch.transitions(), watch.listed()) == ([], ["a"])
    watch.send("a", c=84)
    watch.wait(1)
    assert (watch.transitions(), watch.listed()) == ([("resolved", "a")], [])
    assert b":a" not in watch.rule.store.entries


def test_a_violation_within_a_backlog_is_listed():
    watch = Watch(when="c > 90", for_s=60, by="device")
    for at, device, value in ((0, 1, 95), (0, 2, 95), (60, 2, 20), (61, 1, 20)):
        watch.send("gateway", at, device=device, c=value)
    watch.wait(10)
    assert (watch.transitions(), watch.listed()) == ([("firing", "1"), ("resolved", "1")], ["1"])
    watch.wait(10)
    assert watch.listed() == []


def test_one_silent_device_of_twenty_is_detected():
    watch = Watch(silent_s=100, forget_s=500)
    watch.wait(200, PUMPS)
    for _ in range(4):
        watch.wait(35, PUMPS[1:])
        watch.restart()
    assert watch.transitions() == [("firing", "pump-0")]
    watch.wait(40, PUMPS)
    assert watch.transitions() == [("resolved", "pump-0")]
    watch.wait(600, PUMPS[1:])
    assert (watch.transitions(), watch.listed()) == ([("firing", "pump-0"), ("resolved", "pump-0")], [])


@pytest.mark.parametrize(("silent_s", "outage_s"), [(100, 95), (100, 130), (100, 1007), (25, 205)])
def test_an_outage_is_at_most_one_alarm(silent_s, outage_s):
    watch = Watch(silent_s=silent_s)
    watch.wait(60, PUMPS)
    watch.wait(outage_s)
    watch.restart()
    watch.wait(150, PUMPS[1:])
    outage = [("firing", None), ("resolved", None)] if outage_s > silent_s else []
    assert watch.transitions() == [*outage, ("firing", "pump-0")]


def test_a_topic_that_never_has_a_matching_record_is_silent():
    watch = Watch(silent_s=10, key="valve-*")
    watch.wait(15, PUMPS)
    assert watch.transitions() == [("firing", None)]


def test_the_list_is_bounded_and_a_tombstone_retires_a_key():
    watch = Watch(when="c", by="key")
    for number in range(50):
        watch.send(f"\x1b{number}", c=True)
    watch.rule.apply("readings", 0, [Record(b"\x1b0", None)])
    watch.wait(1)
    assert (watch.listed()[0], len(watch.listed()), watch.rule.alarms.more) == ("\\x1b1", ALARMS_MAX, 49 - ALARMS_MAX)


@pytest.mark.parametrize(
    ("violation_s", "recovery_s", "resolves"),
    [(-10, -3000, False), (-10, -5, True), (86400, 0, True), (-10, None, True)],
)
def test_a_late_record_does_not_resolve_an_alarm_unless_a_clock_is_wrong(violation_s, recovery_s, resolves):
    watch, now = Watch(when="c > 90"), time.time()
    watch.send("a", at=now + violation_s, c=95)
    watch.send("a", at=5 if recovery_s is None else now + recovery_s, c=20)
    assert watch.transitions() == [("firing", "a"), *[("resolved", "a")] * resolves]


def test_a_truncation_resolves_the_alarms_of_all_rows():
    watch = Watch(when="c > 90", key="pump-*")
    watch.send("pump-1", c=95)
    watch.records += watch.rule.apply("readings", 0, [truncate_marker(["id"], 1, 1)]).records
    assert watch.transitions() == [("firing", "pump-1"), ("resolved", "pump-1")]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_late_violation_between_normal_samples_does_not_fire(restarts):
    watch, now = Watch(when="c > 90", for_s=300), time.time()
    watch.send("a", at=now - 10, c=20)
    watch.wait(1)
    if restarts:
        watch.restart()
    watch.send("a", at=now - 600, c=95)
    watch.send("a", at=now, c=20)
    assert watch.transitions() == []


def test_a_record_without_the_field_makes_no_other_late():
    watch = Watch(when="c > 90")
    watch.send("a", at=20, other=1)
    watch.send("a", at=10, c=95)
    assert watch.transitions() == [("firing", "a")]


def test_a_rule_classifies_filtered_late_and_failed_records():
    samples = [(b"a", b'{"c":1}', 9), (b"b", b'{"c":1}', 9), (b"a", b'{"c":99}', 8), (b"a", b"text", 9)]
    result = Watch(when="c > 90", key="a").rule.apply("", 0, [Record(key, data, (), at) for key, data, at in samples])
    assert (result.records, result.outcomes, list(result.failed)) == ([], {"filtered": [1], "late": [2]}, [3])


def test_the_timestamps_of_healthy_keys_are_bounded(monkeypatch):
    for module in ("alert_rule", "key_times"):
        monkeypatch.setattr(f"headworks.stage.alarms.{module}.TIMED_KEYS_MAX", 5)
    watch = Watch(when="c > 90")
    for number in range(100):
        watch.send(str(number) * 500, c=1)
    watch.wait(1)
    assert watch.rule.store.size_bytes < 600


@pytest.mark.parametrize(("key", "at_once"), [("plant/pump-1", True), ("valve-1", False)])
def test_a_key_pattern_is_reported_until_its_first_match(key, at_once):
    watch = Watch(when="c > 90", key="pump-*")
    watch.send(key, c=95)
    assert bool(watch.rule.warning) == at_once
    watch.wait(60)
    watch.send(key, c=95)
    assert watch.rule.warning == f"no key so far matches `pump-*`; the topic has keys such as `{key}`"
    watch.send("pump-1", c=1)
    assert not watch.rule.warning
    watch.restart()
    watch.send(key, c=95)
    assert not watch.rule.warning


def test_a_misspelt_nested_field_is_reported():
    watch = Watch(when="probe ->> 'celcius' > 90")
    watch.send("a", probe={"celsius": 95})
    assert watch.rule.warning == "no record so far has the field `probe.celcius`"


@pytest.mark.parametrize("settings", [{"when": "c > 90"}, {"when": "c > 90", "for_s": 5}, {"silent_s": 30}])
@pytest.mark.parametrize(("is_current", "clock_error_s"), [(False, 0), (True, -3600), (True, 3600)])
def test_a_retirement_spares_a_device_that_has_reported_since(settings, is_current, clock_error_s):
    watch = Watch(**settings)
    watch.rule.is_current = is_current
    for key in ("gone", "back"):
        watch.send(key, time.time() + clock_error_s, c=95)
    retired_at = time.time()
    watch.send("back", retired_at + clock_error_s + 1, c=99)
    watch.wait(1)
    watch.rule.retire({"gone": retired_at, "back": retired_at})
    watch.wait(100, PUMPS)
    assert watch.listed() == ["back"]


@pytest.mark.parametrize("when", ["c > 90", "c > 90 or c is null", "c > 90 or quality = 'bad'", "c > 90 and d > 0"])
@pytest.mark.parametrize("polls", [1, 5])
def test_failed_polls_neither_undo_a_retirement_nor_end_it(when, polls):
    watch = Watch(when=when)
    watch.rule.is_current = True

    def fail():
        headers = poll_headers("bad", ["c", "d"])
        record = Record(b"a", b'{"c":null,"d":null,"quality":"bad"}', headers, int(1000 * watch.rule.timers.now))
        watch.records += watch.rule.apply("readings", 0, [record] * polls).records
        watch.wait(1)

    watch.send("a", c=95, d=1)
    fail()
    retired_at = time.time()
    fail()
    watch.records += watch.rule.retire({"a": retired_at})
    fail()
    watch.restart()
    fail()
    assert (watch.transitions(), watch.listed()) == ([("firing", "a"), ("resolved", "a")], [])
    watch.send("a", c=95, d=1)
    assert (watch.transitions(), watch.rule.timers.retired) == ([("firing", "a")], [])


def test_a_restarted_rule_retires_by_timestamps():
    watch, now = Watch(when="c > 90"), time.time()
    for key, at in (("gone", now - 20), ("back", now - 5), ("ahead", now + 3600)):
        watch.send(key, at, c=95)
    watch.restart()
    watch.rule.retire({"gone": now - 10, "back": now - 10, "ahead": time.time()})
    watch.wait(1)
    assert watch.listed() == ["back"]


def test_a_placeholder_is_reported_until_a_record_has_its_field():
    watch = Watch(when="c > 90", message="{key} {c} {hall}")
    watch.send("a", c=95)
    assert "uses `hall`, which" in watch.rule.warning
    watch.send("b", c=95, hall=1)
    watch.send("c", c=95)
    assert not watch.rule.warning


@pytest.mark.parametrize(
    ("change", "is_rewound", "kept", "dropped"),
    [({"key": "a*"}, False, ["a"], ["b"]), ({"by": "c"}, False, [], ["a", "b"]), ({}, True, [], ["a", "b"])],
)
def test_a_reset_keeps_only_the_alarms_that_still_apply(change, is_rewound, kept, dropped):
    old, new = Watch(when="c > 90"), Watch(when="c > 90", **change)
    for key in "ab":
        old.send(key, c=95)
    new.rule.store = old.rule.store
    new.rule.reset(is_rewound=is_rewound)
    new.rule.restore()
    new.wait(1)
    assert (new.listed(), new.rule.alarms.dropped) == (kept, dropped)
