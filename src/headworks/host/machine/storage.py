"""Reads the usage of the file systems that hold a set of directories, for `machine_reader.py`.

A call to an unreachable network file system may hang forever, so each one that is not known to be local is queried in
its own thread. While that thread is blocked, the file system counts as unresponsive and is not queried again.
"""

import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.procfs import Mount, mount_of, mounts
from headworks.model.health.machine_readings import FileSystem
from headworks.native import IS_LINUX
from headworks.native.files import FileSystemStatus, file_system_status

if not IS_LINUX:
    from headworks.host.machine import portable

QUERY_TIMEOUT_S = 1.0  # shared by all concurrent queries
FILE_SYSTEMS_MAX = 100  # those of the home come first
LOCAL = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "tmpfs", "overlay", "squashfs", "vfat"})
ST_RDONLY = 1
SECTOR_BYTES = 512  # in `diskstats`, whatever the device uses


class DiskCounters(NamedTuple):
    """The completed reads and writes of a device, their total duration, and the bytes written."""

    operations: int = 0
    operations_s: float = 0.0
    written_bytes: int = 0


class Question[T]:
    """Runs a call that may hang in a thread, or synchronously if `at_once`."""

    def __init__(self, query: Callable[[], T], *, at_once: bool = False) -> None:
        self.began_s = time.monotonic()
        self.answer: T | None = None
        self.error = ""
        self._thread: threading.Thread | None = None
        if at_once:
            self._run(query)
        else:
            self._thread = threading.Thread(target=self._run, args=(query,), daemon=True, name="hw-health")
            self._thread.start()

    def _run(self, query: Callable[[], T]) -> None:
        try:
            self.answer = query()
        except OSError as error:
            self.error = error.strerror or str(error)

    def is_over(self, until_s: float) -> bool:
        """Wait until the monotonic time `until_s`, and return whether the call has finished."""
        if self._thread is None:
            return True
        self._thread.join(max(0.0, until_s - time.monotonic()))
        return not self._thread.is_alive()


class FileSystems:
    """Samples the file systems that hold a set of directories."""

    def __init__(self) -> None:
        self._directories: tuple[str, ...] = ()
        self._paths: Question[list[str]] | None = None
        self._open: dict[str, Question[FileSystemStatus]] = {}  # pending queries, by mount point

    def read(self, own: Iterable[str], others: Iterable[str]) -> tuple[FileSystem, ...]:
        """Sample the file systems of the platform's `own` directories, and of the configured `others`."""
        find_mount = partial(mount_of, table=mounts()) if IS_LINUX else portable.mount_finder()
        until_s = time.monotonic() + QUERY_TIMEOUT_S
        needed = {mount.path for directory in own if (mount := find_mount(os.path.realpath(directory)))}
        paths = self._real_paths(tuple(others), until_s)
        by_path = {mount.path: mount for directory in [*needed, *paths] if (mount := find_mount(directory))}
        chosen = list(by_path.values())[:FILE_SYSTEMS_MAX]
        for mount in chosen:
            if mount.path not in self._open:
                query = partial(file_system_status, mount.path)
                self._open[mount.path] = Question(query, at_once=mount.kind in LOCAL)
        counters = _operations() if IS_LINUX else {}
        samples = tuple(
            self._read_file_system(mount, until_s, counters, needed=mount.path in needed) for mount in chosen
        )
        self._open = {path: question for path, question in self._open.items() if path in by_path}
        return samples

    def _real_paths(self, directories: tuple[str, ...], until_s: float) -> Iterable[str]:
        """The directories with symlinks resolved, or unchanged while resolution is pending."""
        if self._paths is None or directories != self._directories:
            self._directories = directories
            self._paths = Question(lambda: [os.path.realpath(directory) for directory in directories])
        return (self._paths.answer or directories) if self._paths.is_over(until_s) else directories

    def _read_file_system(
        self, mount: Mount, until_s: float, counters: Mapping[str, DiskCounters], *, needed: bool
    ) -> FileSystem:
        query = self._open[mount.path]
        path = os.fsencode(mount.path).decode(errors="backslashreplace")  # responses and metrics are UTF-8
        if not query.is_over(until_s):
            return FileSystem(path, needed=needed, silent_s=time.monotonic() - query.began_s)
        del self._open[mount.path]
        status = query.answer
        if status is None:
            return FileSystem(path, needed=needed, error=query.error)
        device = counters.get(_device(mount), DiskCounters())
        return FileSystem(
            path,
            size_bytes=(status.f_blocks - status.f_bfree + status.f_bavail) * status.f_frsize,
            free_bytes=status.f_bavail * status.f_frsize,
            files=status.f_files,
            free_files=status.f_favail,
            read_only=bool(status.f_flag & ST_RDONLY) or "ro" in mount.super_options,
            needed=needed,
            operations=device.operations,
            operations_s=device.operations_s,
            written_bytes=device.written_bytes,
        )


def _device(mount: Mount) -> str:
    """The device number of a mount. For btrfs, mountinfo shows an anonymous device instead."""
    if mount.device.startswith("0:") and mount.source.startswith("/dev/"):
        try:
            number = os.stat(mount.source).st_rdev
        except OSError:
            return ""
        return f"{os.major(number)}:{os.minor(number)}"
    return mount.device


def _operations() -> dict[str, DiskCounters]:
    """The counters by device number."""
    try:
        return operations_in(Path("/proc/diskstats").read_text(errors="replace"))
    except OSError:
        return {}


def operations_in(table: str) -> dict[str, DiskCounters]:
    """Parse `diskstats`. Newer kernels add fields, and some containers emulate the file with malformed lines."""
    rows = (line.split()[:11] for line in table.splitlines())
    fields = [row for row in rows if len(row) == 11 and all(field.isdecimal() for field in row[3:])]
    return {
        f"{row[0]}:{row[1]}": DiskCounters(
            int(row[3]) + int(row[7]), (int(row[6]) + int(row[10])) / 1000, int(row[9]) * SECTOR_BYTES
        )
        for row in fields
    }
