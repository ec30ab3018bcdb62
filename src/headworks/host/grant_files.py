"""The stored form of access grants. The system process writes it, or `hw access` while the platform is stopped.

`Layout.ACCESS` holds all records. `Layout.CONSOLE_ACCESS` repeats the credentials of `hw console` in the format of
0.3.0, and is authoritative for them, so that their creation and revocation survive a rollback and the next update.
Other grants never appear there, because 0.3.0 would ignore their limits.
"""

import os
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.model.access.grants import AccessGrant, AccessState, Credential


class ConsoleEntry(msgspec.Struct, frozen=True):
    """A credential in the format of 0.3.0. For a session, `token` names the token that opened it."""

    digest: str
    kind: str
    name: str
    role: str
    since_at: float = 0.0
    until_at: float = 0.0
    token: str = ""


def read_grants(home: Path, now: float) -> AccessState:
    """Read both files. Raises OSError, or DecodeError if `Layout.ACCESS` is corrupt."""
    try:
        state = msgspec.json.decode((home / Layout.ACCESS).read_bytes().decode(errors="replace"), type=AccessState)
    except FileNotFoundError:
        state = AccessState(server=os.urandom(8).hex())
    try:
        entries = msgspec.json.decode((home / Layout.CONSOLE_ACCESS).read_bytes(), type=list[ConsoleEntry])
    except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
        entries = []
    state = state.pruned(now).restored("".join(files.lines_of(home / Layout.RESTORE_ID)))
    return _with_entries(state, entries, now)


def write_grants(home: Path, state: AccessState) -> None:
    """Durably replace both files. Raises OSError."""
    for name, content in ((Layout.CONSOLE_ACCESS, console_entries(state)), (Layout.ACCESS, state)):
        (home / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(home / name, msgspec.json.encode(content), durable=True)


def console_entries(state: AccessState) -> list[ConsoleEntry]:
    """The credentials that `hw console` has created on this server, oldest first."""
    with_token = {credential.grant for credential in state.credentials.values() if credential.kind == "token"}
    entries = []
    for id, credential in state.credentials.items():
        grant = state.grants[credential.grant]
        if grant.server == state.server:
            token = grant.name if credential.kind == "session" and grant.id in with_token else ""
            times = credential.since_at, credential.until_at
            entries.append(ConsoleEntry(id, credential.kind, grant.name, grant.role, *times, token))
    return entries


def _with_entries(state: AccessState, entries: list[ConsoleEntry], now: float) -> AccessState:
    """Apply the changes that an older version has made."""
    removed = {entry.digest for entry in console_entries(state)} - {entry.digest for entry in entries}
    tokens = {entry.name: entry for entry in entries if entry.kind == "token"}
    for entry in entries:
        if entry.digest in state.credentials:
            continue
        first = tokens.get(entry.token, entry)
        if known := state.credentials.get(first.digest):
            grant = state.grants[known.grant]
        else:
            grant = AccessGrant(
                digest_of(first.digest), first.name, first.role, "", first.since_at, server=state.server
            )
        parent = first.digest if entry.token else ""
        credential = Credential(
            entry.digest, grant.id, entry.kind, entry.since_at, entry.until_at, state.server, parent=parent
        )
        state = state.adding(grant, credential)
    return state.revoking([state.credentials[id] for id in removed], now)
