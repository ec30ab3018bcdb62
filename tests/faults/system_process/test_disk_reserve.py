"""A full disk is recoverable with `hw` alone, even while another program takes every byte that becomes free."""

import json
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from headworks.client import Client
from headworks.foundation import disk_reserve
from headworks.foundation.disk_space import MIB
from headworks.host.boot_process import boot_argv
from headworks.streams.log.segment import size_of
from support.cli import Site, site
from support.disks import filling, mounted, mounted_ext4
from support.sizes import slow_except
from support.waiting import wait_for

CONFIGURATION = """
health: off
alerts: {after: 1s}
topics: {kept: {}, copies: {}, emptied: {}, %s}
stages:
  copy: {from: kept, to: copies}
services:
  sleeper: {command: [sleep, "86400"], ready: spawned}
tasks:
  tick: {command: [sh, -c, "echo >> ticks"], trigger: {every: 1s}}
"""


@pytest.fixture(params=slow_except(["tmpfs", "ext4"], "ext4"))
def here(request: pytest.FixtureRequest) -> Iterator[Site]:
    with (
        site() as here,
        mounted(here.home, "size=24m,mode=700") if request.param == "tmpfs" else mounted_ext4(here.home, 32 * MIB),
    ):
        try:
            here.up(CONFIGURATION % "buffer: {retention: 7d}, extra: {}")
            wait_for(lambda: not disk_reserve.missing(here.home), "the reserve")
            here.hw("topic", "produce", "kept", "1").good()
            yield here
        finally:
            here.hw("down", "--force")


def produce(here: Site, topic: str, count: int) -> None:
    here.hw("topic", "produce", topic, *["x" * 50_000] * count).good()


def await_schedule(here: Site) -> None:
    ticks = here.folder / "ticks"
    ticks.write_text("")
    wait_for(ticks.read_text, "a scheduled run")


def has_alert(here: Site) -> bool:
    return "running on its reserve" in json.dumps(Client(here.home).call("GET", "/v1/alerts"))


@contextmanager
def started_directly(here: Site) -> Iterator[None]:
    """Start the boot process as systemd does."""
    with subprocess.Popen(boot_argv(here.home), env=here.environment(), stderr=subprocess.DEVNULL) as boot:
        try:
            yield
        finally:
            boot.terminate()


def test_the_platform_recovers_while_another_program_keeps_the_disk_full(here: Site) -> None:
    buffer = here.home / "data/buffer-0"
    produce(here, "buffer", 20)
    produce(here, "extra", 20)
    produce(here, "emptied", 20)
    with filling(here.home / "filler"):
        wait_for(lambda: has_alert(here), "the alert")
        await_schedule(here)
        here.hw("down").good()
        with started_directly(here):
            await_schedule(here)
            here.until("sleeper", "ready")
            here.hw("down").good()
        here.hw("up", "-d").good()
        here.until("sleeper", "ready")

        assert "removed 20 records" in here.hw("topic", "empty", "emptied", "--yes").good().err
        assert size_of(here.home / "data/emptied-0") == 0
        assert size_of(buffer) > 1_000_000
        here.write(CONFIGURATION % "buffer: {retention: 1s}")
        here.hw("apply", "--yes").good()
        wait_for(lambda: size_of(buffer) == 0, "the shorter retention")
        here.hw("topic", "rm", "extra", "--yes").good()
        assert not (here.home / "data/extra-0").exists()
        assert disk_reserve.missing(here.home)

    (here.home / "filler").unlink()
    wait_for(lambda: not disk_reserve.missing(here.home) and not has_alert(here), "the reserve to be refilled")
    await_schedule(here)
    here.hw("topic", "produce", "kept", "2").good()
    wait_for(lambda: here.hw("topic", "tail", "copies", "--raw").good().out.split() == ["1", "2"], "the stage")
    here.hw("doctor", "records").good()
    here.hw("backup", str(here.root / "backup.tar.gz")).good()
    with tarfile.open(here.root / "backup.tar.gz") as backup:
        assert not [name for name in backup.getnames() if "reserve" in name]
