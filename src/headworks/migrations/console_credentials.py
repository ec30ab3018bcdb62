"""Imports `runtime/console/access.json`, in which 0.1.0 to 0.3.0 stored the tokens and sessions of `hw console`.

0.4.0 to 0.6.0 also have them in `Layout.ACCESS`, but treat the old file as authoritative for each grant whose `server`
is exactly the server's ID: they add the entries of the file, and revoke the credentials that it lacks.

The import applies that rule a last time, gives those grants the `console_scope` instead, and deletes the file. After a
fallback, 0.6.0 therefore still accepts their credentials, and finds no stale entry that would revive a revoked one. If
it writes the file again, the next import takes over its changes.
"""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.foundation import files
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.host.grant_files import after_restore, read_as_stored, write_grants
from headworks.model.access.grants import AccessGrant, AccessState, Credential

FILE = f"{Layout.CONSOLE_FOLDER}/access.json"


class _Entry(msgspec.Struct, frozen=True):
    """A credential. For a session, `token` names the token that opened it."""

    digest: str
    kind: str
    name: str
    role: str
    since_at: float = 0.0
    until_at: float = 0.0
    token: str = ""


def import_console_credentials(home: Path, now: float) -> None:
    """Raises OSError, or DecodeError if `Layout.ACCESS` is corrupt. No grant may change until this has succeeded."""
    if (home / FILE).exists():
        write_grants(home, grants_after_import(home, now))
        files.remove_durably(home / FILE)


def grants_after_import(home: Path, now: float) -> AccessState:
    """The result of the import, without writing it."""
    state = read_as_stored(home, now)
    try:
        entries = msgspec.json.decode((home / FILE).read_bytes(), type=list[_Entry])
    except FileNotFoundError:
        return after_restore(home, state)
    except msgspec.DecodeError, UnicodeDecodeError:  # it may have lacked any credential, so none stays valid
        entries = []
    state = _with_entries(state, entries)
    listed = {entry.digest for entry in entries}
    governed = {id: grant for id, grant in state.grants.items() if grant.server == state.server}
    unlisted = [record for record in state.credentials.values() if record.grant in governed and record.id not in listed]
    rescoped = [replace(grant, server=state.console_scope) for grant in governed.values()]
    return after_restore(home, state.adding(*rescoped).revoking(unlisted, now))


def _with_entries(state: AccessState, entries: list[_Entry]) -> AccessState:
    """Add the entries that only the old file has. A session joins the grant of its token."""
    tokens = {entry.name: entry for entry in entries if entry.kind == "token"}
    for entry in entries:
        if entry.digest in state.credentials:
            continue
        origin = tokens.get(entry.token, entry)
        if origin.digest in state.credentials:
            grant = state.grants[state.credentials[origin.digest].grant]
        else:
            id = digest_of(origin.digest)
            grant = AccessGrant(id, origin.name, origin.role, since_at=origin.since_at, server=state.server)
        parent = origin.digest if entry.token else ""
        credential = Credential(
            entry.digest, grant.id, entry.kind, entry.since_at, entry.until_at, state.server, parent=parent
        )
        state = state.adding(grant, credential)
    return state
