"""Retention in a real log with five readers, compared with `support/retention_model.py` after each random step."""

import os
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.reader_positions import ReaderPositions
from headworks.streams.broker.reader_retention import ReaderRetention
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.declared_readers import DeclaredReaders, DeclaredStage
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import pack, seal
from headworks.streams.log.retention import apply_retention
from headworks.streams.log.segment import path_of
from headworks.streams.retention_report import read_report
from support.log_batches import NOW_MS, sent_by, values
from support.retention_model import DAY_MS, GRACE_MS, STAGE, UNDECLARED, UNITS, WEEK_MS, RetentionModel
from support.volatile_disk import skipped_syncs

TOPIC = "raw"
MARKER_BYTES = 78
READERS = DeclaredReaders(
    units={name: name.replace(".", "/") for name in (*UNITS, "main.copy")},
    stages={"main.copy": DeclaredStage("source", 1, (STAGE,))},
)
LIMITS = {
    "default": {},
    "time": {"retention.ms": str(2 * DAY_MS)},
    "strict": {"retention.ms": str(2 * DAY_MS), "retention.strict": "true"},
    "size": {"retention.ms": "-1", "retention.bytes": "600"},
    "both": {"retention.ms": str(WEEK_MS), "retention.bytes": "900"},
}


class Scenario:
    """Applies each step to a partition and to its model."""

    def __init__(self, log: Log, loop: EventLoop, limits: dict[str, str], seed: int) -> None:
        self.log = log
        self.random = random.Random(seed)
        self.model = RetentionModel(limits)
        self.now_ms = NOW_MS
        self.sequences = Counter[int]()  # by producer
        self.open_transactions = list[int]()
        self.lost_when_joined = Counter[str]()
        self.loss_ids = dict[str, str]()
        path = log.home / Layout.BROKER_READERS
        path.parent.mkdir(parents=True)
        path.write_bytes(msgspec.json.encode(READERS))
        log.create(TOPIC, configs={"durability": "each", "segment.ms": str(WEEK_MS), **limits})
        partition = log.partition(TOPIC)
        assert isinstance(partition, Partition)
        self.partition = partition
        self.groups = GroupCoordinator(log, loop)
        self.reload_report()

    def step(self) -> None:
        weights = {
            self.write: 8,
            self.end_transaction: 5,
            self.roll: 5,
            self.commit_offset: 10,
            self.advance_clock: 4,
            self.apply_retention: 6,
            self.delete_records: 0.5,
            self.join_group: 1,
            self.reload_report: 1,
        }
        (action,) = self.random.choices(list(weights), list(weights.values()))
        action()
        assert self.partition.log_start == self.model.log.start
        assert self.partition.segments.bases[1:] == [segment.end for segment in self.model.closed]
        self.check_losses()

    def write(self) -> None:
        timestamp_ms = self.random.choice([self.now_ms] * 3 + [0, self.now_ms - 2 * WEEK_MS, self.now_ms + WEEK_MS])
        records = values(*"abc"[: self.random.randint(1, 3)], at_ms=timestamp_ms)
        if self.random.random() < 0.4:
            producer = self.random.choice([*self.open_transactions, len(self.sequences)])
            batch = sent_by((producer, 0), self.sequences[producer], records, transactional=True)
            self.sequences[producer] += len(records)
            self.open_transactions = sorted({*self.open_transactions, producer})
        else:
            producer = -1
            batch = seal(pack(records), 0)
        self.partition.append(batch, now_ms=self.now_ms)
        self.model.log.add([(b"k", record.value) for record in records], producer, transactional=producer >= 0)
        self._finish_write(len(batch), timestamp_ms)

    def end_transaction(self) -> None:
        if self.open_transactions:
            producer = self.open_transactions.pop(self.random.randrange(len(self.open_transactions)))
            commit = self.random.random() < 0.6
            self.partition.end_transaction(producer, 0, commit=commit, now_ms=self.now_ms)
            self.model.log.finish(producer, commit=commit)
            self._finish_write(MARKER_BYTES, self.now_ms)

    def _finish_write(self, size_bytes: int, timestamp_ms: int) -> None:
        path = path_of(self.partition.folder, self.partition.segments.active.base_offset)
        os.utime(path, (self.now_ms / 1000, self.now_ms / 1000))
        self.model.store_batch(size_bytes, timestamp_ms, self.now_ms)

    def roll(self) -> None:
        self.partition.roll()
        self.model.roll()

    def commit_offset(self) -> None:
        group = self.random.choice([*UNITS, STAGE, *UNDECLARED])
        offset = self.random.randint(self.model.log.start, self.model.log.stable)
        metadata = f"stage {self.log.topic(TOPIC).id.hex[:16]}" if group == STAGE else ""
        self.groups.apply([CommittedOffset(group, TOPIC, 0, offset, metadata, self.now_ms)], lambda: None)
        self.log.flush()
        self.model.offsets[group] = offset

    def advance_clock(self) -> None:
        self.now_ms += self.random.choice([1000, GRACE_MS, DAY_MS, DAY_MS, 2 * DAY_MS, WEEK_MS])

    def apply_retention(self) -> None:
        self.check_risks()
        deleted = apply_retention(self.partition, self.now_ms, readers=self.retention)
        assert deleted == self.model.apply_retention(self.now_ms)
        self.check_records()

    def delete_records(self) -> None:
        before = self.random.randint(self.model.log.start, self.model.log.stable)
        self.partition.delete_records(before)
        self.model.delete_records(before)

    def join_group(self) -> None:
        group = self.random.choice(UNDECLARED)
        self.retention.group_joined(group)
        self.lost_when_joined[group] = self.model.lost[group]

    def reload_report(self) -> None:
        self.retention = ReaderRetention(self.log, self.groups, ReaderPositions(self.log, self.groups))

    def check_records(self) -> None:
        readable = []
        offset = self.model.log.start
        while records := self.partition.records(offset):
            readable += [(record.offset, record.key, record.value) for record in records]
            offset = records[-1].offset + 1
        assert readable == self.model.log.visible(0, committed=True)

    def check_losses(self) -> None:
        losses = read_report(self.log.home).losses
        assert sorted((loss.group, loss.records) for loss in losses) == sorted((+self.model.lost).items())
        for loss in losses:
            assert loss.topic == TOPIC
            assert loss.id == self.loss_ids.setdefault(loss.group, loss.id)
            assert loss.is_due == (loss.group in UNITS or self.lost_when_joined[loss.group] == loss.records)

    def check_risks(self) -> None:
        self.retention.assess(Moment.at(self.now_ms / 1000))
        expected = {group: risk for group in self.model.offsets if (risk := self.model.risk_of(group, self.now_ms))}
        assert {risk.group: risk.limit for risk in self.retention.report.risks} == expected


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("limits", LIMITS)
def test_retention_matches_the_model(tmp_path: Path, limits: str, seed: int) -> None:
    with skipped_syncs(), closing(EventLoop()) as loop, Log.open(tmp_path, soon=loop.last) as log:
        scenario = Scenario(log, loop, LIMITS[limits], seed)
        for _ in range(250):
            scenario.step()
    assert scenario.model.log.start > 0
    if limits in ("default", "time"):
        assert not any(scenario.model.lost[group] for group in UNITS)
