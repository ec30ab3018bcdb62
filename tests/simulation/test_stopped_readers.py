"""Each kind of reader stops for longer than the retention, and then reads every record.

The log, the groups and retention are real. Time is simulated, and the readers are derived from a platform.yaml.
"""

import json
import os
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from headworks.config import load
from headworks.foundation.disk_space import DiskSpace
from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.model.specs import PlatformSpec
from headworks.streams.broker import disk_pressure
from headworks.streams.broker.disk_pressure import DiskPressure
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.reader_positions import ReaderPositions
from headworks.streams.broker.reader_retention import ReaderRetention
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.client.topics import configs_of
from headworks.streams.declared_readers import DeclaredReaders
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.log.segment import path_of
from headworks.system.processes.reader_registry import declared_readers
from support.log_batches import NOW_MS
from support.volatile_disk import skipped_syncs

DAY_MS = 86_400_000
PLATFORM = """
platform: plant
topics: {readings: {retention: %s}, copies: {}}
stages:
  copy: {from: readings, to: copies}
  archive: {from: readings, to: "parquet:archive/"}
  uplink: {from: readings, to: "kafka://127.0.0.1:9/readings"}
alerts:
  rules: {high: {topic: readings, when: level > 3}}
tasks:
  react: {command: ["true"], trigger: {data: {topic: readings}}}
  bill: {command: ["true"]}
"""
REMOTE, EDGE = "main.remote", "plant.down.to.local.edge-1"


class Plant:
    """`received` has the numbers that each group has read."""

    def __init__(self, log: Log, loop: EventLoop, spec: PlatformSpec) -> None:
        cluster = DeclaredReaders(nodes=("second",), edge_groups=frozenset({EDGE}))
        readers = declared_readers(spec.units.values(), cluster, shared=True, own=True)
        (log.home / Layout.BROKER_READERS).parent.mkdir(parents=True)
        (log.home / Layout.BROKER_READERS).write_bytes(msgspec.json.encode(readers))
        log.create("readings", configs=configs_of(spec.topics["readings"], embedded=True))
        partition = log.partition("readings")
        assert isinstance(partition, Partition) and len(readers.stages) == 4
        self.log, self.partition, self.now_ms = log, partition, NOW_MS
        self._groups = GroupCoordinator(log, loop)
        positions = ReaderPositions(log, self._groups)
        log.readers = self.retention = ReaderRetention(log, self._groups, positions)
        self.pressure = DiskPressure(log, loop, positions, self.retention)
        groups = [*(f"{stage}.to.target" for stage in readers.stages), "trigger.main/react", "main.bill", REMOTE, EDGE]
        self.received = {group: list[int]() for group in groups}
        self._commit("hw.readers.second", 0, json.dumps([REMOTE]))
        self.live(0)

    def live(self, days: int, stopped: str = "") -> None:
        """One record arrives each day."""
        self._read(stopped)
        for _ in range(days):
            self.partition.write([Record(None, b"%d" % self.partition.end, (), self.now_ms)], now_ms=self.now_ms)
            self.log.flush()
            active = path_of(self.partition.folder, self.partition.segments.active.base_offset)
            os.utime(active, (self.now_ms / 1000, self.now_ms / 1000))
            self._read(stopped)
            self.now_ms += DAY_MS
            self.log.maintain(self.now_ms)
            self.log.flush()

    def _read(self, stopped: str) -> None:
        for group in self.received.keys() - {stopped}:
            numbers = self.received[group]
            offset = max(self.partition.log_start, numbers[-1] + 1 if numbers else 0)
            while records := self.partition.records(offset):
                numbers += [int(record.value or b"") for record in records]
                offset = records[-1].offset + 1
            self._commit(group, offset, f"stage {self.log.topic('readings').id.hex[:16]}" if ".to." in group else "")

    def _commit(self, group: str, offset: int, metadata: str) -> None:
        self._groups.apply([CommittedOffset(group, "readings", 0, offset, metadata, self.now_ms)], lambda: None)
        self.log.flush()


@pytest.fixture
def plant(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Plant]:
    (tmp_path / "platform.yaml").write_text(PLATFORM % request.param)
    (home := tmp_path / "home").mkdir()
    with skipped_syncs(), closing(EventLoop()) as loop, Log.open(home) as log:
        yield Plant(log, loop, load(tmp_path).spec)


@pytest.mark.parametrize("plant", ["2d", "{time: 2d, size: 1GB}"], indirect=True)
def test_no_stopped_reader_loses_a_record(plant: Plant) -> None:
    chance = random.Random(0)
    for group in plant.received:
        plant.live(chance.randint(4, 9), stopped=group)
    plant.live(4)
    assert all(numbers == list(range(plant.partition.end)) for numbers in plant.received.values())
    assert plant.partition.end - plant.partition.log_start <= 3
    assert not plant.retention.report.losses


@pytest.mark.parametrize("plant", ["{size: 1GB}"], indirect=True)
def test_a_size_limit_implies_no_time_limit(plant: Plant) -> None:
    plant.live(20)
    assert plant.partition.log_start == 0


@pytest.mark.parametrize("plant", ["{time: 2d, strict: true}"], indirect=True)
def test_a_strict_limit_deletes_unread_records_and_reports_them(plant: Plant) -> None:
    plant.live(9, stopped="main.bill")
    plant.live(0)
    assert plant.received["main.bill"] == [7, 8]
    assert [(loss.group, loss.records) for loss in plant.retention.report.losses] == [("main.bill", 7)]


@pytest.mark.parametrize(("plant", "lost"), [("2d", 7), ("forever", 0), ("null", 0)], indirect=["plant"])
def test_a_low_disk_ends_the_wait_of_a_time_limit(plant: Plant, lost: int, monkeypatch: pytest.MonkeyPatch) -> None:
    plant.live(9, stopped="main.bill")
    timeline = SimpleNamespace(now=lambda: Moment.at(plant.now_ms / 1000))
    monkeypatch.setattr(disk_pressure, "timeline_of", lambda _: timeline)
    for free_bytes, start in ((10**8, 0), (10**6, lost)):
        monkeypatch.setattr(disk_pressure, "disk_space", lambda _, free=free_bytes: DiskSpace(10**9, free))
        plant.pressure.relieve()
        assert plant.partition.log_start == start
    assert sum(loss.records for loss in plant.retention.report.losses) == lost
