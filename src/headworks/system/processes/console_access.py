"""Console credentials: login links, tokens and sessions.

* A link, printed by `hw console`, is single-use and expires within minutes.
* A token, for users and programs, is valid until it is removed.
* A session is the cookie that a browser receives in exchange for either.

Only digests are stored, so a copy of the file grants no access. Secrets have 256 random bits and cannot be guessed, so
a slow hash is unnecessary. The console stores nothing itself and queries this module through
`api/frontends/console.py`.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import msgspec

from headworks.errors import Conflict, Denied, NotFound, Refused
from headworks.foundation import files
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.limits import CONSOLE_SESSION_S, NAME

Kind = Literal["link", "token", "session"]
Role = Literal["viewer", "operator"]
LINK_S = 600.0
TOKENS_MAX = 1000
SESSIONS_MAX = 1000  # beyond this, the oldest is evicted
FOREVER = 0.0


class Grant(msgspec.Struct, frozen=True):
    """A credential. For a session, `token` names the token that opened it, whose removal ends the session."""

    digest: str
    kind: Kind
    name: str  # of the user or program, for auditing
    role: Role
    since_at: float = 0.0
    until_at: float = FOREVER
    token: str = ""


class ConsoleAccess:
    """The grants of one platform. Each change is persisted before it takes effect."""

    def __init__(self, home: Path, now: Callable[[], float] = time.time) -> None:
        self._file, self._now = home / Layout.CONSOLE_ACCESS, now
        self._grants: dict[str, Grant] | None = None

    @property
    def grants(self) -> dict[str, Grant]:
        """The unexpired grants, by digest."""
        if self._grants is None:
            self._grants = {grant.digest: grant for grant in self._read()}
        now = self._now()
        return {digest: grant for digest, grant in self._grants.items() if not grant.until_at or grant.until_at > now}

    def _read(self) -> list[Grant]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=list[Grant])
        except FileNotFoundError:
            return []
        except (OSError, msgspec.DecodeError) as error:
            log(f"cannot read {self._file}: {error}; all console users must log in again")
            return []

    def _save(self, grants: dict[str, Grant]) -> None:
        self._file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(self._file, msgspec.json.encode(list(grants.values())), durable=True)
        self._grants = grants

    def _add(self, grant: Grant, ttl_s: float, others: dict[str, Grant]) -> tuple[str, Grant]:
        """Store `grant` under a new secret, together with `others`."""
        secret, now = secrets.token_urlsafe(32), self._now()
        until_at = now + ttl_s if ttl_s else FOREVER
        grant = msgspec.structs.replace(grant, digest=digest_of(secret), since_at=now, until_at=until_at)
        self._save({**others, grant.digest: grant})
        return secret, grant

    def link(self, name: str, role: Role) -> tuple[str, Grant]:
        """Create a secret that opens one session."""
        return self._add(Grant("", "link", name, role), LINK_S, self.grants)

    def token(self, name: str, role: Role) -> tuple[str, Grant]:
        """Create a secret that opens sessions until it is removed."""
        if not NAME.fullmatch(name):
            hint = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"
            raise Refused(f"cannot use {name!r} as a token name", hint=hint, code="bad_name")
        tokens = [grant for grant in self.grants.values() if grant.kind == "token"]
        if any(grant.name == name for grant in tokens):
            raise Conflict(
                f"cannot add the token {name}: it already exists",
                hint=f"remove it first with `hw console rm {name}`",
            )
        if len(tokens) >= TOKENS_MAX:
            raise Refused(
                f"cannot add another token: the limit of {len(tokens)} is reached", hint="remove unused tokens first"
            )
        return self._add(Grant("", "token", name, role), FOREVER, self.grants)

    def remove(self, name: str) -> None:
        """Remove a token, and end the sessions that were opened with it."""
        kept = {
            digest: grant
            for digest, grant in self.grants.items()
            if not ((grant.kind == "token" and grant.name == name) or grant.token == name)
        }
        if len(kept) == len(self.grants):
            raise NotFound(f"cannot find the token {name!r}", hint="list tokens with `hw console tokens`")
        self._save(kept)

    def log_in(self, secret: str) -> tuple[str, Grant]:
        """Open a session with a link or a token. A link is consumed."""
        grant = self.grants.get(digest_of(secret))
        if grant is None or grant.kind == "session":
            hint = "login links are single-use and expire after 10 minutes; run `hw console` for a new one"
            raise Denied("cannot log in: this link or token is not valid", hint=hint, code="bad_token")
        token = grant.name if grant.kind == "token" else ""
        return self._add(
            Grant("", "session", grant.name, grant.role, token=token), CONSOLE_SESSION_S, self._retained_grants(grant)
        )

    def _retained_grants(self, used: Grant) -> dict[str, Grant]:
        """Return the grants to keep with a new session: all but a consumed link and any evicted sessions."""
        sessions = sorted(
            (grant for grant in self.grants.values() if grant.kind == "session"), key=lambda grant: grant.since_at
        )
        dropped = {grant.digest for grant in sessions[: max(0, len(sessions) - SESSIONS_MAX + 1)]}
        dropped |= {used.digest} if used.kind == "link" else set()
        return {digest: grant for digest, grant in self.grants.items() if digest not in dropped}

    def log_out(self, digest: str) -> None:
        """End a session. Idempotent."""
        grants = self.grants
        if digest in grants and grants[digest].kind == "session":
            self._save({other: grant for other, grant in grants.items() if other != digest})

    def find(self, digest: str) -> Grant:
        """The session or token with this digest."""
        grant = self.grants.get(digest)
        if grant is None or grant.kind == "link":
            raise NotFound("cannot find this session", code="no_such_session")
        return grant
