"""The health group `volumes`, which exists only if a unit on this node uses a volume."""

import os
import time
from functools import partial
from pathlib import Path

from msgspec import structs

from headworks.core.health.levels import level
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.core.health.storage import DISK_MAX
from headworks.foundation.sizes import percent, size
from headworks.host.machine.storage import QUERY_TIMEOUT_S, Question
from headworks.host.volumes.local import LocalVolume, declared_volumes
from headworks.model.health.tree import HealthPart, HealthState, group, part
from headworks.model.state import State
from headworks.names import short
from headworks.native.files import file_system_status

VOLUMES = "volumes"


class VolumeHealth:
    """Checks each volume in its own thread, because a directory volume may be on a hung network mount."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._pending: dict[str, Question[HealthPart]] = {}

    def measure(self, state: State, history: ReadingHistory) -> list[HealthPart]:
        """Return the group, or nothing."""
        checks = {
            name: self._pending.get(name) or Question(partial(_check, LocalVolume(self._home, spec), history))
            for name, spec in declared_volumes(self._home, state).items()
        }
        deadline = time.monotonic() + QUERY_TIMEOUT_S
        self._pending = {name: check for name, check in checks.items() if not check.is_over(deadline)}
        parts = [check.answer or _unreadable(name, check.error) for name, check in checks.items()]
        return [group("", VOLUMES, parts, "all volumes are available")] if parts else []


def _unreadable(name: str, error: str) -> HealthPart:
    return part(VOLUMES, name, HealthState.FAILED, f"cannot read volume {short(name)}: {error or 'no response'}")


def _check(volume: LocalVolume, history: ReadingHistory) -> HealthPart:
    condition, name = volume.condition(), volume.spec.name
    result = part(VOLUMES, name, HealthState.OK, f"volume {volume.name} is available")
    if condition.is_usable and volume.path.is_dir() and volume.path.stat().st_dev != volume.home.stat().st_dev:
        result = _usage(volume, history)  # the group `storage` covers the home's file system
    if not condition.reason:
        return result
    state = HealthState.DEGRADED if condition.is_usable else HealthState.FAILED
    reason = f"volume {volume.name} {condition.reason}; {condition.hint}"
    return structs.replace(result, state=result.state if result.state is HealthState.FAILED else state, reason=reason)


def _usage(volume: LocalVolume, history: ReadingHistory) -> HealthPart:
    status, name = file_system_status(volume.path), volume.spec.name
    used_blocks, free_bytes = status.f_blocks - status.f_bfree, status.f_bavail * status.f_frsize
    used = used_blocks / max(1, used_blocks + status.f_bavail)
    inodes = 1 - status.f_favail / status.f_files if status.f_files else 0.0
    state = level(max(used, inodes), history.settings.disk or DISK_MAX, was=history.was(f"{VOLUMES}:{name}"))
    reason = f"is {percent(used)} full ({size(free_bytes)} free)"
    if status.f_flag & os.ST_RDONLY:
        state, reason = HealthState.FAILED, "is read-only"
    elif state is not HealthState.OK and inodes > used:
        reason = f"has used {percent(inodes)} of its inodes"
    return part(VOLUMES, name, state, f"volume {volume.name} {reason}", used_ratio=used, free_bytes=free_bytes)
