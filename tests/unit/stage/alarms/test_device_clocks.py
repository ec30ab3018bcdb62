"""A wrong clock suppresses no alarm, and is reported until it is right. Old records still change nothing."""

import json
import time
from datetime import UTC

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.specs import StageSpec, StateSpec
from headworks.records.event_order import IMPORTED_HEADER, ORDER_HEADER
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.key_intervals import IRREGULAR_S_MAX
from headworks.stage.alarms.late_runs import CHANGES_MAX, GRACE_S
from headworks.stage.assemble import transform_of
from headworks.stage.signals.device_time import KeyOrder
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Sql
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.log.record_batch import Record

GRACE = int(GRACE_S) + 1


class Device:
    """Sends its time in the payload, through a collecting stage to a rule. All clocks are simulated."""

    def __init__(self, monkeypatch, collector, **settings):
        self.now = float(int(time.time()))
        monkeypatch.setattr(time, "time", lambda: self.now)
        self.collector, self.spec = collector, RuleSpec("rule", when="c > 90", **settings)
        self.rule, self.states = AlertRule(self.spec, "readings"), []

    def collect(self, value, clock, headers=()):
        message = Record(b"pump", json.dumps({"c": value, "ts": clock}).encode(), headers, int(self.now * 1000))
        return self.collector.apply("raw", 0, [message]).records

    def send(self, value, offset_s=0):
        records = self.collect(value, self.now + offset_s)
        self.deliver(records)
        return records

    def report(self, *gaps_s):
        """Send healthy readings with these gaps."""
        self.send(20)
        for gap_s in gaps_s:
            self.wait(gap_s)
            self.send(20)

    def deliver(self, records):
        self._note(self.rule.apply("readings", 0, records).records)

    def wait(self, seconds):
        for _ in range(seconds):
            self.now += 1
            self.rule.timers.now += 1
            self._note(self.rule.check_timers(self.rule.timers.now, self.rule.timers.heard_s))
            self.rule.store.commit()

    def restart(self):
        store, self.rule = self.rule.store, AlertRule(self.spec, "readings")
        self.rule.store = store
        self.rule.restore()

    def _note(self, transitions):
        self.states += [json.loads(record.value)["state"] for record in transitions]


def with_fields(time_field="ts"):
    return Interpreted({"time": time_field, "c": "c"}, UTC, Sql("select * from records"))


@pytest.fixture(params=["fields", "sql"])
def device(request, monkeypatch):
    collector = with_fields() if request.param == "fields" else Sql("select c, ts as time from records")
    return lambda **settings: Device(monkeypatch, collector, **settings)


@pytest.mark.parametrize(("before_s", "after_s"), [(0, -600), (0, -20 * 86400), (50, 0), (240, 0), (-600, -4200)])
@pytest.mark.parametrize("for_s", [0, 60])
def test_a_latched_fault_fires_after_the_clock_was_set_back(device, before_s, after_s, for_s):
    pump = device(for_s=for_s)
    pump.send(20, before_s)
    pump.wait(5)
    pump.send(95, after_s)
    pump.wait(20)
    pump.restart()
    if for_s:
        pump.wait(30)
        assert pump.states == []
    pump.wait(20)
    assert pump.states == ["firing"]
    pump.send(20, after_s)
    assert pump.states == ["firing", "resolved"]


def test_a_violation_that_began_with_a_fast_clock_blinds_no_later_record(device):
    pump = device()
    pump.send(95, 240)
    pump.wait(5)
    pump.send(96)
    pump.wait(200)
    pump.send(20)
    pump.send(95)
    assert pump.states == ["firing", "resolved", "firing"]


def test_a_brief_violation_just_after_a_step_is_not_lost(device):
    pump = device()
    pump.send(20)
    for value in (20, 95, 20):
        pump.wait(2)
        pump.send(value, -600)
    pump.wait(GRACE)
    assert pump.states == ["firing", "resolved"]


def test_only_a_series_of_late_records_ends_an_alarm(device):
    pump = device()
    pump.send(95)
    pump.send(20, -600)
    pump.wait(100)
    assert (pump.states, pump.rule.warning) == (["firing"], "")
    pump.send(20, -600)
    pump.wait(1)
    assert (pump.states, pump.rule.warning) == (["firing", "resolved"], "the clock of 'pump' is 10 min behind")
    pump.send(20)
    assert not pump.rule.warning


@pytest.mark.parametrize("frozen_s", [0, -600])
def test_a_frozen_clock_fires_and_resolves(device, frozen_s):
    pump = device(for_s=60)
    pump.send(20)
    clock = pump.now + frozen_s
    for value in [95] * 8 + [20]:
        pump.deliver(pump.collect(value, clock))
        pump.wait(10)
    assert pump.states == ["firing", "resolved"]


@pytest.mark.parametrize(("lasts_s", "states"), [(50, []), (70, ["firing", "resolved"])])
def test_the_backlog_of_a_frozen_clock_is_timed_by_arrival(monkeypatch, lasts_s, states):
    pump = Device(monkeypatch, with_fields(), for_s=60)
    backlog = pump.collect(95, clock := pump.now)
    pump.now += lasts_s
    pump.deliver(backlog + pump.collect(20, clock))
    assert pump.states == states


@pytest.mark.parametrize(("for_s", "interval_s"), [(0, 20), (300, 120)])
def test_a_delayed_sample_between_current_ones_does_not_fire(device, for_s, interval_s):
    pump = device(for_s=for_s)
    pump.send(20)
    pump.send(95, -600)
    for _ in range(5):
        pump.wait(interval_s)
        pump.send(20)
    assert (pump.states, pump.rule.warning) == ([], "")
    assert not pump.rule.has_subjects()


@pytest.mark.parametrize(
    ("gaps_s", "interval_s"),
    [([60], 60), ([600], 600), ([3600, 3620], 3600), ([3600, 7200], 3600), ([7200, 3600], 3600), ([300, 40], 260)],
)
def test_one_late_record_of_a_device_that_keeps_its_interval_does_not_fire(device, gaps_s, interval_s):
    pump = device()
    pump.report(*gaps_s)
    pump.wait(5)
    pump.send(95, -240)
    pump.wait(20)
    pump.restart()
    pump.wait(interval_s - 25)
    pump.send(20)
    pump.wait(2 * interval_s)
    assert (pump.states, pump.rule.warning) == ([], "")


def test_a_batch_teaches_the_interval(device):
    pump = device()
    pump.deliver([record for age_s in (180, 120, 60, 0) for record in pump.collect(20, pump.now - age_s)])
    pump.send(95, -240)
    pump.wait(60)
    assert pump.states == []
    pump.wait(GRACE)
    assert pump.states == ["firing"]


@pytest.mark.parametrize(
    ("gaps_s", "silent_s", "limit_s"),
    [
        ([3600, 3600], 3600, 75),  # in place of a periodic record
        ([3600, 3600], 3000, 675),  # between two, which then cease
        ([5000, 7000], 0, 1.02 * IRREGULAR_S_MAX),  # it reports only changes
        ([600] + [10] * 70, 0, GRACE),  # an outage does not slow it down for long
    ],
)
def test_a_device_that_reports_rarely_fires_after_its_clock_was_set_back(device, gaps_s, silent_s, limit_s):
    pump = device()
    pump.report(*gaps_s)
    pump.wait(silent_s)
    pump.send(95, -86400)
    pump.wait(int(limit_s) + 1)
    assert pump.states == ["firing"] and "behind" in pump.rule.warning


def test_a_series_of_late_records_does_not_wait_for_the_interval(device):
    pump = device()
    pump.report(600, 600)
    for _ in range(4):
        pump.wait(10)
        pump.send(95, -3600)
    pump.wait(1)
    assert pump.states == ["firing"]


@pytest.mark.parametrize(("for_s", "states"), [(0, ["firing", "resolved"]), (60, ["firing", "resolved"]), (500, [])])
def test_a_violation_is_kept_if_its_slow_clock_catches_up_within_the_interval(device, for_s, states):
    pump = device(for_s=for_s)
    pump.report(600, 600)
    pump.wait(180)
    pump.send(95, -300)
    pump.wait(420)
    pump.send(20, -300)
    assert (pump.states, pump.rule.warning) == (states, "the clock of 'pump' is 5 min behind")


@pytest.mark.parametrize(("old", "current"), [(95, 20), (20, 95)])
def test_imported_rows_change_no_alarm(device, old, current):
    pump = device()
    pump.send(current)
    pump.states.clear()
    for _ in range(3):
        pump.deliver(pump.collect(old, pump.now - 2 * 86400, ((IMPORTED_HEADER, b"csv"),)))
        pump.wait(GRACE)
    assert (pump.states, pump.rule.warning) == ([], "")


@pytest.mark.parametrize("hours", [(-50, -49, -48), (-48, -49, -50)])
@pytest.mark.parametrize("values", [(20, 20, 95), (95, 95, 95)])
def test_a_burst_of_old_rows_from_any_source_does_not_fire(device, hours, values):
    pump = device()
    pump.send(20)
    for value, hour in zip(values, hours, strict=True):
        pump.send(value, 3600 * hour)
    pump.wait(100)
    assert (pump.states, pump.rule.warning) == ([], "")


@pytest.mark.parametrize("ages_s", [(120, 60, 0), (0, 60, 120), (540, 360, 180, 0)])
def test_a_slow_clock_that_sends_its_readings_in_bursts_fires_with_the_second(device, ages_s):
    pump = device()
    pump.send(20)
    for _ in range(2):
        assert pump.states == []
        pump.wait(180)
        for age_s in ages_s:
            pump.send(95, -3600 - age_s)
    pump.wait(1)
    assert pump.states == ["firing"]


@pytest.mark.parametrize(("old", "current"), [(95, 20), (20, 95)])
def test_a_long_replay_changes_no_alarm(device, old, current):
    pump, history = device(), []
    for value in [old] * 100 + [current]:
        history += pump.send(value)
        pump.wait(10)
    pump.states.clear()
    for record in history:
        pump.deliver([record])
        pump.wait(1)
    pump.wait(100)
    assert pump.states == []


@pytest.mark.parametrize("is_redriven", [True, False])
def test_a_single_redriven_or_replayed_record_does_not_fire(monkeypatch, is_redriven):
    pump = Device(monkeypatch, with_fields())
    (old,) = pump.collect(95, pump.now)
    pump.wait(10 if is_redriven else 400)
    pump.send(20)
    pump.deliver([old._replace(headers=((REDRIVEN, b"1"),)) if is_redriven else old])
    pump.wait(100)
    assert pump.states == []


def test_held_verdicts_are_bounded(device):
    pump = device()
    pump.send(20)
    for number in range(101):
        pump.send(20 if number % 2 else 95, -600)
    pump.wait(GRACE)
    assert len(pump.states) <= CHANGES_MAX and pump.states[-1] == "firing"


@pytest.mark.parametrize(
    ("offsets_s", "warning"),
    [
        ([-600] * 4, "the clock of 'pump' is 10 min behind"),
        ([120], "the clock of 'pump' is 2 min ahead"),
        ([-600, -610, -620, -630], "the clock of 'pump' has stopped at 20"),
        ([7200] * 2, "so the arrival time is used; the clock of 'pump' is 2 h ahead"),
        ([-50, 50, -50], ""),
        ([-600], ""),
        ([-600, -610], ""),  # a repeated message
        ([-3000, -2000, -1000, -100], ""),  # a backlog
    ],
)
def test_an_offset_is_reported_until_the_clock_is_right(monkeypatch, offsets_s, warning):
    pump = Device(monkeypatch, with_fields())
    for offset_s in offsets_s:
        (record,) = pump.send(20, offset_s)
        assert record.timestamp_ms == (pump.now + offset_s * (offset_s < 300)) * 1000
        pump.wait(10)
    assert warning in pump.collector.warning and bool(warning) == bool(pump.collector.warning)
    pump.send(20)
    assert "the clock of" not in pump.collector.warning
    assert bool(pump.collector.warning) == ("arrival time" in warning), "a replaced time stays reported"


def test_age_declares_that_old_times_are_normal(monkeypatch):
    pump = Device(monkeypatch, with_fields("ts age=1d"))
    for _ in range(4):
        pump.send(20, -900)
        pump.wait(10)
    assert not pump.collector.warning


@pytest.mark.parametrize(
    ("times_s", "order_s"),
    [
        ([0, 99, 199, 301], [0, 99, 199, 301]),  # correct
        ([0, -500, -400, 300], [0, 100, 200, 300]),  # slow, then corrected
        ([0, 0, 0, 0], [0, 100, 200, 300]),  # frozen
        ([0, 340, 200, 300], [0, 100, 200, 300]),  # fast, then corrected
        ([0, 10, 20, 300], [0, 10, 20, 300]),  # a backlog
    ],
)
def test_the_records_of_an_ordered_source_get_ascending_times(times_s, order_s):
    order, start_s = KeyOrder(), 1_800_000_000
    times_ms = [order.advance((start_s + at) * 1000, (start_s + 100 * n) * 1000, 2.0) for n, at in enumerate(times_s)]
    assert [time_ms / 1000 - start_s for time_ms in times_ms] == order_s


@pytest.mark.parametrize(
    ("settings", "results"),
    [
        ({"sql": "select counter_delta(n) as n from records"}, [None, 1, 1]),
        (
            {
                "sql": "select n - previous.n as n from records",
                "state": StateSpec(late="skip"),
            },
            [None, 1, 1],
        ),
    ],
)
def test_stages_with_state_follow_the_order_of_the_source(settings, results):
    now_ms = int(time.time() * 1000)
    records = [Record(b"pump", b'{"n": 0}', (), now_ms)]
    records += [
        Record(b"pump", b'{"n": %d}' % n, ((ORDER_HEADER, b"%d" % (now_ms + n)),), now_ms - 600_000 + n) for n in (1, 2)
    ]
    outputs = transform_of(StageSpec("raw", ("out",), **settings), "").apply("raw", 0, records).records
    assert [json.loads(record.value)["n"] for record in outputs] == results
    assert dict(outputs[-1].headers)[ORDER_HEADER] == b"%d" % (now_ms + 2)
