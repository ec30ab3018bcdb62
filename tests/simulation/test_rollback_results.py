"""A rollback succeeds only when its services are ready, and a removal only when they have exited."""

import asyncio
from collections import defaultdict
from functools import partial
from pathlib import Path

import pytest

from headworks.core.releases.upgrade_gate import BACK_S
from headworks.model.cluster.placement import NodeChoice
from headworks.model.specs import Ready
from support.releases import release, service
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import Behaviour, World, simulated_time
from support.sizes import slow_except

START_S = 3 * BACK_S


@pytest.mark.parametrize("has_agent", [False, True])
@pytest.mark.parametrize("node", slow_except(["n2", "n3"], "n3"))
@pytest.mark.parametrize("case", ["slow", "broken", "removed"])
def test_the_result_matches_the_processes(tmp_path: Path, case: str, node: str, has_agent: bool) -> None:
    async def run() -> None:
        await world.admit()
        for machine in world.nodes.values():
            machine.power_on()
        await asyncio.sleep(30)
        system = world.nodes["n1"].system
        assert isinstance(system, DeployingSystem)
        for number, name in enumerate((node, "n2"), start=1):
            web = service("web", node=NodeChoice(names=(name,)), ready=Ready("alive", alive_s=START_S))
            deployed = release(number, [web, service("agent", node=NodeChoice(every=True))] if has_agent else [web])
            builds.releases[deployed.name] = deployed
            system.install(deployed)
            _, desired = await system.apps.deploy(deployed, "ada")
            assert (await system.apps.registry.request(desired.request, 10 * START_S)).status == "done"
        world.nodes[node].crashing = {"1.1"} if case == "broken" else set()
        started_at = loop.time()
        desired = await system.apps.want("shop", 0 if case == "removed" else 1, "ada", is_back=True)
        request = await system.apps.registry.request(desired.request, 10 * START_S)
        if case == "broken":
            assert request.status == "failed" and f"to 1.1 is incomplete on {node}: shop/" in request.result
        elif case == "slow":
            assert request.status == "done" and loop.time() - started_at >= START_S
        else:
            assert request.status == "done" and all(process.ended_at for process in world.processes)

    with simulated_time() as loop:
        builds, behaviours = Builds(tmp_path), defaultdict(lambda: Behaviour(lambda _: 1e9, stops_in_s=5.0))
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        loop.run_until_complete(run())
    assert world.errors == []
