"""Acknowledged records survive simulated power cuts. The reference model is a list of values for each topic."""

import errno
import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.streams.log import redo_log
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_sync import TAIL_BYTES_MAX
from headworks.streams.log.recovery import redo_replay
from headworks.streams.log.recovery.inventory import POINT_NAME, Inventory
from headworks.streams.log.recovery.redo_replay import needs_replay, recover, replay
from headworks.streams.log.segment import path_of
from support.log_batches import NOW_MS, values
from support.volatile_disk import VolatileDisk, skipped_syncs, volatile_disk

TOPICS = "abc"


class Scenario:
    """Applies each step to a log and to its model. It commits in place of the log's threads, to be deterministic."""

    def __init__(self, home: Path, disk: VolatileDisk) -> None:
        self.disk = disk
        self.written = {name: list[str]() for name in TOPICS}
        self.acknowledged = dict.fromkeys(TOPICS, 0)
        self.serial = 0
        self.log = Log.open(home, soon=lambda _: None)
        for name in TOPICS:
            self.log.create(name)
        self.produce(TOPICS)  # the redo log takes only appends to synced segments

    def partition(self, name: str) -> Partition:
        partition = self.log.partition(name)
        assert isinstance(partition, Partition)
        return partition

    def write(self, name: str, size_bytes: int = 1, after: str = "") -> None:
        self.serial += 1
        value = str(self.serial).ljust(size_bytes)
        prerequisites = [self.partition(other) for other in after]
        self.partition(name).write(values(value), now_ms=NOW_MS, coordinator=True, after=prerequisites)
        self.written[name].append(value)

    def commit(self, names: str) -> None:
        ends = self.log.redo.commit([self.partition(name).disk for name in names])
        for name in names:
            partition = self.partition(name)
            partition.advance(ends[partition.disk])
            self.acknowledged[name] = len(self.written[name])
            assert partition.high_watermark == partition.synced_end == self.acknowledged[name]

    def produce(self, names: str, size_bytes: int = 1) -> None:
        for name in names:
            self.write(name, size_bytes)
        self.commit(names)

    def produce_after(self, name: str, prerequisite: str) -> None:
        self.write(prerequisite)
        self.write(name, after=prerequisite)
        self.commit(name)
        self.acknowledged[prerequisite] = len(self.written[prerequisite])

    def recreate(self, name: str) -> None:
        self.log.delete(name)
        self.log.create(name)
        self.written[name] = []
        self.produce(name)

    def cut_power(self) -> Path:
        return self.disk.cut_power(self.log.home)

    def restart_and_check(self, home: Path) -> None:
        previous = self.log
        self.log = Log.open(home, soon=lambda _: None)
        previous.close()
        assert not self.log.redo.damage
        for name in TOPICS:
            survivors = list[str]()
            while records := self.partition(name).records(len(survivors)):
                survivors += [record.value.decode() for record in records]
            assert not self.partition(name).damage
            assert survivors == self.written[name][: len(survivors)]
            assert len(survivors) >= self.acknowledged[name]
            self.written[name] = survivors
            self.acknowledged[name] = len(survivors)  # a reader has seen them

    def step(self, generator: random.Random) -> None:
        name, other = generator.sample(TOPICS, 2)
        size_bytes = generator.choice([1, 1, 1, 9000, 25_000, TAIL_BYTES_MAX])
        weights = {
            lambda: self.produce(generator.choice([name, name + other, TOPICS]), size_bytes): 10,
            lambda: self.write(name): 2,
            lambda: self.produce_after(name, other): 2,
            lambda: self.recreate(name): 1,
            self.partition(name).roll: 2,
            self.partition(name).flush: 1,
            self.log.redo.refresh: 1,
        }
        (action,) = generator.choices(list(weights), list(weights.values()))
        action()


@pytest.fixture
def scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Scenario]:
    monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", redo_log.SIZE_BYTES_MIN)
    with volatile_disk() as disk:
        scenario = Scenario(tmp_path / "home", disk)
        yield scenario
        scenario.log.close()


def fail(_fd: int) -> None:
    raise OSError(errno.EIO, os.strerror(errno.EIO))


@pytest.mark.parametrize("seed", range(4))
def test_acknowledged_records_survive_power_cuts(scenario: Scenario, seed: int) -> None:
    generator = random.Random(seed)
    for _ in range(6):
        for _ in range(generator.randrange(12)):
            scenario.step(generator)
        assert (scenario.log.home / Layout.REDO_LOG).stat().st_size == redo_log.SIZE_BYTES_MIN
        scenario.restart_and_check(scenario.cut_power())


def test_replayed_records_survive_a_second_power_cut(scenario: Scenario) -> None:
    scenario.produce("ab")
    for _ in range(2):
        scenario.restart_and_check(scenario.cut_power())


@pytest.mark.parametrize("size_bytes", [25_000, 20_400])
def test_a_commit_larger_than_the_log_is_durable(scenario: Scenario, size_bytes: int) -> None:
    """The smaller batches exceed the log only together with the headers of their frame."""
    scenario.produce(TOPICS, size_bytes)
    assert (scenario.log.home / Layout.REDO_LOG).stat().st_size == redo_log.SIZE_BYTES_MIN
    scenario.restart_and_check(scenario.cut_power())


def test_a_recreated_topic_inherits_no_frames(scenario: Scenario) -> None:
    scenario.produce("ab")
    scenario.recreate("a")
    scenario.restart_and_check(scenario.cut_power())


def test_a_deleted_log_is_replaced(scenario: Scenario) -> None:
    scenario.produce("a")
    (scenario.log.home / Layout.REDO_LOG).unlink()
    scenario.log.redo.refresh()
    scenario.produce("b")
    scenario.restart_and_check(scenario.cut_power())


def test_a_short_write_is_not_acknowledged(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario.write("a", 9000)
    pwrite = os.pwrite
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", lambda fd, data, position: pwrite(fd, data[:4096], position))
        scenario.commit("a")
    scenario.restart_and_check(scenario.cut_power())


def test_the_log_is_bypassed_after_a_failed_sync(scenario: Scenario) -> None:
    with skipped_syncs(fail), pytest.raises(OSError):
        scenario.produce("a")
    scenario.produce("ab")
    assert scenario.partition("a").segments_end == 3
    scenario.restart_and_check(scenario.cut_power())


def test_a_log_whose_header_cannot_be_synced_is_removed(scenario: Scenario) -> None:
    scenario.produce("a")
    scenario.partition("a").flush()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fdatasync", fail)
        scenario.log.redo.checkpoint()
    assert not (scenario.log.home / Layout.REDO_LOG).exists()
    scenario.produce("b")
    scenario.restart_and_check(scenario.cut_power())


def test_a_failed_replay_can_be_repeated(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario.produce("ab")
    home = scenario.cut_power()
    with monkeypatch.context() as patch, pytest.raises(Unavailable, match="cannot replay") as raised:
        patch.setattr(os, "fdatasync", fail)
        replay(home)
    assert raised.value.code == "disk"
    assert "do not delete" in raised.value.hint
    assert replay(home) == ""
    scenario.restart_and_check(scenario.disk.cut_power(home))


@pytest.mark.parametrize("kept_bytes", [5, 80, -1])
def test_replay_repairs_a_torn_segment_and_recovery_point(scenario: Scenario, kept_bytes: int) -> None:
    scenario.write("a")
    scenario.produce("a")
    home = scenario.cut_power()
    directory = home / Layout.TOPICS / "a-0"
    content = path_of(scenario.partition("a").folder, 0).read_bytes()
    with path_of(directory, 0).open("ab") as segment:
        tail = content[segment.tell() :]
        segment.write(tail[:kept_bytes].ljust(len(tail), b"\xff"))
    (directory / POINT_NAME).write_bytes(b"")
    recover(home)
    assert path_of(directory, 0).read_bytes() == content
    point = Inventory(directory).point
    assert point and (point.synced, point.end_offset) == (len(content), 3)


def test_only_frames_of_an_earlier_boot_need_replay(scenario: Scenario, tmp_path: Path) -> None:
    assert not needs_replay(tmp_path)
    home = scenario.cut_power()
    assert not needs_replay(home)
    scenario.restart_and_check(home)
    scenario.produce("a")
    assert not needs_replay(home)
    home = scenario.cut_power()
    assert needs_replay(home)
    (home / Layout.REDO_LOG).write_bytes(b"corrupt")
    assert not needs_replay(home)


def test_recovery_does_not_replay_while_a_broker_holds_the_lock(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario.produce("a")
    home = scenario.cut_power()
    frames = (home / Layout.REDO_LOG).read_bytes()
    scenario.restart_and_check(home)
    (home / Layout.REDO_LOG).write_bytes(frames)
    monkeypatch.setattr(redo_replay, "BROKER_WAIT_S", redo_replay.POLL_S)
    with pytest.raises(Unavailable, match="the broker is still recovering"):
        recover(home)


@pytest.mark.parametrize("lost_batch", [1, 3, 4])
def test_replay_fills_a_hole_between_intact_batches(scenario: Scenario, lost_batch: int) -> None:
    """The kernel writes pages back in any order."""
    scenario.write("a")
    scenario.write("a")
    scenario.produce("a")
    scenario.produce("a")
    home = scenario.cut_power()
    content = bytearray(path_of(scenario.partition("a").folder, 0).read_bytes())
    batch_bytes = len(content) // 5
    content[lost_batch * batch_bytes : (lost_batch + 1) * batch_bytes] = bytes(batch_bytes)
    path_of(home / Layout.TOPICS / "a-0", 0).write_bytes(content)
    scenario.restart_and_check(home)


def test_frames_of_a_rolled_segment_do_not_reach_its_successor(scenario: Scenario) -> None:
    scenario.produce("a", 9000)
    scenario.partition("a").roll()
    scenario.produce("a", 500)
    scenario.produce("a")
    scenario.restart_and_check(scenario.cut_power())


def test_replay_does_not_move_the_recovery_point_back(scenario: Scenario) -> None:
    scenario.produce("a")
    scenario.produce("a", TAIL_BYTES_MAX)
    home = scenario.cut_power()
    replay(home)
    point = Inventory(home / Layout.TOPICS / "a-0").point
    assert point and point.end_offset == 3


def test_replay_makes_the_last_frame_of_a_killed_broker_durable(scenario: Scenario) -> None:
    with skipped_syncs():
        scenario.produce("ab")
    replay(scenario.log.home)
    path = scenario.log.home / Layout.REDO_LOG
    assert scenario.disk.synced_content(path) == path.read_bytes()


def test_a_home_that_was_never_restored_has_the_checksum_zero(tmp_path: Path) -> None:
    """With another value, replay would ignore the logs of released versions."""
    assert redo_replay.new_header(tmp_path).restore == 0


def test_the_name_of_a_new_log_is_durable(scenario: Scenario) -> None:
    path = scenario.log.home / Layout.REDO_LOG
    path.unlink()
    synced_inodes = set[int]()
    with skipped_syncs(lambda fd: synced_inodes.add(os.fstat(fd).st_ino)):
        scenario.log.redo.refresh()
    assert path.parent.stat().st_ino in synced_inodes


def test_segments_are_synced_directly_if_the_log_cannot_be_created(scenario: Scenario) -> None:
    (scenario.log.home / Layout.REDO_LOG).unlink()
    with skipped_syncs(fail):
        scenario.log.redo.refresh()
    assert not scenario.log.redo.is_on
    scenario.produce("a")
    scenario.restart_and_check(scenario.cut_power())


def test_a_refresh_makes_a_checkpoint_only_to_turn_the_log_off(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario.produce("a")
    scenario.log.redo.refresh()
    assert scenario.partition("a").segments_end == 1
    monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", 0)
    scenario.log.redo.refresh()
    assert scenario.partition("a").segments_end == 2
    assert not scenario.log.redo.is_on
