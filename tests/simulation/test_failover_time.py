"""The instances of a dead node move once its lease has expired. Simulated time makes the bound independent of load."""

import asyncio
from functools import partial
from pathlib import Path

import pytest

from headworks.model.cluster.placement import NODE_LEASE_S, NodeChoice
from support.releases import release, service
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import Behaviour, World, simulated_time

REACTION_S = 1.5


@pytest.mark.parametrize("lost", ["n1", "n2", "n3"])  # one of them is the leader
def test_an_instance_is_replaced_soon_after_the_lease_of_its_node(tmp_path: Path, lost: str) -> None:
    deployed = release(1, [service("web", node=NodeChoice(), instances=3)])

    async def lose_node() -> float:
        await world.admit()
        for node in world.nodes.values():
            node.power_on()
        await asyncio.sleep(30)
        system = world.nodes["n1"].system
        assert isinstance(system, DeployingSystem)
        system.install(deployed)
        await system.apps.deploy(deployed, "ada")
        await asyncio.sleep(60)
        assert sorted(process.node for process in world.processes) == ["n1", "n2", "n3"]
        lost_at = world.now
        world.nodes[lost].power_off()
        await asyncio.sleep(60)
        return lost_at

    with simulated_time() as loop:
        builds, behaviours = Builds(tmp_path, {deployed.name: deployed}), {"shop/web": Behaviour(lambda _: 1e9)}
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        lost_at = loop.run_until_complete(lose_node())
    (replacement,) = world.processes[3:]
    assert replacement.node != lost and replacement.ended_at is None
    assert replacement.started_at - lost_at < NODE_LEASE_S + REACTION_S
