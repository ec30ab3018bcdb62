"""A cluster deploys and rolls back across renamed, moved and removed units without an outage or an overlap."""

import asyncio
from collections import defaultdict
from functools import partial
from itertools import groupby, pairwise
from math import inf
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.core.releases.upgrade_gate import BACK_S
from headworks.model.cluster.placement import NodeChoice
from headworks.model.releases.releases import Release
from headworks.model.specs import DataSpec, Ready
from headworks.names import unit_of
from support.releases import release, service, task
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import Behaviour, World, simulated_time
from support.sizes import slow_except

CHANGES = {
    "migration": {"migrate": "schema"},
    "database": {"db": "pg"},
    "web": {"web": "site"},
    "all": {"migrate": "schema", "db": "pg", "web": "site"},
    "moved migration": {"node": "n2"},
    "removed database": {"db": ""},
}


def stack(number: int, db: str = "db", migrate: str = "migrate", web: str = "web", node: str = "n1") -> Release:
    needs = {f"shop/{db}": "ready"} if db else {}
    clients = service(web, node=NodeChoice(), instances=3, depends_on={**needs, f"shop/{migrate}": "succeeded"})
    units = [task(migrate, 1, node=NodeChoice(names=(node,)), depends_on=needs), replace(clients, command=("web",))]
    return release(number, [*units, service(db, data=DataSpec("db"))] if db else units)


async def deploy(world: World, builds: Builds, *releases: Release) -> DeployingSystem:
    await world.admit()
    for node in world.nodes.values():
        node.power_on()
    await asyncio.sleep(30)
    system = world.nodes["n1"].system
    assert isinstance(system, DeployingSystem)
    for deployed in releases:
        builds.releases[deployed.name] = deployed
        system.install(deployed)
        await system.apps.deploy(deployed, "ada")
        await asyncio.sleep(BACK_S + 20)
    return system


async def deploy_and_roll_back(world: World, builds: Builds, changed: Release) -> None:
    system = await deploy(world, builds, stack(1), changed)
    if not world.nodes["n3"].crashing:
        assert system.apps.registry.apps["shop"].current == 2
        await system.apps.want("shop", 1, "ada", is_back=True)
        await asyncio.sleep(BACK_S - 10)
    elif not any(unit.data for unit in changed.spec.units.values()):
        await asyncio.sleep(BACK_S)  # n3 waits for the removed database before it reports its failure
    app = system.apps.registry.apps["shop"]
    assert (app.current, app.rollout, world.errors) == (1, None, [])


@pytest.mark.parametrize("rollback", ["manual", "automatic"])
@pytest.mark.parametrize("change", slow_except(CHANGES, "all", "moved migration", "removed database"))
def test_a_rollback_is_a_rolling_update(tmp_path: Path, change: str, rollback: str) -> None:
    behaviours = defaultdict(lambda: Behaviour(lambda _: 1e9, stops_in_s=1.0))
    behaviours.update(dict.fromkeys(("shop/migrate", "shop/schema"), Behaviour(lambda _: 0.5)))
    with simulated_time() as loop:
        builds = Builds(tmp_path)
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        world.nodes["n3"].crashing = {"1.2"} if rollback == "automatic" else set()
        loop.run_until_complete(deploy_and_roll_back(world, builds, stack(2, **CHANGES[change])))
    running = sorted((unit_of(process.run), process.release) for process in world.processes if not process.ended_at)
    assert running == [("shop/db", "1.1"), *[("shop/web", "1.1")] * 3]
    databases = [process for process in world.processes if unit_of(process.run) in ("shop/db", "shop/pg")]
    assert all((first.ended_at or inf) <= second.started_at for first, second in pairwise(databases))
    servers = [process for process in world.processes if unit_of(process.run) in ("shop/web", "shop/site")]
    for at in filter(None, (process.ended_at for process in servers)):
        assert any(other.started_at < at < (other.ended_at or inf) for other in servers)
    for node in world.names:
        releases = [name for name, _ in groupby(process.release for process in servers if process.node == node)]
        assert releases.count("1.2") <= 1, f"{node} restarted the abandoned release"


@pytest.mark.parametrize("node", [None, NodeChoice(names=("n3",))])
def test_a_rollback_to_another_node_waits_for_readiness(tmp_path: Path, node: NodeChoice | None) -> None:
    ready = Ready("alive", alive_s=10.0)
    first, moved = (service("web", node=choice, ready=ready) for choice in (node, NodeChoice(names=("n2",))))

    async def roll_back() -> None:
        system = await deploy(world, builds, release(1, [first]), release(2, [moved]))
        started_at = loop.time()
        desired = await system.apps.want("shop", 1, "ada", is_back=True)
        request = await system.apps.registry.request(desired.request, BACK_S)
        assert request.result == "rolled back shop to 1.1" and loop.time() - started_at >= ready.alive_s
        await asyncio.sleep(30)  # the abandoned instance is still in its grace period

    with simulated_time() as loop:
        builds, behaviours = Builds(tmp_path), {"shop/web": Behaviour(lambda _: 1e9)}
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        loop.run_until_complete(roll_back())
    _, abandoned, restored = world.processes
    assert abandoned.ended_at >= restored.started_at + ready.alive_s
    assert (restored.release, restored.ended_at, world.errors) == ("1.1", None, [])
