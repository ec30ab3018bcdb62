"""The leader's view of the nodes and their apps. Data only; `leader.py` makes the decisions."""

from collections.abc import Mapping

from msgspec import Struct

from headworks.model.cluster.assignments import (
    AppAssignment,
    AppReport,
    ClusterApp,
    ClusterRelease,
    Hold,
    NodeAssignment,
    NodeReport,
    Units,
    Wanted,
)
from headworks.model.cluster.placement import Node

EMPTY_REPORT = NodeReport()


class Cluster(Struct, frozen=True):
    """A snapshot of the cluster store. `revisions` holds the revision of each node's assignment."""

    nodes: Mapping[str, Node]
    apps: Mapping[str, ClusterApp] = {}
    wanted: Mapping[str, Wanted] = {}
    holds: Mapping[str, Hold] = {}
    releases: Mapping[str, Mapping[int, ClusterRelease]] = {}
    shares: Mapping[str, NodeAssignment] = {}
    revisions: Mapping[str, int] = {}
    reports: Mapping[str, NodeReport] = {}
    silent: frozenset[str] = frozenset()  # edge nodes that do not respond, although their heartbeat has not expired
    overdue: Mapping[str, Mapping[str, str]] = {}  # by app and node: why a rollout no longer waits for its preparation

    def lives(self, node: str) -> bool:
        """Whether a node is a member and is up."""
        return node in self.nodes and self.nodes[node].gone_at is None

    def release(self, app: str, number: int) -> ClusterRelease | None:
        """A release of an app; None for 0."""
        return self.releases.get(app, {}).get(number)

    def share(self, node: str, app: str) -> AppAssignment | None:
        """A node's stored assignment for an app."""
        assignment = self.shares.get(node)
        return assignment.apps.get(app) if assignment is not None else None

    def report(self, node: str, app: str) -> AppReport:
        """A node's last report for an app."""
        return self.reports.get(node, EMPTY_REPORT).apps.get(app, AppReport())

    def reported_units(self, node: str, app: str) -> Units:
        """The instances of an app that a node supervises, according to its last report."""
        return self.report(node, app).units or {}

    def has_prepared(self, node: str, app: str, number: int) -> bool:
        """Whether a node runs a release, or could start it at once."""
        return (
            number in self.reports.get(node, EMPTY_REPORT).has.get(app, ()) or self.report(node, app).release == number
        )

    def preparation_error(self, node: str, app: str, number: int) -> str:
        """Why a node's last attempt to prepare a release failed; empty if it did not."""
        _, error = self.reports.get(node, EMPTY_REPORT).cannot.get(app, {}).get(number, ("", ""))
        return "" if self.has_prepared(node, app, number) else error

    def upgrade_error(self, node: str, app: str, number: int) -> str:
        """Why a node rolled back or rejected the release that is assigned to it; empty if it did not."""
        assignment = self.share(node, app)
        return self.report(node, app).failed if assignment is not None and assignment.release == number else ""

    def verified_units(self, app: str, number: int) -> set[str]:
        """The units of a release that have no smoke test left to pass on some node, according to its last report."""
        reports = (self.report(node, app) for node in self.reports)
        current = (report for report in reports if report.release == number)
        return {unit for report in current for unit in report.units or () if unit not in report.untested}

    def has_assignment(self, node: str) -> bool:
        """Whether a node has accepted its newest assignment."""
        return self.reports.get(node, EMPTY_REPORT).share >= self.revisions.get(node, 0)

    def holders(self, app: str) -> list[str]:
        """The nodes assigned to an app, starting with the one that runs the units without `node:`."""
        state = self.apps.get(app, ClusterApp())
        release = self.release(app, state.current)
        nodes = [node for node in self.nodes if self.share(node, app) is not None]
        return sorted(nodes, key=lambda node: (release is None or node != release.home, node))
