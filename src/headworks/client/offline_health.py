"""`hw.health/1` while the system process is unavailable, from boot and from machine and disk readings.

The readings are evaluated against the default thresholds, because only the system process has the configured ones. The
health of units, the store and topics is unknown.
"""

import time
from pathlib import Path
from typing import Any

import msgspec

from headworks.client import offline
from headworks.client.boot import pid_of
from headworks.client.find_home import shown_name
from headworks.core.health.machine import machine_parts
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.errors import NotFound
from headworks.home import Layout
from headworks.host.machine.machine_reader import MachineReader
from headworks.model.health.tree import SEPARATOR, HealthPart, HealthReport, HealthState, all_parts, group, part

BETWEEN_S = 0.5  # interval between the two readings that measure load
PROCESSES = "processes"
UNITS = "units"


def health(home: Path, reason: str, part_id: str | None = None) -> dict[str, Any]:
    """The report, or only its component `part_id`. Raises Unavailable if no part of the platform is running."""
    units = offline.units(home, reason)["units"]
    boot = pid_of(home)
    parts = [_process_health(boot, reason), *_machine_health(home, boot), _unit_health(units)]
    root = group("", "platform", parts, "")
    shown = [_find_component(root.parts, part_id)] if part_id else root.parts
    report = HealthReport(shown_name(home), time.time(), root.state, root.reason, counts=root.counts, parts=shown)
    return {**msgspec.to_builtins(report), "stale": reason}


def _process_health(boot: int | None, reason: str) -> HealthPart:
    boot_state = HealthState.OK if boot else HealthState.FAILED
    boot_reason = (
        "the boot process is running, and units keep running"
        if boot
        else "the boot process is unavailable, so units are not restarted"
    )
    parts = [
        part(PROCESSES, "system", HealthState.FAILED, f"the system process is unavailable: {reason}"),
        part(PROCESSES, "boot", boot_state, boot_reason),
    ]
    return group("", PROCESSES, parts, "")


def _machine_health(home: Path, boot: int | None) -> list[HealthPart]:
    reader = MachineReader([str(home), str(home / Layout.TOPICS), str(home / Layout.RUNTIME)])
    pids = [("boot", boot)] if boot else []
    readings = [reader.read((), pids)]
    time.sleep(BETWEEN_S)
    readings.append(reader.read((), pids))
    return machine_parts(ReadingHistory(readings))


def _unit_health(entries: list[dict[str, Any]]) -> HealthPart:
    running = sum(entry["pid"] is not None for entry in entries)
    reason = f"{running} of {len(entries)} running; health is unknown without the system process"
    return group("", UNITS, [part(UNITS, "all", HealthState.UNKNOWN, reason)], "")


def _find_component(parts: list[HealthPart], name: str) -> HealthPart:
    components = list(all_parts(parts))
    match = next((component for component in components if component.id == name), None)
    match = match or next((component for component in components if component.id.endswith(f"{SEPARATOR}{name}")), None)
    if match is None:
        hint = f"components available without the system process: {', '.join(component.id for component in parts)}"
        raise NotFound(f"cannot find the component {name!r}", hint=hint, code="no_such_part")
    return match
