"""Replicated services: their definitions, the reports of their members, and the quorum rules. Pure.

Read next: `config/recipes/replication.py` creates definitions, and `system/replicas/` runs them.
"""

from collections.abc import Collection
from typing import Literal

from msgspec import Struct

from headworks.model.recipes.provisions import Client, Provision

MEMBERS_MAX = 9
STORE_URL = "STORE_URL"  # the environment variable with `Definition.store`
MemberState = Literal["synced", "syncing", "starting", "restarting", "stopped", "failed", "unreachable"]
Stamp = tuple[int, str]


class ReplicaMember(Struct, frozen=True):
    """A member. Its id and ports are never reused. `joined_at` distinguishes machines with the same node name."""

    id: int
    node: str
    ports: dict[str, int]
    joined_at: float = 0.0


class Definition(Struct, frozen=True):
    """Everything that a node needs to run a member. The highest `stamp` wins."""

    name: str
    cluster_id: str
    members: tuple[ReplicaMember, ...]
    founders: tuple[ReplicaMember, ...]
    former: tuple[ReplicaMember, ...] = ()
    files: dict[str, bytes] = {}  # of the recipe
    settings: str = "{}"  # the declaration as YAML, without `nodes`
    provision: Provision = Provision("")  # for clients
    quorum: Literal["majority", "one"] = "majority"
    accounts: tuple[Client, ...] = ()  # in addition to those of bound units
    managed_by: str = ""  # the command that owns the service
    download_env: dict[str, str] = {}  # package sources and proxies, from the shell of the declaring command
    revision: int = 0
    change_id: str = ""  # orders concurrent changes
    authority: str = ""  # identifies the Headworks cluster
    forced: bool = False  # members apply this revision without waiting for each other
    removed: bool = False
    recovery: str = ""  # identifies the last `hw service recover`, whose hook the only founder runs once
    is_backup: bool = False  # `settings` is the cluster's `backup:`; see `system/replicas/cluster_backup.py`
    store: str = ""  # the address of the hosted ensemble through which the members coordinate
    converts: bool = False  # member 1 takes over the units and data of an unreplicated service

    @property
    def stamp(self) -> Stamp:
        """Orders the versions of a definition."""
        return self.revision, self.change_id

    @property
    def recipe(self) -> str:
        """The value of `use:`."""
        return self.provision.recipe

    @property
    def version(self) -> str:
        """The server version that all members install, if known."""
        return self.provision.version

    @property
    def unit(self) -> str:
        """The full name of the main unit."""
        return f"main/{self.name}"

    @property
    def ports(self) -> set[int]:
        """The leader ports, and the ports of all current and former members."""
        member_ports = (port for member in (*self.members, *self.former) for port in member.ports.values())
        return {*member_ports, *self.provision.leader_ports}

    @property
    def required(self) -> int:
        """The number of members that the service needs."""
        return 1 if self.quorum == "one" else len(self.members) // 2 + 1

    def is_origin(self, member: ReplicaMember | None) -> bool:
        """Whether this member continues an unreplicated service."""
        return self.converts and member is not None and member.id == 1

    def member_key(self, member: ReplicaMember) -> str:
        """Identifies the owner of a data directory."""
        return f"{self.cluster_id}.{member.id}"


class Claim(Struct, frozen=True, order=True):
    """The accounts that the units and releases of one node need. The highest `serial` wins."""

    serial: int = 0
    clients: tuple[Client, ...] = ()


class MemberReport(Struct, frozen=True):
    """A node's report on a service. `id` is 0 if the node has no member."""

    node: str
    id: int
    state: MemberState
    pending: str = ""  # why the node has not completed `revision`
    failed: bool = False  # `pending` describes an error
    revision: int = 0
    accounts: tuple[str, ...] = ()  # the units whose accounts are in force


class ServiceHealth(Struct, frozen=True):
    """The members of a service. `leaving` are former members that still run, or whose data awaits deletion."""

    name: str
    recipe: str
    revision: int
    required: int
    members: list[MemberReport]
    leaving: list[MemberReport] = []

    @property
    def synced(self) -> set[str]:
        """The nodes whose members count towards the quorum."""
        return {member.node for member in self.members if member.state == "synced"}

    @property
    def summary(self) -> str:
        """For example `2 of 3 members in sync (c is stopped)`."""
        others = ", ".join(f"{member.node} is {member.state}" for member in self.members if member.state != "synced")
        return f"{len(self.synced)} of {len(self.members)} members in sync" + (f" ({others})" if others else "")

    def depends_on(self, nodes: Collection[str]) -> bool:
        """Whether the quorum needs the members on these nodes. A member that is syncing may already vote."""
        running = {member.node for member in self.members if member.state in ("synced", "syncing", "restarting")}
        is_affected = len(running) >= self.required and not running.isdisjoint(nodes)
        return is_affected and len(self.synced.difference(nodes)) < self.required


def health_of(definition: Definition, reports: Collection[MemberReport]) -> ServiceHealth:
    """Combine the reports of the nodes that responded."""
    by_node, members = {report.node: report for report in reports}, []
    for member in definition.members:
        if (report := by_node.get(member.node)) is None:
            report = MemberReport(member.node, member.id, "unreachable", "its node is unreachable", failed=True)
        elif report.id != member.id:
            pending = report.pending or "its node has not applied the definition"
            report = MemberReport(
                member.node, member.id, "failed" if report.failed else "starting", pending, report.failed
            )
        members.append(report)
    nodes = {member.node for member in definition.members}
    leaving = [report for report in reports if report.node not in nodes and (report.id or report.pending)]
    return ServiceHealth(definition.name, definition.recipe, definition.revision, definition.required, members, leaving)


def unsafe_change(health: ServiceHealth, new: Definition) -> str:
    """Why a new definition could lose data or conflict with an unseen change; empty if it is safe."""
    ids = {member.id for member in new.members}
    kept = [member for member in health.members if member.id in ids]
    if sum(member.state != "unreachable" for member in health.members) < health.required:
        return f"it has {health.summary}"
    if 2 * len(kept) < len(health.members):
        return "the change removes more than half of its members"
    drops_synced = any(member.state == "synced" and member.id not in ids for member in health.members)
    if drops_synced and any(member.state != "synced" for member in kept):
        return f"the change removes a healthy member while it has {health.summary}"
    return ""
