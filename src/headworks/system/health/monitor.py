"""Measures the machine and the platform for each survey (`survey.py`) and each API request.

A measurement above its threshold becomes a condition, and the report also shows all other conditions. A state change of
the machine, the store or the topics becomes an event, which can trigger a task.

Readings come from `host/machine/` and are evaluated by `core/health/`. Callers within a second share one report, so a
hundred open pages cost no more than one.
"""

import asyncio
import os
import shlex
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
from headworks.model.events import HistoryEvent
from headworks.model.health.conditions import FAULTS, Condition, Kind
from headworks.model.health.machine_readings import Machine
from headworks.model.health.tree import MACHINE, HealthPart, HealthReport, HealthState, all_parts, group, with_since
from headworks.model.scheduling.triggers import File
from headworks.model.specs import HealthSettings, PlatformSpec
from headworks.system.boot.connection import BootConnection
from headworks.system.health.platform import STORE, TOPICS, WARNINGS, StoreHealth, topics_health, with_conditions
from headworks.system.health.units import UNITS, units
from headworks.system.health.volumes import VOLUMES, VolumeHealth
from headworks.system.journals.health_history import HealthHistory
from headworks.system.loop.controller import Controller
from headworks.system.loop.state_store import StateStore
from headworks.system.processes.broker import Broker
from headworks.system.views.snapshot import Snapshot

INTERVAL_S = 60.0  # between records in the history
FRESH_S = 1.0
RECORD_AFTER_S = 5.0  # changes are recorded no more often
PARTS_MAX = 100  # units with problems in a report
DIRECTORIES_MAX = 1000
OVERALL = "platform"


class Watched(Struct, frozen=True):
    """The platform components that the monitor inspects."""

    controller: Controller
    state_store: StateStore
    boot_connection: BootConnection
    clock: Clock
    store: StoreHealth
    broker: Broker


class HealthMonitor:
    """Produces health reports."""

    def __init__(self, home: Path, watched: Watched) -> None:
        self._thread = ThreadPoolExecutor(1, "health")  # in a shared pool, each job wakes several threads
        self.history = HealthHistory(home / Layout.HEALTH_HISTORY)
        self.machine: Machine | None = None  # the newest reading
        self._watched = watched
        self._volumes = VolumeHealth(home)
        self._reader = MachineReader([str(home), str(home / Layout.TOPICS), str(home / Layout.RUNTIME)])
        self._readings: list[Machine] = []
        self._previous: dict[str, HealthPart] = {}  # the parts of the last report, by id
        self._report: HealthReport | None = None
        self._measured_at, self._recorded_at = -INTERVAL_S, -INTERVAL_S
        self._recorded: dict[str, HealthState] = {}  # the states in the newest record of the history
        self._directories: tuple[PlatformSpec | None, tuple[str, ...]] = (None, ())
        self._lock = asyncio.Lock()
        self._conditions, self._revision = watched.controller.conditions, -1
        self._measured: list[HealthPart] = []  # the groups without the conditions

    @property
    def settings(self) -> HealthSettings:
        """`health:` of the applied configuration."""
        return self._spec.health if self._spec is not None else HealthSettings()

    @property
    def _spec(self) -> PlatformSpec | None:
        return self._watched.controller.state.spec

    async def restore(self) -> None:
        """Continue from the last recorded report, so that a restart repeats no event."""
        last = await self.history.newest()
        if last is not None:
            self._previous = _by_id(last)

    def recovery_of(self, id: str) -> str | None:
        """Return why a component's alert is resolved; empty if it is not or is unknown, None for other conditions."""
        if id.partition(":")[0] not in (*MACHINE, VOLUMES, STORE, TOPICS) or "@" in id:
            return None
        if not self.settings.enabled:
            return None if id.startswith((STORE, TOPICS)) else "health monitoring is disabled"
        if self._report is None:
            return ""
        if (measured := self._previous.get(id)) is None:
            return None
        return f"recovered: {measured.reason}" if measured.lasting_state is HealthState.OK else ""

    async def measure(self) -> HealthReport:
        """Return the current report, which may be up to `FRESH_S` old."""
        async with self._lock:
            if not self.settings.enabled:
                return self._disabled_report()
            is_fresh = time.monotonic() - self._measured_at < FRESH_S and self._directories[0] is self._spec
            if self._report is None or not is_fresh or self._revision != self._conditions.revision:
                report = await self._measure(reuse=is_fresh and self._report is not None)
                self._report_changes(report)
                self._record(report)
                self._previous = _by_id(report)
                self._report = report
            return self._report

    def _disabled_report(self) -> HealthReport:
        self._report, self.machine, self._readings, self._previous = None, None, [], {}
        self._conditions.set("health", [])
        spec, now = self._spec, self._watched.clock.now()
        reason = "health monitoring is disabled in platform.yaml"
        return HealthReport(spec.name if spec else None, now.wall, HealthState.UNKNOWN, reason, enabled=False)

    async def _measure(self, *, reuse: bool) -> HealthReport:
        spec, now = self._spec, self._watched.clock.now()
        if not reuse:
            snapshot, store = await self.snapshot(), await self._watched.store.measure()
            machine = await asyncio.get_running_loop().run_in_executor(self._thread, self._read, snapshot)
            self._measured, self._measured_at = [*machine, store, topics_health(self._watched.broker)], time.monotonic()
            self._conditions.set("health", _threshold_conditions(self._measured))
        parts, self._revision = with_conditions(self._measured, self._conditions.all()), self._conditions.revision
        (overall,) = with_since(
            [group("", OVERALL, map(truncate_group, parts), "all components are healthy")], self._previous, now.wall
        )
        name, at = spec.name if spec is not None else None, round(now.wall, 3)
        return HealthReport(
            name, at, overall.state, overall.reason, overall.since_at, counts=overall.counts, parts=overall.parts
        )

    def _read(self, snapshot: Snapshot) -> list[HealthPart]:
        """Take all readings in one worker thread, since each thread switch is another wakeup on an idle machine."""
        pids = [("the system process", os.getpid())]
        if boot := self._watched.boot_connection.hello.get("pid"):
            pids.append(("boot", int(boot)))
        spec = snapshot.state.spec
        settings = spec.health if spec is not None else HealthSettings()
        self.machine = self._reader.read(self._directories_of(spec), pids)
        self._readings = with_reading(self._readings, self.machine, settings.patience_s)
        history = ReadingHistory(self._readings, settings, self._previous)
        volumes = self._volumes.measure(snapshot.state, history)
        return [units(snapshot), *machine_parts(history), *volumes]

    async def snapshot(self) -> Snapshot:
        """The last committed state."""
        watched, problem = self._watched, self._watched.state_store.trouble
        state = watched.controller.state
        gone = await watched.boot_connection.gone(state) if problem else frozenset()
        return Snapshot(state, watched.clock.now(), watched.boot_connection.up, trouble=problem, gone=gone)

    def _directories_of(self, spec: PlatformSpec | None) -> tuple[str, ...]:
        """Return the directories that the configuration refers to."""
        if self._directories[0] is not spec:
            unique = (
                dict.fromkeys(path for path in _directories(spec) if os.path.isabs(path)) if spec is not None else {}
            )
            self._directories = spec, tuple(unique)[:DIRECTORIES_MAX]
        return self._directories[1]

    def _report_changes(self, report: HealthReport) -> None:
        """Report an event for each interface, file system and so on that changed. Units and faults have their own."""
        for component in (
            component
            for parent in report.parts
            if parent.id not in (UNITS, FAULTS, WARNINGS)
            for component in parent.parts
        ):
            previous = self._previous[component.id].lasting_state if component.id in self._previous else HealthState.OK
            if component.lasting_state is not previous and component.counted:
                self._watched.controller.report(
                    change(structs.replace(component, state=component.lasting_state), previous, report.at)
                )

    def _record(self, report: HealthReport) -> None:
        """Add the report to the history once a minute, and soon after a change."""
        states = {id: component.state for id, component in _by_id(report).items()}
        since_s = time.monotonic() - self._recorded_at
        if since_s >= INTERVAL_S - FRESH_S or (states != self._recorded and since_s >= RECORD_AFTER_S):
            self._recorded_at, self._recorded = time.monotonic(), states
            self.history.put(report)


def _threshold_conditions(groups: list[HealthPart]) -> Iterator[Condition]:
    """A part of the machine that cannot be measured is listed, but raises no alert."""
    for parent in groups:
        for measured in parent.parts if parent.id != UNITS else ():
            if measured.counted and (state := measured.lasting_state) is not HealthState.OK:
                is_full = measured.id.startswith("storage:/") and " full" in measured.reason
                yield Condition(
                    measured.id,
                    measured.reason,
                    command=f"du -xhd1 {shlex.quote(measured.name)} | sort -h" if is_full else "hw health",
                    kind=Kind.MACHINE if parent.id in MACHINE else Kind.HEALTH,
                    failed=state is HealthState.FAILED,
                    pending=state is HealthState.UNKNOWN,
                )


def truncate_group(health_part: HealthPart, limit: int = PARTS_MAX) -> HealthPart:
    """Truncate a group to `limit` parts."""
    return structs.replace(
        health_part,
        parts=health_part.parts[:limit],
        more=sum(health_part.counts.values()) - len(health_part.parts[:limit]),
    )


def _by_id(report: HealthReport) -> dict[str, HealthPart]:
    overall = HealthPart(OVERALL, OVERALL, report.state, report.reason, report.since_at, parts=report.parts)
    return {component.id: component for component in all_parts([overall])}


def change(health_part: HealthPart, previous: HealthState, at: float) -> HistoryEvent:
    """Build the event for a component whose state changed."""
    kind = {
        HealthState.OK: "HealthRecovered",
        HealthState.UNKNOWN: "HealthUnknown",
        HealthState.DEGRADED: "HealthDegraded",
        HealthState.FAILED: "HealthFailed",
    }[health_part.state]
    text = f"recovered: {health_part.reason}" if health_part.state is HealthState.OK else health_part.reason
    return HistoryEvent(
        kind, health_part.id, at, text, {"state": health_part.state.value, "was": previous.value, **health_part.values}
    )


def _directories(spec: PlatformSpec) -> Iterator[str]:
    yield from spec.health.folders
    yield spec.root
    for unit in spec.units.values():
        yield unit.directory
        yield from (trigger.folder for trigger in unit.triggers if isinstance(trigger, File))
