"""Directory volumes, expiry and the validation of allocation requests. None of this needs root."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from headworks.errors import Refused, Unavailable
from headworks.foundation.timeline import Moment
from headworks.host.volumes.allocations import Allocator
from headworks.host.volumes.contents import expire_files
from headworks.host.volumes.local import LocalVolume
from headworks.model.supervision.volumes import VolumeSpec


@pytest.fixture
def volume(tmp_path: Path) -> LocalVolume:
    volume = LocalVolume(tmp_path, VolumeSpec("main/frames"))
    (tmp_path / "runtime").mkdir()
    volume.prepare("run")
    (volume.path / "file").write_text("content")
    return volume


def test_a_volume_may_become_empty_but_is_never_recreated(volume: LocalVolume) -> None:
    (volume.path / "file").unlink()
    volume.prepare("run")
    volume.path.rmdir()
    with pytest.raises(Unavailable, match="frames is missing"):
        volume.prepare("run")
    (volume.home / volume.record_name).unlink()
    volume.prepare("run")
    assert volume.path.is_dir()


def test_expiry_keeps_new_open_and_linked_files(volume: LocalVolume, tmp_path: Path) -> None:
    outside, nested = tmp_path / "outside/file", volume.path / "day/file"
    for path in (outside, nested):
        path.parent.mkdir()
        path.touch()
    (volume.path / "link").symlink_to(outside.parent)
    os.utime(nested, (0, 0))
    expire_files(volume.path, 3600, lambda: Moment.at(time.time()))
    assert nested.exists()
    with (volume.path / "file").open():
        expire_files(volume.path, 3600, lambda: Moment.at(time.time() + 7200))
    assert sorted(os.listdir(volume.path)) == ["file", "link"]
    assert outside.exists() and not nested.exists()


def test_expiry_deletes_old_directories_unless_they_are_in_use(volume: LocalVolume) -> None:
    for name in ("year/month/day", "empty", "working"):
        (volume.path / name).mkdir(parents=True)
    (volume.path / "year/month/day/frame").touch()
    expire_files(volume.path, 3600, lambda: Moment.at(time.time()))
    assert len(list(volume.path.rglob("*"))) == 7
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=volume.path / "working"):
        expire_files(volume.path, 3600, lambda: Moment.at(time.time() + 7200))
    assert os.listdir(volume.path) == ["working"]


def test_an_interrupted_move_blocks_starts_and_resumes(volume: LocalVolume, tmp_path: Path) -> None:
    volume.path.rename(volume.path.with_suffix(".moving"))
    (tmp_path / "mount/incoming/partial").mkdir(parents=True)
    with pytest.raises(Unavailable, match="being moved"):
        volume.prepare("run")
    volume.link(tmp_path / "mount/data")
    assert os.listdir(tmp_path / "mount/data") == ["file"]
    assert list(volume.path.parent.iterdir()) == [volume.path]


def test_a_move_never_overwrites_files(volume: LocalVolume, tmp_path: Path) -> None:
    (tmp_path / "mount/data/newer").mkdir(parents=True)
    with pytest.raises(Refused, match="contain files"):
        volume.link(tmp_path / "mount/data")
    assert os.listdir(volume.path) == ["file"] and os.listdir(tmp_path / "mount/data") == ["newer"]


@pytest.mark.parametrize(
    ("name", "size_bytes"), [("../a", 10**8), ("main/a/b", 10**8), ("main/a\n", 10**8), ("main/a", -1)]
)
def test_invalid_requests_are_rejected(tmp_path: Path, name: str, size_bytes: int) -> None:
    with pytest.raises(Refused, match=r"invalid name|out of range"):
        Allocator(tmp_path, tmp_path, 0, 0).plan([VolumeSpec(name, size_bytes)])
