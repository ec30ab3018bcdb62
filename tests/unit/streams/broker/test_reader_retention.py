"""Which groups hold back retention, what they are reported to have missed, and when they expire."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from headworks.foundation.timeline import Moment, Sample, advance
from headworks.home import Layout
from headworks.streams.broker import group_coordinator
from headworks.streams.broker.group_coordinator import GroupCoordinator
from headworks.streams.broker.reader_positions import ReaderPositions
from headworks.streams.broker.reader_retention import ReaderRetention, expiring_offset
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.client.consumer import Consumer
from headworks.streams.declared_readers import REDRIVE_GROUP, DeclaredReaders, DeclaredStage
from headworks.streams.log.consumer_offsets import CommittedOffset
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.retention_report import Risk, read_report
from support.inside import Inside
from support.volatile_disk import volatile_disk
from support.waiting import wait_for

DAY_MS = 24 * 3600 * 1000
READERS = DeclaredReaders(
    units={"main.copy": "main/copy", "main.job": "main/job"},
    groups={"custom": "main/job"},
    stages={
        "main.copy": DeclaredStage("source", 1, ("main.copy.to.new",)),
        "main.store": DeclaredStage("kept", 1, is_archive=True),
    },
    triggers={"main/job": ("watched",)},
    nodes=("second",),
    edge_groups=frozenset({"plant.down.to.local.edge-1"}),
)


def strict(days: int) -> dict[str, str]:
    return {"retention.ms": str(days * DAY_MS), "retention.strict": "true"}


class Rig:
    """The parts of a broker that decide about retention, on a real log."""

    def __init__(self, log: Log, loop: EventLoop) -> None:
        path = log.home / Layout.BROKER_READERS
        path.parent.mkdir(parents=True)
        path.write_bytes(msgspec.json.encode(READERS))
        self.log, self.groups, self.now_ms = log, GroupCoordinator(log, loop), int(time.time() * 1000)
        positions = ReaderPositions(log, self.groups)
        self.groups.is_declared = positions.is_kept
        log.readers = self.retention = ReaderRetention(log, self.groups, positions)

    def topic(self, name: str, configs: dict[str, str] | None = None, timestamp_ms: int = 0) -> Partition:
        """Four segments with one record each."""
        self.log.create(name, configs=configs)
        partition = self.log.partition(name)
        assert isinstance(partition, Partition)
        for _ in range(4):
            partition.write([Record(None, b"x" * 1000, (), timestamp_ms or self.now_ms)], now_ms=self.now_ms)
            partition.roll()
        self.log.flush()
        return partition

    def commit(self, group: str, topic: str, offset: int, metadata: str = "", age_days: int = 0) -> None:
        position = CommittedOffset(group, topic, 0, offset, metadata, self.now_ms - age_days * DAY_MS)
        self.groups.apply([position], lambda: None)
        self.log.flush()

    def after(self, days: int) -> None:
        for _ in range(2):  # an active segment is removed after it was synced
            self.log.maintain(self.now_ms + days * DAY_MS)
            self.log.flush()

    def losses(self) -> dict[str, int]:
        return {loss.group: loss.records for loss in read_report(self.log.home).losses if loss.is_due}


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    monkeypatch.setattr(group_coordinator, "STARTUP_GRACE_MS", 0)
    loop = EventLoop()
    with Log.open(tmp_path) as log:
        yield Rig(log, loop)
    loop.close()


@pytest.mark.parametrize(
    ("group", "metadata", "start"),
    [
        ("main.job", "", 2),
        ("job", "", 2),
        ("main.job.second", "", 2),
        ("custom", "", 2),
        ("main.jobs", "", 4),
        ("trigger.main/job", "", 4),  # its trigger watches another topic now
        ("main.copy.to.new", "stage ID", 2),
        ("main.copy.to.new", "left ID", 4),
        ("main.copy.to.new", "stage 0123", 4),  # a position in another source, stored at the target
        ("main.copy.to.old", "stage ID", 4),
        ("plant.down.to.local.edge-1", "stage ID", 2),
        ("main.remote", "", 2),
        ("main.departed", "", 4),
    ],
)
def test_only_declared_readers_hold_the_default_retention(rig: Rig, group: str, metadata: str, start: int) -> None:
    partition = rig.topic("raw")
    rig.commit("hw.readers.second", "raw", 0, json.dumps(["main.remote"]))
    rig.commit("hw.readers.removed", "raw", 0, json.dumps(["main.departed"]))
    rig.commit(group, "raw", 2, metadata.replace("ID", rig.log.topic("raw").id.hex[:16]))
    rig.after(30)
    assert (partition.log_start, rig.losses()) == (start, {})


@pytest.mark.parametrize("topic", ["source", "watched"])
def test_a_stage_or_trigger_without_a_position_needs_every_record(rig: Rig, topic: str) -> None:
    partition = rig.topic(topic)
    rig.after(30)
    assert partition.log_start == 0


def test_a_strict_retention_warns_and_then_counts_the_missed_records(rig: Rig) -> None:
    partition = rig.topic("raw", strict(7))
    partition.end_transaction(1, 0, commit=True, now_ms=rig.now_ms)
    for group, offset in (("main.job", 1), ("custom", 4), ("stranger", 2)):
        rig.commit(group, "raw", offset)
    for days, risks in ((3, []), (4, [Risk("main.job", "raw", "time")])):
        rig.retention.assess(Moment.at((rig.now_ms + days * DAY_MS) / 1000))
        assert rig.retention.report.risks == risks
    rig.after(8)
    assert (partition.log_start, rig.losses()) == (5, {"main.job": 3})  # a transaction marker is not a record
    rig.retention.group_joined("stranger")
    assert rig.losses() == {"main.job": 3, "stranger": 2}


def test_a_size_limit_warns_and_reports_dead_letters(rig: Rig) -> None:
    rig.topic("raw.dlq", {"retention.ms": "-1", "retention.bytes": "2000"})
    rig.commit("main.job", "raw.dlq", 0)
    rig.commit(REDRIVE_GROUP, "raw.dlq", 1)
    rig.retention.assess(Moment.at(rig.now_ms / 1000))
    assert rig.retention.report.risks == [Risk("main.job", "raw.dlq", "size")]
    partition = rig.topic("other.dlq", {"retention.ms": "-1", "retention.bytes": "2000"})
    rig.after(0)
    losses = {loss.topic: loss.records for loss in rig.retention.report.losses if loss.group == REDRIVE_GROUP}
    assert partition.log_start == losses["other.dlq"] == 2


def test_a_record_from_the_future_does_not_block_retention(rig: Rig) -> None:
    configs = {"retention.ms": str(DAY_MS), "message.timestamp.after.max.ms": str(1000 * DAY_MS)}
    partition = rig.topic("raw", configs, rig.now_ms + 700 * DAY_MS)
    rig.after(2)
    assert partition.log_start == 4


def test_a_clock_step_deletes_nothing(rig: Rig) -> None:
    partition = rig.topic("raw", strict(1))
    before = advance(None, Sample("boot", 100.0, time.time()))
    stepped = advance(before, Sample("boot", 1000.0, before.wall + 700 * 86400))
    rig.log.maintain(int(stepped.wall * 1000), stepped)
    assert partition.log_start == 0
    later = advance(stepped, Sample("boot", 1000.0 + 2 * 86400, stepped.wall + 2 * 86400))
    rig.log.maintain(int(later.wall * 1000), later)
    assert partition.log_start == 4


def test_a_group_expires_only_if_it_is_undeclared_and_would_repeat_nothing(rig: Rig) -> None:
    rig.topic("raw").delete_records(2)
    groups = {"main.job": (2, 5000), "monthly": (2, 40), "repeating": (3, 5000), "abandoned": (2, 401)}
    for group, (offset, age_days) in groups.items():
        rig.commit(group, "raw", offset, age_days=age_days)
    rig.groups.expire()
    assert {group for group in groups if not rig.groups.positions_of(group)} == {"abandoned"}


@pytest.mark.parametrize(
    "configs", [{}, {"retention.ms": "1000"}, {"cleanup.policy": "compact", "retention.ms": "1000"}]
)
def test_no_risk_is_reported_if_retention_cannot_overtake_a_reader(rig: Rig, configs: dict[str, str]) -> None:
    partition = rig.topic("raw")
    rig.commit("main.job", "raw", 1)
    rig.after(30)
    rig.log.configure("raw", configs)
    rig.retention.assess(Moment.at((rig.now_ms + 30 * DAY_MS) / 1000))
    assert (partition.log_start, rig.retention.report.risks) == (1, [])


@pytest.mark.parametrize("behind", ["main.job", "custom"])
def test_a_reader_at_the_end_does_not_hide_the_risk_of_another(rig: Rig, behind: str) -> None:
    rig.topic("raw", strict(1))
    for group in ("main.job", "custom"):
        rig.commit(group, "raw", 0 if group == behind else 4)
    rig.retention.assess(Moment.at((rig.now_ms + DAY_MS) / 1000))
    assert rig.retention.report.risks == [Risk(behind, "raw", "time")]


@pytest.mark.parametrize(("offset", "risks"), [(3, [Risk("main.copy.to.new", "raw", "passed")]), (4, [])])
def test_a_stage_is_overtaken_only_below_the_first_offset(rig: Rig, offset: int, risks: list[Risk]) -> None:
    rig.topic("raw", strict(1))
    rig.commit("main.copy.to.new", "raw", offset, f"stage {rig.log.topic('raw').id.hex[:16]}")
    rig.after(2)
    rig.retention.assess(Moment.at((rig.now_ms + 2 * DAY_MS) / 1000))
    assert rig.retention.report.risks == risks


@pytest.mark.parametrize(
    ("topic", "retention_ms", "losses"), [("raw.dlq", -1, {REDRIVE_GROUP: 4}), ("raw.dlq", 0, {}), ("raw", -1, {})]
)
def test_only_dead_letters_without_a_time_limit_are_lost_without_a_reader(
    rig: Rig, topic: str, retention_ms: int, losses: dict[str, int]
) -> None:
    partition = rig.topic(topic, {"retention.ms": str(retention_ms), "retention.bytes": "0"})
    rig.after(0)
    assert (partition.log_start, rig.losses()) == (4, losses)


def test_an_unread_transaction_marker_does_not_hide_the_risk_in_the_next_segment(rig: Rig) -> None:
    partition = rig.topic("raw", strict(1))
    partition.end_transaction(1, 0, commit=True, now_ms=rig.now_ms)
    partition.roll()
    partition.write([Record(None, b"unread", (), rig.now_ms)], now_ms=rig.now_ms)
    rig.commit("main.job", "raw", 4)
    rig.retention.assess(Moment.at((rig.now_ms + DAY_MS) / 1000))
    assert rig.retention.report.risks == [Risk("main.job", "raw", "time")]


def test_a_loss_is_durable_before_its_records_are_deleted(rig: Rig) -> None:
    partition = rig.topic("raw", strict(1))
    rig.commit("main.job", "raw", 1)
    path = rig.log.home / Layout.BROKER_RETENTION
    with volatile_disk() as disk:
        rig.retention.before_deletion(partition, 3)
        assert disk.synced_content(path) == path.read_bytes()
    assert rig.losses() == {"main.job": 2}


@pytest.mark.parametrize(("group", "topic"), [("trigger.main/job", "watched"), ("main.remote", "raw")])
def test_the_loss_of_a_reader_that_is_declared_for_one_topic_is_reported(rig: Rig, group: str, topic: str) -> None:
    rig.topic(topic, strict(1))
    rig.commit("hw.readers.second", topic, 0, json.dumps(["main.remote"]))
    rig.commit(group, topic, 1)
    rig.after(2)
    assert rig.losses() == {group: 3}


def test_redriven_dead_letters_are_not_reported_as_lost(rig: Rig) -> None:
    partition = rig.topic("raw.dlq", {"retention.ms": "-1"})
    rig.commit(REDRIVE_GROUP, "raw.dlq", 3)
    rig.retention.before_deletion(partition, 4)
    assert rig.losses() == {REDRIVE_GROUP: 1}


def test_a_loss_is_stored_once_the_disk_accepts_writes_again(rig: Rig) -> None:
    partition = rig.topic("raw", strict(1))
    rig.commit("main.job", "raw", 1)
    path = rig.log.home / Layout.BROKER_RETENTION
    path.mkdir()  # no file can replace a directory
    rig.retention.before_deletion(partition, 3)
    path.rmdir()
    rig.retention.store()
    assert rig.losses() == {"main.job": 2}


def test_the_loss_of_an_undeclared_group_is_reported_at_once_if_it_has_a_member(tmp_path: Path) -> None:
    with Inside(tmp_path) as inside, inside.cluster() as client:
        client.create_topic("raw", 1, {"retention.bytes": "0", "segment.bytes": str(1 << 20)})
        client.commit_offsets("live", {("raw", 0): 0})
        consumer = Consumer(client.another(30.0), "live", ["raw"])
        wait_for(lambda: list(consumer.read(1)) or consumer.places, "the assignment")
        for _ in range(3):
            client.producer().append("raw", [Record(None, bytes(600_000))])
        (loss,) = wait_for(lambda: read_report(tmp_path).losses, "the loss")
        assert (loss.group, loss.is_due) == ("live", True)
        consumer.close()


def test_records_are_expiring_at_half_of_a_limit(rig: Rig) -> None:
    timed, sized = rig.topic("a", strict(4)), rig.topic("b", {"retention.bytes": "4000"})
    soon, later = (Moment.at((rig.now_ms + days * DAY_MS) / 1000) for days in (1, 3))
    assert [expiring_offset(timed, soon), expiring_offset(timed, later), expiring_offset(sized, soon)] == [0, 4, 2]
    timed.write([Record(None, b"x", (), rig.now_ms)] * 9, now_ms=rig.now_ms)
    assert expiring_offset(timed, later) == 5
    assert expiring_offset(rig.topic("c", {"retention.ms": str(DAY_MS)}), later) == 0
