"""Late and very old readings and wrong clocks, from a device's message to each outlet.

The expected values come from the times at which the readings were really taken, which the product never sees.
"""

import json
import math
import time
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest

from headworks.connectors.opcua.runtime.change_records import ChangeColumns
from headworks.connectors.opcua.runtime.session import Circumstances
from headworks.connectors.opcua.runtime.subscription import Updates
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.connectors.redis.runtime.bookmarks import EntryId
from headworks.model.alarms.rules import RuleSpec
from headworks.records.event_order import DEVICE_TIME_HEADER, HISTORICAL, IMPORTED_HEADER, WRONG_CLOCK
from headworks.records.sql.rows import headers_column
from headworks.signals.current_values import rule_start
from headworks.signals.search import DeviceFilter, select
from headworks.signals.table import DeviceTable
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import TopicTail, current_values
from headworks.stage.assemble import transform_of
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Unchanged
from headworks.streams.log.record_batch import Record
from support.config import loaded_from
from support.opcua_reader import Reader
from support.plant_model.live import TOPIC, Topic
from support.reports import HOUR, measure, objects, of_rows, report_of
from support.sizes import seeds, size

START_S, DAY_S = 1_790_002_800, 86_400  # the start of an hour
PLATFORM = f"""
platform: plant
topics: {{{TOPIC}: {{}}, steps: {{}}}}
stages:
  in: {{from: "mqtt://localhost/plant/#", to: {TOPIC}, device_interval: changes}}
  steps:
    from: {TOPIC}
    to: steps
    sql: select level, previous.level as before from records
"""


class Plant:
    """A collecting stage with the device table, a rule and a stage with state. All clocks are simulated."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch, time_field: str = "at") -> None:
        self.now_s = float(START_S)
        monkeypatch.setattr(time, "time", lambda: self.now_s)
        self.spec = loaded_from(directory, PLATFORM).spec
        self._directory, self._time_field = directory, time_field
        self.reset()

    def reset(self) -> None:
        self.topic, self.table = Topic(), DeviceTable(self._directory, lambda _: "", lambda: self.now_s)
        self.table.configure(self.spec)
        self.rule, self.alarms = AlertRule(RuleSpec("high", when="level > 100"), TOPIC), list[str]()
        self.stateful = transform_of(self.spec.units["main/steps"].stage, "")
        self.steps, self.skipped = list[tuple[float, float | None]](), 0
        self.restart()

    def restart(self) -> None:
        self.collector = Interpreted({"time": self._time_field}, UTC, Unchanged(), reads_devices=True)
        self._feed, self._confirmed = DeviceFeed(TOPIC, "mqtt", {}, lambda: self.now_s), 0

    def send(self, *messages: dict[str, float]) -> list[Record]:
        """One batch."""
        arrived = [Record(b"tank", json.dumps(fields).encode(), (), round(self.now_s * 1000)) for fields in messages]
        collected = self.collector.apply("", 0, arrived).records
        records = [item._replace(offset=offset) for offset, item in enumerate(collected, len(self.topic.records))]
        self.topic.append(records)
        self._feed.add(records)
        self._confirmed = self.table.update("main/in", self._feed.update_after(self._confirmed))
        self.alarms += [json.loads(item.value)["state"] for item in self.rule.apply(TOPIC, 0, records).records]
        result = self.stateful.apply(TOPIC, 0, records)
        self.steps += [(row["level"], row["before"]) for row in (json.loads(item.value) for item in result.records)]
        self.skipped += len(result.outcomes.get("late", ()))
        return records

    def after(self, wait_s: float, age_s: float = 0.0, **fields: float) -> Record:
        self.now_s += wait_s
        return self.send({"at": self.now_s - age_s, **fields})[0]

    def listed(self) -> dict[str, Any]:
        devices = select(self.table, DeviceFilter(), slice(None)).devices
        return {reading.field: reading.value for device in devices for reading in device.readings}

    def at_rule_start(self) -> dict[str, Any]:
        start = rule_start(self.table, self.spec, TOPIC, "")
        values = current_values(start, TopicTail(), self.topic, TOPIC).values
        fields = {name: value for item in values for name, value in json.loads(item.record.value).items()}
        return {name: value for name, value in fields.items() if name != "arrival_time"}


@pytest.fixture
def plant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Plant:
    return Plant(tmp_path, monkeypatch)


def hourly(records: list[Record], expression: str, directory: Path) -> list[dict[str, Any]]:
    """The integral of the hour that begins at `START_S`."""
    rows = [
        json.loads(item.value) | {"key": "tank", "time": item.timestamp_ms, "headers": headers_column(item)}
        for item in records
    ]
    report = report_of(measure("integral", expression), per="hour")
    return objects(of_rows(rows, report, range(START_S * 1000, START_S * 1000 + HOUR), directory).cells)


@pytest.mark.parametrize("wait_s", [1, 3600])
@pytest.mark.parametrize("age_s", [60, 600])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_delayed_reading_is_not_the_current_value(plant: Plant, wait_s: int, age_s: int, restarts: bool) -> None:
    plant.after(0, level=9.5)
    plant.now_s += wait_s
    if restarts:
        plant.restart()
    plant.after(0, wait_s + age_s, level=1.5)
    assert plant.listed() == plant.at_rule_start() == {"level": 9.5}
    plant.after(1, level=8.0)
    assert plant.listed() == plant.at_rule_start() == {"level": 8.0}
    assert (plant.steps, plant.skipped) == ([(9.5, None), (8.0, 9.5)], 1)


def test_a_delayed_message_still_updates_its_other_fields(plant: Plant) -> None:
    plant.after(0, level=1.0, celsius=20)
    plant.after(900, level=9.5)
    plant.after(1, 600, level=1.5, celsius=21)
    assert plant.listed() == plant.at_rule_start() == {"level": 9.5, "celsius": 21}


@pytest.mark.parametrize("time_field", ["at", "at age=90d"])
def test_a_very_old_reading_is_only_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, time_field: str) -> None:
    plant = Plant(tmp_path, monkeypatch, time_field)
    record = plant.after(0, 40 * DAY_S, level=500)
    assert (record.timestamp_ms, HISTORICAL in record.headers) == ((START_S - 40 * DAY_S) * 1000, True)
    assert (plant.listed(), plant.at_rule_start(), plant.alarms) == ({}, {}, [])


def test_a_very_old_imported_row_raises_no_alarm(plant: Plant) -> None:
    for age_s, count in ((40 * DAY_S, 0), (DAY_S, 1)):
        row = Record(b"tank", b'{"level":500}', ((IMPORTED_HEADER, b"csv"),), (START_S - age_s) * 1000)
        assert len(plant.rule.apply(TOPIC, 0, [row]).records) == count


@pytest.mark.parametrize(
    ("time_field", "device_s"), [("at age=30d", START_S - 40 * DAY_S), ("at", 946_684_807), ("at", START_S + 3600)]
)
def test_a_replaced_time_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, time_field: str, device_s: int
) -> None:
    (record,) = Plant(tmp_path, monkeypatch, time_field).send({"at": device_s, "level": 1})
    assert record.timestamp_ms == START_S * 1000
    assert (DEVICE_TIME_HEADER, datetime.fromtimestamp(device_s, UTC).isoformat().encode()) in record.headers


def test_a_clock_that_runs_years_behind_was_never_set(plant: Plant) -> None:
    records = [plant.after(20, 3000 * DAY_S, level=level) for level in (1, 500)]
    assert [record.timestamp_ms / 1000 - START_S for record in records] == [20 - 3000 * DAY_S, 40]
    assert (plant.listed(), plant.alarms) == ({"level": 500}, ["firing"])


def test_a_slow_clock_marks_the_totals_and_still_ends_alarms(plant: Plant, tmp_path: Path) -> None:
    records = [plant.after(600, 600, level=level) for level in (5, 500, 5)]
    assert [WRONG_CLOCK in record.headers for record in records] == [False, True, True]
    assert plant.alarms == ["firing", "resolved"]
    assert "uncertain" in hourly(records, "level", tmp_path)[0]["notes"]


@pytest.mark.parametrize("is_server_slow", [False, True])
def test_slow_source_times_are_corrected_or_marked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_server_slow: bool
) -> None:
    """800 litres flow within 15 seconds of the first value, and the source times are ten minutes behind."""
    source, variable = Reader("opc.tcp://127.0.0.1:4840", {}).source, Variable("flow", "i=1", "", {})
    monkeypatch.setattr(time, "time_ns", lambda: START_S * 10**9)
    source._on_server_time(datetime.fromtimestamp(START_S - 600 * is_server_slow, UTC))
    records = list[Record]()
    for at_s, flow in ((0, 0.0), (5, 100.0), (13, 0.0)):
        circumstances = Circumstances("Good", datetime.fromtimestamp(START_S + at_s - 600, UTC))
        updates = Updates([variable], [flow], [circumstances], [at_s > 0])
        records += source._records(ChangeColumns(updates, (START_S + at_s) * 1000, source._correction_ms))
    (cell,) = hourly(records, "value * 3600", tmp_path)
    if is_server_slow:
        assert (cell["integral"], cell["coverage"]) == (pytest.approx(800), 1)
        assert "uncertain" not in cell["notes"]
    else:
        assert cell["coverage"] == 0
        assert [record.timestamp_ms // 1000 - START_S for record in records[-2:]] == [-595, -587]
    rule = AlertRule(RuleSpec("failed", when="quality = 'bad'"), TOPIC)
    assert not rule.apply(TOPIC, 0, records).records


@pytest.mark.parametrize(("number", "time_ms"), [(1799400000, 1799400000_000), (1799400000_123,) * 2, (42, None)])
def test_a_redis_id_may_be_in_seconds(number: int, time_ms: int | None) -> None:
    assert EntryId(number).time_ms == time_ms


class Sample(NamedTuple):
    level: float
    taken_s: float
    stamp_s: float


def is_plausible(sample: Sample, now_s: float) -> bool:
    return 1e9 <= sample.stamp_s <= now_s + 300


def simulate(plant: Plant, chance: Random) -> None:
    """The device reports regularly. Some samples wait in its buffer, and its clock is set now and then."""
    interval_s, offset_s = chance.choice([2, 15, 600]), 0.0
    unsettled = 0  # the reports for which a step back cannot be told from a delay
    ends_late = False  # then a step back seems to continue a series with varying delays
    buffered, live = list[Sample](), list[Sample]()
    for number in range(80):
        plant.now_s += interval_s
        if not unsettled and chance.random() < 0.06:
            offset_s = chance.choice([0, -90, -3600, -400 * DAY_S, 946_684_800 - plant.now_s, 7200])
            unsettled, buffered = max(5 * ends_late, 2 + math.ceil(10 / interval_s)), []
        sample = Sample(number, plant.now_s, plant.now_s + offset_s)
        if not (unsettled or offset_s) and chance.random() < 0.25:
            buffered.append(sample)
            continue
        batch = [sample]
        if not (unsettled or offset_s) and chance.random() < 0.4:
            taken_s = plant.now_s - chance.uniform(31, 900) * DAY_S
            old = [Sample(500, round(taken_s), round(taken_s))] * chance.randrange(2)
            batch += chance.sample(buffered + old, len(buffered + old))
            buffered = []
        steps, skipped = len(plant.steps), plant.skipped
        batches = [batch] if chance.random() < 0.5 else [[item] for item in batch]
        messages = [[{"at": item.stamp_s, "level": item.level} for item in part] for part in batches]
        records = [record for part in messages for record in plant.send(*part)]
        for item, record in zip(batch, records, strict=True):
            check_time(item, record, plant.now_s, is_settled=not unsettled)
        live.append(sample)
        ends_late = len(batch) > 1
        assert len(plant.steps) - steps + plant.skipped - skipped == len(batch)
        if unsettled:
            unsettled -= 1
            continue
        assert plant.listed() == plant.at_rule_start() == {"level": number}
        assert plant.steps[steps:] == [(number, live[-2].level if live[1:] else None)]
    assert not plant.alarms


def check_time(sample: Sample, record: Record, now_s: float, *, is_settled: bool) -> None:
    """A record has its true time, or is marked. Its device's time is never lost."""
    original = dict(record.headers).get(DEVICE_TIME_HEADER)
    kept_s = datetime.fromisoformat(original.decode()).timestamp() if original else record.timestamp_ms / 1000
    assert kept_s == sample.stamp_s
    if sample.stamp_s == sample.taken_s:
        assert (record.timestamp_ms, WRONG_CLOCK in record.headers) == (sample.taken_s * 1000, False)
    elif is_settled or not is_plausible(sample, now_s):
        assert record.timestamp_ms == sample.taken_s * 1000 or WRONG_CLOCK in record.headers


def test_the_outlets_agree_with_the_true_times(plant: Plant) -> None:
    for seed in seeds(size("TIME_SEEDS", 40)):
        plant.reset()
        try:
            simulate(plant, Random(seed))
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
