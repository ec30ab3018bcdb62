"""Routes to a cluster store behind a published port, such as `postgresql://plant@127.0.0.1:6432/headworks`. Pure.

Nodes normally look up published ports in the cluster store, which a node that has just started or joined cannot do for
the store's own ports. Each node therefore saves these routes, sends them with the store's location, and replaces a
route only with a newer one.

Used by `ports/published_ports.py`.
"""

from collections.abc import Iterable, Mapping

import msgspec

from headworks.foundation.addresses import is_loopback, strip_credentials
from headworks.model.specs import Publish
from headworks.nodes.identity import host_and_port
from headworks.nodes.published import Neighbour

DEFAULT_PORTS = {"postgresql": 5432, "postgres": 5432, "etcd": 2379, "zookeeper": 2181}
UNIT = "(store)/{}"  # sorts before all service names, so it wins the port


class Route(msgspec.Struct, frozen=True):
    """A port of the store, the node that serves it, and the address of that node."""

    port: int
    node: str
    address: str


def local_ports(address: str) -> list[int]:
    """The loopback ports in a store address."""
    scheme, _, rest = address.partition("://")
    hosts = strip_credentials(rest).partition("/")[0]
    ports = []
    for host, _, port in (server.partition(":") for server in hosts.split(",")):
        if host in ("127.0.0.1", "localhost") and scheme in DEFAULT_PORTS:
            ports.append(int(port) if port.isdecimal() else DEFAULT_PORTS[scheme])
    return ports


def renewed(
    known: Iterable[Route], address: str, nodes: Mapping[str, Neighbour], *, is_current: bool
) -> tuple[Route, ...]:
    """The routes to the store at this address. `is_current` means that `nodes` reflects the store's current state."""
    routes: list[Route] = []
    for port in local_ports(address):
        before = [route for route in known if route.port == port]
        current = [
            Route(port, name, node.address)
            for name, node in sorted(nodes.items())
            if any(publish.port == port for publish in node.served.values())
        ]
        routes += (current or before) if is_current else (before or current)
    return tuple(routes)


def to_other_machines(routes: Iterable[Route], own: str = "") -> list[Route]:
    """The routes that need nginx."""
    return [route for route in routes if route.node != own and not is_loopback(host_and_port(route.address)[0])]


def with_routes(others: Mapping[str, Neighbour], routes: Iterable[Route]) -> dict[str, Neighbour]:
    """Add these routes to the other nodes' services, including nodes that a new member has not seen yet."""
    nodes = dict(others)
    for route in routes:
        node = nodes.get(route.node, Neighbour(route.address, "", {}))
        served = {**node.served, UNIT.format(route.port): Publish(route.port)}
        nodes[route.node] = node._replace(address=route.address, served=served)
    return nodes
