"""Endpoints for opening a session per terminal and reading its data.

A session's private data requires its token. What it publishes are ordinary values (`sessions/<id>/<name>`), which all
users can read. `system/processes/sessions.py` manages the processes.
"""

import asyncio
import hmac
import secrets
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Conflict, Denied, Refused
from headworks.home import Layout
from headworks.host.processes import is_running, running_pid
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, caller_of, is_set
from headworks.system.journals.process_folders import entries
from headworks.system.processes.sessions import SESSION, About, about, directory_of, start, sweep


class NewSession(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/sessions: the PID of the terminal's client process, and its start time in clock ticks."""

    pid: int
    start: int
    terminal: str = ""
    id: str | None = None  # to resume a crashed session …
    token: str = ""  # … with its token


class SessionShape(msgspec.Struct, frozen=True):
    """One session."""

    id: str
    by: str
    terminal: str
    since_at: float
    number: int = 1  # how often it was started
    alive: bool = True
    pid: int | None = None
    timers: int = 0
    triggers: int = 0


class Sessions(msgspec.Struct, frozen=True):
    """Response of GET /v1/sessions."""

    sessions: list[SessionShape]
    schema: str = "hw.sessions/1"


class Opened(msgspec.Struct, frozen=True):
    """Response of POST /v1/sessions. The session will shortly listen on `socket`."""

    id: str
    token: str
    socket: str
    schema: str = "hw.session/1"


class OwnData(msgspec.Struct, frozen=True):
    """Response of GET /v1/sessions/{id}/data."""

    id: str
    data: dict[str, Any]
    schema: str = "hw.session.data/1"


def _check_token(context: ApiContext, id: str, token: str) -> None:
    """Raise Denied unless the token is the session's."""
    if not hmac.compare_digest(token, context.installation.token(f"{SESSION}{id}")):
        raise Denied(
            f"cannot access the data of session {id}: it is private to that session",
            hint=f"read its published values with `hw values get 'sessions/{id}/*'`",
            code="not_your_session",
        )


@endpoint("GET", "/v1/sessions", role="admin", query=("all",))
async def sessions(context: ApiContext, http: Http) -> Sessions:
    """List interactive sessions; `all=1` includes closed ones."""
    directory = Path(context.home) / Layout.SESSIONS_FOLDER
    return Sessions(await asyncio.to_thread(_listed, directory, is_set(http, "all")))


def _listed(directory: Path, include_ended: bool) -> list[SessionShape]:
    shapes = []
    for path in directory.glob("*"):
        metadata, pid = about(path), running_pid(path / "pid")
        if metadata is None or (pid is None and not include_ended):
            continue
        timers, triggers = (len(entries(path / name)) for name in ("scheduler", "triggers"))
        alive, since_at = pid is not None, metadata.since_at
        shapes.append(
            SessionShape(
                metadata.id, metadata.by, metadata.terminal, since_at, metadata.number, alive, pid, timers, triggers
            )
        )
    return sorted(shapes, key=lambda shape: shape.since_at)


@endpoint("POST", "/v1/sessions", role="admin", body=NewSession)
async def open_session(context: ApiContext, http: Http) -> Opened:
    """Open a session for a terminal.

    A crashed session is restarted.
    """
    body = await body_of(http, NewSession, 10_000)
    if not is_running(body.pid, body.start):
        raise Refused("cannot open a session: the client process is not running", code="no_such_process")
    id = body.id or secrets.token_hex(3)
    directory = directory_of(context.home, id)
    if body.id is None:
        front = (body.pid, body.start)
        metadata = About(id, await caller_of(http), body.terminal[:100], context.clock.now().wall, front)
        await asyncio.to_thread(sweep, directory.parent)
    else:
        _check_token(context, id, body.token)
        before = await asyncio.to_thread(about, directory)
        if before is None or (directory / "ended").exists():
            raise Conflict(f"cannot resume session {id}: it has ended", code="session_ended")
        metadata = msgspec.structs.replace(before, number=before.number + 1)
    token = context.installation.token(f"{SESSION}{id}")
    if not running_pid(directory / "pid"):
        await start(context.boot_connection, context.home, metadata, token)
    return Opened(id, token, str(directory / "sock"))


@endpoint("GET", "/v1/sessions/{id}/data", role="admin")
async def own_data(context: ApiContext, http: Http) -> OwnData:
    """Get a session's private data. Requires the session's token."""
    id = http.path_params["id"]
    directory = directory_of(context.home, id)
    _check_token(context, id, http.headers.get("authorization", "").partition(" ")[2].strip())
    variables = await asyncio.to_thread(entries, directory / "data")
    return OwnData(id, {name: entry["value"] for name, entry in variables.items()})
