"""Persistent stage memory, so that a position that vanishes from a target is not mistaken for a first start.

`stage/memory.py` defines the values. They follow a renamed stage, and are dropped some time after its removal.
"""

import threading
from collections.abc import Container, Mapping
from pathlib import Path

import msgspec

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout

ENTRIES_MAX = 1000  # per stage; the least recently changed are evicted first
_lock = threading.Lock()


def load(home: Path) -> dict[str, dict[str, str]]:
    """The entries by the position name of the stage."""
    try:
        return msgspec.json.decode((home / Layout.STAGE_MEMORY).read_bytes(), type=dict[str, dict[str, str]])
    except FileNotFoundError, msgspec.DecodeError:
        return {}


def store(home: Path, stage: str, entries: Mapping[str, str], declared: Container[str]) -> None:
    """Add entries durably, and drop those of stages that are no longer declared."""
    with _lock:
        stored = load(home)
        if entries.items() <= (stage_entries := stored.get(stage, {})).items():
            return
        unchanged = [(key, value) for key, value in stage_entries.items() if key not in entries]
        stored = {name: kept for name, kept in stored.items() if name in declared}
        stored[stage] = dict([*unchanged, *entries.items()][-ENTRIES_MAX:])
        try:
            files.replace(home / Layout.STAGE_MEMORY, msgspec.json.encode(stored), durable=True)
        except OSError as error:
            raise Unavailable(f"cannot write {home / Layout.STAGE_MEMORY}: {error.strerror}") from error
