"""Whether a process of the platform still runs the code that is installed now.

After an update of Headworks, processes that were started before still run the old code. The version number does not
show this, since it stays the same between releases. So each of these processes has a file `code` with a digest of the
modules that it can load, and the name of the run or process. A process without such a
file was started by a version that did not write it.

Who uses this: system/processes/own_process.py (replaces an older process), system/__main__.py; the notes are
compared in cli/drift.py.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import headworks
from headworks import files

BROKER = (
    "addresses.py",
    "disk_reserve.py",
    "disk_space.py",
    "durations.py",
    "errors.py",
    "files.py",
    "home.py",
    "names.py",
    "polling.py",
    "procfs.py",
    "regexes.py",
    "sd_notify.py",
    "sockets.py",
    "timeline.py",
    "model",
    "schedules",
    "streams",
)
EVERYTHING = ("",)
FILE = "code"
CODE = (".py", ".js", ".css", ".html", ".svg")  # the console reads the files of its page once, like modules


def digest(parts: tuple[str, ...]) -> str:
    """Names the installed code of these modules and packages. Takes up to 50 ms of processor time."""
    found = hashlib.blake2b(digest_size=16)
    root = headworks.__path__[0]
    for part in parts:
        for path in _modules(os.path.join(root, part)):
            found.update(path[len(root) :].encode())
            with open(path, "rb", buffering=0) as file:  # quicker than `Path.read_bytes`, for a thousand files
                found.update(file.read())
    return found.hexdigest()


def _modules(path: str) -> Iterator[str]:
    if path.endswith(CODE):
        yield path
        return
    with os.scandir(path) as found:
        names = sorted(one.name for one in found if one.name.endswith(CODE) or one.is_dir(follow_symlinks=False))
    for name in names:
        if name != "__pycache__":
            yield from _modules(os.path.join(path, name))


def record(folder: Path, parts: tuple[str, ...], owner: str) -> None:
    """Write down that `owner` runs the installed code. `folder` is that of the process."""
    with suppress(OSError):  # a full disk: it counts as older, and is replaced once more than necessary
        files.replace(folder / FILE, f"{digest(parts)} {owner}".encode(), durable=False)


def recorded(folder: Path) -> tuple[str, str]:
    """The digest and the owner; empty when neither is known."""
    try:
        code, _, owner = (folder / FILE).read_text().partition(" ")
    except (OSError, ValueError):
        return "", ""
    return code, owner


def is_current(folder: Path, parts: tuple[str, ...], owner: str) -> bool:
    """Whether `owner` runs the code that is installed now."""
    return recorded(folder) == (digest(parts), owner)
