"""Selects the routes that the edge can serve.

nginx rejects a whole configuration for one occupied port or bad certificate. Checking them first confines the failure
to the service that causes it. Everything here blocks: call it in a thread.
"""

import errno
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.listening import bind_error
from headworks.host.port_owners import LISTENING
from headworks.host.process_sockets import open_sockets
from headworks.model.supervision.proxy import ServiceProxy
from headworks.model.supervision.routes import Route, proxy_routes, redirect_routes
from headworks.native.accounts import effective_uid
from headworks.nodes.published import Announcement, acme_orderers, is_fronted
from headworks.nodes.virtual_hosts import short_name
from headworks.system.cluster.ports.acme_account import account_thumbprint
from headworks.system.cluster.ports.certificate_copies import link_current, usable_certificate
from headworks.system.proxy.configuration import ROUTER
from headworks.system.proxy.tier import ProxyTier

Claim = tuple[str, ServiceProxy]  # a unit and the addresses that it asks for


class Selection(NamedTuple):
    """`warnings` holds the problems of units that are served nevertheless."""

    routes: list[Route]
    accepted: list[Claim]
    errors: dict[Claim, str]
    warnings: dict[str, str]


class EdgeSites:
    """Checks claims against each other and against the machine."""

    def __init__(self, home: Path, edge: ProxyTier) -> None:
        self._home, self._edge = home, edge
        self._usable = set[int]()  # the ports of the last selection

    def select(self, claims: Sequence[Claim], front_port: int, cluster: Sequence[Announcement]) -> Selection:
        """Of conflicting claims, the first usable one wins. Names behind the front nginx only get their redirect."""
        selection, fronted = Selection([], [], {}, {}), list[Route]()
        for unit, proxy in claims:
            routes, is_behind = proxy_routes(unit, proxy), is_fronted(proxy, front_port)
            if rival := _conflicting_route(routes, [*selection.routes, *fronted]):
                if rival.unit != unit:
                    selection.errors[unit, proxy] = f"{rival.unit} already uses {rival.claim}"
                continue
            if is_behind:
                fronted += routes
            elif error := self._port_problem(routes[0]) or self._add(selection, routes, proxy):
                selection.errors[unit, proxy] = error
                continue
            selection.accepted.append((unit, proxy))
        orderers = {name: announcement.thumbprint for name, announcement in acme_orderers(cluster).items()}
        announced = dict.fromkeys((item.unit, item.proxy) for item in cluster)
        for unit, proxy in dict.fromkeys([*selection.accepted, *announced]):
            is_shared = (unit, proxy) in announced or is_fronted(proxy, front_port)
            self._add_redirects(selection, unit, proxy, orderers if is_shared else None, front_port)
        dual = {route.port: route._replace(host="::") for route in selection.routes if route.ipv6}
        ipv6 = {port for port, route in dual.items() if not self._port_problem(route)}
        self._usable = {route.port for route in selection.routes}
        return selection._replace(routes=[route._replace(ipv6=route.port in ipv6) for route in selection.routes])

    def _add(self, selection: Selection, routes: list[Route], proxy: ServiceProxy) -> str:
        """Add the routes of a claim with their certificates, or return why one has none."""
        for index, route in enumerate(routes):
            certificate = problem = ""
            if proxy.tls:
                certificate, problem = usable_certificate(self._home, self._edge.directory, route.name, proxy.names)
            if problem and certificate:
                selection.warnings[route.unit] = f"{problem}; the previous certificate remains in use"
            elif problem and not proxy.acme:
                return problem
            is_live = bool(certificate and proxy.acme) and effective_uid() != 0  # root's workers must not read keys
            certificate = link_current(self._edge.directory, route.name, certificate) if is_live else certificate
            routes[index] = route._replace(
                live_certificate=is_live, certificate=certificate, upstream=f"unix:../{ROUTER}/{short_name(route.unit)}"
            )
        selection.routes.extend(routes)
        return ""

    def _add_redirects(
        self, selection: Selection, unit: str, proxy: ServiceProxy, orderers: Mapping[str, str] | None, front_port: int
    ) -> None:
        """`orderers` has the thumbprints of the cluster by name, or is None if this node orders for itself."""
        routes = redirect_routes(unit, proxy)
        rival = _conflicting_route(routes, selection.routes)
        if routes and (problem := f"{rival.unit} uses its port" if rival else self._port_problem(routes[0])):
            selection.warnings[unit] = f"the redirect to HTTPS is unavailable: {problem}"
            return
        if orderers is None:
            thumbprint = account_thumbprint(self._home) if proxy.acme else ""
            selection.routes.extend(route._replace(thumbprint=thumbprint) for route in routes)
        else:
            selection.routes.extend(
                route._replace(thumbprint=orderers.get(route.name, ""), https_port=front_port) for route in routes
            )

    def _port_problem(self, route: Route) -> str:
        error = bind_error(route.host, route.port)
        if error is None or (error.errno == errno.EADDRINUSE and self._is_own(route.port)):
            return ""
        hint = f" (run `sudo sysctl net.ipv4.ip_unprivileged_port_start={min(route.port, 80)}`)"
        return f"cannot listen on {route.address}: {error.strerror}{hint if error.errno == errno.EACCES else ''}"

    def _is_own(self, port: int) -> bool:
        if self._edge.process.run and port in self._usable and not self._edge.control.failure:
            return True  # nginx binds before it writes its PID
        pid = self._edge.control.pid()
        return pid is not None and any(listener.tcp.port == port for listener in open_sockets([pid], LISTENING))


def _conflicting_route(routes: Sequence[Route], others: Sequence[Route]) -> Route | None:
    return next((other for other in others if any(map(other.conflicts_with, routes))), None)
