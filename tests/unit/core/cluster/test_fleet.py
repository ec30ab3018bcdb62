"""Rollouts to edge nodes that go offline."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from headworks.core.cluster.fleet import is_awaited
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
