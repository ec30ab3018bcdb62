"""Published ports: announces this node's services, and runs the nginx that forwards them between nodes.

    /serves/NODE    a node's ready published services, by name

The entry of a node that is down is ignored, except for the ports of quorum members: a missed heartbeat must not
partition a healthy quorum.

    store/store_routes.py  the routes to a store that is itself behind a published port
    nginx_control.py       reloads, and why one failed
    dead_peers.py          connections to nodes that have died
    leader_routes.py       the ports that lead to the leader of a replicated service

Used by `membership.py`. The nginx configuration is in `headworks/nodes/published.py`.
"""

import asyncio
import re
import shlex
import zlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import chain
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.core.draft import instances_of
from headworks.core.supervision.rollout import HEALTHY
from headworks.errors import Error, NotFound
from headworks.foundation import files
from headworks.foundation.addresses import is_loopback, join_host_port
from headworks.home import Layout
from headworks.host.process_log import log, log_error
from headworks.host.process_sockets import unix_connections
from headworks.host.processes import process_tree
from headworks.model.health.conditions import Condition, ConditionRegistry
from headworks.model.recipes.provisions import LeaderRoute
from headworks.model.specs import Publish
from headworks.model.state import Instance, State, Status
from headworks.model.supervision.proxy import PRIVATE_PORTS, ServiceProxy, certificate_secret
from headworks.nodes import host_addresses, nginx, published
from headworks.nodes.identity import Identity, host_and_port
from headworks.nodes.published import EDGE_SOCKET, PROXY_ENTRY, Announcement, Neighbour, Ports, Served, edge_routes
from headworks.system.cluster.apps.app_registry import ThisNode
from headworks.system.cluster.edge.edge_grants import EdgeGrants
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.cluster.ports.acme_account import account_thumbprint
from headworks.system.cluster.ports.certificate_copies import usable_certificate
from headworks.system.cluster.ports.dead_peers import Peer, close_connections, disconnect_dead_peers
from headworks.system.cluster.ports.leader_routes import LeaderRoutes
from headworks.system.cluster.ports.nginx_control import NginxControl
from headworks.system.cluster.store import store_routes
from headworks.system.cluster.store.cluster_store import ClusterStore
from headworks.system.loop.tasks import repeat
from headworks.system.processes.own_process import OwnProcess, ProcessSpec

SERVES = "/serves"
FAILURES_MAX = 2  # consecutive failures for which clients wait for a restart before they go to other nodes
ENDED = frozenset({Status.FAILED, Status.DONE, Status.SKIPPED})  # no start follows
RETRY_S = 5.0
REFRESH_S = 300.0  # picks up changed addresses
RELOAD_S = 0.2  # between checks whether nginx has loaded its configuration
FAILED_S = 2.0  # the same after a failure
PORT_RETRY_S = 0.5  # between retries of a port that is in use
LOOKUPS_MAX = 16  # concurrent address lookups
GRACE_S = 3.0
RANK = -1.0  # stops after all units, which may use it until they exit


class ServiceDirectory:
    """The last known services by node, saved in `file`.

    The store is authoritative. Without it, a node uses this copy, updated by what the other nodes report directly.
    A store whose members replicate through published ports depends on this to regain its quorum.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        self.by_node: Mapping[str, Served] = {}  # replaced, never modified: `save` runs in a thread
        with suppress(OSError, msgspec.DecodeError):  # the store or the other nodes supply the entries again
            self.by_node = msgspec.json.decode(file.read_bytes(), type=dict[str, dict[str, Publish]])
        self._saved: Mapping[str, Served] = self.by_node

    def replace(self, by_node: Mapping[str, Served]) -> None:
        """Replace all entries."""
        self.by_node = {node: served for node, served in by_node.items() if served}

    def save(self) -> None:
        """Write the entries durably if they have changed. Blocks, and raises OSError."""
        if (current := self.by_node) != self._saved:
            self._file.parent.mkdir(exist_ok=True)  # not private: under root, nginx workers drop privileges
            files.sync(self._file.parent.parent)
            files.replace(self._file, msgspec.json.encode(current), durable=True)
            self._saved = current


class PublishedPorts:
    """Announces local services and forwards remote ones. `identity` returns None once the node has left."""

    def __init__(
        self, node: ThisNode, identity: Callable[[], Identity | None], shared: ClusterStore, edges: EdgeGrants
    ) -> None:
        self._node, self._identity, self._shared = node, identity, shared
        self._nginx_directory = Path(node.home, Layout.NGINX_FOLDER)
        self._mirror: Mirror[Served] = Mirror(node.store, SERVES, lambda _, data: decode(data, dict[str, Publish]))
        self._wake = asyncio.Event()
        self._edges = edges
        edges.on_change.append(self._wake.set)
        self._directory = ServiceDirectory(self._nginx_directory / "services.json")
        self._has_reports = False  # whether the directory has entries that did not come from the store
        self._mirror.on_change.append(self._use_store)
        shared.published = lambda: dict(self._ready_services(node.controller.state))
        shared.on_published = self._use_report
        shared.on_kept = self._wake.set
        self._spec = node.controller.state.spec
        self._local_services = _published(node.controller.state, identity())  # the services assigned to this node
        self._served: Served | None = None  # the ready services, as last announced
        self._ports: Ports | None = None  # what nginx must serve; None if it is not needed
        self.announcements: Sequence[Announcement] | None = None  # for the proxy; None before the first turn
        self.on_change: Callable[[], None] = lambda: None
        self._certificate_problems: dict[str, str] = {}  # by host name
        self._nginx = NginxControl(self._nginx_directory)
        self._leaders = LeaderRoutes(self._nginx_directory, self._nginx.pid)
        self._incoming: dict[str, Peer] = {}  # the node behind each socket of `published.incoming_sockets`
        self._installed: tuple[str, tuple[int, int]] | None = None  # nginx's stream module and version, once needed
        self._missing: NotFound | None = None  # set while nginx is needed but not installed
        self._failure = ""  # why nginx does not have the desired configuration
        self._loop = asyncio.get_running_loop()
        self._ports_known, self._check_peers = asyncio.Event(), asyncio.Event()
        self._node_ports: set[int] = set()  # on which nginx may have connected to other nodes
        self._has_addresses = False  # whether the address of each serving node is confirmed
        self._is_loaded = True  # whether nginx has the configuration that was written last
        self._forwarded: frozenset[str] = frozenset()  # the local entries of the last loaded configuration
        self._ports_in_use: frozenset[int] = frozenset()
        self._process = OwnProcess(node.boot, "@nginx", self._wanted)

    def on_commit(self, state: State, _: set[str]) -> None:
        """Schedule an update if this node's published services or their readiness have changed."""
        if state.spec is not self._spec:
            self._spec, self._local_services = state.spec, _published(state, self._identity())
            self._wake.set()
        elif self._local_services and self._ready_services(state) != self._served:
            self._wake.set()

    def members_changed(self) -> None:
        """Schedule an update after a node joined, left or changed its address."""
        self._wake.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await asyncio.gather(
            self._mirror.follow(),
            repeat(reporting_errors(self._turn, self._node.controller.conditions, "nginx"), self._wake),
            repeat(self._disconnect_dead_peers, self._check_peers),
            self._leaders.follow(),
            self._supervise(),
        )

    async def stop(self) -> None:
        """Stop nginx when the node leaves the cluster."""
        self._identity = lambda: None
        self._ports = self._missing = None
        self._report()
        with suppress(Error):
            await self._process.stop()

    def _use_store(self) -> None:
        self._directory.replace(self._mirror.values)
        self._has_reports = False
        self._wake.set()

    def _use_report(self, node: str, served: Served) -> None:
        if not self._shared.answers:
            self._directory.replace({**self._directory.by_node, node: served})
            self._has_reports = True
            self._wake.set()

    async def _turn(self) -> float | None:
        if self._has_reports and self._shared.answers and self._mirror.place is not None:
            self._use_store()
        state = self._node.controller.state
        self._local_services = _published(state, self._identity())
        ready = self._ready_services(state)
        before, self._ports = self._ports, await self._all_ports(state, self._local_services, ready)
        self._ports_known.set()
        self._leaders.update(_leader_routes(state) if self._ports is not None else {})
        if (announced := published.announcements(self._ports) if self._ports else []) != self.announcements:
            self.announcements = announced
            self.on_change()
        if self._ports is not None:  # bound units start as soon as `UNIT:PORT` is announced, so it must work by then
            usable = self._forwarded.union(self._last_announced())
            ready = {name: publish for name, publish in ready.items() if ":" not in name or name in usable}
        if self._ports != before:
            self._has_addresses = False
            self._process.wake.set()
            self._check_peers.set()
        if self._ports is None:
            self._nginx.reset()
            self._failure = ""
            if self._mirror.place is not None:
                await self._process.stop()  # it may have been adopted
        self._report()
        has_names = self._ports is not None and published.browser_routes(self._ports)  # their certificates may change
        delay_s = RETRY_S if self._missing or self._failure or self._has_reports or has_names else None
        try:
            await asyncio.to_thread(self._directory.save)
        except OSError:  # a full disk must not keep this node from announcing its services
            delay_s = RETRY_S
        if self._ports is not None and self._ports.taken:
            delay_s = PORT_RETRY_S
        if self._mirror.place is None:  # the store has not been read yet
            return delay_s
        if ready != self._last_announced() and not self._node.edge:
            try:
                await self._node.store.put(f"{SERVES}/{self._node.name}", encode(ready))
            except Error:  # the store is unavailable
                return delay_s or RETRY_S
        self._served = ready
        return delay_s

    def _last_announced(self) -> Served:
        """The services that this node last announced."""
        return self._directory.by_node.get(self._node.name, {}) if self._served is None else self._served

    def _ready_services(self, state: State) -> Served:
        """The local services that are ready, or are restarting after having been ready."""
        known = self._last_announced()
        return {
            name: publish
            for name, publish in self._local_services.items()
            if _is_served(state, name, publish.port, was_ready=name in known)
        }

    async def _all_ports(self, state: State, local_services: Served, ready: Served) -> Ports | None:
        """Everything is read before the first `await`, so the result is one consistent snapshot."""
        identity, members = self._identity(), self._node.members
        self._missing = None
        if identity is None:
            return None
        servers = {
            name: members.seen[name].member
            for name in sorted(members.seen.keys() - {identity.name, *self._edges.all()})
        }
        down = set() if members.cut_off_at else {name for name in servers if not members.is_up(name)}
        served = reachable({name: self._directory.by_node.get(name, {}) for name in servers}, down)
        others = {name: Neighbour(member.address, member.serial, served[name]) for name, member in servers.items()}
        edge_ports = self._edge_ports(state, local_services)
        routes = self._routes({**others, identity.name: Neighbour(identity.address, identity.serial, ready)})
        routes = store_routes.to_other_machines(routes, identity.name)
        others = store_routes.with_routes(others, routes)
        is_fronted = bool(
            host_and_port(identity.address)[1] != host_and_port(identity.listen)[1]
            or routes
            or _needs_tunnels(identity, others)
        )
        if not is_fronted:
            local_services, ready, others, edge_ports = {}, {}, {}, None
        leader_routes = tuple(_leader_routes(state).values())
        if not local_services and not leader_routes and not any(node.served for node in others.values()):
            return None
        try:
            module, version = self._installed = self._installed or await asyncio.to_thread(_find_nginx)
        except NotFound as error:
            self._missing = error
            return None
        self._node_ports |= {host_and_port(node.address)[1] for node in others.values()}
        desired = {publish.port for node in others.values() for publish in node.served.values() if not publish.proxy}
        desired -= {publish.port for publish in local_services.values()}
        taken = await asyncio.to_thread(self._nginx.taken_ports, desired | published.leader_ports(leader_routes))
        for port in sorted(taken - self._ports_in_use):
            log(f"cannot forward 127.0.0.1:{port} to other nodes: the port is in use; retrying")
        self._ports_in_use = taken
        ports = Ports(identity, local_services, frozenset(ready), others, {}, module, taken, version, edge_ports)
        ports = ports._replace(routes=leader_routes, is_fronted=is_fronted)
        return ports._replace(certificates=await asyncio.to_thread(self._certificates, ports))

    def _certificates(self, ports: Ports) -> dict[str, str]:
        """The usable certificates by host name. Blocks."""
        home, routes = Path(self._node.home), published.browser_routes(ports)
        certificates, problems = {}, {}
        for route in routes:
            names = [other.name for other in routes if other.unit == route.unit]
            copy, problem = usable_certificate(home, self._nginx_directory, route.name, names)
            if problem and (home / Layout.SECRETS / certificate_secret(route.name)).exists():
                problems[route.name] = problem
            if copy:
                certificates[route.name] = str(self._nginx_directory / copy)
        self._certificate_problems = problems
        return certificates

    def _edge_ports(self, state: State, local_services: Served) -> dict[str, frozenset[int]] | None:
        """The local ports that each edge node may use."""
        if not self._edges.is_known:
            return None
        ports = {entry: publish.port for entry, publish in local_services.items() if _is_for_clients(state, entry)}
        return {
            self._node.members.seen[name].member.serial: frozenset(
                port for entry, port in ports.items() if grant.may_connect(entry)
            )
            for name, grant in self._edges.all().items()
        }

    def _routes(self, nodes: Mapping[str, Neighbour]) -> Sequence[store_routes.Route]:
        """Update the routes to the cluster store's ports, and save them for the next start."""
        shared = self._shared
        routes = store_routes.renewed(shared.known.routes, shared.place.address, nodes, is_current=shared.answers)
        with suppress(OSError):  # a full disk; other nodes have them too
            shared.keep(replace(shared.known, routes=routes))
        return routes

    def _report(self) -> None:
        faults = []
        if self._missing is not None:
            text = f"the published ports are unavailable: {self._missing.message}"
            faults = [Condition("nginx", text, self._missing.hint or "", "hw health")]
        elif self._ports is not None and self._failure:
            command = f"tail {shlex.quote(str(self._nginx.log))}"
            faults = [Condition("nginx", self._failure, "fix the cause; Headworks retries automatically", command)]
        for name, problem in self._certificate_problems.items() if self._ports is not None else ():
            faults.append(
                Condition(f"nginx:{name}", problem, "replace the secret; any previous certificate remains in use")
            )
        self._node.controller.conditions.set("nginx", faults)

    # --- the process

    async def _supervise(self) -> None:
        await self._ports_known.wait()  # otherwise a running nginx would count as outdated
        await self._process.adopt()
        self._wake.set()
        await self._process.follow()

    async def _disconnect_dead_peers(self) -> float | None:
        if self._ports is None or not self._node_ports:
            return None
        pid = self._nginx.pid()
        if pid is None:
            return RETRY_S
        return await disconnect_dead_peers(pid, self._node_ports, self._incoming, edge=self._node.edge)

    def _wanted(self) -> ProcessSpec | None:
        if self._ports is None:
            return None
        refresh_s = REFRESH_S if self._has_addresses else RETRY_S
        if not self._is_loaded:
            refresh_s = FAILED_S if self._failure else RELOAD_S
        return ProcessSpec(
            folder=self._nginx_directory,
            module="headworks.nodes.run_nginx",
            arguments=(str(self._nginx.file),),
            code=("nodes/run_nginx.py",),
            grace_s=GRACE_S,
            rank=RANK,
            settings=str(self._ports.version),  # an older master process may reject the new syntax
            refresh_s=refresh_s,
            prepare=self._prepare,
            is_unresponsive=self._nginx.is_unresponsive,
        )

    def _prepare(self) -> None:
        """Write the configuration, and reload nginx if it has changed."""
        ports = self._ports
        if ports is None:
            return
        serving = {name: node for name, node in ports.others.items() if node.served}
        with ThreadPoolExecutor(LOOKUPS_MAX, "addresses") as threads:
            resolved = dict(zip(serving, threads.map(_with_number, serving.values()), strict=True))
        self._has_addresses = all(is_confirmed for _, is_confirmed in resolved.values())
        others = {**ports.others, **{name: node for name, (node, _) in resolved.items()}}
        self._incoming = {
            str(self._nginx_directory / name): host_and_port(node.address)
            for node, _ in resolved.values()
            for name in published.incoming_sockets(ports, node)
        }
        try:
            self._is_loaded = self._nginx.load(ports._replace(others=others))
        except OSError as error:
            self._set_failure(f"cannot write the nginx configuration for the published ports: {error}")
            raise
        self._set_failure(self._nginx.failure)
        if ports.edges is not None and (pid := self._nginx.pid()) is not None:
            _close_revoked(pid, ports)
        if self._is_loaded and self._forwarded != ports.here.keys():
            self._forwarded = frozenset(ports.here)
            self._loop.call_soon_threadsafe(self._wake.set)

    def _set_failure(self, failure: str) -> None:
        """Called in the thread of `_prepare`."""
        if failure != self._failure:
            self._failure = failure
            self._loop.call_soon_threadsafe(self._wake.set)


def reporting_errors(
    turn: Callable[[], Awaitable[float | None]], conditions: ConditionRegistry, component: str
) -> Callable[[], Awaitable[float | None]]:
    """Report a bug in routing as a condition. A crash of the system process could cause a failover."""

    async def guarded() -> float | None:
        try:
            return await turn()
        except Error, OSError:
            raise
        except Exception as error:
            log_error(error)
            text, fix = (
                f"cannot update the routes: {error!r}",
                "nginx keeps its routes; Headworks retries automatically",
            )
            conditions.set(component, [Condition(component, text, fix, "hw health")])
            return RETRY_S

    return guarded


def reachable(by_node: Mapping[str, Served], down: set[str]) -> dict[str, Served]:
    """Drop the entries of nodes that are down, except for quorum members that no other node can replace."""
    live_ports = {item.port for node, served in by_node.items() if node not in down for item in served.values()}

    def is_kept(publish: Publish) -> bool:
        return bool(publish.member) and publish.port not in live_ports

    return {
        node: {entry: publish for entry, publish in served.items() if node not in down or is_kept(publish)}
        for node, served in by_node.items()
    }


def _is_for_clients(state: State, entry: str) -> bool:
    """Peer ports carry replication, often without authentication, unless the service gives them to its clients."""
    name, _, port = entry.partition(":")
    if entry.endswith(PROXY_ENTRY):
        return False
    if (unit := state.unit(name)) is None or not port or int(port) not in unit.peer_ports:
        return unit is not None
    if unit.provides is not None and unit.provides.route is not None:  # an older release may list the members
        return int(port) in unit.provides.published
    addresses = (unit.provides.address, *unit.provides.env.values()) if unit.provides is not None else ()
    return port in re.findall(r"\d+", " ".join(addresses))


def _needs_tunnels(identity: Identity, others: Mapping[str, Neighbour]) -> bool:
    """An edge node has no nginx in front, but uses the ports of servers on other machines."""
    return identity.edge and any(not is_loopback(host_and_port(node.address)[0]) for node in others.values())


def _find_nginx() -> tuple[str, tuple[int, int]]:
    executable, module = nginx.program()
    return module, nginx.version(executable)


def _published(state: State, identity: Identity | None) -> Served:
    """The published services assigned to this node."""
    units = [unit for unit in (state.spec.units.values() if state.spec is not None else ()) if unit.instance_names()]
    entries = {}
    for unit in units:
        ports = (*unit.more_ports, *unit.peer_ports, *(unit.provides.leader_ports if unit.provides else ()))
        if unit.provides is not None and unit.provides.remote_clients:
            ports += unit.provides.published
        unit_ports = {unit.full_name: unit.publish} if unit.publish is not None else {}
        unit_ports |= {f"{unit.full_name}:{port}": Publish(port) for port in ports}
        for entry, publish in unit_ports.items():
            is_member = unit.replica_of or publish.port in unit.peer_ports
            entries[entry] = replace(publish, member=True) if is_member else publish
    for unit in units:
        if unit.proxy is not None and identity and published.is_fronted(unit.proxy, published.front_port(identity)):
            used = {publish.port for publish in entries.values()}
            entries[unit.full_name + PROXY_ENTRY] = _proxy_entry(unit.full_name, unit.proxy, used, Path(identity.home))
    return entries


def _leader_routes(state: State) -> dict[str, LeaderRoute]:
    """The routes by service. An edge node has no definitions, and uses the leader ports of the members' nodes."""
    units = state.spec.units.values() if state.spec is not None else ()
    return {unit.name: unit.provides.route for unit in units if unit.provides and unit.provides.route}


def _proxy_entry(unit: str, proxy: ServiceProxy, used: set[int], home: Path) -> Publish:
    """The entry of a proxied service. `Publish.name` is set only if the name alone selects the service."""
    first = zlib.crc32(unit.encode()) % len(PRIVATE_PORTS)
    port = next(port for port in chain(PRIVATE_PORTS[first:], PRIVATE_PORTS) if port not in used)
    name = "" if proxy.path or "*" in proxy.name else proxy.name
    return Publish(port, name, proxy.rate_limit, proxy, account_thumbprint(home) if proxy.acme else "")


def _is_served(state: State, name: str, port: int, *, was_ready: bool) -> bool:
    """`name` is `UNIT`, or `UNIT:PORT` for its further ports. Quorum members need their peers to become ready."""
    unit = state.unit(name.partition(":")[0])
    if unit is None:
        return False
    instances = instances_of(state, unit.full_name)
    return port in unit.peer_ports or any(_is_ready(instance, was_ready=was_ready) for instance in instances)


def _is_ready(instance: Instance, *, was_ready: bool) -> bool:
    """Whether clients may be routed to this instance."""
    return instance.status in HEALTHY or (was_ready and is_returning(instance))


def is_returning(instance: Instance) -> bool:
    """Whether it is worth waiting for an instance that is not ready."""
    return instance.up and not instance.held and instance.status not in ENDED and instance.failures <= FAILURES_MAX


def _with_number(node: Neighbour) -> tuple[Neighbour, bool]:
    """The node with its IP address, and whether that is confirmed. If the lookup fails, it serves nothing."""
    host, port = host_and_port(node.address)
    try:
        address, is_confirmed = host_addresses.choose_address(host, port)
        return node._replace(address=join_host_port(address, port)), is_confirmed
    except OSError:
        return node._replace(served={}), False


def _close_revoked(master_pid: int, ports: Ports) -> None:
    """Close every edge connection that `ports` does not permit. Blocks.

    A reload of nginx leaves established connections open. So each edge node reaches each port through a Unix socket of
    its own (`nodes/published.py`), whose path identifies the connections.
    """
    directory = Path(ports.identity.home, Layout.NGINX_FOLDER)
    permitted = {str(directory / name) for name in edge_routes(ports)}

    def is_revoked(path: str) -> bool:
        return path.startswith(str(directory / EDGE_SOCKET)) and path not in permitted

    close_connections(unix_connections(process_tree(master_pid) - {master_pid}, is_revoked))
