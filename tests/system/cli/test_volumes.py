"""Volumes on a real platform. Online growth of file systems, LVM and reboots are covered in tests/vm."""

import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.client import Client
from headworks.errors import Refused, Unavailable
from headworks.host.volumes.allocations import Allocator, allocate
from headworks.host.volumes.local import LocalVolume
from headworks.model.supervision.volumes import VolumeSpec
from support.cli import Site, site
from support.disks import fill, mounted
from support.volumes import allocation_pool, apply, listed
from support.waiting import wait_for

CAMERA = """
volumes: {frames: {%s}}
services:
  camera:
    command: [sleep, "86400"]
    env: {FRAMES: "${volume:frames}"}
    ready: spawned
    restart: {backoff_max: 500ms}
"""
FRAMES = "volumes/main/frames.volume"


@pytest.fixture
def pool() -> Iterator[Path]:
    yield from allocation_pool()


def configure(here: Site, settings: str) -> None:
    here.write(CAMERA % settings)
    here.hw("up", str(here.folder), "-d").good()


def wait_for_reason(here: Site, text: str) -> None:
    wait_for(lambda: text in " ".join(here.hw("why", "camera").out.split()), text)


def wait_for_health(here: Site, state: str, text: str) -> None:
    def matches() -> bool:
        (group,) = (part for part in Client(here.home).health()["parts"] if part["id"] == "volumes")
        assert group["state"] == state and text in group["reason"], group
        return True

    wait_for(matches)


def test_a_directory_volume_is_restored_expired_and_removed() -> None:
    with site() as old, site() as here:
        old.up(CAMERA % "")
        old.hw("exec", "camera", "--", "sh", "-c", 'echo one > "$FRAMES/first"').good()
        old.hw("backup", str(old.root / "backup.tar")).good()
        here.hw("restore", str(old.root / "backup.tar")).good()
        assert (here.home / FRAMES / "first").read_text() == "one\n"

        (row,) = listed(old)
        assert (row["state"], row["units"]) == ("ready", ["main/camera"]) and row["used_bytes"] > 0
        assert "used by camera" in old.hw("volume", "rm", "frames", "--yes").err
        old.write(CAMERA % "expire: 1s")
        assert "deletes old files" in old.hw("apply", str(old.folder)).err
        old.hw("apply", str(old.folder), "--yes").good()
        wait_for(lambda: not os.listdir(old.home / FRAMES), "expiry")

        old.up()
        wait_for(lambda: [(row["state"], row["running"]) for row in listed(old)] == [("orphan", [])], "the orphan")
        with (old.home / FRAMES / "open").open("w"):
            assert f"process {os.getpid()}" in old.hw("volume", "rm", "frames", "--yes").err
        refusal = old.hw("volume", "rm", "frames").err
        assert "confirm with --yes" in refusal and "retained releases use frames (main " in refusal
        assert "retained releases" in old.hw("volume", "rm", "frames", "--yes").good().err
        assert listed(old) == [] and not (old.home / FRAMES).exists()


def test_a_sized_volume_is_enforced_and_never_replaced_by_an_empty_one(pool: Path) -> None:
    with site() as here, site() as restored, site() as incomplete:
        path, backup = here.home / FRAMES, str(here.root / "backup.tar")
        configure(here, "size: 20MB")
        wait_for_reason(here, "sudo hw volume apply")
        assert "would create frames" in apply(here, pool, "--dry-run").good().out and not list(pool.glob("*/*"))
        assert "created frames" in apply(here, pool).good().out
        here.until("camera", "ready")
        assert "kept frames" in apply(here, pool).good().out
        assert "cannot shrink" in apply(here, pool, "frames=16MB").err
        (path / "first").write_text("one")
        fill(path / "filler")
        assert 10**7 < (path / "filler").stat().st_size < 2 * 10**7
        wait_for_health(here, "failed", "% full")
        (path / "filler").unlink()
        mount = path.readlink().parent
        subprocess.run(["fstrim", mount], check=False, capture_output=True)
        assert mount.with_name("image").stat().st_blocks * 512 >= 2 * 10**7

        here.hw("backup", backup).good()
        restored.hw("restore", backup).good()
        restored.hw("up", "-d").good()
        apply(restored, pool).good()
        restored.until("camera", "ready")
        assert ((restored.home / FRAMES).readlink() / "first").read_text() == "one"

        subprocess.run(["umount", mount], check=True)
        wait_for_health(here, "failed", "is not mounted")
        assert "nothing was stopped" in here.hw("restart", "camera").err
        assert here.hw("backup", backup, "--overwrite").code == 3
        assert incomplete.hw("restore", backup).code == 3
        incomplete.hw("up", "-d").good()
        wait_for_reason(incomplete, "frames is missing")
        assert "now missing" in apply(incomplete, pool).err
        assert "attached frames" in apply(here, pool).good().out
        assert (path / "first").read_text() == "one"

        here.up()
        wait_for(lambda: here.hw("volume", "rm", "frames", "--yes", "--directory", str(pool)).good(), "the removal")
        assert not mount.parent.exists() and listed(here) == []


def test_sized_volumes_of_an_app_are_allocated_before_its_deployment(pool: Path) -> None:
    with site() as here:
        here.up(CAMERA % "")
        assert "hw stop camera" in apply(here, pool, "frames=20MB").err
        app, path = here.root / "shop", here.home / "volumes/shop/frames.volume"
        app.mkdir()
        (app / "app.yaml").write_text("app: shop" + CAMERA % "size: 16MiB, kind: block")
        failure = here.hw("deploy", str(app))
        assert "hw volume apply shop/frames=16MiB --block" in " ".join((failure.out + failure.err).split())
        apply(here, pool, "shop/frames=16MiB", "--block").good()
        here.hw("deploy", str(app)).good()
        with path.open("r+b", buffering=0) as device:
            device.write(b"header")
            assert "grew" in apply(here, pool, "shop/frames=32MiB", "--block").good().out
            assert device.seek(0, os.SEEK_END) == 32 << 20 and os.pread(device.fileno(), 6, 0) == b"header"
        wait_for_health(here, "degraded", "size: 32MiB")
        backup = here.hw("backup", str(here.root / "backup.tar"), "--json")
        assert backup.code == 3 and "block device" in str(backup.json["omitted"])


def test_sized_volumes_are_allocated_all_or_nothing(pool: Path) -> None:
    allocator, specs = Allocator(pool, pool, 0, 0), [VolumeSpec(f"main/{name}", 20 * 10**6) for name in "ab"]
    with mounted(pool, "size=300m,mode=755"), allocator.locked():
        with pytest.raises(Refused, match="is available"):
            allocator.plan([*specs, VolumeSpec("main/c", 30 * 10**6)])
        plan = allocator.plan(specs)
        subprocess.run(["mount", "-o", "remount,size=30m", pool], check=True)  # the disk fills up after the check
        with pytest.raises(Refused, match="No space left"):
            allocate(plan, None)
        assert not list(pool.glob("*/*"))
        wait_for(lambda: shutil.disk_usage(pool).used == 0, "the loop device to be released")


@pytest.mark.parametrize("block", [False, True])
def test_a_sized_volume_belongs_to_its_user_and_stays_while_open(pool: Path, block: bool) -> None:
    user, spec = pwd.getpwnam("nobody"), VolumeSpec("main/a", 16 * 10**6, block)
    allocator = Allocator(pool, pool, user.pw_uid, user.pw_gid)
    with allocator.locked():
        allocate(plan := allocator.plan([spec]), None)
    subprocess.run(["tee", plan[spec].target], input=b"data", user=user.pw_uid, check=True)
    with plan[spec].target.open("rb") as file:
        with pytest.raises(Refused, match="busy"):
            plan[spec].remove()
        assert file.read(4) == b"data"


def test_sized_volumes_need_a_directory_that_only_root_controls(pool: Path) -> None:
    pool.chmod(0o777)
    with pytest.raises(Refused, match="other than root"), Allocator(pool / "inner", pool, 0, 0).locked():
        pass


def test_an_unmounted_disk_blocks_the_start(tmp_path: Path) -> None:
    volume = LocalVolume(tmp_path, VolumeSpec("main/frames"))
    (tmp_path / "runtime").mkdir()
    volume.prepare("run")
    with mounted(volume.path, "size=1m"):
        volume.prepare("run")
    with pytest.raises(Unavailable, match="mount its disk"):
        volume.prepare("run")
