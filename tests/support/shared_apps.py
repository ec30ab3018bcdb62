"""Pure models of nodes that follow the leader's assignments, for tests of `core/cluster/`.

In each time step, the leader may decide, and each live node takes one action. An upgrade takes several steps, and a
node rolls back a bad release locally.
"""

import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from headworks.core.cluster.leader import Plan, decide
from headworks.core.cluster.view import Cluster
from headworks.model.cluster.assignments import (
    LATER,
    AppAssignment,
    AppReport,
    ClusterRelease,
    NodeAssignment,
    NodeReport,
    PlacedUnit,
    Wanted,
)
from headworks.model.cluster.placement import Here, Node
from headworks.model.state import Now

UPGRADE_STEPS = 2
READY_STEPS = 2
QUIET_STEPS = 12  # without any change: nothing follows


@dataclass
class ModelNode:
    """One node: its instances of the app `a`, and their start times."""

    runs: dict[str, Here] = field(default_factory=dict)
    release: int = 0
    busy: tuple[AppAssignment, int] | None = None  # an upgrade with the steps that are left
    tried: str = ""
    failed: str = ""
    since: dict[tuple[str, int], int] = field(default_factory=dict)  # instances, with the step in which they started
    share: int = 0  # revision
    has: set[int] = field(default_factory=set)
    delayed: dict[int, str] = field(default_factory=dict)  # as in `ModelCluster`, for this node only

    def instances(self) -> set[tuple[str, int]]:
        return {(name, number) for name, here in self.runs.items() for number in ((0,) if here is None else here)}

    def ready(self, step: int) -> set[tuple[str, int]]:
        return {instance for instance in self.instances() if self.since[instance] + READY_STEPS <= step}


class ModelCluster:
    """Nodes, the shared store, and a leader."""

    def __init__(self, seed: int, nodes: int = 3) -> None:
        self.random = random.Random(seed)
        self.members = {f"n{number}": Node(f"n{number}") for number in range(1, nodes + 1)}
        self.nodes = {name: ModelNode() for name in self.members}
        self.bad: set[int] = set()
        self.unbuildable: set[int] = set()
        self.delayed: dict[int, str] = {}  # releases that no node can prepare yet, and why
        self.cluster = Cluster(self.members)
        self.plan = Plan()
        self.step = self.revision = 0

    @property
    def now(self) -> Now:
        return Now(float(self.step), float(self.step))

    @property
    def living(self) -> list[str]:
        return [name for name, node in self.members.items() if node.gone_at is None]

    def deploy(self, number: int, units: dict[str, PlacedUnit], *, alone: bool = False) -> None:
        """Store and request a release. With `alone`, only n1 has it."""
        units = {name: replace(unit, run=unit.run or f"r{number}") for name, unit in units.items()}
        release = ClusterRelease(f"1.{number}", f"d{number}", "n1", units, alone=alone)
        releases = {**self.cluster.releases.get("a", {}), number: release}
        self.cluster = replace(self.cluster, releases={"a": releases})
        self.want(number)

    def want(self, number: int, *, is_back: bool = False) -> None:
        """A user asks for a release."""
        request = Wanted(f"r-{self.step}-{number}", number, "ada", float(self.step), is_back)
        self.cluster = replace(self.cluster, wanted={"a": request})

    def is_gone(self, name: str, *, gone: bool = True) -> None:
        """Mark a node as lost or recovered."""
        self.members = {**self.members, name: replace(self.members[name], gone_at=self.now.steady if gone else None)}

    def lead(self, *, new_leader: bool = False) -> None:
        """Run the leader. A `new_leader` starts from the stored state only."""
        reports = {name: self._report(name) for name in self.living}
        self.cluster = replace(self.cluster, nodes=self.members, reports={**self.cluster.reports, **reports})
        self.plan = decide(self.cluster, Plan() if new_leader else self.plan, self.now)
        revisions, shares = dict(self.cluster.revisions), self.cluster.shares
        for name, share in self.plan.shares.items():
            if share is not shares.get(name):
                self.revision += 1
                revisions[name] = self.revision
        self.cluster = replace(self.cluster, apps=self.plan.apps, shares=self.plan.shares, revisions=revisions)

    def _report(self, name: str) -> NodeReport:
        node = self.nodes[name]
        coming: dict[str, Here] = {}
        for unit, number in sorted(node.instances() - node.ready(self.step)):
            coming[unit] = (*(coming.get(unit) or ()), number) if number else None
        state = "upgrading" if node.busy else "runs"
        app = AppReport(node.release, state, node.tried, node.failed, coming, units=dict(node.runs))
        request = self.cluster.wanted.get("a")
        cannot = {"a": dict.fromkeys(self.unbuildable, (request.request if request else "", "cannot build it"))}
        cannot["a"] |= {number: (LATER, reason) for number, reason in (self.delayed | node.delayed).items()}
        return NodeReport(node.share, {"a": app}, {"a": tuple(sorted(node.has))}, cannot)

    def work(self, name: str) -> None:
        """Let one node take one action."""
        node, share = self.nodes[name], self.cluster.shares.get(name, NodeAssignment()).apps.get("a")
        known = self.cluster.releases.get("a", {})
        node.has |= {number for number, release in known.items() if not release.alone or name == release.home}
        node.has -= self.unbuildable | self.delayed.keys() | node.delayed.keys()
        if node.busy is not None:
            self._upgrade(node, *node.busy)
            return
        node.share = self.cluster.revisions.get(name, 0)
        if share is None:
            self._run(node, {}, 0)
        elif node.release == share.release or (not node.release and not share.is_new):
            self._run(node, share.units, share.release)
        elif node.tried != share.request:
            node.tried, node.failed, node.busy = share.request, "", (share, UPGRADE_STEPS)

    def _upgrade(self, node: ModelNode, share: AppAssignment, left: int) -> None:
        node.busy = (share, left - 1) if left else None
        if not left and share.release in self.bad and not share.is_back:
            node.failed = "it is bad"
        elif not left:
            self._run(node, {}, 0)  # its programs are replaced
            self._run(node, share.units, share.release)

    def _run(self, node: ModelNode, units: dict[str, Here], release: int) -> None:
        node.runs, node.release = dict(units), release
        node.since = {instance: node.since.get(instance, self.step) for instance in node.instances()}

    def turn(self) -> None:
        """One step of time."""
        self.step += 1
        if self.random.random() < 0.8:
            self.lead(new_leader=self.random.random() < 0.1)
        for name in self.living:
            if self.random.random() < 0.8:
                self.work(name)

    def come_to_rest(self) -> None:
        """Run until the cluster converges, if it does."""
        changed = self.step
        while self.step - changed < QUIET_STEPS:
            before = self._state()
            self.turn()
            changed = self.step if self._state() != before else changed

    def _state(self) -> object:
        nodes = [(dict(node.runs), node.release, node.busy, node.share) for node in self.nodes.values()]
        return self.cluster.apps, nodes

    def places(self) -> dict[tuple[str, int], list[str]]:
        """The live nodes of each instance."""
        nodes_by_instance: dict[tuple[str, int], list[str]] = {}
        for name in self.living:
            for instance in self.nodes[name].instances():
                nodes_by_instance.setdefault(instance, []).append(name)
        return nodes_by_instance
