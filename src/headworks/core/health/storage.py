"""Judges file systems: space, files, whether they take writes, and their device's latency and write rate. Pure."""

from __future__ import annotations

from headworks.core.health.levels import level
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.durations import span
from headworks.model.health import HealthPart, HealthState, group, part
from headworks.model.readings import FileSystem, Machine
from headworks.sizes import percent, size

STORAGE = "storage"
DISK_MAX = 0.9
# Without a limit of the user's own, a large disk that is 90 % full is fine while this much is left.
DEGRADED_BYTES, FAILED_BYTES = 20 * 10**9, 2 * 10**9
FILES_MAX = 0.9
LATENCY_S_MAX = 0.5  # of one read or write, on average over `patience`
OPERATIONS_MIN = 1.0  # per second: a disk that does nothing is not slow
WRITE_RATE_S_MIN = 30.0  # the kernel writes cached data in bursts
DAY_S = 86400


def storage(course: ReadingHistory) -> HealthPart:
    """The group `storage`."""
    if reason := course.now.unreadable.get("file_systems"):
        return group("", STORAGE, [part(STORAGE, "file systems", HealthState.UNKNOWN, reason, counted=False)], "")
    parts = [_file_system(course, one) for one in course.now.file_systems]
    fullest = max(course.now.file_systems, key=_used, default=None)
    fine = "no file systems found" if fullest is None else _fullness(fullest)
    return group("", STORAGE, parts, fine)


def _file_system(course: ReadingHistory, found: FileSystem) -> HealthPart:
    if found.silent_s or found.error:
        reason = f"file system {found.path} has not responded for {span(found.silent_s)}"
        reason = f"cannot read file system {found.path}: {found.error}" if found.error else reason
        return part(STORAGE, found.path, HealthState.FAILED, reason)
    parts = [_space(course, found), _files(course, found), _writes(course, found), _latency(course, found)]
    parts.append(_write_rate(course, found))
    whole = {"used_ratio": round(_used(found), 6), "free_bytes": float(found.free_bytes)}
    return group(STORAGE, found.path, [one for one in parts if one is not None], _fullness(found), **whole)


def _used(found: FileSystem) -> float:
    return 1 - found.free_bytes / found.size_bytes if found.size_bytes else 0.0


def _fullness(found: FileSystem) -> str:
    return f"{found.path} is {percent(_used(found))} full ({size(found.free_bytes)} free)"


def _space(course: ReadingHistory, found: FileSystem) -> HealthPart:
    id = f"{STORAGE}:{found.path}:space"
    state = level(_used(found), course.settings.disk or DISK_MAX, was=course.was(id))
    if course.settings.disk is None:
        if state is HealthState.FAILED and found.free_bytes > FAILED_BYTES:
            state = HealthState.DEGRADED
        if state is HealthState.DEGRADED and found.free_bytes > DEGRADED_BYTES:
            state = HealthState.OK
    if found.read_only and not found.needed:
        state = HealthState.OK  # an image is always full
    return part(
        f"{STORAGE}:{found.path}",
        "space",
        state,
        f"file system {_fullness(found)}",
        used_ratio=_used(found),
        free_bytes=found.free_bytes,
        size_bytes=found.size_bytes,
    )


def _files(course: ReadingHistory, found: FileSystem) -> HealthPart | None:
    if not found.files:
        return None
    used = 1 - found.free_files / found.files
    above = f"{STORAGE}:{found.path}"
    state = level(used, FILES_MAX, was=course.was(f"{above}:inodes"))
    if found.read_only and not found.needed:
        state = HealthState.OK
    reason = f"{found.path} has {found.free_files:,} free inodes"
    if state is not HealthState.OK:
        reason = f"{found.path} has used {percent(used)} of its inodes ({found.free_files:,} left)"
    return part(above, "inodes", state, reason, used_ratio=used, free=found.free_files)


def _writes(course: ReadingHistory, found: FileSystem) -> HealthPart:
    """A file system that was mounted without writes is fine, unless Headworks needs them. One that took writes before
    is not: the kernel does that after errors of the disk.
    """
    above, read_only = f"{STORAGE}:{found.path}", float(found.read_only)
    before = course.previous.get(f"{above}:writes")
    took_writes = before is not None and (not before.values.get("read_only") or before.state is HealthState.FAILED)
    if not found.read_only:
        return part(above, "writes", HealthState.OK, f"{found.path} is writable", read_only=read_only)
    if found.needed:
        reason = f"{found.path} is read-only, so Headworks cannot store data there"
    elif took_writes:
        reason = f"{found.path} has become read-only"
    else:
        return part(above, "writes", HealthState.OK, f"{found.path} was mounted read-only", read_only=read_only)
    return part(above, "writes", HealthState.FAILED, reason, read_only=read_only)


def _write_rate(course: ReadingHistory, found: FileSystem) -> HealthPart | None:
    """The average over all kept readings. It has no threshold, because a disk's endurance is unknown."""
    if not (found.needed and found.operations):
        return None
    above = f"{STORAGE}:{found.path}"
    counters = ((reading.at_s, system) for reading in course.readings for system in reading.file_systems)
    first_at_s, first = next(
        (at_s, system) for at_s, system in counters if system.path == found.path and system.operations
    )
    period_s = course.now.at_s - first_at_s
    if period_s < WRITE_RATE_S_MIN:
        return part(above, "write-rate", HealthState.OK, f"the write rate of {found.path} is still being measured")
    rate = max(0, found.written_bytes - first.written_bytes) / period_s
    reason = f"the device of {found.path} writes {size(round(rate * DAY_S))} a day (average over {span(period_s)})"
    return part(above, "write-rate", HealthState.OK, reason, written_bytes_per_second=rate)


def _latency(course: ReadingHistory, found: FileSystem) -> HealthPart | None:
    """None for file systems without a device of their own, and until there was something to measure."""
    if not found.operations:
        return None

    def value(one: Machine, field: str) -> float | None:
        return next((getattr(each, field) for each in one.file_systems if each.path == found.path), None)

    def latency_s(age_s: float) -> float | None:
        count = course.rate(lambda one: value(one, "operations"), age_s)
        taken_s = course.rate(lambda one: value(one, "operations_s"), age_s)
        return None if count is None or taken_s is None or count < OPERATIONS_MIN else taken_s / count

    recent_s, lasting_s = latency_s(2.0), latency_s(course.settings.patience_s)
    is_slow = (lasting_s or 0.0) >= LATENCY_S_MAX
    told_s = lasting_s if is_slow else recent_s
    reason = f"the device of {found.path} " + (
        "is mostly idle" if told_s is None else f"has an I/O latency of {span(told_s)}"
    )
    reason += f" (sustained for at least {span(course.settings.patience_s)})" if is_slow else ""
    state = HealthState.DEGRADED if is_slow else HealthState.OK
    return part(f"{STORAGE}:{found.path}", "latency", state, reason, latency_seconds=recent_s)
