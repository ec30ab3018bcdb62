"""Authenticates requests and determines the user's role.

Browsers send a session cookie, and programs a token (`Authorization: Bearer …`). A configured reverse proxy passes its
user in a header, which is ignored from any other address and refused from other local users. The system process stores
all sessions and tokens (`system/access/`). They are cached here until a grant changes.
"""

import asyncio
import base64
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple
from zlib import crc32

from starlette.requests import HTTPConnection

from headworks.client import Client
from headworks.client.grant import GrantHolder, grants_revision, proxy_user, query_holder, stored_holder
from headworks.console.error_responses import LOG_IN
from headworks.console.settings import Proxy, Settings
from headworks.errors import Denied, Unavailable
from headworks.foundation.http_server import caller_of
from headworks.foundation.local_users import LocalUsers
from headworks.foundation.redact import digest_of
from headworks.roles import includes, outside_app

CHECK_S = 1.0  # how often an open connection checks its credential
CACHE_ENTRIES_MAX = 2000


class Visitor(NamedTuple):
    """An authenticated user."""

    name: str
    role: str
    credential: str = "none"
    app: str = ""

    @property
    def may_change(self) -> bool:
        """Whether this user has the permissions of an operator."""
        return includes(self.role, "operator")


class Visitors:
    """Authenticates requests."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._proxy = client, settings.proxy
        allowed = settings.proxy.allow_users if settings.proxy else ()
        self._proxy_accounts = LocalUsers(client.home, allowed, "`allow_users: '{}'` to `console.proxy`")
        self._cookie_seed = crc32(bytes(client.home) + settings.public_host.encode())
        self._cache: dict[str, tuple[object, GrantHolder]] = {}  # by digest, with the revision of the grants

    async def authenticate(self, http: HTTPConnection, *, accepts_basic: bool = False) -> Visitor:
        """Like `identify`, for data that the console serves itself, which covers all apps."""
        visitor = await self.identify(http, accepts_basic=accepts_basic)
        if visitor.app:
            raise outside_app("use this part of the console", visitor.app)
        return visitor

    async def identify(self, http: HTTPConnection, *, accepts_basic: bool = False) -> Visitor:
        """Return the visitor. Raises Denied for an unknown one, or Unavailable if the platform cannot be queried."""
        if (visitor := _proxy_user(self._proxy, http)) is not None:
            self._proxy_accounts.check(caller_of(http.scope))
            return visitor
        if token := _token_in(http, accepts_basic=accepts_basic):
            with suppress(Denied):  # an authenticating proxy may add its own token
                return await self._find(digest_of(token))
        if not (secret := self.secret_in(http)):
            raise _not_logged_in()
        return await self._find(digest_of(secret))

    async def until_ended(self, http: HTTPConnection) -> None:
        """Wait until the session or token of an open connection is no longer valid."""
        with suppress(Denied):
            while True:
                await asyncio.sleep(CHECK_S)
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
        revision = grants_revision(self._client.home)
        cached_revision, holder = self._cache.get(digest, (None, None))
        if holder is None or holder.is_expired or cached_revision != revision:
            try:
                holder = await asyncio.to_thread(self._look_up, digest, was_valid=holder is not None)
            except Denied:
                self._cache.pop(digest, None)
                raise _not_logged_in() from None
            if len(self._cache) >= CACHE_ENTRIES_MAX:
                self._cache.pop(next(iter(self._cache)))
            self._cache[digest] = revision, holder
        return Visitor(holder.name, holder.role, digest, holder.app)

    def _look_up(self, digest: str, *, was_valid: bool) -> GrantHolder:
        """Users who are logged in stay so during an outage of the system process."""
        return (stored_holder if was_valid else query_holder)(self._client.home, digest)


def _token_in(http: HTTPConnection, *, accepts_basic: bool) -> str:
    """Browsers repeat a Basic password by themselves, so only URLs that change nothing may accept it."""
    scheme, _, credentials = http.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return credentials.strip()
    if scheme.lower() == "basic" and accepts_basic:
        with suppress(ValueError):
            return base64.b64decode(credentials).partition(b":")[2].decode().strip()
    return ""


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
    role = "operator" if is_operator else "viewer"
    return Visitor(name[:100], role, proxy_user(name[:100], role))


def _address(text: str) -> str:
    """Normalize an IP address. A socket on `[::]` reports IPv4 clients as `::ffff:127.0.0.1`."""
    address = ip_address(text)
    return str(getattr(address, "ipv4_mapped", None) or address)


def _header(http: HTTPConnection, name: str) -> str:
    """A header as UTF-8 text. Invalid bytes are escaped, so that different names stay different."""
    return http.headers.get(name, "").encode("latin-1").decode(errors="backslashreplace")
