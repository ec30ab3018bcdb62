"""Refills the disk reserve (`foundation/disk_reserve.py`), and reports a full disk as a condition.

Also runs with `health: off`.
"""

import asyncio
from pathlib import Path

from headworks.foundation import disk_reserve
from headworks.foundation.disk_space import DISK_FULL, disk_space, is_full
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import State
from headworks.system.cleanup.query_cache import release_query_cache
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat

CONDITION = "disk-reserve"
INTERVAL_S, LOW_INTERVAL_S, FULL_INTERVAL_S = 60.0, 10.0, 2.0
FIX = (
    "free disk space, for example with `hw topic empty NAME` or a shorter retention; the reserve refills itself, "
    "but a restart on a full disk loses recent events"
)


class ReserveKeeper:
    """Checks the disk after each commit, and periodically."""

    def __init__(self, home: Path, controller: Controller) -> None:
        self._home, self._runtime, self._controller = home, home / Layout.RUNTIME, controller
        self._wake = asyncio.Event()
        self._is_low = False

    async def run(self) -> None:
        """Run until cancelled."""
        self._controller.on_commit.append(self._on_commit)
        await repeat(self._check, self._wake)

    def _on_commit(self, state: State, keys: set[str]) -> None:
        try:
            if self._is_low or disk_space(self._runtime).is_low:
                self._wake.set()
        except OSError:  # the home was removed
            return

    async def _check(self) -> float:
        problem = ""
        if (self._home / Layout.QUERY_CACHE).is_dir():
            await asyncio.to_thread(release_query_cache, self._home)
        try:
            self._is_low = disk_space(self._runtime).is_low
            if disk_reserve.missing(self._home):
                await asyncio.to_thread(disk_reserve.refill, self._home)
        except FileNotFoundError:  # the home was removed
            return INTERVAL_S
        except OSError as error:
            reason = "the disk is nearly full" if error.errno in DISK_FULL else error.strerror
            problem = f"cannot allocate the disk reserve in {self._home}: {reason}"
        if halts := is_full(self._runtime):
            problem = f"the disk of {self._home} is full, and the platform is running on its reserve"
        conditions = [Condition(CONDITION, problem, FIX, "hw disk", kind=Kind.DISK, halts=halts)] if problem else []
        self._controller.conditions.set(CONDITION, conditions)
        if self._is_low:
            return FULL_INTERVAL_S if problem else LOW_INTERVAL_S
        return INTERVAL_S
