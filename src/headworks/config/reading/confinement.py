"""Limits the files that loading may read, for a configuration whose author has no access to this machine.

Error messages quote the files that a configuration refers to. The limit is process-wide, because files are also read in
threads.
"""

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

PROBES = (
    *(
        f"{name} --version"
        for name in ("etcd", "keepalived", "postgres", "prometheus", "redis-server", "valkey-server")
    ),
    *("java -version", "mosquitto -h", "restic version", "weed version"),
)
_directories: list[str] = []


@contextmanager
def confined(*directories: str | Path) -> Iterator[None]:
    """Permit only files in these directories, after resolving symlinks."""
    _directories[:] = map(os.path.realpath, directories)
    try:
        yield
    finally:
        _directories.clear()


def may_read(path: str | Path) -> bool:
    """Always true outside `confined`."""
    return not _directories or any(map(Path(os.path.realpath(path)).is_relative_to, _directories))


def check_readable(path: str | Path) -> None:
    """Raises PermissionError."""
    if not may_read(path):
        raise PermissionError(errno.EACCES, "your grant permits only files of the working copy", str(path))


def may_probe(command: Sequence[str]) -> bool:
    """Whether a recipe may run this command to detect a version."""
    is_installed = os.path.realpath(command[0]).startswith("/usr/") and not may_read(os.path.dirname(command[0]))
    return not _directories or (is_installed and " ".join([os.path.basename(command[0]), *command[1:]]) in PROBES)
