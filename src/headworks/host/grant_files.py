"""The stored form of access grants. The system process writes it, or `hw access` while the platform is stopped."""

import os
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.home import Layout
from headworks.model.access.grants import AccessState


def read_grants(home: Path, now: float) -> AccessState:
    """Read the records of this server. Raises OSError, or DecodeError if the file is corrupt."""
    return after_restore(home, read_as_stored(home, now))


def after_restore(home: Path, state: AccessState) -> AccessState:
    """Suspend the grants if the home was restored since they were stored."""
    return state.restored("".join(files.lines_of(home / Layout.RESTORE_ID)))


def read_as_stored(home: Path, now: float) -> AccessState:
    """Like `read_grants`, before `after_restore`."""
    try:
        state = msgspec.json.decode((home / Layout.ACCESS).read_bytes().decode(errors="replace"), type=AccessState)
    except FileNotFoundError:
        state = AccessState(server=os.urandom(8).hex())
    return state.pruned(now)


def write_grants(home: Path, state: AccessState) -> None:
    """Durably replace the records. Raises OSError."""
    path = home / Layout.ACCESS
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(path, msgspec.json.encode(state), durable=True)
