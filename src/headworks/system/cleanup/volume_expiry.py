"""Deletes old files from volumes with `expire:`. It never wakes up on a node without such volumes."""

import asyncio
import time

from headworks.errors import Refused
from headworks.foundation.timeline import timeline_of
from headworks.host.volumes.contents import expire_files
from headworks.host.volumes.local import LocalVolume, declared_volumes
from headworks.model.health.conditions import Condition
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.state import State
from headworks.model.supervision.volumes import VolumeSpec
from headworks.names import short
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat

SWEEPS_PER_LIFETIME = 10
INTERVAL_S_MIN, INTERVAL_S_MAX = 1.0, 3600.0


class VolumeExpiry:
    """Sweeps each volume periodically, and reports a failed sweep as a fault."""

    def __init__(self, home: str, controller: Controller) -> None:
        self._home, self._controller = home, controller
        self._changed = asyncio.Event()
        self._due: dict[VolumeSpec, float] = {}  # monotonic

    def _on_commit(self, state: State, keys: set[str]) -> None:
        """Pick up configuration changes."""
        if PLATFORM_KEY in keys or names_in(keys, "specs"):
            self._changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        self._controller.on_commit.append(self._on_commit)
        await repeat(self._sweep_next, self._changed)

    async def _sweep_next(self) -> float | None:
        """Sweep one volume at a time, so that each sweep uses the current configuration."""
        volumes = declared_volumes(self._home, self._controller.state).values()
        lifetimes = {spec: spec.expire_s for spec in volumes if spec.expire_s}
        for removed in self._due.keys() - lifetimes.keys():
            self._report(removed, "")
        self._due = {spec: self._due.get(spec, 0.0) for spec in lifetimes}
        if not self._due:
            return None
        spec = min(self._due, key=self._due.__getitem__)
        if self._due[spec] <= time.monotonic():
            self._report(spec, await asyncio.to_thread(self._sweep, spec, lifetimes[spec]))
            interval_s = min(INTERVAL_S_MAX, max(INTERVAL_S_MIN, lifetimes[spec] / SWEEPS_PER_LIFETIME))
            self._due[spec] = time.monotonic() + interval_s
        return max(0.0, min(self._due.values()) - time.monotonic())

    def _sweep(self, spec: VolumeSpec, keep_s: float) -> str:
        try:
            volume = LocalVolume(self._home, spec)
            if volume.path.is_dir():  # health reports an unavailable volume
                expire_files(volume.path, keep_s, timeline_of(self._home).now)
        except (OSError, Refused) as error:
            return f"cannot expire files in volume {short(spec.name)}: {error}"
        return ""

    def _report(self, spec: VolumeSpec, problem: str) -> None:
        fault = Condition(f"expiry:{spec.name}", problem, "check the permissions of its directories", "hw volume ls")
        self._controller.conditions.set(fault.id, [fault] if problem else [])
