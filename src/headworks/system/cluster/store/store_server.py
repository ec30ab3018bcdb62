"""Inspects the server of the cluster store: which units of the platform run it, and whether its version is safe.

Apps are started and deployed through the cluster store, so stopping the app that runs the store could not be undone.
Used by `apps/cluster_apps.py` and `system/api/cluster/nodes.py`.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.procfs import tcp_sockets
from headworks.host.output.files import directory_of
from headworks.host.port_owners import LISTENING, CheckedRun, Processes
from headworks.model.state import State
from headworks.nodes import host_addresses, own_address
from headworks.nodes.identity import host_and_port
from headworks.system.cluster.peers import Peers, Question, decode_response
from headworks.system.cluster.store.cluster_store import ClusterStore
from headworks.system.cluster.store.store_location import STORE_UNITS_PATH, StoreUnits, with_texts
from headworks.system.cluster.store.store_routes import DEFAULT_PORTS
lazy from headworks.store.etcd.engine import version_faults


def local_units(home: Path, state: State, address: str, app: str) -> list[str]:
    """The running units of an app that listen on a port of the store's address. Blocks: call it in a thread."""
    ports = _ports_on_this_machine(address)
    inodes = [sock.inode for sock in tcp_sockets() if sock.state == LISTENING and sock.port in ports]
    names = set()
    for instance in state.instances.values():
        unit, run = state.unit(instance.unit), instance.run
        if unit is None or unit.app != app or run is None or run.pid is None:
            continue
        processes = Processes(CheckedRun(run.id, run.pid, str(home), str(directory_of(home, instance.name) / "lock")))
        if (unit.publish is not None and unit.publish.port in ports) or any(map(processes.has, inodes)):
            names.add(unit.name)
    return sorted(names)


def _ports_on_this_machine(address: str) -> set[int]:
    scheme, _, rest = address.partition("://")
    ports = set()
    for server in strip_credentials(rest).partition("?")[0].partition("/")[0].split(","):
        with suppress(Error, OSError):  # not a TCP address, or an unknown host
            host, port = host_and_port(server)
            port = port or DEFAULT_PORTS.get(scheme, 0)
            if host and any(map(own_address.is_local_address, host_addresses.looked_up(host, port))):
                ports.add(port)
    return ports


async def serving_units(shared: ClusterStore, peers: Peers, state: State, app: str) -> set[str]:
    """The units of an app that serve the cluster store on any reachable node."""
    if not shared.place.address:
        return set()
    names = set(await asyncio.to_thread(local_units, shared.home, state, shared.place.address, app))
    request = Question("GET", STORE_UNITS_PATH.format(app=app))
    for node, response in (await peers.ask_all(dict.fromkeys(shared.live_peers(), request))).items():
        with suppress(Error):  # behind a firewall
            names.update(decode_response(node, response, StoreUnits).units)
    return names


async def version_warning(shared: ClusterStore) -> str:
    """A warning if the store's server has a version with known consistency bugs; otherwise empty."""
    address = shared.place.address
    if not address.startswith("etcd://"):
        return ""
    return "; ".join(await version_faults(with_texts(address, shared.notice().secrets)))
