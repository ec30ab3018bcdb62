"""Routes to a shared store that a node publishes, such as `postgresql://plant@127.0.0.1:6432/headworks`.

Nodes learn from the shared store who serves a published port. For the ports of that store itself this cannot work: a
node that has just started or joined could never ask. So each node keeps these routes in a file, tells them to the
others with the place of the store, and replaces a route only by a newer one.

Who calls this: `published_ports.py`. All functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from headworks.addresses import without_login
from headworks.model.specs import Publish
from headworks.nodes.identity import host_and_port
from headworks.nodes.published import Neighbour
from headworks.sockets import is_loopback

USUAL_PORTS = {"postgresql": 5432, "postgres": 5432, "etcd": 2379, "zookeeper": 2181}
UNIT = "(store)/{}"  # comes before the names of all services, so it gets its port


class Route(msgspec.Struct, frozen=True):
    """A port of the store, the node that serves it, and the address of that node."""

    port: int
    node: str
    address: str


def local_ports(address: str) -> list[int]:
    """The ports of the loopback that an address of the store names."""
    scheme, _, rest = address.partition("://")
    hosts = without_login(rest).partition("/")[0]
    found = []
    for host, _, port in (one.partition(":") for one in hosts.split(",")):
        if host in ("127.0.0.1", "localhost") and scheme in USUAL_PORTS:
            found.append(int(port) if port.isdecimal() else USUAL_PORTS[scheme])
    return found


def renewed(
    known: Iterable[Route], address: str, nodes: Mapping[str, Neighbour], *, is_current: bool
) -> tuple[Route, ...]:
    """The routes to the store at this address. `is_current`: `nodes` is what the store says now."""
    found: list[Route] = []
    for port in local_ports(address):
        before = [route for route in known if route.port == port]
        now = [
            Route(port, name, node.address)
            for name, node in sorted(nodes.items())
            if any(one.port == port for one in node.served.values())
        ]
        found += (now or before) if is_current else (before or now)
    return tuple(found)


def to_other_machines(routes: Iterable[Route], own: str = "") -> list[Route]:
    """Those that need nginx."""
    return [route for route in routes if route.node != own and not is_loopback(host_and_port(route.address)[0])]


def with_routes(others: Mapping[str, Neighbour], routes: Iterable[Route]) -> dict[str, Neighbour]:
    """The other nodes, which also serve these ports. A new node knows none of them yet."""
    found = dict(others)
    for route in routes:
        node = found.get(route.node, Neighbour(route.address, "", {}))
        served = {**node.served, UNIT.format(route.port): Publish(route.port)}
        found[route.node] = node._replace(address=route.address, served=served)
    return found
