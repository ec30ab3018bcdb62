"""Writing and replaying the redo log.

Real power cuts: `tests/faults/power/test_redo_log.py`.
"""

import errno
import os
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.errors import Corrupt, Unavailable
from headworks.home import Layout
from headworks.streams.log import redo_log
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.partition_sync import TAIL_BYTES_MAX
from headworks.streams.log.recovery.inventory import POINT_NAME, STATE_NAME, Inventory
from headworks.streams.log.redo_format import FRAMES_START, Extent, RedoHeader, decode, encode_frame
from headworks.streams.log.segment import path_of
from support.disks import fill, mounted
from support.log_batches import NOW_MS, values
from support.waiting import TIMEOUT_S


class Owner:
    """A log with the topics `a` and `b`, each with one record in a synced segment."""

    def __init__(self, home: Path) -> None:
        self.home, self._woken, self._soon = home, threading.Event(), []
        self.log = Log.open(home, wake=self._woken.set, soon=self._soon.append)
        for name in "ab":
            self.log.create(name)
        self.write(a="0", b="0")

    def partition(self, name: str) -> Partition:
        partition = self.log.partition(name)
        assert isinstance(partition, Partition)
        return partition

    def write(self, **texts: str) -> None:
        """One turn of the owner, until the records are acknowledged."""
        for name, text in texts.items():
            self.partition(name).write(values(text), now_ms=NOW_MS)
        while any(partition.high_watermark < partition.end for partition in self.log.open_partitions()):
            if self._soon:
                self._soon.pop()()
            else:
                assert self._woken.wait(TIMEOUT_S)
                self._woken.clear()
                self.log.advance()

    def cut_power(self, copy: Path) -> Path:
        """A copy of the home whose segments have only their synced data."""
        shutil.copytree(self.home, copy)
        for folder in (copy / Layout.TOPICS).iterdir():
            if point := Inventory(folder).point:
                os.truncate(path_of(folder, point.base_offset), point.synced)
                (folder / POINT_NAME).write_bytes(point._replace(boot_id=bytes(16)).encode())
        return copy

    @property
    def logged(self) -> list[str]:
        return [extent.partition for extent in decode((self.home / Layout.REDO_LOG).read_bytes()).extents]


@pytest.fixture
def owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Owner]:
    monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", redo_log.SIZE_BYTES_MIN)
    owner = Owner(tmp_path / "home")
    with owner.log:
        yield owner


def texts(log: Log, name: str) -> list[str]:
    return [record.value.decode() for record in log.partition(name).records(0)]


def recovered(home: Path) -> dict[str, list[str]]:
    with Log.open(home) as log:
        assert not log.redo.damage
        return {name: texts(log, name) for name in log.topics}


def flip(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 1
    path.write_bytes(data)


def test_the_redo_log_format_matches_golden_bytes() -> None:
    header, extent = RedoHeader(b"12345678", bytes(range(16)), 9), Extent("t-0", 1, 2, 3, b"batches")
    frame = encode_frame(header.generation, [extent])
    assert header.encode().hex() == "687772313132333435363738000102030405060708090a0b0c0d0e0f00000009e2ebd4cd"
    assert frame.hex() == (
        "313233343536373800000028"
        "000000000000000100000000000000020000000000000003000300000007742d3062617463686573"
        "7dbf1d91"
    )
    earlier = encode_frame(b"87654321", [extent])
    assert decode(header.encode().ljust(FRAMES_START, b"\0") + frame + earlier).extents == [extent]


def test_partitions_share_one_sync(owner: Owner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    syncs, sync = list[int](), os.fdatasync
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", lambda fd: syncs.append(fd) or sync(fd))
        owner.write(a="1", b="1")
    assert len(syncs) == 1
    assert recovered(owner.cut_power(tmp_path / "cut")) == {"a": ["0", "1"], "b": ["0", "1"]}


def test_a_large_append_is_written_once(owner: Owner) -> None:
    owner.write(a="x" * TAIL_BYTES_MAX, b="1")
    assert owner.logged == ["b-0"]


def test_a_full_redo_log_wraps_around_without_growing(owner: Owner, tmp_path: Path) -> None:
    owner.write(b="1")
    written = [f"{number:1000}" for number in range(150)]
    for text in written:
        owner.write(a=text)
    assert (owner.home / Layout.REDO_LOG).stat().st_size == redo_log.SIZE_BYTES_MIN
    assert set(owner.logged) == {"a-0"}
    assert recovered(owner.cut_power(tmp_path / "cut")) == {"a": ["0", *written], "b": ["0", "1"]}


def test_the_saved_state_never_describes_unsynced_segments(owner: Owner) -> None:
    partition = owner.partition("a")
    owner.write(a="1")
    partition.snapshot()
    partition.save_state()
    assert not (partition.folder / STATE_NAME).exists()
    owner.write(a="2")
    assert (partition.folder / STATE_NAME).exists() and partition.segments_end == 3


def test_a_new_topic_inherits_no_records_from_a_deleted_topic(owner: Owner, tmp_path: Path) -> None:
    owner.write(a="1", b="1")
    owner.log.delete("a")
    assert recovered(owner.cut_power(tmp_path / "deleted")) == {"b": ["0", "1"]}
    owner.log.create("a")
    owner.write(a="x")
    assert recovered(owner.cut_power(tmp_path / "created")) == {"a": ["x"], "b": ["0", "1"]}


def test_other_records_in_the_same_place_are_kept(owner: Owner, tmp_path: Path) -> None:
    owner.write(a="1")
    owner.write(a="2")
    home = owner.cut_power(tmp_path / "cut")
    stale, point = (home / Layout.REDO_LOG).read_bytes(), home / Layout.TOPICS / "a-0" / POINT_NAME
    stale_point = point.read_bytes()
    (home / Layout.REDO_LOG).unlink()
    with Log.open(home) as log:
        log.partition("a").write(values("x"), now_ms=NOW_MS)
    (home / Layout.REDO_LOG).write_bytes(stale)
    point.write_bytes(stale_point)
    assert recovered(home)["a"] == ["0", "x"]


def test_a_log_from_a_backup_is_ignored(owner: Owner, tmp_path: Path) -> None:
    """An older `hw backup` includes it, with frames from after the backup's instant."""
    owner.write(a="1")
    home = owner.cut_power(tmp_path / "restored")
    (home / Layout.RUNTIME).mkdir(exist_ok=True)
    (home / Layout.RESTORE_ID).write_text("f00d")
    assert recovered(home)["a"] == ["0"]


@pytest.mark.parametrize("kept_bytes", [3, 10, 60, -1])
def test_a_torn_last_frame_is_dropped_as_a_whole(owner: Owner, tmp_path: Path, kept_bytes: int) -> None:
    owner.write(a="1")
    start = decode((owner.home / Layout.REDO_LOG).read_bytes()).size_bytes
    owner.write(a="2", b="2")
    path = owner.cut_power(tmp_path / "cut") / Layout.REDO_LOG
    data = path.read_bytes()
    last = data[start : decode(data).size_bytes]
    path.write_bytes((data[:start] + last[:kept_bytes]).ljust(len(data), b"\xff"))
    assert recovered(tmp_path / "cut") == {"a": ["0", "1"], "b": ["0"]}


def test_a_corrupt_frame_is_reported_and_its_offsets_are_not_reused(owner: Owner, tmp_path: Path) -> None:
    owner.write(a="1")
    owner.write(a="2", b="2")
    home = owner.cut_power(tmp_path / "cut")
    flip(home / Layout.REDO_LOG, FRAMES_START + 60)
    with Log.open(home) as log:
        assert log.redo.damage and texts(log, "b") == ["0", "2"]
        with pytest.raises(Corrupt):
            log.partition("a").records(1)
        assert [record.value for record in log.partition("a").records(2)] == [b"2"]
        assert log.partition("a").end == 3


def test_a_corrupt_header_is_reported_once(owner: Owner, tmp_path: Path) -> None:
    home = owner.cut_power(tmp_path / "cut")
    flip(home / Layout.REDO_LOG, 5)
    with Log.open(home) as log:
        assert log.redo.damage and log.redo.is_on
    assert recovered(home) == {"a": ["0"], "b": ["0"]}


def test_a_log_that_cannot_be_overwritten_is_bypassed(
    owner: Owner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on a full copy-on-write file system."""
    owner.write(a="1")
    pwrite = os.pwrite

    def full(fd: int, data: bytes, position: int) -> int:
        if os.readlink(f"/proc/self/fd/{fd}").endswith(Layout.REDO_LOG):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return pwrite(fd, data, position)

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", full)
        owner.write(b="1")
    assert recovered(owner.cut_power(tmp_path / "cut")) == {"a": ["0", "1"], "b": ["0", "1"]}


def test_a_failed_checkpoint_keeps_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(_fd: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    owner = Owner(tmp_path)
    with owner.log:
        owner.write(a="1")
        with monkeypatch.context() as patch, pytest.raises(Unavailable):
            patch.setattr(os, "fdatasync", failing)
            owner.partition("a").flush()
        monkeypatch.setattr(redo_log, "SIZE_BYTES_MAX", 0)  # turns the log off
        owner.log.maintain(NOW_MS)
        with pytest.raises(Unavailable, match="cannot sync the log"):
            owner.log.advance()
    assert owner.logged == ["a-0"]


def test_a_replay_on_a_full_disk_uses_the_rest_of_the_log(owner: Owner, tmp_path: Path) -> None:
    owner.write(a="x" * 20_000)
    with mounted(tmp_path / "disk", "size=32m"):
        home = owner.cut_power(tmp_path / "disk/home")
        fill(home / "filler")
        with Log.open(home) as log:
            assert texts(log, "a") == ["0", "x" * 20_000] and not log.redo.is_on
            (home / "filler").unlink()
            log.maintain(NOW_MS)
            assert log.redo.is_on


def test_the_log_is_emptied_when_the_disk_is_nearly_full(tmp_path: Path) -> None:
    with mounted(tmp_path, "size=32m"), (owner := Owner(tmp_path / "home")).log:
        owner.write(a="1")
        fill(tmp_path / "filler")
        owner.write(a="2")
        assert owner.logged == ["a-0"] * 2
        owner.log.maintain(NOW_MS)
        assert owner.logged == [] and owner.partition("a").segments_end == 3
