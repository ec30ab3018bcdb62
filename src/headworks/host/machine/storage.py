"""Reads how full the file systems below some folders are.

A file system whose server is gone may never answer. So all but those that are certainly local are asked in threads of
their own. While such a thread waits, the file system counts as silent and is not asked again. Who calls this:
`machine_reader.py`.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from headworks.model.readings import FileSystem
from headworks.procfs import Mount, mount_of, mounts

T = TypeVar("T")
ANSWER_S = 1.0  # for all that are asked at the same time
FILE_SYSTEMS_MAX = 100  # those of the home come first
LOCAL = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "tmpfs", "overlay", "squashfs", "vfat"})
SECTOR_BYTES = 512  # in `diskstats`, whatever the device uses


class DiskCounters(NamedTuple):
    """The completed reads and writes of a device, their total duration, and the bytes written."""

    operations: int = 0
    operations_s: float = 0.0
    written_bytes: int = 0


class Question(Generic[T]):
    """A call that may never return, in a thread. With `at_once` it is known to return, and is made here."""

    def __init__(self, ask: Callable[[], T], *, at_once: bool = False) -> None:
        self.began_s = time.monotonic()
        self.answer: T | None = None
        self.error = ""
        self._thread: threading.Thread | None = None
        if at_once:
            self._run(ask)
        else:
            self._thread = threading.Thread(target=self._run, args=(ask,), daemon=True, name="hw-health")
            self._thread.start()

    def _run(self, ask: Callable[[], T]) -> None:
        try:
            self.answer = ask()
        except OSError as error:
            self.error = error.strerror or str(error)

    def is_over(self, until_s: float) -> bool:
        """Whether it has returned; waits for that until then."""
        if self._thread is None:
            return True
        self._thread.join(max(0.0, until_s - time.monotonic()))
        return not self._thread.is_alive()


class FileSystems:
    """The file systems that some folders are on."""

    def __init__(self) -> None:
        self._folders: tuple[str, ...] = ()
        self._paths: Question[list[str]] | None = None
        self._open: dict[str, Question[os.statvfs_result]] = {}  # by mount: questions without an answer

    def read(self, own: Iterable[str], others: Iterable[str]) -> tuple[FileSystem, ...]:
        """`own`: folders that Headworks writes to. `others`: folders of the configuration."""
        known, until_s = mounts(), time.monotonic() + ANSWER_S
        needed = {mount.path for folder in own if (mount := mount_of(os.path.realpath(folder), known))}
        paths = self._real_paths(tuple(others), until_s)
        found = {mount.path: mount for folder in [*needed, *paths] if (mount := mount_of(folder, known))}
        chosen = list(found.values())[:FILE_SYSTEMS_MAX]
        for mount in chosen:
            if mount.path not in self._open:
                ask = partial(os.statvfs, mount.path)
                self._open[mount.path] = Question(ask, at_once=mount.kind in LOCAL)
        counters = _operations()
        read = tuple(self._one(mount, until_s, counters, needed=mount.path in needed) for mount in chosen)
        self._open = {path: question for path, question in self._open.items() if path in found}
        return read

    def _real_paths(self, folders: tuple[str, ...], until_s: float) -> Iterable[str]:
        """The folders without symbolic links; as they are written while that is not known."""
        if self._paths is None or folders != self._folders:
            self._folders = folders
            self._paths = Question(lambda: [os.path.realpath(folder) for folder in folders])
        return (self._paths.answer or folders) if self._paths.is_over(until_s) else folders

    def _one(self, mount: Mount, until_s: float, counters: Mapping[str, DiskCounters], *, needed: bool) -> FileSystem:
        question = self._open[mount.path]
        path = os.fsencode(mount.path).decode(errors="backslashreplace")  # answers and metrics are UTF-8
        if not question.is_over(until_s):
            return FileSystem(path, needed=needed, silent_s=time.monotonic() - question.began_s)
        del self._open[mount.path]
        found = question.answer
        if found is None:
            return FileSystem(path, needed=needed, error=question.error)
        device = counters.get(_device(mount), DiskCounters())
        return FileSystem(
            path,
            size_bytes=(found.f_blocks - found.f_bfree + found.f_bavail) * found.f_frsize,
            free_bytes=found.f_bavail * found.f_frsize,
            files=found.f_files,
            free_files=found.f_favail,
            read_only=bool(found.f_flag & os.ST_RDONLY) or "ro" in mount.super_options,
            needed=needed,
            operations=device.operations,
            operations_s=device.operations_s,
            written_bytes=device.written_bytes,
        )


def _device(mount: Mount) -> str:
    """The number of its device. btrfs shows another one in the list of mounts."""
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
    """The same from `diskstats`. Newer kernels add fields; containers imitate the file, and some write broken lines."""
    rows = (line.split()[:11] for line in table.splitlines())
    fields = [one for one in rows if len(one) == 11 and all(field.isdecimal() for field in one[3:])]
    return {
        f"{one[0]}:{one[1]}": DiskCounters(
            int(one[3]) + int(one[7]), (int(one[6]) + int(one[10])) / 1000, int(one[9]) * SECTOR_BYTES
        )
        for one in fields
    }
