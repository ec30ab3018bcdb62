"""The health monitor: looks at the machine and the platform once a minute, and on each request.

Each look is one report. A change of the machine, the store or the topics becomes an event, which can start a task;
units have events of their own. Nothing else follows from a report: with `health: off` the platform does the same.

    reading (`host/machine/`) ─► judgement (`core/health/`) ─► report ─► API, events, history

Callers within a second share one look, so a hundred open pages cost no more than one. Who asks: `api/health.py`.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from msgspec import Struct, structs

from headworks.core.health.machine import machine_parts
from headworks.core.health.readings_over_time import ReadingHistory, with_reading
from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.host.machine.machine_reader import MachineReader
from headworks.model.conditions import FAULTS
from headworks.model.events import HistoryEvent
from headworks.model.health import HealthPart, HealthReport, HealthState, all_parts, group, with_since
from headworks.model.readings import Machine
from headworks.model.specs import HealthSettings, PlatformSpec
from headworks.model.triggers import File
from headworks.system.api.snapshot import Snapshot
from headworks.system.boot.connection import BootConnection
from headworks.system.health.platform import StoreHealth, TopicsHealth, fault_groups
from headworks.system.health.units import UNITS, units
from headworks.system.health.volumes import VolumeHealth
from headworks.system.journals.health_history import HealthHistory
from headworks.system.loop.controller import Controller
from headworks.system.loop.state_store import StateStore

EVERY_S = 60.0  # without requests
FIRST_AFTER_S = 3.0  # leaves the first seconds to the start itself
FRESH_S = 1.0
RECORD_AFTER_S = 5.0  # changes are recorded no more often
PARTS_MAX = 100  # units with problems in a report
FOLDERS_MAX = 1000
WHOLE = "platform"


class Watched(Struct, frozen=True):
    """What of the platform is looked at."""

    controller: Controller
    state_store: StateStore
    boot_connection: BootConnection
    clock: Clock
    store: StoreHealth
    topics: TopicsHealth


class HealthMonitor:
    """Makes the reports."""

    def __init__(self, home: Path, watched: Watched) -> None:
        self._thread = ThreadPoolExecutor(1, "health")  # in a shared pool, each piece of work wakes several threads
        self.history = HealthHistory(home / Layout.HEALTH_HISTORY)
        self.machine: Machine | None = None  # the newest reading
        self._watched = watched
        self._volumes = VolumeHealth(home)
        self._reader = MachineReader([str(home), str(home / Layout.TOPICS), str(home / Layout.RUNTIME)])
        self._readings: list[Machine] = []
        self._previous: dict[str, HealthPart] = {}  # the parts of the last report, by id
        self._report: HealthReport | None = None
        self._looked_at, self._recorded_at = -EVERY_S, -EVERY_S
        self._recorded: dict[str, HealthState] = {}  # the states in the newest record of the history
        self._folders: tuple[PlatformSpec | None, tuple[str, ...]] = (None, ())
        self._one = asyncio.Lock()

    @property
    def settings(self) -> HealthSettings:
        """`health:` of the applied configuration."""
        return self._spec.health if self._spec is not None else HealthSettings()

    @property
    def latest(self) -> HealthReport | None:
        """The newest report, at most a minute old; None at the start, and while health is switched off."""
        return self._report

    @property
    def _spec(self) -> PlatformSpec | None:
        return self._watched.controller.state.spec

    async def run(self) -> None:
        """Look once a minute; ends by being cancelled."""
        last = await self.history.newest()
        if last is not None:
            self._previous = _by_id(last)
        await asyncio.sleep(FIRST_AFTER_S)
        while True:
            await self.measure()
            await asyncio.sleep(EVERY_S)

    async def measure(self) -> HealthReport:
        """How everything is now, or was a moment ago."""
        async with self._one:
            if not self.settings.enabled:
                return self._off()
            is_fresh = time.monotonic() - self._looked_at < FRESH_S and self._folders[0] is self._spec
            if self._report is None or not is_fresh:
                report = await self._measure()
                self._report_changes(report)
                self._record(report)
                self._previous = _by_id(report)
                self._report, self._looked_at = report, time.monotonic()
            return self._report

    def _off(self) -> HealthReport:
        self._report, self.machine, self._readings, self._previous = None, None, [], {}
        spec, now = self._spec, self._watched.clock.now()
        reason = "health monitoring is disabled in platform.yaml"
        return HealthReport(spec.name if spec else None, now.wall, HealthState.UNKNOWN, reason, enabled=False)

    async def _measure(self) -> HealthReport:
        spec, now, snapshot = self._spec, self._watched.clock.now(), await self.snapshot()
        store = await self._watched.store.measure()
        *machine, topics = await asyncio.get_running_loop().run_in_executor(self._thread, self._read, snapshot)
        parts = [*machine, store, topics, *fault_groups(self._watched.controller.conditions.active())]
        (whole,) = with_since(
            [group("", WHOLE, map(shortened, parts), "all components are healthy")], self._previous, now.wall
        )
        name, at = spec.name if spec is not None else None, round(now.wall, 3)
        return HealthReport(name, at, whole.state, whole.reason, whole.since_at, counts=whole.counts, parts=whole.parts)

    def _read(self, snapshot: Snapshot) -> list[HealthPart]:
        """In a thread, and only one: each change of threads wakes an idle machine once more."""
        pids = [("the system process", os.getpid())]
        if boot := self._watched.boot_connection.hello.get("pid"):
            pids.append(("boot", int(boot)))
        spec = snapshot.state.spec
        settings = spec.health if spec is not None else HealthSettings()
        self.machine = self._reader.read(self._folders_of(spec), pids)
        self._readings = with_reading(self._readings, self.machine, settings.patience_s)
        course = ReadingHistory(self._readings, settings, self._previous)
        volumes = self._volumes.measure(snapshot.state, course)
        return [units(snapshot), *machine_parts(course), *volumes, self._watched.topics.measure()]

    async def snapshot(self) -> Snapshot:
        """The last committed state."""
        watched, trouble = self._watched, self._watched.state_store.trouble
        state = watched.controller.state
        gone = await watched.boot_connection.gone(state) if trouble else frozenset()
        return Snapshot(state, watched.clock.now(), watched.boot_connection.up, trouble=trouble, gone=gone)

    def _folders_of(self, spec: PlatformSpec | None) -> tuple[str, ...]:
        """The folders that the configuration names."""
        if self._folders[0] is not spec:
            found = dict.fromkeys(one for one in _folders(spec) if one.startswith("/")) if spec is not None else {}
            self._folders = spec, tuple(found)[:FOLDERS_MAX]
        return self._folders[1]

    def _report_changes(self, report: HealthReport) -> None:
        """Changes as events, one for each interface, file system and so on. Units and faults have their own events."""
        for one in (one for above in report.parts if above.id not in (UNITS, FAULTS) for one in above.parts):
            was = self._previous[one.id].lasting_state if one.id in self._previous else HealthState.OK
            if one.lasting_state is not was and one.counted:
                self._watched.controller.report(change(structs.replace(one, state=one.lasting_state), was, report.at))

    def _record(self, report: HealthReport) -> None:
        """Keep it in the history: one each minute, and soon after a change."""
        states = {id: one.state for id, one in _by_id(report).items()}
        since_s = time.monotonic() - self._recorded_at
        if since_s >= EVERY_S - FRESH_S or (states != self._recorded and since_s >= RECORD_AFTER_S):
            self._recorded_at, self._recorded = time.monotonic(), states
            self.history.put(report)


def shortened(one: HealthPart, most: int = PARTS_MAX) -> HealthPart:
    """With so many of its parts at most."""
    return structs.replace(one, parts=one.parts[:most], more=sum(one.counts.values()) - len(one.parts[:most]))


def _by_id(report: HealthReport) -> dict[str, HealthPart]:
    whole = HealthPart(WHOLE, WHOLE, report.state, report.reason, report.since_at, parts=report.parts)
    return {one.id: one for one in all_parts([whole])}


def change(one: HealthPart, was: HealthState, at: float) -> HistoryEvent:
    """The event for a part whose state has changed."""
    kind = {
        HealthState.OK: "HealthRecovered",
        HealthState.UNKNOWN: "HealthUnknown",
        HealthState.DEGRADED: "HealthDegraded",
        HealthState.FAILED: "HealthFailed",
    }[one.state]
    text = f"recovered: {one.reason}" if one.state is HealthState.OK else one.reason
    return HistoryEvent(kind, one.id, at, text, {"state": one.state.value, "was": was.value, **one.values})


def _folders(spec: PlatformSpec) -> Iterator[str]:
    yield from spec.health.folders
    yield spec.root
    for unit in spec.units.values():
        yield unit.directory
        yield from (trigger.folder for trigger in unit.triggers if isinstance(trigger, File))
