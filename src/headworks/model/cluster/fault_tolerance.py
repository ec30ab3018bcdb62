"""Decides whether a cluster survives the loss of any one node. Pure.

The verdict uses only the responses to the current request, so it needs neither the cluster store nor a quorum.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from headworks.foundation.sizes import first_few
from headworks.model.cluster.replication import MemberReport, ServiceHealth
from headworks.model.recipes.provisions import REPLICATED
from headworks.model.specs import UnitSpec
from headworks.names import EVERY, short


class SingleCopy(Struct, frozen=True, order=True):
    """Data that is lost with its node. The node of a topic in a Kafka cluster is not known."""

    kind: Literal["store", "topics", "topic", "data", "volume"]
    name: str
    node: str

    @property
    def label(self) -> str:
        """The data's name for people."""
        labels = {"store": "the cluster store", "topics": "the embedded topics", "data": self.name}
        return labels.get(self.kind, f"{self.kind} {self.name}")


class Dependency(Struct, frozen=True, order=True):
    """A unit or bound service without which an app is down, and the only node that can run it."""

    app: str
    name: str
    node: str  # REPLICATED: any quorum of its members


class Redundancy(Struct, frozen=True):
    """One node's contribution. In `services`, only the state of its own members is valid."""

    servers: list[str]  # empty on an edge node
    services: list[ServiceHealth]
    single_copy: list[SingleCopy]
    essential: list[SingleCopy]  # single copies that all nodes depend on
    unverified: list[str]  # dependencies that Headworks does not run
    store_unreachable: bool = False
    dependencies: list[Dependency] = []
    can_notify: bool | None = None  # None: it knows of no alert destination


class FaultTolerance(Struct, frozen=True):
    """The verdict. `summary` and `details` are its text form."""

    survives_node_loss: bool
    summary: str
    details: list[str]
    risks: list[str]
    services: list[ServiceHealth]
    single_copy: list[SingleCopy]
    unverified: list[str]
    unknown_nodes: list[str]  # servers whose data is not listed
    apps_at_risk: list[str] = []


def unit_copies(units: Iterable[UnitSpec], node: str) -> Iterator[SingleCopy]:
    """The data directories and volumes of the units on this node."""
    for unit in units:
        if unit.here != () and not unit.replica_of:
            if unit.data is not None:
                yield SingleCopy("data", short(unit.full_name), node)
            yield from (SingleCopy("volume", short(volume.name), node) for volume in unit.volumes if not volume.unit)


def assess(
    responses: Mapping[str, Redundancy | None], local_node: str, query: Mapping[str, str]
) -> FaultTolerance | None:
    """Returns None unless a server has asked all nodes. A node without a report contributes None."""
    local_facts, nodes = (
        responses.get(local_node),
        {node: facts for node, facts in responses.items() if facts is not None},
    )
    if local_facts is None or not local_facts.servers or query.get("node") != EVERY:
        return None
    servers = {node: facts for node, facts in nodes.items() if node in local_facts.servers}
    services, unknown = list(_services(servers)), sorted(set(local_facts.servers) - servers.keys())
    essential = sorted({copy for facts in servers.values() for copy in facts.essential})
    risks = [f"only {copy.node} has {copy.label}" for copy in essential]
    risks += [_describe(service) for service in services if len(service.synced) <= service.required]
    if cut_off := sorted(node for node, facts in servers.items() if facts.store_unreachable):
        risks.append(f"the cluster store is unreachable from {first_few(cut_off)}")
    if len(responses.keys() & local_facts.servers) == 1:
        risks.append(f"{local_node} is the only reachable server")
    risks += _alert_risks(servers)
    apps = _apps_at_risk([item for facts in nodes.values() for item in facts.dependencies], services)
    risks += [f"app {app} depends on {first_few(causes)}" for app, causes in apps.items()]
    copies = {*essential, *(copy for facts in nodes.values() for copy in facts.single_copy)}
    copies |= {SingleCopy("data", item.name, item.members[0].node) for item in services if len(item.members) == 1}
    summary = "does not survive the loss of a node" if risks else "survives the loss of any one node"
    if local_facts.unverified and not risks:
        summary += f", assuming that {' and '.join(local_facts.unverified)} can tolerate it"
    details = [*risks, *(_describe(service) for service in services if len(service.synced) > service.required)]
    holders = defaultdict[str, list[str]](list)
    for copy in sorted(copies.difference(essential)):
        holders[copy.label] += filter(None, [copy.node])
    if holders:
        labels = [f"{label} on {first_few(names)}" if names else label for label, names in holders.items()]
        details.append(f"only one copy: {first_few(labels, separator='; ')}")
    if unknown:
        details.append(f"the data on {first_few(unknown)} was not checked")
    return FaultTolerance(
        not risks, summary, details, risks, services, sorted(copies), local_facts.unverified, unknown, [*apps]
    )


def _alert_risks(servers: Mapping[str, Redundancy]) -> list[str]:
    senders = [node for node, facts in servers.items() if facts.can_notify]
    unable = sorted(node for node, facts in servers.items() if facts.can_notify is False)
    if len(senders) > 1 or not unable:
        return []
    subject = f"only {senders[0]}" if senders else "no server"
    return [f"{subject} can send alerts; run `hw alert test` on {first_few(unable)}"]


def _apps_at_risk(dependencies: list[Dependency], services: list[ServiceHealth]) -> dict[str, list[str]]:
    """Map each app that the loss of one node can take down to the causes."""
    fragile = {service.name for service in services if len(service.synced) <= service.required}
    causes = defaultdict[str, list[str]](list)
    for item in sorted(set(dependencies)):
        if item.node != REPLICATED:
            causes[item.app].append(f"{item.name} on {item.node}")
        elif item.name in fragile:
            causes[item.app].append(f"the quorum of {item.name}")
    return causes


def _describe(service: ServiceHealth) -> str:
    """The state of a service's quorum in one sentence."""
    lost = "no quorum, with " if len(service.synced) < service.required else ""
    needs = f" and needs {service.required}" if len(service.synced) == service.required else ""
    return f"{service.name} has {lost}{service.summary}{needs}"


def _services(servers: Mapping[str, Redundancy]) -> Iterator[ServiceHealth]:
    views = [(node, service) for node, facts in servers.items() for service in facts.services]
    reports: dict[tuple[str, str, int], MemberReport] = {
        (service.name, node, member.id): member
        for node, service in views
        for member in service.members
        if member.node == node
    }
    newest = {service.name: service for _, service in sorted(views, key=lambda view: view[1].revision)}
    for name, service in sorted(newest.items()):
        if members := [reports.get((name, member.node, member.id), member) for member in service.members]:
            yield replace(service, members=members, leaving=[])
