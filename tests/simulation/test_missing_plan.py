"""A node that cannot compare two releases reports that, instead of an empty or wrong plan."""

import asyncio
from collections import defaultdict
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.model.changes import ChangeRecord
from headworks.model.cluster.placement import NodeChoice
from headworks.model.specs import Ready
from headworks.system.api.deployment.app_shapes import UpgradeBody
from headworks.system.api.deployment.cluster_apps import change
from headworks.system.api.events import recording
from support.releases import release, service
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import Behaviour, World, simulated_time


@pytest.mark.parametrize(("node", "missing"), [("n2", "current"), ("n3", "requested")])
def test_the_response_and_the_record_name_the_missing_release(tmp_path: Path, node: str, missing: str) -> None:
    async def run() -> None:
        await world.admit()
        for machine in world.nodes.values():
            machine.power_on()
        await asyncio.sleep(30)
        first, other = world.nodes["n1"].system, world.nodes[node].system
        assert isinstance(first, DeployingSystem) and isinstance(other, DeployingSystem)
        for number, name in enumerate(("n2", "n3"), start=1):
            deployed = release(number, [service("web", node=NodeChoice(names=(name,)), ready=Ready("spawned"))])
            builds.releases[deployed.name] = deployed
            first.install(deployed)
            _, desired = await first.apps.deploy(deployed, "ada")
            assert (await first.apps.registry.request(desired.request, 300)).status == "done"
        await asyncio.sleep(5)
        record = ChangeRecord("1", 0.0, "ada", "upgrade", "accepted")
        recording._current.set(record)
        context: Any = SimpleNamespace(controller=other, home=other.home, broker=None)
        response = await change(context, other.apps, "shop", UpgradeBody(1), "ada")
        assert list(map(str, record.plan)) == [f"plan: unavailable (this node has not prepared the {missing} release)"]
        assert response.request and response.settings == record.plan and not response.waves

    with simulated_time() as loop:
        builds, behaviours = Builds(tmp_path), defaultdict(lambda: Behaviour(lambda _: 1e9))
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        loop.run_until_complete(run())
    assert world.errors == []
