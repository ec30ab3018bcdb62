"""Authenticates requests and determines the user's role.

Browsers send a session cookie, and programs a token (`Authorization: Bearer …`). A configured reverse proxy passes its
user in a header, which is ignored from any other address. The system process stores all sessions and tokens
(`system/processes/console_access.py`). They are cached here briefly, and for as long as it is unavailable.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple
from zlib import crc32

from starlette.requests import HTTPConnection

from headworks.client import Client
from headworks.console.error_responses import LOG_IN
from headworks.console.settings import Proxy, Settings
from headworks.errors import Denied, NotFound, Unavailable
from headworks.foundation.redact import digest_of

FRESH_S = 5.0  # longest time for which a revoked session or token is still accepted
CACHE_ENTRIES_MAX = 2000


class Visitor(NamedTuple):
    """An authenticated user."""

    name: str
    role: str  # viewer or operator

    @property
    def may_change(self) -> bool:
        """Whether this is an operator."""
        return self.role == "operator"


class Visitors:
    """Authenticates requests."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._proxy = client, settings.proxy
        self._cookie_seed = crc32(bytes(client.home) + settings.public_host.encode())
        self._cache: dict[str, tuple[float, Visitor]] = {}  # by digest, with the time of the lookup

    async def authenticate(self, http: HTTPConnection) -> Visitor:
        """Return the visitor. Raises Denied for an unknown one, or Unavailable if the platform cannot be queried."""
        if (proxy_user := _proxy_user(self._proxy, http)) is not None:
            return proxy_user
        scheme, _, token = http.headers.get("authorization", "").partition(" ")
        if scheme.lower() == "bearer" and token.strip():
            with suppress(Denied):  # an authenticating proxy may add its own token
                return await self._find(digest_of(token.strip()))
        if not (secret := self.secret_in(http)):
            raise _not_logged_in()
        return await self._find(digest_of(secret))

    async def until_ended(self, http: HTTPConnection) -> None:
        """Wait until the session or token of an open connection is no longer valid."""
        with suppress(Denied):
            while True:
                await asyncio.sleep(FRESH_S)
                try:
                    await self.authenticate(http)
                except Unavailable:
                    continue

    def cookie(self, http: HTTPConnection) -> str:
        """Return the name of the session cookie, which depends on the home and the `Host` header.

        Browsers share cookies between the ports of a host, and forwarded ports may lead to machines with the same home.
        """
        return f"headworks-{crc32(http.headers.get('host', '').lower().encode(), self._cookie_seed):08x}"

    def secret_in(self, http: HTTPConnection) -> str:
        """Return the session secret from the browser's cookie; empty if there is none."""
        return http.cookies.get(self.cookie(http), "")  # `SimpleCookie` fails on malformed cookies of other programs

    def forget(self, secret: str) -> None:
        """Evict a session from the cache."""
        self._cache.pop(digest_of(secret), None)

    async def _find(self, digest: str) -> Visitor:
        checked_at, visitor = self._cache.get(digest, (0.0, None))
        if visitor is not None and time.monotonic() - checked_at < FRESH_S:
            return visitor
        try:
            grant = await asyncio.to_thread(self._client.call, "GET", f"/v1/console/sessions/{digest}")
        except NotFound:
            self._cache.pop(digest, None)
            raise _not_logged_in() from None
        except Unavailable:
            if visitor is not None:
                return visitor
            raise
        if len(self._cache) >= CACHE_ENTRIES_MAX:
            self._cache.pop(next(iter(self._cache)))
        visitor = Visitor(grant["name"], grant["role"])
        self._cache[digest] = time.monotonic(), visitor
        return visitor


def _not_logged_in() -> Denied:
    return Denied(
        "cannot access the console: you are not logged in", hint="run `hw console` to get a login link", code=LOG_IN
    )


def _proxy_user(proxy: Proxy | None, http: HTTPConnection) -> Visitor | None:
    """Return the user that the reverse proxy has authenticated, if any."""
    if proxy is None or http.client is None or _address(http.client.host) not in map(_address, proxy.addresses):
        return None
    name = _header(http, proxy.user_header).strip()
    if not name:
        return None
    groups = {group.strip() for group in _header(http, proxy.groups_header).replace(";", ",").split(",")}
    is_operator = not {name, *groups}.isdisjoint(proxy.operators)
    return Visitor(name[:100], "operator" if is_operator else "viewer")


def _address(text: str) -> str:
    """Normalize an IP address. A socket on `[::]` reports IPv4 clients as `::ffff:127.0.0.1`."""
    address = ip_address(text)
    return str(getattr(address, "ipv4_mapped", None) or address)


def _header(http: HTTPConnection, name: str) -> str:
    """Decode a header, which arrives as Latin-1. Proxies send names in UTF-8, but older ones use Latin-1."""
    text = http.headers.get(name, "")
    try:
        return text.encode("latin-1").decode()
    except UnicodeError:
        return text
