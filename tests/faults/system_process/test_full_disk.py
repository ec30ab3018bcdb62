"""A full disk beyond the reserve: nothing is done that cannot be recorded, and units keep running."""

import asyncio
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.model.specs import Ready
from headworks.system.api.events.archives import _put_away
from support.cli import site
from support.disks import fill, mounted, unwritable_store
from support.platform import running, service
from support.waiting import wait_for


@pytest.fixture
def small_disk(short_path: Path) -> Iterator[Path]:
    with mounted(short_path, "size=24m,mode=700"):
        yield short_path


def test_a_full_disk_stops_decisions_and_no_unit(small_disk: Path) -> None:
    with running(small_disk) as platform:
        platform.apply(
            service("a", ["sleep", "1000"], ready=Ready("spawned")),
            service("b", ["sleep", "1000"], ready=Ready("spawned")),
        )
        a, b = platform.until_found("a", "ready"), platform.until_found("b", "ready")
        system = platform.system_pid()
        with unwritable_store(small_disk):
            wait_for(
                lambda: platform.call("POST", "/v1/requests", {"verb": "restart", "targets": ["a"]})[0] == 503,
                "the disk to be full",
            )
            assert platform.call("GET", "/readyz")[0] == 503
            before = platform.instance("b")
            assert before["pid"] == b["pid"]
            os.kill(b["pid"], signal.SIGKILL)
            assert platform.system_pid() == system

        wait_for(lambda: platform.call("GET", "/readyz")[0] == 200, "the platform to continue")
        assert platform.until_other_run("b", than=b["run"])["restarts"] == 1
        wait_for(lambda: platform.instance("a")["run"] != a["run"], "the restart that was asked for")
        platform.until_found("a", "ready")
        assert platform.system_pid() == system


def test_nothing_is_archived_without_room(small_disk: Path) -> None:
    """Closing the journals on a full disk would leave the system process without any, and unable to restart."""

    class Untouched:
        async def begin_segments(self) -> int:
            raise AssertionError("the journals are finished")

    (small_disk / "runtime" / "system").mkdir(parents=True)
    fill(small_disk / "filler")
    parts: Any = SimpleNamespace(home=str(small_disk), history=Untouched())
    with pytest.raises(Unavailable, match="cannot archive the history: no space left"):
        asyncio.run(_put_away(parts, "me"))
    (small_disk / "filler").unlink()
    with pytest.raises(AssertionError, match="finished"):
        asyncio.run(_put_away(parts, "me"))


def test_write_failures_raise_an_alert() -> None:
    """A dead service is not shown as ready, `status` is unhealthy, and impossible requests fail immediately."""
    with site() as here, mounted(here.home, "size=24m,mode=700"):
        here.up()
        pid = here.units()["sleeper"]["pid"]
        with unwritable_store(here.home):
            os.kill(pid, signal.SIGKILL)
            warned = wait_for(lambda: (result := here.hw("ps")).err and result, "the warning about the full disk")
            assert "CANNOT PERSIST STATE: " in warned.err and "the disk is full" in warned.err
            assert "unknown" in warned.out and str(pid) not in warned.out and " ready " not in warned.out
            status = here.hw("status")
            assert status.code == 3 and "cannot persist state" in status.out and "all healthy" not in status.out
            assert here.hw("status", "sleeper").code == 3
            why = here.hw("why", "sleeper").good()
            assert "its exit could not be recorded" in why.out and "cannot persist its state" in why.out
            began = time.monotonic()
            for command in ("stop", "start", "restart", "hold"):
                refused = here.hw(command, "sleeper")
                assert refused.code == 69 and "cannot persist the change: " in refused.err, refused
            assert time.monotonic() - began < 30, "they wait for nothing"

        assert here.until("sleeper", "ready")["pid"] != pid
        wait_for(lambda: here.hw("status").code == 0, "the change history to retry its write")
        here.hw("down").good()
