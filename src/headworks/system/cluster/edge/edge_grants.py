"""The current permissions of all edge nodes, as this server enforces them.

    edge_store.py             the cluster store
    topics/cluster_topics.py  embedded topics
    edge_kafka.py             hosted Kafka
    ports/published_ports.py  published services
    system/api/               releases and secrets

The rules are in `core/cluster/edge_grants.py`.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.config.secrets import referenced_secrets
from headworks.connector_api.registry import parse_address
from headworks.core.cluster.edge_grants import grant_of
from headworks.core.cluster.view import Cluster
from headworks.host.releases.folders import AppFolder
from headworks.model.cluster.edge_access import GROUP_SEPARATORS, EdgeGrant, ReleaseAccess, UnitAccess
from headworks.model.cluster.placement import Node
from headworks.model.releases.releases import Release
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, Address, group_of
from headworks.streams.access import BrokerUser
from headworks.system.cluster.apps.app_registry import AppRegistry
from headworks.system.cluster.members import Member, Members
lazy from headworks.host.releases.build_records import read_notes  # loads tarfile, which would delay startup

NODE = "${node}"
EMPTY_GRANT = EdgeGrant()


class EdgeGrants:
    """Grants by node. They stay in force while the store is unavailable."""

    def __init__(self, members: Members, registry: AppRegistry) -> None:
        self.on_change: list[Callable[[], None]] = []
        self._members, self._registry = members, registry
        self._cache: dict[str, tuple[Member, EdgeGrant]] = {}
        self._was_known = False
        self._brokers: tuple[str, ...] = ()
        registry.mirror.on_change.append(self._apps_changed)

    @property
    def is_known(self) -> bool:
        """Whether this process has read the releases. Until then, all grants are empty."""
        return self._registry.mirror.place is not None

    def of(self, name: str) -> EdgeGrant:
        """The grant of a node; empty unless it is an edge node and a member."""
        if not self._members.is_edge(name):
            return EMPTY_GRANT
        member, registry = self._members.seen[name].member, self._registry
        if name not in self._cache or self._cache[name][0] != member:
            cluster = Cluster({}, registry.apps, registry.wanted, releases=registry.releases)
            grant = grant_of(Node(name, member.labels, edge=True), cluster, registry.access)
            if grant.read or grant.write:
                grant = replace(grant, services=(*grant.services, *self._brokers))
            self._cache[name] = member, grant
        return self._cache[name][1]

    def all(self) -> dict[str, EdgeGrant]:
        """The grants of all edge nodes."""
        return {name: self.of(name) for name in sorted(self._members.seen) if self._members.is_edge(name)}

    def broker_users(self) -> dict[str, BrokerUser]:
        """The permissions in the embedded broker, by certificate serial number."""
        users = {}
        for name, grant in self.all().items() if self.is_known else ():
            groups = (*grant.groups, *(f"{group}[{GROUP_SEPARATORS}]*" for group in grant.groups))
            users[self._members.seen[name].member.serial] = BrokerUser(
                {}, grant.read, grant.write, groups, is_edge=True
            )
        return users

    def use_brokers(self, brokers: tuple[str, ...]) -> None:
        """Set the published ports of the hosted Kafka cluster, which every node with a topic may use."""
        if brokers != self._brokers:
            self._brokers = brokers
            self._apps_changed()

    def members_changed(self) -> None:
        """Notify the listeners that grants may have changed."""
        for notify in self.on_change:
            notify()

    def _apps_changed(self) -> None:
        self._cache.clear()
        if not self._was_known or any(map(self._members.is_edge, self._members.seen)):
            self._was_known = self.is_known
            self.members_changed()


def release_access(home: str, release: Release) -> ReleaseAccess:
    """The resources of a prepared release, without the platform's own Kafka credentials. Reads files."""
    build_secrets = read_notes(AppFolder(Path(home), release.app), release.name).secrets
    return ReleaseAccess(
        {
            unit.name: declared_access(unit, (*build_secrets, *referenced_secrets(replace(unit, streams=""))))
            for unit in release.spec.units.values()
            if unit.node is not None
        }
    )


def declared_access(unit: UnitSpec, secrets: Iterable[str]) -> UnitAccess:
    """Collect the resources that a unit's settings refer to."""
    explicit = unit.access or UnitAccess()
    read, write = set(explicit.read), set(explicit.write)
    groups = {f"{unit.app}.{unit.name}"} if (read or write) and unit.stage is None else set()
    positions = set[str]()
    if (stage := unit.stage) is not None:
        name, source = stage.position_name(unit.app, unit.name), _shared_topic(stage.source)
        read.add(source)
        for target in stage.targets:
            positions.add(topic := _shared_topic(target))
            if source or topic:
                groups.add(_stage_group(name, target))
    write |= positions | {f"{topic}.dlq" for topic in read if topic}
    services = {*explicit.services, *unit.depends_on, *(binding.client.service for binding in unit.bindings)}
    fields = read, write, services, groups, set(secrets), positions
    return UnitAccess(*(tuple(sorted(filter(None, names))) for names in fields))


def _shared_topic(address: str) -> str:
    return address.partition("?")[0].partition(":")[2] if address.startswith(f"{SHARED}:") else ""


def _stage_group(stage: str, target: str) -> str:
    """The node's own group. If variables hide the target, the groups of all nodes for this kind of target."""
    if topic := _shared_topic(target):  # `Address.label` would mangle the variables in its name
        return f"{group_of(stage, Address('kafka', SHARED, '', {}))}.{topic}.{NODE}"
    with suppress(ValueError):
        address = parse_address(target)
        if "${" in address.shown:
            return group_of(stage, Address(address.kind, "", "", {}))
        return f"{group_of(stage, address)}.{NODE}"
    return stage
