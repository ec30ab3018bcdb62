"""The result of a service's smoke tests moves with it, and a service without a result is tested."""

from typing import Any

import pytest
from msgspec.structs import replace

from headworks.core.cluster import preparation
from headworks.core.cluster.apply_assignment import restricted
from headworks.core.cluster.handover import Handover
from headworks.core.cluster.own_assignment import next_event, staying_instances
from headworks.core.cluster.releases import begin
from headworks.core.cluster.view import Cluster
from headworks.core.releases.verdicts import trials_of
from headworks.model import events as e
from headworks.model.cluster.assignments import (
    BY,
    LATER,
    AppAssignment,
    AppReport,
    ClusterApp,
    ClusterRelease,
    Ended,
    LateFailure,
    NodeAssignment,
    NodeReport,
    NodeRollout,
    PlacedUnit,
    Wanted,
)
from headworks.model.cluster.placement import Here, Node, NodeChoice
from headworks.model.releases.releases import Trial
from headworks.model.specs import Ready, UnitSpec
from headworks.model.state import Now, Request
from support.release_clock import Clock
from support.releases import SMOKE, deploy, release, service

EMS: dict[str, Here] = {"ems": None}
BOTH: dict[str, Here] = {"ems": None, "web": None}
RELEASES = {n: ClusterRelease(f"1.{n}", "", "a", {"ems": PlacedUnit(node=NodeChoice())}) for n in (1, 2)}
SHOP = ClusterApp(2, "r2", taken="r2", ended=(Ended("r1", 1, 1, 0.0), Ended("r2", 2, 2, 0.0)))


def cluster(shares: dict[str, AppAssignment], **reports: AppReport) -> Cluster:
    """The servers a and b, and the edge node c. All have accepted their assignments."""
    nodes = {name: Node(name, edge=name == "c") for name in "abc"}
    return Cluster(
        nodes,
        {"shop": SHOP},
        {"shop": Wanted("r2", 2, "ada", 0.0)},
        releases={"shop": RELEASES},
        shares={node: NodeAssignment({"shop": share}) for node, share in shares.items()},
        reports={node: NodeReport(apps={"shop": reports.get(node, AppReport())}) for node in nodes},
    )


def verdict_for(node: str, view: Cluster) -> str:
    share = Handover(view, view.apps, {node: {"shop/ems": None}}, 0.0).share(node).apps["shop"]
    assert share.has_inherited == bool(share.came_untested or share.came_verified)
    return {((), ()): "unknown", (("ems",), ()): "untested", ((), ("ems",)): "verified"}[
        share.came_untested, share.came_verified
    ]


@pytest.mark.parametrize(
    ("share", "report", "expected"),
    [
        (AppAssignment(2, EMS), AppReport(2, units=EMS), "verified"),
        (None, AppReport(2, units=EMS), "verified"),
        (AppAssignment(2, EMS), AppReport(2, units=EMS, untested=("ems",)), "untested"),
        (AppAssignment(2, EMS), AppReport(2, units=EMS, untested=("ems",), failing=("ems",)), "unknown"),
        (AppAssignment(2, EMS), AppReport(1, units=EMS), "untested"),
        (AppAssignment(2, EMS, is_new=True), AppReport(), "untested"),
        (AppAssignment(2, EMS, came_untested=("ems",)), AppReport(), "untested"),
        (AppAssignment(2, EMS, came_untested=("ems",)), AppReport(2, units=EMS), "verified"),
        (AppAssignment(2, EMS), AppReport(), "unknown"),
        (AppAssignment(2, EMS), AppReport(3, units=EMS, untested=("ems",)), "unknown"),
        (None, AppReport(1, units=EMS), "unknown"),
        (None, AppReport(), "unknown"),
    ],
)
def test_a_service_arrives_with_the_verdict_of_its_previous_node(share: Any, report: AppReport, expected: str) -> None:
    assert verdict_for("b", cluster({"a": share} if share else {}, a=report)) == expected


@pytest.mark.parametrize("verdict", ["untested", "verified"])
def test_a_verdict_stays_in_the_assignment_until_the_node_runs_its_release(verdict: str) -> None:
    share = AppAssignment(2, EMS, **{f"came_{verdict}": ("ems",)})
    assert verdict_for("b", cluster({"b": share})) == verdict
    assert verdict_for("b", cluster({"b": share}, b=AppReport(2, units=EMS))) == "unknown"
    assert verdict_for("b", cluster({"b": replace(share, release=1)})) == "unknown"


@pytest.mark.parametrize(
    ("failed", "other", "rolls_back"),
    [
        (2, AppReport(), True),
        (2, AppReport(2, units=EMS, untested=("ems",)), True),
        (2, AppReport(2, units=EMS), False),
        (1, AppReport(), False),
    ],
)
def test_a_late_failure_rolls_back_unless_another_node_has_passed(
    failed: int, other: AppReport, rolls_back: bool
) -> None:
    report = AppReport(2, units=EMS, untested=("ems",), late_failure=LateFailure(failed, "ems", "HTTP 500"))
    view = cluster({"b": AppAssignment(2, EMS)}, a=other, b=report)
    rollback = NodeRollout(1, 2, "r2", BY, ("b",), is_back=True, reason="b: HTTP 500")
    assert begin(view, "shop").rollout == (rollback if rolls_back else None)


def units(**more: Any) -> list[UnitSpec]:
    return [service("ems", 1, smoke=SMOKE, ready=Ready("spawned"), **more), service("web", 1, ready=Ready("spawned"))]


def assign(node: Clock, share: AppAssignment) -> dict[str, Trial]:
    if event := next_event(node.state, "shop", share, "b", Now(node.at, node.at)):
        node.tell(event)
    trials = trials_of(node.state.releases[f"shop/{share.release}"])
    return {name: replace(trial, started_at=None) for name, trial in trials.items()}


def node_without_ems(**more: Any) -> Clock:
    node = Clock(units()[1])
    request = Request("d2", "apply", (), BY, 0.0, {"app": "shop"})
    node.tell(e.UpgradeRequested("shop", 2, request, restricted(release(2, units(**more)), {"web": None})))
    node.run(30)
    return node


@pytest.mark.parametrize(
    ("marks", "on_failure", "expected"),
    [
        ({"came_verified": ("ems",)}, "rollback", {}),
        ({"came_untested": ("ems",)}, "rollback", {"shop/ems": Trial()}),
        ({"came_untested": ("ems",)}, "pause", {"shop/ems": Trial(only_alerts=True)}),
        ({}, "rollback", {"shop/ems": Trial(only_alerts=True)}),
    ],
)
def test_an_arriving_service_is_tested_unless_it_is_verified(marks: Any, on_failure: str, expected: Any) -> None:
    node = node_without_ems(on_failure=on_failure)
    assert assign(node, AppAssignment(2, BOTH, **marks)) == expected
    assert assign(node, AppAssignment(2, EMS)) == expected
    assert assign(node, AppAssignment(2, {"web": None})) == {}


@pytest.mark.parametrize("mark", ["came_untested", "came_verified"])
def test_a_service_that_has_moved_is_tested_in_the_restored_release(mark: str) -> None:
    node = node_without_ems()
    assign(node, AppAssignment(2, EMS, **{mark: ("ems",)}))
    node.tell(e.ReleasePrepared(restricted(release(1, units()), {"web": None})))
    assert assign(node, AppAssignment(1, BOTH, "r2.back", is_back=True)) == {"shop/ems": Trial(only_alerts=True)}


@pytest.mark.parametrize(
    ("mark", "assigned", "expected"),
    [("came_verified", BOTH, {}), ("came_untested", BOTH, {"shop/ems": Trial()}), ("came_untested", {"web": None}, {})],
)
def test_a_restored_release_keeps_the_verdicts_of_services_that_stay(mark: str, assigned: Any, expected: Any) -> None:
    node = node_without_ems()
    assign(node, AppAssignment(2, BOTH, **{mark: ("ems",)}))
    node.tell(deploy(release(3, [service("ems", 1, ready=Ready("spawned")), units()[1]])))
    node.run(30)
    assert node.current == 3
    assert assign(node, AppAssignment(2, assigned, "r3.back", is_back=True)) == expected


@pytest.mark.parametrize(
    ("running", "assigned", "staying"),
    [((1, 2), (2, 3), (2,)), ((1,), (), ()), (None, (), ()), (None, (1,), None), ((1, 2), None, (1, 2))],
)
def test_only_assigned_instances_stay(running: Here, assigned: Here, staying: Here) -> None:
    assert staying_instances(running, assigned) == staying


@pytest.mark.parametrize(
    ("node", "error", "limit_s"), [("b", "", 3600), ("b", "full", 300), ("c", "", 600), ("c", "full", 20)]
)
def test_a_node_that_does_not_prepare_a_release_becomes_overdue(node: str, error: str, limit_s: float) -> None:
    view = cluster({}, **{name: AppReport(2) for name in "abc" if name != node})
    view = replace(
        view,
        releases={"shop": {2: replace(RELEASES[2], units={"ems": PlacedUnit(node=NodeChoice(every=True))})}},
        reports={**view.reports, node: NodeReport(cannot={"shop": {2: (LATER, error)}} if error else {})},
    )
    paused = ClusterApp(1, rollout=NodeRollout(1, 2, "r2", paused="ada"))
    apps = {"idle": ClusterApp(1), "shop": ClusterApp(1, rollout=NodeRollout(1, 2, "r2"))}
    waits = preparation.deadlines(view, apps, preparation.deadlines(view, apps, {}, 100.0), 110.0)
    assert preparation.overdue(view, apps, waits, 99.0 + limit_s) == {}
    ((overdue, reason),) = preparation.overdue(view, apps, waits, 100.0 + limit_s)["shop"].items()
    assert overdue == node and reason.startswith("the release was not prepared within") and reason.endswith(error)
    assert preparation.deadlines(view, {"shop": paused}, waits, 110.0) == {}
