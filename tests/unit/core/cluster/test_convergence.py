"""The comparison of desired and reported state, and its effect on placement."""

import pytest
from msgspec.structs import replace

from headworks.core.cluster.convergence import faults
from headworks.core.cluster.placement import place
from headworks.core.cluster.view import Cluster
from headworks.model.cluster.assignments import AppReport, Hold, PlacedUnit
from headworks.model.cluster.placement import Assignments, Node, NodeChoice
from support.shared_apps import ModelCluster

UNITS = {
    "api": PlacedUnit(node=NodeChoice(), instances=2),
    "agent": PlacedUnit(node=NodeChoice(every=True)),
    "db": PlacedUnit(),
}
APP = frozenset({"a"})


def deployed(seed: int = 1) -> ModelCluster:
    model = ModelCluster(seed, 2)
    model.deploy(1, UNITS)
    model.come_to_rest()
    return model


def texts(cluster: Cluster) -> dict[str, str]:
    return {fault.id: fault.text for fault in faults(cluster)}


def with_report(cluster: Cluster, node: str, **fields: object) -> Cluster:
    return replace(cluster, reports={**cluster.reports, node: replace(cluster.reports[node], **fields)})


@pytest.mark.parametrize("is_bad", [False, True])
@pytest.mark.parametrize("seed", range(5))
def test_a_rollout_and_its_rollback_cause_no_faults(seed: int, is_bad: bool) -> None:
    model = deployed(seed)
    model.bad = {2} if is_bad else set()
    model.deploy(2, {**UNITS, "api": replace(UNITS["api"], instances=3), "new": PlacedUnit()})
    for _ in range(60):
        model.turn()
        assert not texts(model.cluster)
    assert model.cluster.apps["a"].ended[-1].tried == 2


def test_an_assigned_instance_counts_only_if_its_node_reports_it() -> None:
    cluster = with_report(deployed().cluster, "n2", apps={"a": AppReport(1, units={"agent": None})})
    (fault,) = faults(cluster)
    assert fault.text == "instance api.1 of a is missing on n2: the node has not applied its assignment yet"
    assert fault.concerns("a/api") and not fault.concerns("a/agent")


def test_an_instance_on_a_dead_node_is_missing_unless_its_app_is_stopped() -> None:
    model = deployed()
    model.is_gone("n1")
    model.come_to_rest()
    assert texts(model.cluster) == {"missing:a:n1": "instance db of a is missing on n1: the node is down"}
    stopped = replace(model.cluster.apps["a"], hold=Hold("r", True, "ada", 0.0))
    assert not texts(replace(model.cluster, apps={"a": stopped}))


def test_a_node_that_keeps_a_removed_app_is_reported() -> None:
    model = deployed()
    model.want(0, is_back=True)
    model.come_to_rest()
    assert not texts(model.cluster)
    cluster = with_report(model.cluster, "n2", apps={"a": AppReport(1)}, refuses="it was restored from a backup")
    assert texts(cluster).keys() == {"outdated:a:n2", "detached:n2"}


def test_placement_prefers_prepared_nodes_and_leaves_those_that_failed() -> None:
    units = {"a/api": PlacedUnit(node=NodeChoice()).spec("a", "api", "n1")}
    preparing, failed = Node("n1", unready=APP), Node("n1", unready=APP, unfit=APP)
    on_n2 = {"n1": {}, "n2": {"a/api": None}}
    assert place(units, {"n1": preparing, "n2": Node("n2")}, Assignments(), 0.0).by_node == on_n2
    last_resort = place(units, {"n1": preparing}, Assignments(), 0.0)
    assert last_resort.by_node == {"n1": {"a/api": None}}
    assert place(units, {"n1": failed, "n2": Node("n2")}, last_resort, 0.0).by_node == on_n2


def test_a_failed_preparation_does_not_block_other_apps() -> None:
    units = {f"{app}/api": PlacedUnit(node=NodeChoice()).spec(app, "api", "n1") for app in "ab"}
    shares = place(units, {"n1": Node("n1", unready=APP, unfit=APP)}, Assignments(), 0.0)
    assert shares.by_node == {"n1": {"b/api": None}}
    assert shares.reasons == {"a/api": "n1 could not prepare the release"}
