"""Authentication: who sends a request, and what they may do.

A browser has the cookie of a session, a program a token (`Authorization: Bearer …`). A configured reverse proxy names
its users in a header; from any other address that header counts for nothing. The system process knows all sessions and
tokens (`system/processes/console_access.py`); here they are remembered for a moment, and as long as it is away.
"""

from __future__ import annotations

import asyncio
import time
from http.cookies import CookieError, SimpleCookie
from typing import NamedTuple
from zlib import crc32

from starlette.requests import HTTPConnection

from headworks.client import Client
from headworks.console.answers import LOG_IN
from headworks.console.settings import Proxy, Settings
from headworks.errors import Denied, NotFound, Unavailable
from headworks.redact import digest_of

FRESH_S = 5.0  # a session that was ended, or a token that was removed, counts no longer than this
KNOWN_MAX = 2000


class Visitor(NamedTuple):
    """Whom a request is from."""

    name: str
    role: str  # viewer or operator

    @property
    def may_change(self) -> bool:
        """Whether this is an operator."""
        return self.role == "operator"


class Visitors:
    """Recognises the senders of requests."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._proxy = client, settings.proxy
        self.cookie = f"headworks-{crc32(bytes(client.home)):08x}"  # cookies of one host do not tell ports apart
        self._known: dict[str, tuple[float, Visitor]] = {}  # by digest: when it was asked for

    async def who(self, http: HTTPConnection) -> Visitor:
        """The visitor; raises Denied for an unknown one, Unavailable when the platform cannot tell."""
        if (named := _named_by(self._proxy, http)) is not None:
            return named
        scheme, _, token = http.headers.get("authorization", "").partition(" ")
        secret = token.strip() if scheme.lower() == "bearer" else self.secret_in(http)
        if not secret:
            raise _stranger()
        return await self._find(digest_of(secret))

    def secret_in(self, http: HTTPConnection) -> str:
        """The session that the browser's cookie names; empty without one."""
        try:
            found = SimpleCookie(http.headers.get("cookie", "")).get(self.cookie)
        except CookieError:
            return ""
        return found.value if found is not None else ""

    def forget(self, secret: str) -> None:
        """Ask for this session again."""
        self._known.pop(digest_of(secret), None)

    async def _find(self, digest: str) -> Visitor:
        asked_at, visitor = self._known.get(digest, (0.0, None))
        if visitor is not None and time.monotonic() - asked_at < FRESH_S:
            return visitor
        try:
            found = await asyncio.to_thread(self._client.call, "GET", f"/v1/console/sessions/{digest}")
        except NotFound:
            self._known.pop(digest, None)
            raise _stranger() from None
        except Unavailable:
            if visitor is not None:
                return visitor
            raise
        if len(self._known) >= KNOWN_MAX:
            self._known.pop(next(iter(self._known)))
        visitor = Visitor(found["name"], found["role"])
        self._known[digest] = time.monotonic(), visitor
        return visitor


def _stranger() -> Denied:
    return Denied("cannot show this: you are not logged in", hint="`hw console` prints a login link", code=LOG_IN)


def _named_by(proxy: Proxy | None, http: HTTPConnection) -> Visitor | None:
    """The user that the reverse proxy has logged in."""
    if proxy is None or http.client is None or http.client.host not in proxy.addresses:
        return None
    name = http.headers.get(proxy.user_header, "").strip()
    if not name:
        return None
    groups = {group.strip() for group in http.headers.get(proxy.groups_header, "").replace(";", ",").split(",")}
    is_operator = not {name, *groups}.isdisjoint(proxy.operators)
    return Visitor(name[:100], "operator" if is_operator else "viewer")
