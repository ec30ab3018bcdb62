"""The files that a partition syncs, and their order."""

import sys
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.streams.log import partition_sync
from headworks.streams.log.partition_sync import LogEnd, PartitionSync
from headworks.streams.log.producer_state import LogPosition
from headworks.streams.log.segment import ActiveSegment


class _Partition:
    """A partition being written. `calls` are the disk calls of the last sync."""

    def __init__(self, folder: Path) -> None:
        self.disk = PartitionSync(folder, lambda: self.written)
        self.active = ActiveSegment(folder, 0)
        self.written = LogEnd(0, LogPosition(0, 0), self.active)
        self.calls: list[str] = []

    def roll(self, base: int) -> None:
        self.disk.rolled(self.active)
        self.active = ActiveSegment(self.disk.folder, base)
        self.written = LogEnd(base, LogPosition(base, 0), self.active)

    def sync(self) -> None:
        self.calls = []

        def hook(_frame: FrameType, event: str, function: Any) -> None:
            if event == "c_call" and function.__name__ in ("pwrite", "fsync", "fdatasync"):
                self.calls.append(function.__name__)

        sys.setprofile(hook)
        try:
            self.disk.sync()
        finally:
            sys.setprofile(None)

    def close(self) -> None:
        self.disk.close()
        self.active.close()


@pytest.mark.parametrize("is_open", [True, False])
def test_records_are_synced_before_the_recovery_point_advances(tmp_path: Path, is_open: bool) -> None:
    """The power cut tests rely on the recovery point."""
    partition = _Partition(tmp_path / "t-0")
    partition.sync()
    partition.written = LogEnd(1, LogPosition(0, 70), partition.active)
    if not is_open:
        partition.active.release()
    partition.sync()
    assert partition.calls == ["fdatasync", "pwrite"]
    partition.close()


def test_the_recovery_point_is_synced_with_each_new_segment(tmp_path: Path) -> None:
    """Otherwise a power cut could leave a stale recovery point, and recovery would read every later segment."""
    partition = _Partition(tmp_path / "t-0")
    partition.sync()
    assert partition.calls[-1] == "pwrite", "the point, which the next sync will replace"
    partition.roll(10)
    partition.sync()
    assert partition.calls[-2:] == ["pwrite", "fdatasync"]
    partition.close()


def test_a_failed_directory_sync_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    partition, synced = _Partition(tmp_path / "t-0"), list[Path]()

    def sync_directory(folder: Path) -> None:
        synced.append(folder)
        if len(synced) == 1:
            raise Unavailable("cannot open the folder: this process has reached its limit of open files")

    monkeypatch.setattr(partition_sync, "sync_directory", sync_directory)
    with pytest.raises(Unavailable):
        partition.sync()
    partition.sync()
    assert synced == [tmp_path / "t-0", tmp_path / "t-0", tmp_path]
    partition.close()
