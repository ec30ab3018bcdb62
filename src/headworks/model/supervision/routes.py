"""The HTTP routes that `proxy:` and `publish:` expand to. `nodes/virtual_hosts.py` renders them for nginx."""

from typing import NamedTuple

import msgspec

from headworks.foundation.addresses import join_host_port
from headworks.model.specs import UnitSpec
from headworks.model.supervision.proxy import ServiceProxy


class Route(NamedTuple):
    """One host name and path prefix on one address, and the service behind it."""

    unit: str
    host: str
    port: int
    name: str  # empty: any
    tls: bool
    path: str = ""
    upstream: str = ""  # for `proxy_pass`
    strict: bool = False  # it does not receive the requests for unknown names
    ipv6: bool = False  # also listens on `[::]`
    body_bytes_max: int = 0  # 0: unlimited
    rate_limit: int = 0
    proxied: bool = False  # it leads to the router of a service with `proxy:`
    https_port: int = 0  # if set, the route redirects there and has no upstream
    thumbprint: str = ""  # of the ACME account whose challenges it answers
    certificate: str = ""  # a file; without one, TLS handshakes are rejected
    key: str = ""  # empty: in `certificate`
    live_certificate: bool = False  # a renewal needs no reload, which would close idle connections

    @property
    def address(self) -> str:
        """`HOST:PORT`."""
        return join_host_port(self.host, self.port)

    def conflicts_with(self, other: Route) -> bool:
        """Whether nginx cannot serve both. Sharing a port requires the same interface and protocol."""
        is_same = (self.name, self.path) == (other.name, other.path) and not (self.https_port or other.https_port)
        return self.port == other.port and (is_same or (self.host, self.tls) != (other.host, other.tls))

    @property
    def claim(self) -> str:
        """The port, host name and path, for conflict messages."""
        return f"port {self.port}" + (f" for {self.name}{self.path}" if self.name else "")


class Traffic(msgspec.Struct, frozen=True):
    """The requests to a service on this node in the last `window_s`. A latency is the upper bound of its bucket."""

    requests: int
    errors: int  # status 500 and above
    latency_p50_s: float | None
    latency_p95_s: float | None
    window_s: float


def proxy_routes(unit: str, proxy: ServiceProxy) -> list[Route]:
    """The routes to a service with `proxy:`, still without upstreams and certificates."""
    route = Route(
        unit, proxy.host, proxy.port, "", proxy.tls, proxy.path, strict=proxy.strict, ipv6=proxy.default_listen,
        body_bytes_max=proxy.body_bytes_max, rate_limit=proxy.rate_limit, proxied=True,
    )  # fmt: skip
    return [route._replace(name=name) for name in proxy.names]


def redirect_routes(unit: str, proxy: ServiceProxy) -> list[Route]:
    """The plain HTTP routes of a service with HTTPS."""
    route = Route(unit, proxy.host, proxy.redirect_port, "", False, ipv6=proxy.default_listen, https_port=proxy.port)
    return [route._replace(name=name) for name in proxy.names if proxy.redirect_port]


def public_urls(unit: UnitSpec) -> list[str]:
    """The URLs of a service, the main one first. A wildcard name keeps its `*`."""
    if unit.publish is not None and unit.publish.name:
        return [f"https://{unit.publish.name}"]
    return [origin + unit.proxy.path for origin in unit.proxy.origins] if unit.proxy is not None else []
