"""Collects this node's facts for `model/cluster/fault_tolerance.py`, without contacting other nodes.

Also guards `hw node rm`, from the last check-in of the node.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from headworks.core.cluster.placement import matches
from headworks.errors import Refused
from headworks.home import Layout
from headworks.model.cluster.fault_tolerance import Dependency, Redundancy, SingleCopy, unit_copies
from headworks.model.cluster.placement import Node
from headworks.model.specs import UnitSpec
from headworks.names import short
from headworks.system.api.context import ApiContext


def redundancy_of(context: ApiContext) -> Redundancy | None:
    """Returns None on a standalone platform."""
    catalog, broker, node = context.replicas, context.broker, context.nodes.joined
    if node is None:
        return None
    copies = sorted(set(_single_copies(context, catalog.node)))
    dependencies = sorted(set(_dependencies(context, catalog.node)))
    if node.identity.edge:  # its units serve its own site, so only the servers that they need count
        remote = [item for item in dependencies if item.node != catalog.node]
        return Redundancy([], [], copies, [], [], dependencies=remote)
    essential, unverified, store, topics = [], [], node.cluster_store, broker.topic_place
    if not store.place.address:
        essential.append(SingleCopy("store", "", store.place.node))
    elif not _is_hosted(context, store.place.address):
        if len(hosts := {route.node for route in store.known.routes}) == 1:
            essential.append(SingleCopy("store", "", hosts.pop()))
        else:
            unverified.append("the external store")
    if broker.external:
        if not _is_hosted(context, broker.engine):
            unverified.append("the external Kafka cluster")
    elif topics.node and not topics.kafka and (topics.is_needed or SingleCopy("topics", "", topics.node) in copies):
        essential.append(SingleCopy("topics", "", topics.node))
    services = list(catalog.health({catalog.node: catalog.local_state()}).values())
    servers, is_cut_off = [catalog.node, *catalog.servers], bool(store.trouble() or context.nodes.store_error())
    can_notify = context.notifier.can_notify
    return Redundancy(servers, services, copies, essential, unverified, is_cut_off, dependencies, can_notify)


async def protect_data(context: ApiContext, name: str) -> None:
    """Raise Refused if removing a node would abandon the only copy of some data, or undelivered records."""
    node = context.nodes.joined
    if node is None or name not in node.members.seen or len(node.members.seen) == 1:
        return
    here, check_in = node.identity.name, node.apps.check_ins.mirror.values.get(name)
    copies = unit_copies(_local_units(context), here) if name == here else check_in.single_copy if check_in else ()
    labels = {copy.label for copy in copies}
    for service in context.replicas.current().values():
        if not service.removed and [member.node for member in service.members] == [name]:
            labels.add(service.name)
    if name != here:  # its check-in may be missing or outdated
        labels |= {item.name for item in _dependencies(context, here) if item.node == name}
    losses = [f"the only copy of {', '.join(sorted(labels))}"] if labels else []
    if check_in is not None and check_in.backlog and node.members.is_edge(name):
        losses.append(f"a backlog of {check_in.backlog:,} undelivered records")
    if losses and not (name == here and await node.members.has_copy()):
        hint = "move the data or wait for its delivery, or use --force to abandon it; nothing was changed"
        raise Refused(f"cannot remove {name}: it has {' and '.join(losses)}", hint=hint, code="only_copy")


def _local_units(context: ApiContext) -> list[UnitSpec]:
    spec = context.controller.state.spec
    return [unit for unit in spec.units.values() if unit.here != () and not unit.replica_of] if spec else []


def _dependencies(context: ApiContext, local_node: str) -> Iterator[Dependency]:
    seen = context.nodes.members.seen if context.nodes.members is not None else {}
    nodes = [Node(name, node.member.labels, edge=node.member.edge) for name, node in seen.items()]
    units = _local_units(context)
    provided = {name for unit in units if unit.provides for name in unit.provides.units}  # count through their clients
    for unit in units:
        for binding in unit.bindings:
            yield Dependency(unit.app, short(binding.client.service), binding.node or local_node)
        if unit.kind != "task" and unit.full_name not in provided and _is_pinned(unit, nodes):
            yield Dependency(unit.app, unit.name, local_node)


def _is_pinned(unit: UnitSpec, nodes: list[Node]) -> bool:
    """Whether no other node could serve in place of this one."""
    if unit.node is None or sum(matches(unit.node, node) for node in nodes) <= 1:
        return True
    return bool(unit.data or unit.volumes) and not unit.node.every and (unit.instances or 1) == 1


def _is_hosted(context: ApiContext, address: str) -> bool:
    ports = set(map(int, re.findall(r"127\.0\.0\.1:(\d{1,5})", address)))
    return any(ports & item.ports for item in context.replicas.current().values() if not item.removed)


def _single_copies(context: ApiContext, node: str) -> Iterator[SingleCopy]:
    if not context.broker.is_remote and any(Path(context.home, Layout.TOPICS).glob("[!_]*-0")):
        yield SingleCopy("topics", "", node)
    yield from (SingleCopy("topic", name, "") for name in context.topics.single_copies)
    yield from unit_copies(_local_units(context), node)
