"""Once faults have settled, status is healthy only if every desired instance runs its intended release.

Releases are deployed while nodes lose power, links and system processes, fail to build, or cannot run a release. The
last two kinds persist. Status is compared with the simulation's own record of processes, and must recover after repair.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from headworks.core.cluster import convergence
from headworks.errors import Error
from headworks.model.cluster.placement import NodeChoice
from headworks.model.health.faults import faults_among
from headworks.model.releases.releases import Release
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec, Upgrade
from headworks.names import instance_of
from headworks.system.api.monitoring.platform import unmet
from headworks.system.cluster.apps.release_fetch import BACKOFF_S_MAX
from headworks.system.health.sources.units import UnitConditions
from headworks.system.requests.validate_release import named
from headworks.system.views.snapshot import Snapshot
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import APP, Behaviour, World, simulated_time
from support.sizes import SIMULATIONS, seeds

SETTLE_S = 90.0
PLACEMENT = {
    "web": (NodeChoice(), 2),
    "agent": (NodeChoice(every=True), None),
    "worker": (NodeChoice(names=("n2", "n3")), None),
}


class Scenario:
    """Three nodes that run one app with these units."""

    def __init__(self, world: World, builds: Builds, units: tuple[str, ...]) -> None:
        self.world, self.builds, self.units = world, builds, units

    @property
    def systems(self) -> list[DeployingSystem]:
        return [node.system for node in self.world.nodes.values() if isinstance(node.system, DeployingSystem)]

    async def settle(self) -> None:
        """End all outages, and wait."""
        for node in self.world.nodes.values():
            node.link.is_down = False
            node.power_on()
        await asyncio.sleep(SETTLE_S)

    async def deploy(self, name: str) -> None:
        """Request a release on a connected node, if there is one."""
        system = next((system for system in self.systems if system.members.connected_s() > 1), None)
        if system is None:
            return
        units = {
            f"{APP}/{unit}": UnitSpec(
                APP, unit, "service", ("x", name), "/", node=PLACEMENT[unit][0], instances=PLACEMENT[unit][1],
                triggers=(OnStart(),), ready=Ready("spawned"), upgrade=Upgrade(healthy_for_s=1.0, deadline_s=10.0),
            )
            for unit in self.units
        }  # fmt: skip
        release = self.builds.releases[name] = named(system.state, Release(APP, name, name, PlatformSpec("sim", units)))
        system.install(release)
        with suppress(Error):
            await system.apps.deploy(release, "ada")

    def running(self) -> set[tuple[str, str, str]]:
        """The instance, node and release of each live process."""
        live = (process for process in self.world.processes if process.ended_at is None)
        return {(instance_of(process.run), process.node, process.release) for process in live}

    def deviations(self) -> list[str]:
        """How the processes differ from the current release. Independent of assignments and reports."""
        registry, running = self.systems[0].apps.registry, self.running()
        state, releases = registry.apps[APP], registry.releases[APP]
        if not state.current:
            return []
        intended = {releases[number].name for number in (state.current, state.goal)}
        deviations = [f"{name} runs {release} on {node}" for name, node, release in running if release not in intended]
        for unit in self.builds.releases[releases[state.current].name].spec.units.values():
            for instance in unit.instance_names():
                hosts = {node for name, node, _ in running if name == instance}
                if not hosts or (unit.node.every and hosts != set(self.world.names)):
                    deviations.append(f"{instance} runs only on {sorted(hosts)}")
        return sorted(deviations)

    def status(self, system: DeployingSystem) -> list[str]:
        """The problems that `hw status` reports on a node, without the faults that other nodes would add."""
        snapshots = [Snapshot(node.state, node.now()) for node in self.systems]
        units = [item for seen in snapshots for item in UnitConditions(seen.state).examine(seen, seen.state.instances)]
        return [*unmet(units), *(fault.id for fault in faults_among(system.conditions.all()))]

    def hidden_deviations(self) -> list[str]:
        """The invariant: this is empty once faults have settled."""
        return [] if all(map(self.status, self.systems)) else self.deviations()


def simulate[T](root: Path, seed: int, units: tuple[str, ...], script: Callable[[Scenario], Awaitable[T]]) -> T:
    with simulated_time() as loop:
        builds, behaviours = Builds(root), {f"{APP}/{unit}": Behaviour(lambda _: 1e9) for unit in units}
        world = World(seed, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        scenario = Scenario(world, builds, units)
        loop.run_until_complete(world.admit())
        loop.run_until_complete(scenario.settle())
        try:
            return loop.run_until_complete(script(scenario))
        finally:
            assert not world.errors


async def random_faults(scenario: Scenario) -> None:
    world, builds, rng = scenario.world, scenario.builds, scenario.world.random
    for number in range(1, rng.randint(2, 5)):
        node = world.nodes[rng.choice(world.names)]
        rng.choice((node.power_off, node.kill_system, partial(setattr, node.link, "is_down", True)))()
        if rng.random() < 0.4:
            rng.choice((builds.failing, builds.failing, builds.killed)).add(node.name)
        elif rng.random() < 0.7:
            node.crashing.add(f"v{number}")
        await asyncio.sleep(rng.choice((0.0, 10.0, 10.0)))
        await scenario.deploy(f"v{number}")
        await asyncio.sleep(rng.uniform(0.0, 30.0))
        world.nodes[rng.choice(world.names)].kill_system()
        await scenario.settle()
        if APP in scenario.systems[0].apps.registry.apps:
            assert not scenario.hidden_deviations()
    builds.failing.clear()
    builds.killed.clear()
    await scenario.deploy("repaired")
    await scenario.settle()
    assert not scenario.deviations() and {release for *_, release in scenario.running()} == {"repaired"}
    assert [scenario.status(system) for system in scenario.systems] == [[], [], []]


@pytest.mark.parametrize("seed", seeds(SIMULATIONS // 50))
def test_status_is_healthy_only_if_every_instance_runs_its_intended_release(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    simulate(tmp_path, seed, tuple(rng.sample(sorted(PLACEMENT), rng.randint(1, 3))), random_faults)


async def missed_release_crashes(scenario: Scenario) -> tuple[list[str], list[str]]:
    await scenario.deploy("v1")
    await scenario.settle()
    scenario.world.nodes["n3"].crashing.add("v2")
    return await miss_release(scenario)


async def missed_release_fails_to_build(scenario: Scenario) -> tuple[list[str], list[str]]:
    scenario.builds.failing.add("n3")
    return await miss_release(scenario)


async def miss_release(scenario: Scenario) -> tuple[list[str], list[str]]:
    """Deploy v2 while n3 is disconnected. Returns the status and the hidden deviations after it has reconnected."""
    scenario.world.nodes["n3"].link.is_down = True
    await scenario.deploy("v2")
    await asyncio.sleep(SETTLE_S)
    await scenario.settle()
    return scenario.status(scenario.systems[0]), scenario.hidden_deviations()


@pytest.mark.parametrize(
    ("script", "fault", "deviation"),
    [
        (missed_release_crashes, "outdated:a:n3", "a/agent runs v1 on n3"),
        (missed_release_fails_to_build, "missing:a:n3", "a/agent runs only on ['n1', 'n2']"),
    ],
)
def test_the_invariant_fails_if_status_ignores_the_reports(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    script: Callable[[Scenario], Awaitable[object]],
    fault: str,
    deviation: str,
) -> None:
    assert simulate(tmp_path / "intact", 0, ("agent",), script) == ([fault], [])
    monkeypatch.setattr(convergence, "faults", lambda cluster: ())
    assert simulate(tmp_path / "broken", 0, ("agent",), script) == ([], [deviation])


@pytest.mark.parametrize("failure", ["failing", "killed"])
def test_failover_avoids_a_node_without_the_release_until_a_retry_succeeds(tmp_path: Path, failure: str) -> None:
    async def script(scenario: Scenario) -> None:
        broken = getattr(scenario.builds, failure)
        broken.add("n3")
        await scenario.deploy("v1")
        await scenario.settle()
        assert scenario.status(scenario.systems[0]) == ["standby:a:n3"]
        scenario.world.nodes["n2"].power_off()
        await asyncio.sleep(SETTLE_S)
        assert scenario.running() == {("a/web.1", "n1", "v1"), ("a/web.2", "n1", "v1")}
        broken.clear()
        await asyncio.sleep(BACKOFF_S_MAX + SETTLE_S)
        assert {node for _, node, _ in scenario.running()} == {"n1", "n3"}
        assert scenario.status(scenario.systems[0]) == []

    simulate(tmp_path, 0, ("web",), script)


@pytest.mark.parametrize("scan_s", [0.01, 0.1, 1.0, 3.0])
def test_a_restarted_node_does_not_fetch_its_releases_again(tmp_path, monkeypatch, scan_s):
    """The cluster's releases become known while the node is scanning its own."""

    async def slow_thread(function, *arguments):
        result = function(*arguments)
        await asyncio.sleep(scan_s)
        return result

    async def script(scenario):
        await scenario.deploy("v1")
        await scenario.settle()
        assert scenario.builds.jobs
        scenario.builds.jobs.clear()
        monkeypatch.setattr(asyncio, "to_thread", slow_thread)
        for node in scenario.world.nodes.values():
            node.power_off()
            await scenario.settle()
        assert not scenario.builds.jobs and not scenario.deviations()

    simulate(tmp_path, 0, ("agent",), script)
