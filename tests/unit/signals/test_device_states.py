"""The state and the conditions of devices, from a stage's feed to the table, in simulated time."""

import asyncio
import json
import math
import random
from collections import Counter
from datetime import UTC
from pathlib import Path
from typing import Any

import msgspec
import pytest

from headworks.foundation.redact import Redactor
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.health.conditions import Condition, ConditionRegistry, Kind
from headworks.model.signals.device_readings import BatchedUpdate, DeviceFault, SourceStatus, TopicMark
from headworks.records.doubtful_readings import with_nulls_marked
from headworks.records.event_order import RETAINED
from headworks.signals.conditions import (
    LISTED_MAX,
    device_conditions,
    silence_predecessors,
    with_devices,
    with_only_device,
)
from headworks.signals.index import label_values, natural
from headworks.signals.intervals import usual_interval_s
from headworks.signals.last_seen import LastSeen
from headworks.signals.search import Device, DeviceFilter, select, state_counts
from headworks.signals.states import SILENT_SPREAD, SILENT_TOGETHER_MIN, StageDevices
from headworks.signals.table import DeviceTable
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Unchanged
from headworks.streams.log.record_batch import Record
from headworks.values import Value
from support.config import loaded_from

STAGE = "main/in"
POLLED = SourceStatus(is_list=True, is_exhaustive=True, every_s=10)
DEAD = DeviceFault("no response", is_unreachable=True)


class Plant:
    """One stage and its system process."""

    def __init__(self, directory: Path, keys: str = "", more: str = "") -> None:
        self.directory = directory
        text = f"platform: test\ntopics: {{readings: {{device_labels: line}}}}\n{more}\n"
        text += f"stages: {{in: {{from: 'mqtt://127.0.0.1/#', to: readings, {keys}}}}}"
        self.spec = loaded_from(directory, text).spec
        self.now_s = 1000.0
        self.problem: str | None = ""
        self.start_system()
        self.start_stage()

    def start_system(self) -> None:
        self.table = DeviceTable(self.directory, lambda _: self.problem, lambda: self.now_s)
        asyncio.run(self.table.load())
        self.table.configure(self.spec)

    def start_stage(self) -> None:
        self.feed = DeviceFeed("readings", "mqtt", {}, lambda: self.now_s)
        self.confirmed = 0

    def after(self, gap_s: float, **messages: Any) -> None:
        self.now_s += gap_s
        self.feed.add([Record(key.encode(), json.dumps(value).encode()) for key, value in messages.items()])
        self.report()

    def report(self) -> None:
        encoded = msgspec.msgpack.encode(self.feed.batched_after(self.confirmed))
        self.confirmed = self.table.update(STAGE, *msgspec.msgpack.decode(encoded, type=BatchedUpdate))

    def every_minute(self, **messages: Any) -> None:
        for gap_s in (0, 60, 58, 63, 59, 60, 60, 60):
            self.after(gap_s, **messages)

    def poll(self, **faults: DeviceFault) -> None:
        self.feed.observe(msgspec.structs.replace(POLLED, faults=faults))
        self.after(1, **{f"p{n}": {"line": n % 2, "bar": 3} for n in range(3)})

    def devices(self, **chosen: Any) -> list[Device]:
        return select(self.table, DeviceFilter(**chosen), slice(None)).devices

    def states(self) -> list[str]:
        return [device.state for device in self.devices()]

    def failures(self) -> list[str]:
        return [item.id.replace(f"{STAGE}:", "") for item in device_conditions(self.table, {})]


def test_a_device_is_stale_within_three_of_its_own_intervals(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(oven=180.5)
    plant.after(125)
    assert plant.states() == ["good"] and not plant.failures()
    plant.after(30)
    assert plant.states() == ["stale"] and plant.failures() == ["device:oven"]
    plant.after(9000, oven=180.5)
    assert plant.states() == ["good"] and not plant.failures()
    assert round(plant.devices()[0].interval_s) == 60, "an outage does not change the interval"


def test_a_change_of_another_field_does_not_repair_a_failed_sensor(tmp_path):
    plant = Plant(tmp_path, "device_interval: changes")
    plant.after(1, room={"celsius": 4.5, "door": "closed", "spare": None})
    plant.after(20, room={"celsius": "ERR"})
    plant.after(20, room={"door": "open"})
    (device,) = plant.devices()
    assert (device.state, device.reason) == ("bad", "the latest reading of celsius has bad quality")
    assert plant.failures() == ["device:room"]
    plant.after(20, room={"celsius": 5.0, "door": "open"})
    plant.after(20, room={"door": "closed"})
    assert plant.states() == ["good"] and not plant.failures()


class Meter(Plant):
    """Its messages pass the rating of a live source."""

    def __init__(self, directory: Path, keys: str = "device_interval: 5s", *, is_typed: bool = False) -> None:
        super().__init__(directory, keys)
        fields = {"kw": "float", "kwh": "float", "temp": "float", "quality": "quality"}
        self.transform = Interpreted(fields, UTC, Unchanged(), reads_devices=True) if is_typed else Unchanged()

    def send(self, gap_s: float, **message: Any) -> tuple[str, list[str]]:
        self.now_s += gap_s
        records = with_nulls_marked([Record(b"m", json.dumps(message).encode())])
        self.feed.add(self.transform.apply("", 0, records).records)
        self.report()
        return self.states()[0], self.failures()


HEALTHY, FAILED = ("good", []), ("bad", ["device:m"])


@pytest.mark.parametrize("is_typed", [False, True])
@pytest.mark.parametrize("keys", ["", "device_interval: 5s", "device_interval: changes"])
@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        ({"kw": 999, "quality": "bad"}, FAILED),
        ({"kw": None}, FAILED),
        ({"kw": "E-17"}, FAILED),
        ({"kw": 12, "quality": "uncertain"}, ("bad", [])),
    ],
)
def test_a_device_is_bad_until_its_failed_field_is_valid_again(tmp_path, failure, expected, keys, is_typed):
    meter = Meter(tmp_path, keys, is_typed=is_typed)
    assert meter.send(4, kw=12, kwh=1) == meter.send(1, temp=20) == HEALTHY
    for _ in range(8):
        assert meter.send(4, kwh=2, **failure) == meter.send(1, temp=20) == expected
    assert "kw" in meter.devices()[0].reason
    assert meter.send(4, kw=12, kwh=3) == meter.send(1, temp=20) == HEALTHY


@pytest.mark.parametrize(("keys", "count", "lasts_s"), [("device_interval: 5s", 8, 10), ("", 8, 10), ("", 1, 300)])
def test_a_failed_field_stops_counting_once_it_is_overdue(tmp_path, keys, count, lasts_s):
    meter = Meter(tmp_path, keys)
    for _ in range(count):
        meter.send(5, kw=999, quality="bad")
    assert [meter.send(5, temp=20) for _ in range(70)] == [FAILED] * (lasts_s // 5) + [HEALTHY] * (70 - lasts_s // 5)


def test_a_failed_field_still_counts_after_a_restart(tmp_path):
    meter = Meter(tmp_path)
    for _ in range(8):
        meter.send(5, kw=999, quality="bad")
    meter.now_s += 600
    meter.start_stage()
    assert [meter.send(5, temp=20) for _ in range(3)] == [FAILED, FAILED, HEALTHY]


def test_a_failed_field_counts_between_its_rare_messages(tmp_path):
    meter = Meter(tmp_path)
    for _ in range(8):
        states = [meter.send(0, kw=999, quality="bad"), *(meter.send(5, temp=20) for _ in range(12))]
        assert states == [FAILED] * 13


@pytest.mark.parametrize("keys", ["device_interval: 5s", "device_interval: changes"])
def test_the_other_fields_of_a_last_will_end_with_the_next_message(tmp_path, keys):
    meter = Meter(tmp_path, keys)
    meter.send(5, kw=12)
    assert meter.send(5, quality="bad", status="lost", online=False, ts=17) == FAILED
    assert meter.send(5, kw=12) == HEALTHY


def test_a_bad_message_leaves_the_current_values_of_other_fields(tmp_path):
    meter = Meter(tmp_path, is_typed=True)
    meter.send(4, kw=12)
    meter.send(1, temp=-99, quality="bad")
    readings = [(item.field, item.value, item.state) for item in meter.devices()[0].readings]
    assert readings == [("kw", 12, "good"), ("temp", -99, "bad")]


@pytest.mark.parametrize("clock_rate", [1, 0, 60], ids=["correct", "frozen", "racing"])
def test_an_interval_is_learned_whatever_the_commit_period_and_the_clock(tmp_path: Path, clock_rate: int) -> None:
    plant, commit_s = Plant(tmp_path), 1.6 if clock_rate == 1 else 1.0
    for sent_s in range(1000, 1060, 2):
        plant.now_s = math.ceil(sent_s / commit_s) * commit_s
        plant.feed.add([Record(b"oven", b"180.5", (), clock_rate * sent_s * 1000)])
        plant.report()
    assert plant.devices()[0].interval_s == 2


@pytest.mark.parametrize("restarts", [False, True])
def test_a_proven_interval_survives_uneven_arrivals(tmp_path: Path, restarts: bool) -> None:
    plant = Plant(tmp_path)
    for number in range(20):
        plant.after(2, oven=180 + number)
    if restarts:
        plant.start_stage()
    for gap_s in (13, 0.1, 3.6, 0.4, 2, 13, 0.5, 3.5, 0.5) * 3:
        plant.after(gap_s, oven=180 + gap_s)
    plant.after(6)
    assert plant.states() == ["stale"] and plant.failures() == ["device:oven"]


def test_a_proven_interval_ends_when_the_device_is_repeatedly_slower(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    for gap_s in (*[10] * 20, 100, 700, 40, 300):
        plant.after(gap_s, oven=180)
    plant.after(1000)
    assert plant.states() == ["good"]
    plant.every_minute(oven=180)
    assert round(plant.devices()[0].interval_s) == 60


@pytest.mark.parametrize(
    ("gaps_s", "peer", "state"),
    [
        ((2, 2, 2), "other", "stale"),
        ((7, 60, 60, 60), "other", "stale"),
        ((60,), "celsius", "stale"),
        ((60,), "other", "good"),
        ((20,), "celsius", "good"),
        ((), "celsius", "good"),
        ((300, 7, 60), "celsius", "good"),
    ],
    ids=["even", "retained", "like a peer", "other fields", "other gap", "one message", "irregular"],
)
def test_first_gaps_give_a_provisional_interval(tmp_path: Path, gaps_s: tuple[int, ...], peer: str, state: str) -> None:
    plant = Plant(tmp_path)
    for number, gap_s in enumerate((0, *gaps_s)):
        plant.after(gap_s, new={"celsius": 180 + number})
    plant.every_minute(peer={peer: 180})
    assert plant.states() == [state, "good"]
    assert plant.failures() == (["device:new"] if state == "stale" else [])


@pytest.mark.parametrize("poll_s", [1, 3600])
def test_a_device_in_two_successive_polls_has_their_interval(tmp_path: Path, poll_s: int) -> None:
    plant = Plant(tmp_path)
    plant.feed.observe(SourceStatus(poll_s=poll_s))
    plant.after(poll_s, tank={"level": 1.5}, order1={"count": 1})
    plant.after(poll_s, tank={"level": 1.5}, order2={"count": 1})
    stage = plant.table.stages[STAGE]
    assert (stage.timing("tank").kind, stage.timing("tank").interval_s) == ("sampled", poll_s)
    plant.after(3 * poll_s + 3, order3={"count": 1})
    assert plant.failures() == ["device:tank"]


@pytest.mark.parametrize("gaps_before", [3, 5], ids=["provisional", "learned"])
@pytest.mark.parametrize("gaps_after", [0, 1, 2])
def test_an_interval_survives_a_restart_and_a_late_return(tmp_path: Path, gaps_before: int, gaps_after: int) -> None:
    plant = Plant(tmp_path)
    for _ in range(1 + gaps_before):
        plant.after(60, oven=180)
    plant.start_stage()
    plant.after(3600)
    for _ in range(1 + gaps_after):
        plant.after(60, oven=180)
    plant.after(160)
    assert plant.states() == ["stale"] and plant.failures() == ["device:oven"]


def test_an_irregular_signal_gets_no_provisional_interval_after_a_restart(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    for gap_s in (0, 300, 7, 90):
        plant.after(gap_s, setpoint=100 + gap_s)
    plant.start_stage()
    for number in range(4):
        plant.after(2, setpoint=200 + number)
    plant.after(3600)
    assert plant.states() == ["good"]


def test_switches_bursts_and_irregular_events_are_never_stale(tmp_path: Path) -> None:
    plant, chance = Plant(tmp_path), random.Random(1)
    for number in range(50):
        plant.after(60, door={"open": number % 2})
    for number in range(50):
        plant.after(chance.expovariate(1 / 60), level=number)
    for number in range(50):
        plant.after(0.1, setpoint=number)
    plant.after(86400)
    assert plant.states() == ["good"] * 3
    plant.problem = "connection refused"
    assert plant.states() == ["disconnected"] * 3


@pytest.mark.parametrize(("interval", "state"), [("changes", "good"), ("1h", "good"), ("2m", "stale")])
def test_a_declared_interval_replaces_the_learned_one(tmp_path: Path, interval: str, state: str) -> None:
    plant = Plant(tmp_path, f"device_interval: {interval}")
    plant.every_minute(oven=180)
    plant.after(301)
    assert plant.states() == [state] and bool(plant.failures()) == (state == "stale")


def test_a_rule_on_silence_makes_a_device_stale_without_a_second_alert(tmp_path: Path) -> None:
    plant = Plant(tmp_path, more="alerts: {rules: {quiet: {topic: readings, silent_for: 5m, key: 'oven*'}}}")
    plant.every_minute(oven1=180)
    plant.after(0, oven2=180, door=True)
    plant.after(310)
    assert plant.states() == ["good", "stale", "stale"] and not plant.failures()


def test_a_field_that_is_no_longer_sent_is_stale_on_its_own(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(oven={"celsius": 180, "kw": 3})
    plant.every_minute(oven={"kw": 3})
    (oven,) = plant.devices()
    assert (oven.state, [reading.state for reading in oven.readings]) == ("good", ["stale", "good"])


def test_intervals_and_ages_survive_restarts(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(dead=5, dying=5)
    plant.every_minute(dying=5)
    plant.start_system()  # after a crash, without a snapshot
    plant.after(1)
    plant.after(1)
    assert plant.states() == ["stale", "good"]
    asyncio.run(plant.table.save())
    plant.now_s = 20.0  # a reboot
    plant.start_system()
    plant.start_stage()
    plant.after(1, dying=5)
    assert plant.states() == ["stale", "good"]
    plant.after(160)
    assert plant.failures() == ["device:dead", "device:dying"]


def test_a_failed_broker_is_one_condition_that_names_its_devices(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(a10={"line": 2}, a9={"line": 2})
    plant.feed.observe(SourceStatus(outage="connection refused"))
    plant.after(600)
    (condition,) = with_devices(plant.table, [Condition(f"stage:{STAGE}", "blocked")])
    assert (condition.text, condition.labels) == ("blocked; affects a9, a10", {"line": "2"})
    assert plant.states() == ["disconnected"] * 2 and not plant.failures()
    plant.feed.observe(SourceStatus())
    plant.after(50, a9={"line": 2})
    assert plant.states() == ["stale", "good"] and not plant.failures()
    plant.after(110, a9={"line": 2})
    assert plant.failures() == ["device:a10"]


def test_devices_that_fall_silent_together_share_one_condition(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(a=5, b=5, c=5)
    plant.after(160)
    assert plant.failures() == ["gateway:mqtt"]
    plant.after(10, a=5)
    assert not plant.failures()
    plant.every_minute(a=5, b=5)
    assert plant.failures() == ["device:c"]


def test_a_frozen_or_stopped_stage_disconnects_its_devices_and_values(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.poll()
    values = [Value("p1.bar", 3, 0, "good", by, 1) for by in (STAGE, "main/program")]
    assert [value.state for value in plant.table.with_states(values)] == ["good", msgspec.UNSET]
    (hung,) = with_devices(plant.table, [Condition(f"hung:{STAGE}", "suspended")])
    assert hung.text == "suspended; affects p0, p1, p2"
    plant.now_s += 26
    assert {device.reason for device in plant.devices()} == {"the stage is not responding"} and not plant.failures()
    plant.poll()
    plant.problem = None
    assert {device.reason for device in plant.devices()} == {"the stage is not running"}
    assert plant.table.with_states(values)[0].state == "disconnected"


def test_polled_devices_fail_alone_or_with_their_gateway(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.poll(p0=DEAD, p1=DeviceFault("illegal address"))
    assert plant.states() == ["disconnected", "bad", "good"] and plant.failures() == ["device:p0", "device:p1"]
    behind = DeviceFault("gateway is unavailable", is_unreachable=True, gateway="hub:502")
    plant.poll(p0=behind, p1=behind)
    assert plant.failures() == ["gateway:hub:502"]


def test_a_flood_lists_few_conditions_and_keeps_those_with_alerts(tmp_path: Path) -> None:
    plant, registry = Plant(tmp_path), ConditionRegistry()
    plant.poll(**{f"p{n}": DEAD for n in range(50)})
    first = f"device:{STAGE}:p49"
    registry.set("devices", device_conditions(plant.table, {first: Alert(Problem(first, ""), 0, 0, 0)}))
    listed = [condition.id for condition in registry.all()]
    assert (listed[0], listed[LISTED_MAX:]) == (first, [f"device:{STAGE}:+"])
    assert [condition.group for condition in registry.grouped()] == listed[-1:] * 30


def test_devices_are_found_by_label_and_state(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.poll(p2=DEAD)
    plant.after(1, p10={"line": "hunter22"})

    def keys(**chosen: Any) -> list[str]:
        return [device.key for device in plant.devices(**chosen)]

    assert keys(labels=["line=0"]) == keys(search="Line0") == ["p0", "p2"]
    assert keys(labels=["line!=1"], state="failed") == ["p2"]
    assert keys(order="state") == ["p2", "p0", "p1", "p10"]
    assert keys(search="hunt") and not keys(search="hunt", redactor=Redactor(["hunter22"]))


def test_an_empty_label_is_not_a_bad_reading(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.after(1, pump={"line": None, "bar": 3, "celsius": None})
    (pump,) = plant.devices()
    assert [(reading.field, reading.state) for reading in pump.readings] == [("bar", "good"), ("celsius", "bad")]


def test_the_devices_of_an_unreachable_node_are_disconnected(tmp_path: Path) -> None:
    plant, last_seen = Plant(tmp_path), LastSeen()
    plant.poll()
    last_seen.record("edge", plant.devices(), DeviceFilter())
    last_seen.record("edge", [], DeviceFilter(labels=["line=1"]))
    last_seen.forget("p2")
    (device,) = last_seen.select("edge", DeviceFilter(state="failed"), slice(None)).devices
    assert (device.key, device.state, device.readings[0].state) == ("p0", "disconnected", "disconnected")


@pytest.mark.parametrize("keys", ["", "device_interval: 10s"])
def test_the_shortcuts_for_a_subscription_change_no_device(tmp_path: Path, keys: str) -> None:
    def history(*, has_fixed_fields: bool) -> list[list[Device]]:
        plant, chance, views = Plant(tmp_path, keys), random.Random(1), []
        plant.feed.has_fixed_fields = has_fixed_fields
        plant.feed.observe(SourceStatus(is_exhaustive=True, reports_changes=True))
        for step in range(40):
            changed = ["steady", *chance.sample(["a", "b", "c"], 1), *["stops"] * (step < 20)]
            plant.after(10, **{key: {"value": chance.random(), key: 1} for key in changed})
            views.append(plant.devices())
        return views

    assert history(has_fixed_fields=True) == history(has_fixed_fields=False)


def test_a_feed_reports_when_collection_resumed_and_what_was_recovered(tmp_path: Path) -> None:
    plant = Plant(tmp_path)

    def after(gap_s: float, **status: Any) -> tuple[float, str, float]:
        plant.now_s += gap_s
        plant.feed.observe(SourceStatus(**status))
        plant.report()
        reported = plant.table.stages[STAGE].status
        return reported.connected_s, reported.recovery, reported.lost_s

    assert after(3, connected_s=1001) == (1001, "none", 1001)
    assert after(1, connected_s=1003.5, recovery="history") == (1003.5, "history", 1001), "between two reports"
    assert after(96, connected_s=1003.5, recovery="history") == (1098, "values", 1001), "the stage was frozen"
    after(1, connected_s=1100.5, outage="the topic is unavailable")
    assert after(1, connected_s=1101.5, recovery="history") == (1101.5, "none", 1101.5), "the weaker of two"
    plant.feed.stop()
    plant.report()
    assert plant.table.stages[STAGE].status.is_stopped and plant.table.outage(STAGE)


@pytest.mark.parametrize(
    ("message", "state", "is_reported"),
    [
        ({"level": 0, "quality": "BadNotConnected"}, "bad", True),
        ({"level": 0, "quality": "Uncertain"}, "bad", False),
        ({"level": None, "rssi": -65}, "bad", True),
        ({"level": None, "name": "tank"}, "bad", True),
        ({"level": "E-17", "celsius": 20}, "bad", True),
        ("unavailable", "bad", True),
        ({"level": None, "celsius": 20}, "good", False),
        ({"level": "2.5", "error": None, "limit": "n/a"}, "good", False),
        ({"rssi": -65}, "good", False),
    ],
)
def test_a_device_without_a_valid_reading_is_reported(
    tmp_path: Path, message: Any, state: str, is_reported: bool
) -> None:
    plant = Plant(tmp_path)
    plant.after(1, tank={"level": 2.5})
    asyncio.run(plant.table.save())
    plant.start_system()
    plant.after(7, tank=message)
    assert (plant.states(), plant.failures()) == ([state], ["device:tank"] * is_reported)
    plant.after(90, tank={"level": 2.6})
    assert (plant.states(), plant.failures()) == (["good"], [])


@pytest.mark.parametrize(("keys", "kind"), [("", "unknown"), ("device_interval: changes", "on_change")])
def test_a_silent_device_of_unknown_kind_is_in_doubt(tmp_path: Path, keys: str, kind: str) -> None:
    plant = Plant(tmp_path, keys)
    plant.after(1, tank={"level": 2.5})
    assert not plant.devices()[0].doubt
    plant.after(600)
    (device,) = plant.devices()
    assert (device.state, device.kind, bool(device.doubt)) == ("good", kind, kind == "unknown")


@pytest.mark.parametrize("payload", [b'{"level": 1}', b'{"level": 1, "quality": "bad"}'])
@pytest.mark.parametrize("arrival", ["in the same batch", "later", "after a restart"])
def test_a_retained_message_does_not_replace_a_live_value(tmp_path: Path, payload: bytes, arrival: str) -> None:
    plant, live = Plant(tmp_path, "device_interval: changes"), Record(b"tank", b'{"level": 4}')
    plant.feed.add([live])
    plant.report()
    if arrival == "after a restart":
        plant.start_stage()
    plant.feed.add([live] * (arrival == "in the same batch") + [Record(b"tank", payload, (RETAINED,))])
    plant.report()
    (device,) = plant.devices()
    assert (device.state, [item.value for item in device.readings if item.field == "level"]) == ("good", [4])
    assert not plant.failures()


@pytest.mark.parametrize(("pattern", "has_one_device"), [("oven-1*", True), ("oven-*", False)])
def test_a_rule_on_silence_takes_over_the_acknowledgement(tmp_path: Path, pattern: str, has_one_device: bool) -> None:
    rule = f"alerts: {{rules: {{quiet: {{topic: readings, key: '{pattern}', silent_for: 8s}}}}}}"
    plant = Plant(tmp_path, "device_interval: 2s", rule)
    plant.after(0, **{"oven-1": 180, "oven-2": 180})
    plant.after(60)
    dead = Alert(Problem(f"device:{STAGE}:oven-1", "stale", kind=Kind.DEVICE), 0, 0, 0, taken_by="ada")
    expected = dict.fromkeys(["rule:quiet:oven-1", "rule:quiet"][: 1 + has_one_device], dead)
    assert silence_predecessors(plant.table, {dead.problem.about: dead}) == expected
    named = with_only_device(plant.table, {"rule:quiet": Problem("rule:quiet", "no records")})
    assert named["rule:quiet"].text == "no records" + "; affects oven-1" * has_one_device


def plain_selection(table: DeviceTable, chosen: DeviceFilter, page: slice) -> tuple[Any, ...]:
    """`select` without an index: it evaluates and sorts every device."""
    hide = chosen.redactor.known if chosen.redactor else str
    matches = []
    for name, stage in table.stages.items():
        topic = stage.header.topic
        for key in stage.device_keys() if chosen.topic in ("", topic) else ():
            labels = {label: hide(value) for label, value in stage.labels(key).items()}
            is_good = bool(records := stage.records(key)) and stage.quality(records[-1]) == "good"
            fits = chosen.key_matcher()(hide(key)) and chosen.fits((hide(key), topic, name), labels)
            if fits and not (chosen.only_bad and is_good):
                state = stage.health(key, table.outage(name), table.clock()).state
                rank = chosen.order == "state" and state == "good", natural(hide(key)) if chosen.is_natural else ""
                matches.append((rank, hide(key), topic, name, state, labels))
    listed = [match[1:] for match in sorted(matches) if chosen.fits_state(match[4])]
    labels_in_use = label_values(pair for match in matches for pair in match[5].items())
    return listed[page], len(listed), state_counts(Counter(match[4] for match in matches)), labels_in_use


def check_overdue(stage: StageDevices) -> None:
    """Compare with an examination of every device."""
    peers = dict[int, set[float]]()
    for record in stage.latest:
        if interval_s := usual_interval_s(record.cadence):
            peers.setdefault(record.shape, set()).add(round(interval_s, 0))
    assert {shape: intervals for shape, intervals in stage.peer_intervals().items() if intervals} == peers
    settings, now_s = stage.settings, stage.header.sent_s
    is_watched = settings.interval_s > 0 or not stage.status.is_exhaustive
    keys = stage.collected_keys() - stage.status.faults.keys() if is_watched else set()
    overdue = {key for key in keys if stage.is_overdue(key, now_s) and not stage.silence_rules(key)}
    heard_s = next((record.stored_s for record in reversed(stage.latest)), 0.0)
    together = {
        key
        for key in overdue
        if heard_s < stage.records(key)[-1].stored_s + SILENT_SPREAD * stage.timing(key).interval_s
    }
    assert stage.overdue.keys() == overdue
    assert stage.silent_together == (together if len(together) >= SILENT_TOGETHER_MIN else set())


class RandomStage:
    """A source whose devices send at their own intervals, fail, recover and change their labels."""

    def __init__(self, plant: Plant, name: str, chance: random.Random, status: SourceStatus) -> None:
        self.plant, self.name, self.chance, self.status = plant, name, chance, status
        keys = [f"{prefix}{number}" for prefix in ("oven-", "Tank") for number in range(chance.randint(1, 14))]
        self.intervals_s = {key: chance.choice((1, 4, 10, 10, 30)) for key in (*keys, "", "hunter22/a")}
        self.due_s = {key: plant.now_s + chance.uniform(0, 200) for key in self.intervals_s}
        self.start()

    def start(self) -> None:
        self.feed = DeviceFeed("readings" if self.name == STAGE else "other", "mqtt", {}, lambda: self.plant.now_s)
        self.feed.mark = TopicMark({0: 0}, 1)
        self.confirmed = 0

    def message(self, key: str) -> Record:
        chance = self.chance
        unusual = [{"bar": None}, {"bar": "E-17"}, {"bar": 1}, {"volts": 2.5, "bar": "x"}, {"quality": "uncertain"}]
        fields = chance.choice(unusual) if chance.random() < 0.1 else {"bar": chance.random()}
        line = chance.choice((1, 2, "hunter22")) if chance.random() < 0.1 else len(key) % 2
        headers = (RETAINED,) if chance.random() < 0.02 else ()
        return Record(key.encode(), json.dumps({"line": line, **fields}).encode(), headers)

    def step(self) -> None:
        chance, now_s = self.chance, self.plant.now_s
        if chance.random() < 0.01:
            self.start()
        if chance.random() < 0.01:
            self.status = msgspec.structs.replace(self.status, connected_s=now_s)
        if self.status.is_list and chance.random() < 0.2:
            failed = chance.sample([*self.due_s, "absent"], chance.randint(0, 3))
            faults = {key: chance.choice((DEAD, DeviceFault("exception 2"))) for key in failed}
            self.status = msgspec.structs.replace(self.status, faults=faults)
        self.feed.observe(self.status)
        due = [key for key, due_s in self.due_s.items() if due_s <= now_s]
        for key in due:
            self.due_s[key] = now_s + (self.intervals_s[key] if chance.random() < 0.93 else chance.uniform(0, 150))
        self.feed.add(list(map(self.message, due)))
        if chance.random() < 0.8:
            self.confirmed = self.plant.table.update(self.name, *self.feed.batched_after(self.confirmed))


def random_filter(chance: random.Random) -> DeviceFilter:
    choices: dict[str, tuple[Any, ...]] = {
        "search": ("OVEN", "1", "line 1", "main/in", "hunt"),
        "topic": ("readings",),
        "keys": (["oven-1*"], ["Tank1", "oven-2", "none"], ["hunter22/a"], ["‹redacted›/a"]),
        "only_bad": (True,),
        "redactor": (Redactor(["hunter22"]), Redactor(["hunter22"]), Redactor(["other"])),
        "labels": (["line=1"], ["line!=0"]),
        "state": ("failed", "good", "stale", "disconnected"),
    }
    chosen = {name: chance.choice(values) for name, values in choices.items() if chance.random() < 0.15}
    return DeviceFilter(order=chance.choice(("key", "natural", "state")), **chosen)


@pytest.mark.parametrize("seed", range(8))
def test_the_index_agrees_with_an_evaluation_of_every_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance = random.Random(seed)
    monkeypatch.setattr("headworks.signals.search.EVALUATED_MAX", 3)
    monkeypatch.setattr("headworks.signals.index.MOVED_FRACTION_MAX", 0.2)
    monkeypatch.setattr("headworks.model.signals.device_readings.RECORDS_MAX", chance.choice((30, 1000, 1000)))
    rule = "alerts: {rules: {quiet: {topic: readings, silent_for: 15s, labels: line=1}}}"
    plant = Plant(
        tmp_path, ("", "device_interval: 5s", "", "device_interval: changes")[seed % 4], rule * (seed % 3 > 0)
    )
    stages = [
        RandomStage(plant, STAGE, chance, POLLED if seed % 8 in (5, 6) else SourceStatus()),
        RandomStage(plant, "main/other", chance, chance.choice((POLLED, SourceStatus()))),
    ]
    for _ in range(250):
        plant.now_s += chance.choice((1, 1, 1, 2, 2, 2)) if chance.random() < 0.99 else 80
        plant.problem = "" if chance.random() < 0.95 else "refused"
        if chance.random() < 0.02:
            plant.table.forget(chance.choice(list(stages[0].due_s)))
        for stage in stages:
            stage.step()
        for devices in plant.table.stages.values():
            check_overdue(devices)
        if chance.random() < 0.7:
            chosen, offset = random_filter(chance), chance.choice((0, chance.randrange(50)))
            listed, *summary = select(plant.table, chosen, slice(offset, offset + 6))
            rows = [(device.key, device.topic, device.stage, device.state, device.labels) for device in listed]
            assert (rows, *summary) == plain_selection(plant.table, chosen, slice(offset, offset + 6))


def test_pages_and_updates_examine_only_the_devices_that_have_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant, examined = Plant(tmp_path, "device_interval: 10s"), set[str]()
    plant.after(0, **{f"dead-{number}": 1.5 for number in range(300)})
    plant.after(60, **{f"live-{number}": 1.5 for number in range(300)})
    select(plant.table, DeviceFilter(order="state"), slice(2))
    for method, key_of in (("records", str), ("quality", lambda record: record.key)):
        real = getattr(StageDevices, method)

        def spy(stage: StageDevices, subject: Any, real: Any = real, key_of: Any = key_of) -> Any:
            examined.add(key_of(subject))
            return real(stage, subject)

        monkeypatch.setattr(StageDevices, method, spy)
    plant.after(5, **{"dead-7": 1.5})
    selection = select(plant.table, DeviceFilter(order="state"), slice(298, 300))
    assert [device.key for device in selection.devices] == ["dead-299", "dead-7"] and selection.states["stale"] == 299
    assert [device.key for device in plant.devices(search="live-299")] == ["live-299"]
    assert examined == {"dead-7", "dead-299", "live-299"}


def test_a_large_failure_has_the_same_conditions_with_the_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headworks.signals.conditions.GROUPED_MAX", 5)
    plant, results = Plant(tmp_path, "device_interval: 10s"), []
    plant.after(0, **{f"d{number}": {"line": number // 30, "bar": 1} for number in range(40)})
    plant.after(60, **{"": 1})
    alerts = {f"device:{STAGE}:d39": Alert(Problem(f"device:{STAGE}:d39", "stale"), 0, 0, 0)}
    for sorted_max in (100, 3):
        monkeypatch.setattr("headworks.signals.conditions.SORTED_MAX", sorted_max)
        hung = with_devices(plant.table, [Condition(f"hung:{STAGE}", "in has hung")])
        results.append([*device_conditions(plant.table, alerts), *hung])
    assert results[0] == results[1]
    *failures, outage = results[1]
    assert [item.id.rpartition(":")[2] for item in failures[:3]] == ["d39", "d0", "d1"] and len(failures) == 26
    assert failures[LISTED_MAX].text.endswith("currently 20") and outage.text.endswith("d18, d19 and 20 more")
    assert outage.devices.prefix == "d"
    assert outage.devices is not None and outage.devices.values == {"line": ("0", "1")}


def test_a_device_whose_input_waits_is_neither_good_nor_silent(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(oven=20.0, press=3.5)
    plant.feed.observe(SourceStatus(delayed=frozenset({"oven"})))
    plant.after(1)
    assert plant.states() == ["stale", "good"]
    assert plant.devices()[0].reason == "delayed, because newer input is waiting to be read"
    plant.after(200)
    assert plant.failures() == ["device:press"]
    plant.feed.observe(SourceStatus())
    plant.after(1, oven=999.0, press=3.5)
    assert plant.states() == ["good", "good"]


def test_a_shared_queue_delays_all_devices(tmp_path: Path) -> None:
    plant = Plant(tmp_path)
    plant.every_minute(oven=20.0, press=3.5, pump=1.5)
    plant.feed.observe(SourceStatus(is_delayed=True))
    plant.after(1, oven=21.0)
    assert plant.states() == ["stale"] * 3
    plant.after(200)
    assert not plant.failures()
    plant.feed.observe(SourceStatus())
    plant.after(1, oven=21.0, pump=1.5)
    assert plant.states() == ["good", "stale", "good"]
    for _ in range(3):
        plant.after(60, oven=21.0, pump=1.5)
    assert plant.failures() == ["device:press"]
