"""Creates, looks up and revokes the grants of `model/access/grants.py`.

Each change is durable before it takes effect.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.errors import Conflict, Denied, NotFound, Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.host.grant_files import read_grants, write_grants
from headworks.migrations.console_credentials import import_console_credentials
from headworks.model.access.grants import NO_EXPIRY, SHORT_ID_CHARS, AccessGrant, AccessState, Credential, is_current
from headworks.model.limits import CONSOLE_SESSION_S, NAME
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM
from headworks.roles import outside_app

LINK_S = 600.0
GRANTS_MAX = 1000  # and as many tokens of `hw console`
SESSIONS_MAX = 1000  # and as many links; beyond this, the oldest is evicted
SECRET_APPS_MAX = 1000
USE_STORED_S = 3600.0  # the last use of a credential is written at most this often
EXPIRY_POLL_S = 1.0  # expiry follows the wall clock, which may step
NAME_HINT = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"


class GrantRegistry:
    """The grants that one server stores. Methods that create a credential return its secret."""

    def __init__(self, home: Path, now: Callable[[], float] = time.time) -> None:
        self.home, self.now = home, now
        self.damaged_file = home / f"{Layout.ACCESS}.damaged"
        self.on_change: list[Callable[[], None]] = []
        self._state: AccessState | None = None
        self._used_at: dict[str, float] = {}

    @property
    def state(self) -> AccessState:
        """The current records. Raises Unavailable."""
        if self._state is None:
            try:
                self._state = self._load()
            except OSError as error:
                raise Unavailable(f"cannot read the access grants: {error}") from None
        return self._state

    def _load(self) -> AccessState:
        try:
            return self._read()
        except msgspec.DecodeError:
            (self.home / Layout.ACCESS).replace(self.damaged_file)
            files.sync(self.damaged_file.parent)
            return self._read()

    def _read(self) -> AccessState:
        import_console_credentials(self.home, self.now())  # the platform may be stopped, or its import may have failed
        return read_grants(self.home, self.now())

    def save(self, state: AccessState) -> None:
        """Replace the records. Raises Unavailable."""
        state = state.pruned(self.now())
        if state == self.state:
            return
        try:
            write_grants(self.home, state)
        except OSError as error:
            raise Unavailable(f"cannot store the access grants: {error}", code="not_committed") from None
        self._state = state
        for listener in self.on_change:
            listener()

    # --- queries

    def credentials(self, *kinds: str) -> list[Credential]:
        """The unexpired credentials of all servers, oldest first."""
        now = self.now()
        current = (record for record in self.state.credentials.values() if is_current(record, now))
        return sorted(
            (record for record in current if not kinds or record.kind in kinds), key=lambda record: record.since_at
        )

    def accepted(self, *kinds: str) -> list[tuple[AccessGrant, Credential]]:
        """The credentials that this server accepts, with their grants."""
        return [match for credential in self.credentials(*kinds) if (match := self.lookup(credential.id))]

    def token_grants(self) -> list[AccessGrant]:
        """The grants that have a token for this server, including suspended ones."""
        tokens = (token for token in self.credentials("token") if token.server in ("", self.state.server))
        return [self.state.grants[token.grant] for token in tokens]

    def grants(self) -> list[AccessGrant]:
        """The unexpired grants of all servers, by name."""
        used = {credential.grant for credential in self.credentials()}
        current = (grant for grant in self.state.grants.values() if is_current(grant, self.now()))
        return sorted(
            (grant for grant in current if grant.id in used or not grant.server), key=lambda grant: grant.name
        )

    def named(self, name: str) -> AccessGrant | None:
        """The grant of `hw access` with this name."""
        return next((grant for grant in self.grants() if grant.name == name and not grant.server), None)

    def lookup(self, id: str) -> tuple[AccessGrant, Credential] | None:
        """Return a credential with its grant, if this server accepts it."""
        return self.state.lookup(id, self.now())

    def last_use(self, id: str) -> float:
        """When this server last accepted a credential; 0 if it never has."""
        return self._used_at.get(id) or self.state.used_at.get(id, 0.0)

    def note_use(self, id: str) -> None:
        """Record that a credential was accepted. A full disk must not lock its user out."""
        now = self.now()
        self._used_at[id] = now
        if abs(now - self.state.used_at.get(id, 0.0)) > USE_STORED_S:
            self._used_at = {other: at for other, at in self._used_at.items() if other in self.state.credentials}
            with suppress(Unavailable):
                self.save(replace(self.state, used_at=self.state.used_at | self._used_at))

    async def until_ended(self, id: str) -> None:
        """Wait until a credential is revoked or expires."""
        changed = asyncio.Event()
        self.on_change.append(changed.set)
        try:
            while self.lookup(id):
                changed.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(EXPIRY_POLL_S):
                        await changed.wait()
        finally:
            self.on_change.remove(changed.set)

    # --- grants

    def add(
        self, name: str, role: str, *, app: str = "", ttl_s: float = 0.0, keys: Sequence[str] = (), token: bool = False
    ) -> tuple[AccessGrant, str]:
        """Create a grant for all servers. Also returns its token, if one is requested."""
        _check_scope(role, app)
        self._check_name(name, "grant", [grant for grant in self.grants() if not grant.server])
        for credential in self.credentials("key"):
            if credential.key in keys:
                owner = self.state.grants[credential.grant].name
                hint = "use a separate key for each grant"
                raise Conflict(f"cannot add the key: it belongs to the grant {owner}", hint=hint, code="key_in_use")
        now = self.now()
        grant = AccessGrant(secrets.token_hex(16), name, role, app, now, now + ttl_s if ttl_s else NO_EXPIRY)
        credentials = [
            Credential(secrets.token_hex(16), grant.id, "key", now, grant.until_at, key=key)
            for key in dict.fromkeys(keys)
        ]
        secret = secrets.token_urlsafe(32) if token else ""
        if token:
            credentials.append(Credential(digest_of(secret), grant.id, "token", now, grant.until_at))
        self.save(self.state.adding(grant, *credentials))
        return grant, secret

    def console_token(self, name: str, role: str) -> str:
        """Create a grant for this server, with a token that does not expire."""
        self._check_name(name, "token", [grant for grant, _ in self.accepted("token") if grant.server])
        grant = self._console_grant(name, role)
        secret = secrets.token_urlsafe(32)
        token = Credential(digest_of(secret), grant.id, "token", grant.since_at, server=self.state.server)
        self.save(self.state.adding(grant, token))
        return secret

    def console_link(self, name: str, role: str) -> str:
        """Create a grant for one session on this server, with its login link."""
        return self.link(self._console_grant(name, role))

    def _console_grant(self, name: str, role: str) -> AccessGrant:
        return AccessGrant(secrets.token_hex(16), name, role, since_at=self.now(), server=self.state.console_scope)

    def _check_name(self, name: str, noun: str, existing: Sequence[AccessGrant]) -> None:
        if not NAME.fullmatch(name):
            raise Refused(f"cannot use {name!r} as a {noun} name", hint=NAME_HINT, code="bad_name")
        tokens = [grant.name for grant in self.token_grants()]
        if name in tokens or self.named(name):
            hint = f"remove it first with `hw {'access' if self.named(name) else 'console'} rm {name}`"
            raise Conflict(f"cannot add the {noun} {name}: it already exists", hint=hint)
        for other in (*tokens, *(grant.name for grant in self.grants())):
            if other != name and other.casefold() == name.casefold():
                text = f"cannot add the {noun} {name}: it differs from {other} only in case"
                raise Conflict(text, hint="choose another name")
        if len(existing) >= GRANTS_MAX:
            hint = f"remove unused {noun}s first"
            raise Refused(f"cannot add another {noun}: the limit of {GRANTS_MAX} is reached", hint=hint)

    def matching(self, subject: str) -> Sequence[AccessGrant | Credential]:
        """The grants with this name, or else the credential with this short ID. Raises NotFound."""
        if grants := [grant for grant in self.state.grants.values() if grant.name == subject]:
            return grants
        credentials = self.credentials()
        for credential in credentials:
            if credential.id[:SHORT_ID_CHARS] == subject:
                return [credential]
        hint = "list grants with `hw access ls`"
        raise NotFound(f"cannot find a grant or credential {subject[:80]!r}", hint=hint, code="no_such_grant")

    def revoke(self, records: Sequence[AccessGrant | Credential]) -> None:
        """Revoke grants with all their credentials, or single credentials with those that they have opened."""
        self.save(self.state.revoking(records, self.now()))

    def resume(self) -> None:
        """Accept the grants that a restore has suspended."""
        self.save(replace(self.state, suspended=frozenset()))

    def assign_secret(self, name: str, app: str) -> None:
        """Record that the deployer of an app has set a secret, or with an empty `app` that it was removed."""
        others = [entry for entry in self.state.secret_apps.items() if entry[0] != name]
        entries = [*others, (name, app)] if app else others
        self.save(replace(self.state, secret_apps=dict(entries[-SECRET_APPS_MAX:])))

    # --- browser logins

    def link(self, grant: AccessGrant, *, read_only: bool = False, parent: str = "") -> str:
        """Create a link that opens one session. It ends with the credential `parent`."""
        return self._open(grant, Credential("", grant.id, "link", read_only=read_only, parent=parent), LINK_S, [])

    def log_in(self, secret: str, browser: str = "") -> str:
        """Open a session with a link or a token. A link is consumed."""
        match = self.lookup(digest_of(secret))
        if match is None or match[1].kind not in ("link", "token"):
            hint = "a link works once, within 10 minutes; ask an administrator for a new one, or run `hw console`"
            raise Denied("cannot log in: this link or token is not valid", hint=hint, code="bad_token")
        grant, used = match
        session = replace(used, kind="session", browser=browser)
        if used.kind == "link":
            return self._open(grant, session, CONSOLE_SESSION_S, [used])
        return self._open(grant, replace(session, parent=used.id), CONSOLE_SESSION_S, [])

    def _open(self, grant: AccessGrant, template: Credential, ttl_s: float, consumed: list[Credential]) -> str:
        if grant.app:
            raise outside_app("log in to the console, which shows all apps", grant.app)
        secret, now = secrets.token_urlsafe(32), self.now()
        until_at = min(now + ttl_s, grant.until_at or float("inf"))
        credential = replace(template, id=digest_of(secret), since_at=now, until_at=until_at, server=self.state.server)
        older = [other for _, other in self.accepted(credential.kind)]
        evicted = older[: max(0, len(older) + 1 - SESSIONS_MAX)]
        self.save(self.state.adding(grant, credential).revoking([*consumed, *evicted], now))
        return secret


def _check_scope(role: str, app: str) -> None:
    if role == "deployer" and not app:
        raise Refused("cannot add a deployer without an app", hint="add `--app NAME`", code="bad_app")
    if app and role not in ("viewer", "operator", "deployer"):
        hint = "only viewers, operators and deployers can be limited to an app"
        raise Refused(f"cannot limit the role {role} to an app", hint=hint, code="bad_app")
    if app and (not NAME.fullmatch(app) or app in (OF_FILES, OF_PLATFORM, "platform")):
        hint = f"{NAME_HINT}; `main`, `headworks` and `platform` refer to the whole platform"
        raise Refused(f"cannot limit a grant to the app {app[:80]!r}", hint=hint, code="bad_app")
