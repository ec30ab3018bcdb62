"""Conditions of the cluster: its store, nodes that are down, and the conditions that other nodes report."""

from collections.abc import Iterator

from headworks.model.health.conditions import Condition, Kind
from headworks.model.recipes.provisions import REPLICATED
from headworks.model.state import State
from headworks.names import short, split_node
from headworks.system.cluster.membership import Nodes

NODE = "node:"  # the prefix of IDs
CLUSTER_STORE = "store:shared"
COMMAND = "hw node ls"


def cluster_conditions(nodes: Nodes) -> Iterator[Condition]:
    """This node's view of the cluster. While it is cut off from the store, it cannot tell which nodes are down."""
    if nodes.removed_from:
        text = f"this node was removed from {nodes.removed_from}; its units keep running, and it can rejoin"
        yield Condition("store:removed", text, command=COMMAND, kind=Kind.CLUSTER_STORE)
    if problem := nodes.store_error():
        is_server = nodes.identity is not None and not nodes.identity.edge  # an edge node has a link of its own
        yield Condition(CLUSTER_STORE, problem, command=COMMAND, cluster_wide=is_server, kind=Kind.CLUSTER_STORE)
    if nodes.trouble:
        fix = "free the port, or change the address with `hw node address`"
        yield Condition("listener:nodes", nodes.trouble, fix, COMMAND, kind=Kind.NODE)
    identity, members = nodes.identity, nodes.members
    if identity is not None and members is not None and not members.cut_off_at:
        for name, node in members.seen.items():
            if name != identity.name and node.alive is None and not node.member.draining:
                text = f"node {name} is down"
                yield Condition(NODE + name, text, command=COMMAND, cluster_wide=True, kind=Kind.NODE, failed=True)
        yield from _clone_conditions(nodes)


def _clone_conditions(nodes: Nodes) -> Iterator[Condition]:
    claims = nodes.joined.claims.values if nodes.joined is not None else {}
    for name in sorted({key.partition("/")[0] for key, claim in claims.items() if not claim.is_rejected}):
        text = f"another machine claims to be node {name}, and delivers nothing until you choose between them"
        fix = f"run `hw node choose {name} ID` with the ID of the right machine"
        yield Condition(
            f"clone:{name}", text, fix, f"hw node choose {name}", final=True, cluster_wide=True, kind=Kind.NODE
        )


def binding_conditions(nodes: Nodes, state: State) -> Iterator[Condition]:
    """The services that units of this node bind, and whose node is down or was removed."""
    members = nodes.members
    if members is None or members.cut_off_at or not members.seen or state.spec is None:
        return
    clients: dict[tuple[str, str], list[str]] = {}
    for unit in state.spec.units.values():
        for binding in unit.bindings if unit.here != () else ():
            if binding.node not in ("", REPLICATED) and not members.is_up(binding.node):
                clients.setdefault((short(binding.client.service), binding.node), []).append(unit.full_name)
    for (service, node), units in clients.items():
        seen = members.seen.get(node)
        text = f"{short(units[0])} is bound to {service}, whose node {node} {'is down' if seen else 'was removed'}"
        fix = f"start {node}" if seen else f"restore {service} on a server and deploy its clients there, or unbind it"
        has_alert = seen is not None and not seen.member.draining  # `node:NAME`
        yield Condition(f"binding:{service}:{node}", text, fix, COMMAND, tuple(units), pending=has_alert)


def node_resolution(nodes: Nodes, id: str) -> str:
    """Return why a node's alert is resolved; empty while this node is cut off."""
    name, members = id.removeprefix(NODE), nodes.members
    if members is None or name not in members.seen:
        return f"node {name} is no longer in the cluster"
    if members.cut_off_at:
        return ""
    return f"node {name} {'is up again' if members.is_up(name) else 'was drained'}"


def reported_conditions(nodes: Nodes, destinations: frozenset[str]) -> Iterator[Condition]:
    """The conditions of edge nodes, and of servers that do not notify all of this server's `destinations`."""
    if nodes.apps is None or nodes.members is None:
        return
    for name, check_in in sorted(nodes.apps.check_ins.mirror.values.items()):
        is_covered = nodes.members.is_edge(name) or not destinations <= set(check_in.notifies)
        if is_covered and name != nodes.apps.name and is_reporting(nodes, name):
            yield from (condition.reported_by(name) for condition in check_in.all_conditions())


def is_reporting(nodes: Nodes, name: str) -> bool:
    """Whether the last check-in of a node is current."""
    members, apps = nodes.members, nodes.apps
    if members is None or apps is None or members.cut_off_at:
        return False
    return members.is_up(name) and apps.check_ins.mirror.place is not None


def is_unknown(nodes: Nodes, id: str) -> bool:
    """Whether this is a condition of a node that currently cannot report."""
    node = split_node(id)[1]
    return nodes.members is not None and node in nodes.members.seen and not is_reporting(nodes, node)
