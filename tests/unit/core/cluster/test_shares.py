"""Cluster apps: distributing releases and instances to nodes, and handling lost nodes."""

import pytest
from msgspec.structs import replace

from headworks.core.cluster.leader import decide
from headworks.model.cluster.assignments import AppReport, NodeReport, PlacedUnit
from headworks.model.cluster.placement import Needs, NodeChoice
from support.shared_apps import ModelCluster

ANY, MOON = NodeChoice(), NodeChoice(labels={"site": "moon"})
HUGE = Needs(900 * 10**9)
API = {"api": PlacedUnit(node=ANY, instances=2), "db": PlacedUnit()}


def deployed(seed: int = 1, nodes: int = 2) -> ModelCluster:
    cluster = ModelCluster(seed, nodes)
    cluster.deploy(1, API)
    cluster.come_to_rest()
    assert cluster.cluster.apps["a"].current == 1 and cluster.cluster.apps["a"].rollout is None
    return cluster


def test_instances_are_spread_and_unplaced_units_stay_on_the_home_node() -> None:
    assert deployed().places() == {("db", 0): ["n1"], ("api", 1): ["n2"], ("api", 2): ["n1"]}


def test_instances_of_a_lost_node_fail_over_and_one_moves_back() -> None:
    cluster = deployed()
    cluster.is_gone("n2")
    cluster.lead()
    cluster.work("n1")
    assert cluster.places()[("api", 1)] == ["n1"]
    cluster.is_gone("n2", gone=False)
    cluster.lead()
    cluster.work("n1")
    assert "n1" in cluster.places()[("api", 2)], "until it is ready on the other node"
    cluster.come_to_rest()
    assert cluster.places() == {("db", 0): ["n1"], ("api", 1): ["n1"], ("api", 2): ["n2"]}


@pytest.mark.parametrize("mark", ["stopped", "started"])
def test_a_stop_or_start_stays_in_an_assignment_until_the_node_has_the_instance(mark: str) -> None:
    cluster = deployed()
    cluster.is_gone("n2")
    report = cluster.cluster.reports["n2"]
    marked = replace(report, apps={"a": replace(report.apps["a"], **{mark: ("api.1",)})})
    cluster.cluster = replace(cluster.cluster, reports={**cluster.cluster.reports, "n2": marked})
    cluster.lead()
    assert getattr(cluster.cluster.shares["n1"].apps["a"], f"came_{mark}") == ("api.1",)
    cluster.come_to_rest()
    assert not getattr(cluster.cluster.shares["n1"].apps["a"], f"came_{mark}"), "else it would undo the next command"


def test_a_release_rebalances_the_instances_of_a_lost_node() -> None:
    cluster, four = ModelCluster(1, 2), {"api": PlacedUnit(node=ANY, instances=4)}

    def on_n2() -> int:
        cluster.come_to_rest()
        return list(cluster.places().values()).count(["n2"])

    cluster.deploy(1, four)
    assert on_n2() == 2
    cluster.is_gone("n2")
    cluster.come_to_rest()
    cluster.is_gone("n2", gone=False)
    assert on_n2() == 1
    cluster.deploy(2, {name: replace(unit, run="r1") for name, unit in four.items()})  # it replaces nothing
    assert on_n2() == 1
    cluster.unbuildable.add(3)
    cluster.deploy(3, four)
    assert on_n2() == 1
    cluster.deploy(4, four)
    assert on_n2() == 2


def test_an_app_from_a_single_node_is_spread_by_its_next_release() -> None:
    cluster = ModelCluster(1, 2)
    cluster.deploy(1, API, alone=True)
    cluster.come_to_rest()
    assert cluster.places()[("api", 1)] == cluster.places()[("api", 2)] == ["n1"]
    cluster.deploy(2, API)
    cluster.come_to_rest()
    assert cluster.places() == {("db", 0): ["n1"], ("api", 1): ["n1"], ("api", 2): ["n2"]}


def test_a_bad_release_rolls_back_on_all_nodes_with_a_reason() -> None:
    cluster = deployed()
    cluster.bad.add(2)
    cluster.deploy(2, API)
    cluster.come_to_rest()
    app = cluster.cluster.apps["a"]
    assert app.current == 1 and app.ended[-1].reason == "n1: it is bad" and app.ended[-1].tried == 2
    assert {node.release for node in cluster.nodes.values()} == {1}


def test_a_release_that_one_node_cannot_build_changes_nothing() -> None:
    cluster = deployed()
    since = {name: node.since for name, node in cluster.nodes.items()}
    cluster.unbuildable.add(2)
    cluster.deploy(2, API)
    cluster.come_to_rest()
    assert cluster.cluster.apps["a"].ended[-1].reason == "n1: cannot build it"
    assert since == {name: node.since for name, node in cluster.nodes.items()}


def test_a_release_that_fits_nowhere_changes_nothing() -> None:
    cluster = deployed(nodes=3)
    cluster.members = {name: replace(node, memory_bytes=8 * 10**9) for name, node in cluster.members.items()}
    before = cluster.places(), {name: node.since for name, node in cluster.nodes.items()}
    for number, unit in enumerate((PlacedUnit(node=MOON, instances=2), PlacedUnit(node=ANY, needs=HUGE)), 2):
        cluster.deploy(number, {**API, "api": unit})
        cluster.come_to_rest()
        app, lack = (
            cluster.cluster.apps["a"],
            ("no node has the label site=moon", "n1 has 8.0 GB of memory available (900 GB required)"),
        )
        assert app.current == 1 and not app.ended[-1].has_place
        assert app.ended[-1].reason.startswith(f"cannot place api: {lack[number - 2]}")
        assert before == (cluster.places(), {name: node.since for name, node in cluster.nodes.items()})


def test_a_unit_that_never_ran_may_wait_for_its_node() -> None:
    cluster = deployed()
    cluster.deploy(2, {**API, "far": PlacedUnit(node=MOON)})
    cluster.come_to_rest()
    cluster.deploy(3, {**API, "far": PlacedUnit(node=MOON)})
    cluster.come_to_rest()
    assert cluster.cluster.apps["a"].current == 3 and cluster.cluster.apps["a"].reasons.keys() == {"far"}


def test_a_release_blocked_by_a_node_reports_the_reason() -> None:
    cluster = deployed()
    cluster.delayed[2] = "the disk is full"
    cluster.deploy(2, API)
    cluster.come_to_rest()
    rollout = cluster.cluster.apps["a"].rollout
    message = "n1 cannot prepare the release yet: the disk is full; n2 cannot prepare the release yet: the disk is full"
    assert rollout is not None and rollout.waits == message and not rollout.reached
    cluster.delayed.clear()
    cluster.come_to_rest()
    assert cluster.cluster.apps["a"].current == 2


def test_an_app_can_be_rolled_back_and_removed() -> None:
    cluster = deployed()
    cluster.deploy(2, API)
    cluster.come_to_rest()
    assert {node.release for node in cluster.nodes.values()} == {2}
    cluster.want(1, is_back=True)
    cluster.come_to_rest()
    assert {node.release for node in cluster.nodes.values()} == {1}
    cluster.want(0, is_back=True)
    cluster.come_to_rest()
    assert not cluster.places() and cluster.cluster.apps["a"].current == 0


def test_a_moving_instance_keeps_running_until_it_is_ready_elsewhere() -> None:
    cluster = deployed(nodes=3)
    home = cluster.places()[("api", 1)][0]
    cluster.members = {**cluster.members, home: replace(cluster.members[home], draining=True)}
    for _ in range(60):
        cluster.turn()
        ready = {instance for node in cluster.nodes.values() for instance in node.ready(cluster.step)}
        assert {("api", 1), ("api", 2)} <= ready
    assert home not in cluster.places()[("api", 1)]


def test_failover_works_while_nodes_wait_for_a_release() -> None:
    cluster = deployed()
    cluster.deploy(2, API)
    cluster.lead()  # both nodes prepare it
    cluster.is_gone("n2")
    cluster.lead()
    share = cluster.cluster.shares["n1"].apps["a"]
    assert share.release == 1 and share.units == {"db": None, "api": (1, 2)}


def test_an_app_rolls_back_to_a_release_that_only_one_node_had() -> None:
    cluster = ModelCluster(1, 2)
    cluster.deploy(1, {"api": PlacedUnit()}, alone=True)
    cluster.come_to_rest()
    cluster.deploy(2, API)
    cluster.come_to_rest()
    assert cluster.places() == {("db", 0): ["n1"], ("api", 1): ["n2"], ("api", 2): ["n1"]}
    cluster.want(1, is_back=True)
    cluster.come_to_rest()
    assert cluster.places() == {("api", 0): ["n1"]}


@pytest.mark.parametrize("units", [API, {"api": PlacedUnit(node=NodeChoice(names=("n2",)))}])
def test_a_single_node_app_keeps_running_while_other_nodes_prepare_it(units: dict[str, PlacedUnit]) -> None:
    cluster = ModelCluster(1, 2)
    cluster.deploy(1, units, alone=True)
    cluster.deploy(2, units)
    cluster.cluster = replace(cluster.cluster, wanted={"a": replace(cluster.cluster.wanted["a"], before=1)})
    cluster.delayed[2] = "its source is on its way"
    for _ in range(3):
        cluster.lead()
        assert len(cluster.cluster.shares["n1"].apps["a"].instances()) == sum(
            unit_spec.instances or 1 for unit_spec in units.values()
        )
    cluster.delayed.clear()
    cluster.come_to_rest()
    assert cluster.cluster.apps["a"].current == 2
    assert [nodes for (unit, _), nodes in cluster.places().items() if unit == "api"].count(["n2"]) == 1
    assert all(len(nodes) == 1 for nodes in cluster.places().values())


def test_a_rollout_extends_to_the_node_of_an_awaited_unit() -> None:
    cluster = ModelCluster(1, 3)
    cluster.deploy(1, {name: PlacedUnit(node=NodeChoice(names=(name,))) for name in cluster.nodes})
    for node in cluster.nodes.values():
        node.has = {1}
    cluster.lead()
    for waits_for, reached in (((), ("n1",)), (("n3",), ("n1", "n3"))):
        reports = {
            **cluster.cluster.reports,
            "n1": NodeReport(1, {"a": AppReport(0, "upgrading", waits_for=waits_for)}),
        }
        reports["n1"] = replace(reports["n1"], has={"a": (1,)})
        rollout = decide(replace(cluster.cluster, reports=reports), cluster.plan, cluster.now).apps["a"].rollout
        assert rollout is not None and rollout.reached == reached
