"""Detects platform processes that run outdated code.

After an update of Headworks, existing processes keep running the old code. The version number does not reveal this,
because it is constant between releases. Each process therefore has a `code` file with a digest of the modules that it
can load, and the name of the run or process. A process without the file predates this mechanism.

Used by system/processes/own_process.py (replaces outdated processes), system/__main__.py and operations/drift.py.
"""

import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import headworks
from headworks.foundation import files

BROKER = (
    "foundation/addresses.py",
    "foundation/disk_reserve.py",
    "foundation/disk_space.py",
    "foundation/durations.py",
    "errors.py",
    "foundation/installer.py",
    "foundation/file_locks.py",
    "foundation/files.py",
    "home.py",
    "names.py",
    "foundation/latest_by_name.py",
    "foundation/local_users.py",
    "foundation/procfs.py",
    "foundation/regexes.py",
    "foundation/relay.py",
    "foundation/sd_notify.py",
    "foundation/sizes.py",
    "foundation/timeline.py",
    "model",
    "native",
    "schedules",
    "streams",
)
EVERYTHING = ("",)
FILE = "code"
CODE = (".py", ".js", ".css", ".html", ".svg")  # the console loads its static files once, like modules


def digest(parts: tuple[str, ...]) -> str:
    """Hash the installed code of these modules and packages. Takes up to 50 ms of CPU time."""
    hasher = hashlib.blake2b(digest_size=16)
    root = headworks.__path__[0]
    for part in parts:
        for path in _modules(os.path.join(root, part)):
            hasher.update(path[len(root) :].encode())
            with open(path, "rb", buffering=0) as file:  # quicker than `Path.read_bytes`, for a thousand files
                hasher.update(file.read())
    return hasher.hexdigest()


def file_versions() -> list[tuple[int, int, int]]:
    """Changes whenever the installed code does, and costs a fraction of `digest`. A reinstallation changes it too."""
    statuses = map(os.stat, _modules(headworks.__path__[0]))
    return [(status.st_ino, status.st_size, status.st_mtime_ns) for status in statuses]


def _modules(path: str) -> Iterator[str]:
    if path.endswith(CODE):
        yield path
        return
    with os.scandir(path) as entries:
        names = sorted(
            entry.name for entry in entries if entry.name.endswith(CODE) or entry.is_dir(follow_symlinks=False)
        )
    for name in names:
        if name != "__pycache__":
            yield from _modules(os.path.join(path, name))


def record(directory: Path, parts: tuple[str, ...], owner: str) -> None:
    """Record in the process's directory that `owner` runs the installed code."""
    with suppress(OSError):  # if the disk is full, the process counts as outdated and is needlessly replaced
        files.replace(directory / FILE, f"{digest(parts)} {owner}".encode(), durable=False)


def recorded(directory: Path) -> tuple[str, str]:
    """The recorded digest and owner, or empty strings."""
    try:
        code, _, owner = (directory / FILE).read_text().partition(" ")
    except OSError, ValueError:
        return "", ""
    return code, owner


def is_current(directory: Path, parts: tuple[str, ...], owner: str) -> bool:
    """Whether `owner` runs the code that is installed now."""
    return recorded(directory) == (digest(parts), owner)
