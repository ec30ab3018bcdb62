"""Evaluates file systems: space, inodes, writability, and their device's latency and write rate. Pure."""

from headworks.core.health.levels import level
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.foundation.durations import span
from headworks.foundation.sizes import percent, size
from headworks.model.health.machine_readings import FileSystem, Machine
from headworks.model.health.tree import HealthPart, HealthState, group, part

STORAGE = "storage"
DISK_MAX = 0.9
# Unless the user sets a limit, a large disk that is 90% full is healthy while this much is free.
DEGRADED_BYTES, FAILED_BYTES = 20 * 10**9, 2 * 10**9
FILES_MAX = 0.9
LATENCY_S_MAX = 0.5  # per read or write, averaged over `patience`
OPERATIONS_MIN = 1.0  # per second; an idle disk is not slow
WRITE_RATE_S_MIN = 30.0  # the kernel writes cached data in bursts
DAY_S = 86400


def storage(history: ReadingHistory) -> HealthPart:
    """Evaluate the `storage` group."""
    if reason := history.now.unreadable.get("file_systems"):
        return group("", STORAGE, [part(STORAGE, "file systems", HealthState.UNKNOWN, reason, counted=False)], "")
    parts = [_file_system(history, file_system) for file_system in history.now.file_systems]
    fullest = max(history.now.file_systems, key=_used, default=None)
    ok_reason = "no file systems found" if fullest is None else _usage_text(fullest)
    return group("", STORAGE, parts, ok_reason)


def _file_system(history: ReadingHistory, fs: FileSystem) -> HealthPart:
    if fs.silent_s or fs.error:
        reason = f"file system {fs.path} has not responded for {span(fs.silent_s)}"
        reason = f"cannot read file system {fs.path}: {fs.error}" if fs.error else reason
        return part(STORAGE, fs.path, HealthState.FAILED, reason)
    parts = [_space(history, fs), _files(history, fs), _writability(history, fs), _latency(history, fs)]
    parts.append(_write_rate(history, fs))
    values = {"used_ratio": round(_used(fs), 6), "free_bytes": float(fs.free_bytes)}
    return group(STORAGE, fs.path, [child for child in parts if child is not None], _usage_text(fs), **values)


def _used(fs: FileSystem) -> float:
    return 1 - fs.free_bytes / fs.size_bytes if fs.size_bytes else 0.0


def _usage_text(fs: FileSystem) -> str:
    return f"{fs.path} is {percent(_used(fs))} full ({size(fs.free_bytes)} free)"


def _space(history: ReadingHistory, fs: FileSystem) -> HealthPart:
    id = f"{STORAGE}:{fs.path}:space"
    state = level(_used(fs), history.settings.disk or DISK_MAX, was=history.was(id))
    if history.settings.disk is None:
        if state is HealthState.FAILED and fs.free_bytes > FAILED_BYTES:
            state = HealthState.DEGRADED
        if state is HealthState.DEGRADED and fs.free_bytes > DEGRADED_BYTES:
            state = HealthState.OK
    if fs.read_only and not fs.needed:
        state = HealthState.OK  # an image is always full
    return part(
        f"{STORAGE}:{fs.path}",
        "space",
        state,
        f"file system {_usage_text(fs)}",
        used_ratio=_used(fs),
        free_bytes=fs.free_bytes,
        size_bytes=fs.size_bytes,
    )


def _files(history: ReadingHistory, fs: FileSystem) -> HealthPart | None:
    if not fs.files:
        return None
    used = 1 - fs.free_files / fs.files
    parent = f"{STORAGE}:{fs.path}"
    state = level(used, FILES_MAX, was=history.was(f"{parent}:inodes"))
    if fs.read_only and not fs.needed:
        state = HealthState.OK
    reason = f"{fs.path} has {fs.free_files:,} free inodes"
    if state is not HealthState.OK:
        reason = f"{fs.path} has used {percent(used)} of its inodes ({fs.free_files:,} left)"
    return part(parent, "inodes", state, reason, used_ratio=used, free=fs.free_files)


def _writability(history: ReadingHistory, fs: FileSystem) -> HealthPart:
    """Evaluate writability. A read-only mount is healthy unless Headworks needs to write to it.

    One that has become read-only has failed: the kernel remounts it after disk errors.
    """
    parent, read_only = f"{STORAGE}:{fs.path}", float(fs.read_only)
    before = history.previous.get(f"{parent}:writes")
    was_writable = before is not None and (not before.values.get("read_only") or before.state is HealthState.FAILED)
    if not fs.read_only:
        return part(parent, "writes", HealthState.OK, f"{fs.path} is writable", read_only=read_only)
    if fs.needed:
        reason = f"{fs.path} is read-only, so Headworks cannot store data there"
    elif was_writable:
        reason = f"{fs.path} has become read-only"
    else:
        return part(parent, "writes", HealthState.OK, f"{fs.path} was mounted read-only", read_only=read_only)
    return part(parent, "writes", HealthState.FAILED, reason, read_only=read_only)


def _write_rate(history: ReadingHistory, fs: FileSystem) -> HealthPart | None:
    """The average over all kept readings. It has no threshold, because a disk's endurance is unknown."""
    if not (fs.needed and fs.operations):
        return None
    parent = f"{STORAGE}:{fs.path}"
    counters = ((reading.at_s, system) for reading in history.readings for system in reading.file_systems)
    first_at_s, first = next(
        (at_s, system) for at_s, system in counters if system.path == fs.path and system.operations
    )
    period_s = history.now.at_s - first_at_s
    if period_s < WRITE_RATE_S_MIN:
        return part(parent, "write-rate", HealthState.OK, f"the write rate of {fs.path} is still being measured")
    rate = max(0, fs.written_bytes - first.written_bytes) / period_s
    reason = f"the device of {fs.path} writes {size(round(rate * DAY_S))} a day (average over {span(period_s)})"
    return part(parent, "write-rate", HealthState.OK, reason, written_bytes_per_second=rate)


def _latency(history: ReadingHistory, fs: FileSystem) -> HealthPart | None:
    """Evaluate I/O latency; None for a file system without its own device or any I/O yet."""
    if not fs.operations:
        return None

    def value(reading: Machine, field: str) -> float | None:
        return next((getattr(other, field) for other in reading.file_systems if other.path == fs.path), None)

    def latency_s(age_s: float) -> float | None:
        count = history.rate(lambda reading: value(reading, "operations"), age_s)
        taken_s = history.rate(lambda reading: value(reading, "operations_s"), age_s)
        return None if count is None or taken_s is None or count < OPERATIONS_MIN else taken_s / count

    recent_s, lasting_s = latency_s(2.0), latency_s(history.settings.patience_s)
    is_slow = (lasting_s or 0.0) >= LATENCY_S_MAX
    shown_s = lasting_s if is_slow else recent_s
    reason = f"the device of {fs.path} " + (
        "is mostly idle" if shown_s is None else f"has an I/O latency of {span(shown_s)}"
    )
    reason += f" (sustained for at least {span(history.settings.patience_s)})" if is_slow else ""
    state = HealthState.DEGRADED if is_slow else HealthState.OK
    return part(f"{STORAGE}:{fs.path}", "latency", state, reason, latency_seconds=recent_s)
