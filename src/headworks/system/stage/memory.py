"""Persistent stage memory, so that a position that vanishes from a target is not mistaken for a first start.

`stage/memory.py` defines the values. They follow a renamed stage, and are dropped some time after its removal.

Each line of the file is a JSON object with the entries of some stages, and overrides the lines before it. A change is
appended, so its cost does not depend on the rest. The file is rewritten once it has doubled, or to remove entries.
"""

import os
import threading
from collections.abc import Container, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.native.files import sync_data

ENTRIES_MAX = 1000  # per stage; the least recently changed are evicted first
APPENDED_BYTES_MIN = 4096  # that a file can take without a rewrite
type _Stages = dict[str, dict[str, str]]


class _Written(NamedTuple):
    """The file as this process has left it."""

    version: tuple[object, ...]
    stages: _Stages
    room_bytes: int


_lock = threading.Lock()
_written: _Written | None = None


def load(home: Path) -> dict[str, dict[str, str]]:
    """The entries by the position name of the stage."""
    stages: _Stages = {}
    with suppress(FileNotFoundError, msgspec.DecodeError):  # a crash may have torn the last line
        for line in (home / Layout.STAGE_MEMORY).read_bytes().splitlines():
            for stage, entries in msgspec.json.decode(line, type=dict[str, dict[str, str]]).items():
                _update(stages.setdefault(stage, {}), entries)
    return stages


def entries_of(home: Path, stage: str) -> dict[str, str]:
    """The entries of one stage. The file is not read if this process has written it last."""
    with _lock:
        if _written is not None and _written.version == _version(home / Layout.STAGE_MEMORY):
            return dict(_written.stages.get(stage, {}))
    return load(home).get(stage, {})


def store(
    home: Path, stage: str, entries: Mapping[str, str], declared: Container[str], *, may_append: bool = False
) -> None:
    """Add entries durably, and drop those of stages that are no longer declared.

    Up to home format 8, the file has a single line, so do not pass `may_append` while an update can roll back.
    """
    global _written
    path = home / Layout.STAGE_MEMORY
    with _lock:
        written, _written = _written, None
        try:
            if written is None or written.version != _version(path):
                written = _Written(_version(path), load(home), 0)
            if not may_append:
                written = written._replace(room_bytes=0)
            if not entries.items() <= written.stages.get(stage, {}).items():
                written = _with_change(path, written, stage, entries, declared)
        except OSError as error:
            raise Unavailable(f"cannot write {path}: {error.strerror}") from error
        _written = written


def _with_change(
    path: Path, written: _Written, stage: str, entries: Mapping[str, str], declared: Container[str]
) -> _Written:
    stages = {name: kept for name, kept in written.stages.items() if name in declared or name == stage}
    _update(stages.setdefault(stage, {}), entries)
    line = b"\n" + msgspec.json.encode({stage: dict(entries)})
    if len(line) <= written.room_bytes and stages.keys() >= written.stages.keys():
        with path.open("ab") as file:
            file.write(line)
            file.flush()
            sync_data(file.fileno())
        return _Written(_version(path), stages, written.room_bytes - len(line))
    content = msgspec.json.encode(stages)
    files.replace(path, content, durable=True)
    return _Written(_version(path), stages, max(APPENDED_BYTES_MIN, len(content)))


def _update(stored: dict[str, str], entries: Mapping[str, str]) -> None:
    for key, value in entries.items():
        stored.pop(key, None)
        stored[key] = value
    while len(stored) > ENTRIES_MAX:
        del stored[next(iter(stored))]


def _version(path: Path) -> tuple[object, ...]:
    try:
        status = os.stat(path)
    except FileNotFoundError:
        return (path,)
    return path, status.st_ino, status.st_size, status.st_mtime_ns
