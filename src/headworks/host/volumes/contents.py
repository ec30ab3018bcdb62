"""Measures and expires the files of a volume, and finds the processes that use them."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from headworks.host.data_directories import LOST_AND_FOUND
from headworks.host.disk_usage import BLOCK_BYTES
from headworks.host.processes import all_pids
from headworks.timeline import Moment


def content_bytes(root: Path) -> int:
    """The disk space of all readable files."""
    return sum(status.st_blocks for _, _, status in _files(root, [])) * BLOCK_BYTES


def expire_files(root: Path, keep_s: float, clock: Callable[[], Moment]) -> None:
    """Delete closed files that have not changed for `keep_s`. Raises the first OSError after trying all files.

    The ctime counts too: a file that was just copied or restored with an old mtime is not old.
    """
    errors: list[OSError] = []
    open_inodes, started = cache(_open_inodes), clock()

    def has_expired(status: os.stat_result, now: Moment) -> bool:
        return min(now.age_s(status.st_mtime), now.age_s(status.st_ctime)) > keep_s

    for directory, name, status in _files(root, errors):
        # The clock may be stepped back during the sweep.
        if not (stat.S_ISREG(status.st_mode) and has_expired(status, started) and has_expired(status, clock())):
            continue
        try:
            is_open = (status.st_dev, status.st_ino) in open_inodes()
            if not is_open and os.lstat(name, dir_fd=directory).st_ctime_ns == status.st_ctime_ns:
                os.unlink(name, dir_fd=directory)
        except OSError as error:
            errors.append(error)
    for failure in errors:
        if not isinstance(failure, FileNotFoundError):
            raise failure


def processes_using(root: Path) -> list[int]:
    """The visible processes that have an open file or their working directory under a path."""
    prefix, pids = f"{os.path.realpath(root)}/", set()
    for pid, link in _handles():
        with suppress(OSError):
            if f"{os.readlink(link)}/".startswith(prefix):
                pids.add(pid)
    return sorted(pids)


def _open_inodes() -> set[tuple[int, int]]:
    """Unlike paths, inodes also identify the files that are open in containers."""
    inodes = set()
    for _, link in _handles():
        with suppress(OSError):
            status = os.stat(link)
            inodes.add((status.st_dev, status.st_ino))
    return inodes


def _handles() -> Iterator[tuple[int, str]]:
    for pid in all_pids():
        with suppress(OSError):
            yield pid, f"/proc/{pid}/cwd"
            yield from ((pid, f"/proc/{pid}/fd/{fd}") for fd in os.listdir(f"/proc/{pid}/fd"))


def _files(root: Path, errors: list[OSError]) -> Iterator[tuple[int, str, os.stat_result]]:
    """Yield directory descriptor, name and status. The walk follows no symlinks and enters no other file system."""
    device = root.stat().st_dev
    try:
        for _, subdirectories, names, directory in os.fwalk(os.path.realpath(root), onerror=errors.append):
            if os.fstat(directory).st_dev != device:
                subdirectories.clear()
                continue
            subdirectories[:] = [name for name in subdirectories if name != LOST_AND_FOUND]
            for name in names:
                try:
                    yield directory, name, os.lstat(name, dir_fd=directory)
                except OSError as error:
                    errors.append(error)
    except RecursionError:
        errors.append(OSError("directories are nested too deeply"))
