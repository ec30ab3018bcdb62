"""Measures and expires the files of a volume, and finds the processes that use them."""

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

from headworks.foundation.timeline import Moment
from headworks.host.data_directories import LOST_AND_FOUND
from headworks.host.processes import all_pids
from headworks.native.files import O_DIRECTORY, O_NOFOLLOW, open_descriptor
from headworks.native.machine import allocated_bytes


def content_bytes(root: Path) -> int:
    """The disk space of all readable files."""
    return sum(allocated_bytes(status) for _, _, status in _entries(root, []) if not stat.S_ISDIR(status.st_mode))


def expire_files(root: Path, keep_s: float, clock: Callable[[], Moment]) -> None:
    """Delete closed files that have not changed for `keep_s`. Raises the first OSError after trying all files.

    An empty directory is deleted if it is as old, or together with its last file, unless a process has it open.
    The ctime counts too: a file that was just copied or restored with an old mtime is not old.
    """
    errors: list[OSError] = []
    swept: set[int] = set()  # the inodes of the directories from which something was deleted
    open_inodes, started = cache(_open_inodes), clock()

    def has_expired(status: os.stat_result, now: Moment) -> bool:
        return min(now.age_s(status.st_mtime), now.age_s(status.st_ctime)) > keep_s

    for directory, name, status in _entries(root, errors):
        if stat.S_ISDIR(status.st_mode):
            is_old = status.st_ino in swept or (has_expired(status, started) and has_expired(status, clock()))
            swept.discard(status.st_ino)
            if is_old and (status.st_dev, status.st_ino) not in open_inodes():
                with suppress(OSError):  # it is not empty
                    os.rmdir(name, dir_fd=directory)
                    swept.add(os.fstat(directory).st_ino)
            continue
        # The clock may be stepped back during the sweep.
        if not (stat.S_ISREG(status.st_mode) and has_expired(status, started) and has_expired(status, clock())):
            continue
        try:
            is_open = (status.st_dev, status.st_ino) in open_inodes()
            if not is_open and os.lstat(name, dir_fd=directory).st_ctime_ns == status.st_ctime_ns:
                os.unlink(name, dir_fd=directory)
                swept.add(os.fstat(directory).st_ino)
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
    for pid, link in _handles():
        with suppress(OSError):
            status = os.stat(link)
            if pid != os.getpid() or not stat.S_ISDIR(status.st_mode):  # the sweep itself has directories open
                inodes.add((status.st_dev, status.st_ino))
    return inodes


def _handles() -> Iterator[tuple[int, str]]:
    for pid in all_pids():
        with suppress(OSError):
            yield pid, f"/proc/{pid}/cwd"
            yield from ((pid, f"/proc/{pid}/fd/{fd}") for fd in os.listdir(f"/proc/{pid}/fd"))


def _entries(root: Path, errors: list[OSError]) -> Iterator[tuple[int, str, os.stat_result]]:
    """Yield directory descriptor, name and status. The walk follows no symlinks and enters no other file system.

    A directory comes after its content, with the status that it had before.
    """
    try:
        yield from _walk(None, os.path.realpath(root), root.stat().st_dev, errors)
    except RecursionError:
        errors.append(OSError("directories are nested too deeply"))


def _walk(
    parent: int | None, path: str, device: int, errors: list[OSError]
) -> Iterator[tuple[int, str, os.stat_result]]:
    with ExitStack() as closing:
        try:
            directory = open_descriptor(path, os.O_RDONLY | O_DIRECTORY | O_NOFOLLOW, dir_fd=parent)
            closing.callback(os.close, directory)
            names = os.listdir(directory)
        except OSError as error:
            errors.append(error)
            return
        for name in names:
            try:
                status = os.lstat(name, dir_fd=directory)
            except OSError as error:
                errors.append(error)
                continue
            if stat.S_ISDIR(status.st_mode):
                if name == LOST_AND_FOUND or status.st_dev != device:
                    continue
                yield from _walk(directory, name, device, errors)
            yield directory, name, status
