"""The console's outermost middleware, which rejects requests that another site could have caused.

* `Host` must be one of the console's addresses, which prevents DNS rebinding.
* `Origin`, which browsers send with each POST and WebSocket, must be the console's own.
* The console cannot be framed, except for the status page, which has its own policy. It loads nothing from other
  origins.

It also strips the path prefix of a reverse proxy. Authentication is in `authentication.py`.
"""

from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import RedirectResponse, Response

from headworks.console.error_responses import fault
from headworks.console.settings import Settings, host_of
from headworks.errors import Denied, Refused

LOOPBACK = ("127.0.0.1", "localhost", "[::1]")
WILDCARD_HOSTS = ("0.0.0.0", "[::]")
HEADERS: Mapping[str, str] = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}
FRAME_HEADERS = ("content-security-policy", "x-frame-options")


class OwnHosts:
    """The valid `Host` values for a console that listens on this address."""

    def __init__(self, settings: Settings, host: str, port: int) -> None:
        names = LOOPBACK if host in (*LOOPBACK, *WILDCARD_HOSTS) else (host,)
        self._port, self._is_wildcard = port, host in WILDCARD_HOSTS
        self._hosts = {f"{name}:{port}" for name in names} | ({*names} if port == 80 else set())
        self._forwarded = LOOPBACK if names is LOOPBACK else ()  # `ssh -L` may use any other port
        self._scheme, self.public = settings.url.partition(":")[0], settings.public_host

    def __contains__(self, host: str) -> bool:
        name, _, port = host.rpartition(":")
        is_public = bool(self.public) and "@" not in host and host_of(f"{self._scheme}://{host}") == self.public
        is_forwarded = name in self._forwarded and port.isdecimal()
        return host in self._hosts or is_public or is_forwarded or self._is_ip_literal(host)

    def _is_ip_literal(self, host: str) -> bool:
        """Accept any IP literal if the console listens on all interfaces. DNS rebinding needs a name."""
        address, _, port = host.rpartition(":")
        try:
            return self._is_wildcard and port == str(self._port) and bool(ip_address(address.strip("[]")))
        except ValueError:
            return False


class Guard:
    """ASGI middleware that validates requests and adds the security headers."""

    def __init__(self, app: Any, settings: Settings, hosts: OwnHosts) -> None:
        self._app, self._path, self._hosts = app, settings.path, hosts

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        refused = self._refuse(scope)
        if refused is None:
            await self._app(self._strip_prefix(scope), receive, _with_headers(send))
        elif scope["type"] == "websocket":
            await receive()
            await send({"type": "websocket.close", "code": 1008})  # before the handshake, this yields 403
        else:
            await refused(scope, receive, _with_headers(send))

    def _refuse(self, scope: Any) -> Response | None:
        headers = Headers(scope=scope)
        host, origin = headers.get("host", "").lower(), headers.get("origin", "").lower()
        hint = "set `console: {url: https://…}` in platform.yaml to the address that browsers use"
        if host not in self._hosts:
            return fault(Refused(f"cannot serve requests for host {host[:200]!r}", hint=hint, code="bad_host"))
        if origin and host_of(origin) not in {host, self._hosts.public} - {""}:  # a sandboxed page sends `null`
            return fault(Denied("cannot accept cross-origin requests", hint=hint, code="bad_origin"))
        if scope["type"] == "http" and self._path and scope["path"] == self._path:
            return RedirectResponse(f"{self._path.rpartition('/')[2]}/", 307)  # relative URLs need the trailing slash
        return None

    def _strip_prefix(self, scope: Any) -> Any:
        """Strip the path prefix, unless the proxy has already done so."""
        if self._path and scope["path"].startswith(f"{self._path}/"):
            return {**scope, "path": scope["path"][len(self._path) :]}
        return scope


def _with_headers(send: Any) -> Any:
    async def sending(message: Any) -> None:
        if message["type"] == "http.response.start":
            headers = MutableHeaders(scope=message)
            has_policy = "content-security-policy" in headers
            for name, value in HEADERS.items():
                if not (has_policy and name in FRAME_HEADERS):
                    headers[name] = value
            headers.setdefault("cache-control", "no-store")
        await send(message)

    return sending
