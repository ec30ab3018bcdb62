"""Brings nginx in line with the committed state, and reports assigned ports, routed runs and drained runs.

Each pass derives everything from the state and from nginx, so a new system process continues where the last one died.
"""

import asyncio
import random
import shlex
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from headworks.core.draft import instances_of
from headworks.errors import NotFound
from headworks.foundation.listening import bind_error
from headworks.foundation.procfs import tcp_sockets
from headworks.home import Layout
from headworks.host.output.output import Output
from headworks.model.health.conditions import Condition
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.state import Run, State
from headworks.model.supervision.proxy import PRIVATE_PORTS, Acme, PortAssigned, RunDrained, RunRoute, RunRouted
from headworks.model.supervision.routes import proxy_routes
from headworks.names import unit_of
from headworks.nodes import identity, nginx
from headworks.nodes.published import Announcement, acme_orderers, front_port, is_fronted
from headworks.nodes.virtual_hosts import REQUEST_LOGS, render
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.membership import Nodes
from headworks.system.cluster.ports.published_ports import is_returning, reporting_errors
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.proxy.configuration import EDGE, HOLD, ROUTER, router_servers
from headworks.system.proxy.holds import RequestHolds
from headworks.system.proxy.sites import Claim, EdgeSites, Selection
from headworks.system.proxy.tier import ProxyTier, create_directories
from headworks.system.proxy.traffic import TrafficLog

BUSY_S = 0.1  # between passes while a run waits for the proxy
IDLE_S = 3.0  # between checks of nginx and the certificates
GRACE_S = 5.0  # before a problem fails a run: the previous owner of a port may be about to release it
ROUTE_S_MAX = 60.0
QUIET_S = 1.0  # without connections, after which no old worker is about to open one


class _Backend(NamedTuple):
    unit: str
    run: Run
    route: RunRoute

    @property
    def is_admitted(self) -> bool:
        return bool(self.run.smoke_ok) and self.run.stop_at is None

    @property
    def is_joining(self) -> bool:
        return self.is_admitted and self.run.ready_at is None


class AutomaticName(NamedTuple):
    """A host name with `tls: auto` that this node serves."""

    unit: str
    acme: Acme
    is_shared: bool  # by all servers of the cluster
    may_order: bool  # this node is responsible, and the challenge can be answered
    address: tuple[str, int]  # where this node serves it


class _Snapshot(NamedTuple):
    """The input of a pass."""

    state: State
    backends: list[_Backend]
    claims: list[Claim]
    front_port: int
    cluster: Sequence[Announcement]  # the services behind the front nginx of any node


class _Observation(NamedTuple):
    selection: Selection
    failure: Condition | None = None
    router_loaded: bool = False
    edge_loaded: bool = False
    busy_ports: frozenset[int] | None = None  # with open connections; None if the router has no old workers


class ProxyReconciler:
    """Runs the proxy while any service on this node needs it."""

    def __init__(self, home: Path, controller: Controller, boot: BootConnection, nodes: Nodes, output: Output) -> None:
        self._home, self._controller, self._nodes = home, controller, nodes
        self._directory = directory = home / Layout.PROXY_FOLDER
        self._edge, self._router = (ProxyTier(directory / name, boot) for name in (EDGE, ROUTER))
        self._sites, self._holds = EdgeSites(home, self._edge), RequestHolds(directory / HOLD)
        self.traffic = TrafficLog(directory / REQUEST_LOGS, output)
        self.automatic: dict[str, AutomaticName] | None = None  # None until the first pass
        self.certificates_changed = asyncio.Event()
        self._started_at = time.monotonic()
        self._wake = asyncio.Event()
        nodes.on_routes_changed = self._wake.set
        self._units = set[str]()
        self._waiting_since: dict[tuple[str, bool], float] = {}  # by run, and whether it is draining
        self._quiet_since: dict[str, float] = {}
        if _claims(controller.state, _backends(controller.state)) or self._edge.control.pid():
            self._find_nginx()  # before boot is seen, or running processes would count as outdated

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Schedule a pass if the configuration or a proxied instance has changed."""
        changed = map(unit_of, names_in(keys, "processes")) if self._units else ()
        if PLATFORM_KEY in keys or not self._units.isdisjoint(changed):
            self._wake.set()

    async def follow(self) -> None:
        """Run until cancelled."""
        passes = repeat(reporting_errors(self._pass, self._controller.conditions, "proxy"), self._wake)
        await asyncio.gather(passes, self._edge.process.follow(), self._router.process.follow())

    async def _pass(self) -> float | None:
        port = front_port(self._nodes.identity or await asyncio.to_thread(identity.load, self._home))
        cluster = self._nodes.joined.published.announcements if self._nodes.joined is not None else None
        if port and cluster is None and time.monotonic() < self._started_at + GRACE_S:
            return BUSY_S  # or the edge would reload without the cluster's redirects
        state = self._controller.state
        backends = _backends(state)
        snapshot = _Snapshot(state, backends, _claims(state, backends), port, cluster or ())
        self._units = {unit for unit, _ in snapshot.claims} | {backend.unit for backend in backends}
        if not self._units and not any(item.proxy.redirect_port for item in snapshot.cluster):
            return await self._shut_down()
        if state.shutting_down:
            return IDLE_S
        if assigned := list(_assign_ports(backends, snapshot.claims)):
            self._controller.report(*assigned)
        observed = await asyncio.to_thread(self._load, snapshot)
        for tier in (self._edge, self._router):
            tier.process.wake.set()
        self._controller.conditions.set("proxy", _faults(observed))
        if observed.edge_loaded:
            self._set_automatic(self._automatic_names(snapshot, observed.selection))
        if events := list(self._progress(backends, observed)):
            self._controller.report(*events)
        is_loading = observed.failure is None and not (observed.router_loaded and observed.edge_loaded)
        return BUSY_S if self._waiting_since or is_loading else IDLE_S

    async def _shut_down(self) -> float | None:
        self._controller.conditions.set("proxy", [])
        self._set_automatic({})
        self._holds.release_except(())
        self.traffic.read({}, set())
        for tier in (self._edge, self._router):
            tier.binary = None
            tier.control.reset()
            await tier.process.stop()
        return IDLE_S if self._edge.control.pid() or self._router.control.pid() else None  # it may not be adopted yet

    def _automatic_names(self, snapshot: _Snapshot, selection: Selection) -> dict[str, AutomaticName]:
        served_names = {route.name for route in selection.routes if route.thumbprint}
        names, front = {}, ("127.0.0.1", snapshot.front_port)
        for unit, proxy in selection.accepted:
            if proxy.acme is not None:
                is_shared = is_fronted(proxy, snapshot.front_port)
                for name in proxy.names:
                    may_order = not is_shared and name in served_names
                    address = front if is_shared else (proxy.local_host, proxy.port)
                    names[name] = AutomaticName(unit, proxy.acme, is_shared, may_order, address)
        for name, item in acme_orderers(snapshot.cluster).items():
            assert item.proxy.acme is not None
            names[name] = AutomaticName(
                item.unit, item.proxy.acme, is_shared=True, may_order=item.is_local, address=front
            )
        return names

    def _set_automatic(self, names: dict[str, AutomaticName]) -> None:
        if names != self.automatic:
            self.automatic = names
            self.certificates_changed.set()

    def _find_nginx(self) -> Condition | None:
        try:
            if self._edge.binary is None or not Path(self._edge.binary.path).exists():
                self._edge.binary = self._router.binary = nginx.http_binary(self._home)
        except NotFound as error:
            return Condition("proxy", f"the proxy is unavailable: {error.message}", error.hint or "", "hw health")
        return None

    def _load(self, snapshot: _Snapshot) -> _Observation:
        """Update both tiers. Blocks."""
        selection, backends = Selection([], [], {}, {}), snapshot.backends
        if (failure := self._find_nginx()) or self._edge.binary is None:
            return _Observation(selection, failure)
        ports: dict[str, list[int]] = {unit: [] for unit in self._units}
        try:
            create_directories(self._directory)
            self.traffic.read(snapshot.state.spec.units if snapshot.state.spec is not None else {}, self._units)
            selection = self._sites.select(snapshot.claims, snapshot.front_port, snapshot.cluster)
            edge_loaded = self._edge.load(render(selection.routes, self._edge.binary.version))
            for backend in backends:
                has_address = (backend.unit, backend.route.proxy) not in selection.errors
                if backend.is_admitted and (has_address or not backend.is_joining):
                    ports[backend.unit].append(backend.route.port)
            holds_s = {unit: hold_s for unit in ports if not ports[unit] and (hold_s := _hold_s(snapshot.state, unit))}
            self._holds.open(holds_s)
            if router_loaded := self._router.load(router_servers(ports, holds_s)):
                self._holds.release_except(holds_s)
        except OSError as error:
            return _Observation(selection, Condition("proxy", f"cannot write the proxy configuration: {error}"))
        for control in (self._router.control, self._edge.control):
            if control.failure:
                command = f"tail {shlex.quote(str(control.log))}"
                failure = Condition("proxy", control.failure, "fix the cause; Headworks retries automatically", command)
        busy_ports = None
        if any(backend.run.is_draining for backend in backends) and self._router.has_old_workers():
            busy_ports = frozenset(tcp.peer_port for tcp in tcp_sockets() if tcp.inode)
        return _Observation(selection, failure, router_loaded, edge_loaded, busy_ports)

    def _progress(self, backends: list[_Backend], observed: _Observation) -> Iterator[RunRouted | RunDrained]:
        now, waiting, quiet = time.monotonic(), self._waiting_since, self._quiet_since
        self._waiting_since, self._quiet_since = {}, {}
        for unit, run, route in (backend for backend in backends if backend.is_joining or backend.run.is_draining):
            key = run.id, run.is_draining
            waited_s = now - self._waiting_since.setdefault(key, waiting.get(key, now))
            if run.is_draining:
                is_quiet = observed.router_loaded and route.port not in (observed.busy_ports or ())
                quiet_s = now - self._quiet_since.setdefault(run.id, quiet.get(run.id, now)) if is_quiet else 0.0
                if is_quiet and (observed.busy_ports is None or quiet_s >= QUIET_S):
                    yield RunDrained(run.id)
                elif waited_s >= route.proxy.drain_s and (observed.router_loaded or waited_s >= GRACE_S):
                    yield RunDrained(run.id, timed_out=True)
                continue
            error = observed.failure.text if observed.failure else observed.selection.errors.get((unit, route.proxy))
            if not error and observed.router_loaded and observed.edge_loaded:
                yield RunRouted(run.id)
            elif waited_s >= (GRACE_S if error else ROUTE_S_MAX):
                yield RunRouted(run.id, error or "nginx did not finish reloading")


def _backends(state: State) -> list[_Backend]:
    runs = ((instance.unit, instance.run) for instance in state.instances.values())
    return [_Backend(unit, run, run.route) for unit, run in runs if run is not None and run.route is not None]


def _hold_s(state: State, unit: str) -> float:
    """How long requests wait for a unit without a serving run: only for one that is about to have one."""
    spec = state.unit(unit)
    if spec is None or spec.proxy is None:
        return 0.0
    deployment = state.deployments.get(spec.app)
    may_roll_back = deployment is not None and deployment.rollout is not None and not deployment.rollout.paused
    is_expected = any(
        is_returning(instance) or (may_roll_back and instance.up) for instance in instances_of(state, unit)
    )
    return spec.proxy.hold_s if is_expected else 0.0


def _claims(state: State, backends: list[_Backend]) -> list[Claim]:
    """The addresses to serve, by priority. A unit keeps its port and names, and changes its address once a new run is
    tested.
    """
    newest_first = sorted(backends, key=lambda backend: -backend.run.intended_at)
    claims = [(backend.unit, backend.route.proxy) for backend in newest_first if backend.is_admitted]
    units = state.spec.units if state.spec is not None else {}
    claims += [(name, unit.proxy) for name, unit in units.items() if unit.proxy is not None and unit.instance_names()]
    serving = {(unit, route.proxy) for unit, run, route in backends if run.ready_at and run.stop_at is None}
    held = {(unit, proxy.port) for unit, proxy in serving}
    served = [route for claim in serving for route in proxy_routes(*claim)]

    def takes_over(claim: Claim) -> bool:
        routes = [] if claim in serving else proxy_routes(*claim)
        return any(other.unit != claim[0] and route.conflicts_with(other) for route in routes for other in served)

    return sorted(dict.fromkeys(claims), key=lambda claim: (takes_over(claim), (claim[0], claim[1].port) not in held))


def _assign_ports(backends: list[_Backend], claims: list[Claim]) -> Iterator[PortAssigned]:
    """Choose at random, because other platforms on this machine use the same range."""
    if runs := [backend.run.id for backend in backends if not backend.route.port]:
        taken = {backend.route.port for backend in backends} | {proxy.port for _, proxy in claims}
        shuffled = random.sample(PRIVATE_PORTS, len(PRIVATE_PORTS))
        yield from map(
            PortAssigned, runs, (port for port in shuffled if port not in taken and not bind_error("", port))
        )


def _faults(observed: _Observation) -> Iterator[Condition]:
    if observed.failure is not None:
        yield observed.failure
    errors = {unit: error for (unit, _), error in observed.selection.errors.items()}
    for unit, problem in (observed.selection.warnings | errors).items():
        fix = "fix the cause or change `proxy:`; Headworks retries automatically"
        yield Condition(f"proxy:{unit}", f"proxy of {unit}: {problem}", fix, f"hw why {unit}", (unit,))
