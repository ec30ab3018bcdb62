"""Asks boot to start one session process for each terminal.

Boot treats a session like any other run, but it is not a unit: the loop ignores it, and it survives the system process.
All its data is in `runtime/sessions/<id>`, so this process stores nothing. After a crash, the front end requests the
session again with the same ID and token, and the new process restores its timers from that directory.

Used by `api/frontends/sessions.py`. The session itself is in `headworks/session/`.
"""

import re
import shutil
from math import inf
from pathlib import Path

import msgspec

from headworks.errors import NotFound, Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.processes import is_running, running_pid
from headworks.system.boot.connection import BootConnection
from headworks.system.processes import own_process
from headworks.system.processes.own_process import ProcessSpec

ACTIVE_MAX = 100
ENDED_KEPT_MAX = 20  # directories of ended sessions, kept for inspection
GRACE_S = 2.0
RANK = 1e6  # stopped first at shutdown
SESSION = "@session/"  # the run of a session is `@session/ID#NUMBER`
_ID = re.compile(r"[a-z0-9]{4,20}", re.ASCII)


class About(msgspec.Struct, frozen=True):
    """The content of `about.json` in a session's directory."""

    id: str
    by: str
    terminal: str
    since_at: float
    front: tuple[int, int]  # PID and start time
    number: int = 1


def directory_of(home: str, id: str) -> Path:
    """Return a session's directory, which may not exist."""
    if not _ID.fullmatch(id):
        raise NotFound(
            f"cannot find the session {id!r}", hint="list sessions with `hw sessions`", code="no_such_session"
        )
    return Path(home) / Layout.SESSIONS_FOLDER / id


def about(directory: Path) -> About | None:
    """Read a session's metadata; None if it is missing or corrupt."""
    return read_json(directory / "about.json", About, ignores=OSError)


async def start(boot_connection: BootConnection, home: str, about: About, token: str) -> None:
    """Ask boot to start a session's process."""
    directory = directory_of(home, about.id)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(directory / "about.json", msgspec.json.encode(about), durable=False)
    spec = ProcessSpec(
        folder=directory,
        module="headworks.session",
        arguments=(home, about.id, *map(str, about.front)),
        code=installed_code.EVERYTHING,
        grace_s=GRACE_S,
        rank=RANK,
        environment={"HEADWORKS_TOKEN": token},
    )
    await own_process.start(boot_connection, f"{SESSION}{about.id}#{about.number}", spec)


def sweep(folder: Path) -> None:
    """Delete the oldest directories of ended sessions. Raises Unavailable if too many sessions are open."""
    open_count, ended = 0, []
    for directory in folder.glob("*"):
        metadata = about(directory)
        if running_pid(directory / "pid"):
            open_count += 1
        elif metadata is None or (directory / "ended").exists() or not is_running(*metadata.front):
            ended.append(
                (metadata.since_at if metadata is not None else inf, directory)
            )  # inf: it is still being opened
    for _, directory in sorted(ended)[: max(0, len(ended) - ENDED_KEPT_MAX)]:
        shutil.rmtree(directory, ignore_errors=True)
    if open_count >= ACTIVE_MAX:
        raise Unavailable(
            f"cannot open another session: {open_count} are already open", hint="list sessions with `hw sessions`"
        )
