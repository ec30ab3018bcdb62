"""Rollouts to edge nodes that go offline."""

import pytest
from msgspec.structs import replace

from headworks.core.cluster.fleet import is_awaited
from headworks.core.cluster.preparation import EDGE_BUSY_S, EDGE_FAILING_S
from headworks.model.cluster.assignments import PlacedUnit
from headworks.model.cluster.placement import NodeChoice
from support.shared_apps import ModelCluster

EVERY = {"collect": PlacedUnit(node=NodeChoice(labels={"role": "edge"}, every=True))}


def fleet() -> ModelCluster:
    model = ModelCluster(1, nodes=4)
    for name in ("n2", "n3", "n4"):
        model.members[name] = replace(model.members[name], labels={"role": "edge"}, edge=True)
    return model


@pytest.mark.parametrize("units", [EVERY, {"collect": PlacedUnit(node=NodeChoice(names=("n3",)))}])
def test_a_first_deployment_is_pending_on_an_offline_node(units: dict[str, PlacedUnit]) -> None:
    model = fleet()
    model.is_gone("n3")
    model.deploy(1, units)
    model.come_to_rest()
    ended = model.cluster.apps["a"].ended[-1]
    assert (ended.release, ended.pending, ended.nodes) == (1, "n3", 2 if units is EVERY else 0)
    model.is_gone("n3", gone=False)
    model.come_to_rest()
    assert model.nodes["n3"].release == 1 and not is_awaited(model.cluster, "n3")


@pytest.mark.parametrize(("lost", "release"), [("n2", 1), ("n3", 2)])
def test_only_the_loss_of_the_canary_fails_a_rollout(lost: str, release: int) -> None:
    model = fleet()
    model.deploy(1, EVERY)
    model.come_to_rest()
    model.deploy(2, EVERY)
    while model.nodes[lost].busy is None:
        model.turn()
    model.lead()
    assert is_awaited(model.cluster, lost) and not is_awaited(model.cluster, "n4")
    model.cluster = replace(model.cluster, silent=frozenset({lost}))
    model.lead()
    assert ("n4" in model.cluster.apps["a"].rollout.reached) == (release == 2)
    model.is_gone(lost)
    model.come_to_rest()
    assert model.nodes["n4"].release == release and model.cluster.apps["a"].ended[-1].pending == lost


@pytest.mark.parametrize(("error", "limit_s"), [("the disk is full", EDGE_FAILING_S), ("", EDGE_BUSY_S)])
def test_a_node_that_cannot_prepare_a_release_is_skipped_and_catches_up(error: str, limit_s: float) -> None:
    model = fleet()
    model.deploy(1, EVERY)
    model.come_to_rest()
    model.nodes["n2"].delayed = {2: error}
    model.deploy(2, EVERY)
    for name in model.nodes:
        model.work(name)
    model.lead(new_leader=True)
    assert model.cluster.apps["a"].rollout.reached == () and model.plan.again_at == model.step + limit_s
    model.step += int(limit_s)
    while model.cluster.apps["a"].rollout is not None:
        model.lead()
        model.work("n3")
        model.work("n4")
    ended = model.cluster.apps["a"].ended[-1]
    assert (ended.release, ended.nodes, ended.pending) == (2, 2, "n2 (release not prepared)")
    model.nodes["n2"].delayed = {}
    model.come_to_rest()
    assert model.nodes["n2"].release == 2
