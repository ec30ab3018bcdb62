"""Releases of a cluster app are tested wherever they first run, and no instance stays on two nodes.

Each scenario is repeated with a power cut of one node after each of its commits. The outage is long enough for the
node's instances to move.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import combinations
from math import inf
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.core.cluster import convergence, preparation
from headworks.core.releases.release_alerts import first_run_faults
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.triggers import Hours, Window
from headworks.model.specs import Ready, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Request
from headworks.names import instance_of, unit_of
from support.releases import SMOKE, release, service
from support.simulated_deployments import Builds, DeployingSystem
from support.simulated_nodes import Behaviour, SimulatedNode, World, simulated_time
from support.sizes import size

STRIDE = size("POWER_CUT_STRIDE", 1, gate=12)
OFF_S, CLOSES_S, OPENS_S = 40.0, 45, 130  # the last two count from the start of the simulation
WORKERS = NodeChoice(names=("n2", "n3"))


class Scenario:
    """Three nodes. n1 deploys and never fails; the movable units run on the other two."""

    def __init__(self, world: World, builds: Builds) -> None:
        self.world, self.builds = world, builds
        self.started_at = world.now
        self.commits = Counter[str]()
        self.more: list[UnitSpec] = []  # units to add to the next release
        self.place = WORKERS  # of `ems` in the next release
        self.cut = ""  # the node that loses power
        second = int(world.wall) % 86_400
        self._hours = Hours(Window(start=(second, second + OPENS_S), stop=(second + CLOSES_S, second + 3000)))

    @property
    def first(self) -> DeployingSystem:
        system = self.world.nodes["n1"].system
        assert isinstance(system, DeployingSystem)
        return system

    @property
    def app(self) -> ClusterApp:
        return self.first.apps.registry.apps["shop"]

    def units(self, *, has_hours: bool) -> list[UnitSpec]:
        common = {"smoke": SMOKE, "ready": Ready("spawned"), "healthy_for_s": 1.0}
        ems = service("ems", 1, node=self.place, **common)
        return [
            replace(ems, triggers=(self._hours,)) if has_hours else ems,
            service("writer", 1, node=WORKERS, exclusive=True, lease_s=6.0, **common),
            service("agent", 2, node=NodeChoice(every=True), **common),
            *self.more,
        ]

    async def deploy(self, number: int, *, has_hours: bool = False, wait_s: float = 200.0, only: str = "") -> Request:
        deployed = release(number, [unit for unit in self.units(has_hours=has_hours) if only in ("", unit.name)])
        self.builds.releases[deployed.name] = deployed
        self.first.install(deployed)
        _, desired = await self.first.apps.deploy(deployed, "ada")
        return await self.first.apps.registry.request(desired.request, wait_s)

    async def until(self, second: float) -> None:
        await asyncio.sleep(self.started_at + second - self.world.now)

    def cut_power(self, name: str, after_commit: int) -> None:
        def count(node: SimulatedNode) -> None:
            self.commits[node.name] += 1
            if node.name == name and self.commits[name] == after_commit:
                self.world.later(0.0, node.power_off)
                self.world.later(OFF_S, node.power_on)

        self.builds.on_commit, self.cut = count, name

    def running(self) -> list[tuple[str, str, str]]:
        """The unit, node and release of each live process."""
        live = (process for process in self.world.processes if process.ended_at is None)
        return sorted((unit_of(instance_of(process.run)), process.node, process.release) for process in live)

    def host_of(self, unit: str) -> str:
        return next(node for name, node, _ in self.running() if name == f"shop/{unit}")

    def untested(self) -> list[str]:
        return convergence.untested_units(self.first.apps.status.cluster(), "shop", ("ems", "writer", "agent"))

    def faults(self) -> list[str]:
        return [condition.id for condition in self.first.conditions.all()]

    def failed_first_runs(self, node: str) -> list[str]:
        return [fault.id for fault in first_run_faults(self.world.nodes[node].system.state)]

    def overlaps(self, unit: str = "shop/ems") -> list[str]:
        """The instances that have ever run on two nodes at once. A node that reboots resumes its old assignment."""
        processes = (item for item in self.world.processes if unit_of(instance_of(item.run)) == unit)
        return [
            f"{instance_of(one.run)} ran as {one.release} on {one.node} and as {other.release} on {other.node}"
            for one, other in combinations((item for item in processes if item.node != self.cut), 2)
            if one.node != other.node and instance_of(one.run) == instance_of(other.run)
            if max(one.started_at, other.started_at) < min(one.ended_at or inf, other.ended_at or inf)
        ]

    def violations(self, expected: str) -> list[str]:
        running = self.running()
        counts = Counter(unit for unit, _, _ in running)
        found = [f"{unit} runs {counts[unit]} times" for unit in ("shop/ems", "shop/writer") if counts[unit] != 1]
        found += [f"{unit} runs {name} on {node}" for unit, node, name in running if name != expected]
        found += [
            f"{unit} {name} was never tested" for unit, _, name in running if (name, unit) not in self.builds.passed
        ]
        return found + self.faults() + self.untested()


def simulate[T](root: Path, script: Callable[[Scenario], Awaitable[T]], stops_in_s: float = 0.05) -> T:
    async def run() -> T:
        scenario = Scenario(world, builds)
        await world.admit()
        for node in world.nodes.values():
            node.power_on()
        await asyncio.sleep(10)
        return await script(scenario)

    with simulated_time() as loop:
        builds, behaviours = Builds(root), defaultdict(lambda: Behaviour(lambda _: 1e9, stops_in_s=stops_in_s))
        world = World(0, {}, behaviours, loop, system_type=partial(DeployingSystem, builds))
        result = loop.run_until_complete(run())
    assert world.errors == []
    return result


@pytest.mark.parametrize("has_hours", [False, True])
@pytest.mark.parametrize("is_good", [True, False])
def test_a_power_cut_at_any_step_leaves_one_tested_copy(tmp_path: Path, is_good: bool, has_hours: bool) -> None:
    async def script(node: str, step: int, scenario: Scenario) -> tuple[Counter[str], list[str]]:
        assert (await scenario.deploy(1, has_hours=has_hours)).result == "deployed shop 1.1 on 3 nodes"
        await scenario.until(CLOSES_S + 5)
        scenario.builds.wrong = set() if is_good else {("1.2", name, "shop/ems") for name in scenario.world.names}
        scenario.cut_power(node, step)
        await scenario.deploy(2, has_hours=has_hours)
        await scenario.until(OPENS_S + OFF_S + 40)
        return scenario.commits, scenario.violations("1.2" if is_good else "1.1") + scenario.overlaps()

    commits, violations = simulate(tmp_path / "undisturbed", partial(script, "", 0))
    assert violations == []
    cuts = [(node, step) for node in WORKERS.names for step in range(1, commits[node] + 1)][STRIDE // 2 :: STRIDE]
    results = {cut: simulate(tmp_path / "-".join(map(str, cut)), partial(script, *cut))[1] for cut in cuts}
    assert cuts and {cut: violations for cut, violations in results.items() if violations} == {}


@pytest.mark.parametrize("crowded", WORKERS.names)
@pytest.mark.parametrize("is_good", [True, False])
def test_a_release_keeps_single_instances_on_their_node(tmp_path: Path, is_good: bool, crowded: str) -> None:
    async def script(scenario: Scenario) -> None:
        (other,) = set(WORKERS.names) - {crowded}
        await scenario.first.apps.drain(other, draining=True)
        await asyncio.sleep(5)
        await scenario.deploy(1)
        await scenario.first.apps.drain(other, draining=False)
        await asyncio.sleep(20)
        scenario.builds.wrong = set() if is_good else {("1.2", name, "shop/ems") for name in WORKERS.names}
        await scenario.deploy(2)
        await asyncio.sleep(20)
        assert scenario.overlaps() + scenario.violations("1.2" if is_good else "1.1") == []
        assert scenario.host_of("ems") == scenario.host_of("writer") == crowded

    simulate(tmp_path, script)


@pytest.mark.parametrize(("old", "new"), [("n2", "n3"), ("n3", "n2")])
@pytest.mark.parametrize("failing", ["", "ems", "agent on n2", "agent on n3"])
def test_an_instance_that_a_release_moves_stops_first(tmp_path: Path, old: str, new: str, failing: str) -> None:
    async def script(scenario: Scenario) -> None:
        stage = service(
            "clean", 1, instances=2, smoke=SMOKE, ready=Ready("spawned"), stage=StageSpec("raw", ("clean",))
        )
        for number, node in enumerate((old, new), 1):
            scenario.place = NodeChoice(names=(node, "spare"))
            scenario.more = [replace(stage, node=NodeChoice(names=(node,)))]
            await scenario.deploy(number)
            unit, _, at = failing.partition(" on ")
            scenario.builds.wrong = {("1.2", at or new, f"shop/{unit}")}
        await asyncio.sleep(60)
        assert scenario.overlaps() + scenario.overlaps("shop/clean") == []
        assert scenario.violations("1.1" if failing else "1.2") == []
        hosts = [node for unit, node, _ in scenario.running() if unit in ("shop/ems", "shop/clean")]
        assert hosts == [old if failing else new] * 3

    simulate(tmp_path, script, stops_in_s=3.0)


def test_a_node_whose_first_release_fails_stops_its_copy_before_the_old_node_resumes(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        scenario.builds.wrong = {("1.2", "n3", "shop/ems")}
        for number, node in enumerate(WORKERS.names, 1):
            scenario.place = NodeChoice(names=(node, "spare"))
            await scenario.deploy(number, only="ems")
        await asyncio.sleep(20)
        assert scenario.overlaps() == [] and scenario.running() == [("shop/ems", "n2", "1.1")]

    simulate(tmp_path, script, stops_in_s=3.0)


def test_a_service_that_moves_before_its_hours_is_tested_on_its_new_node(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1, has_hours=True)
        host = scenario.host_of("ems")
        await scenario.until(CLOSES_S + 5)
        scenario.builds.wrong = {("1.2", name, "shop/ems") for name in scenario.world.names}
        assert (await scenario.deploy(2, has_hours=True)).status == "done" and scenario.untested() == ["ems"]
        scenario.world.nodes[host].power_off()
        await scenario.until(OPENS_S - 1)
        assert scenario.untested() == ["ems"]
        await scenario.until(OPENS_S + 30)
        assert scenario.violations("1.1") == []
        assert "shop/ems failed a smoke test" in scenario.app.ended[-1].reason
        for node in filter(None, (node.system for node in scenario.world.nodes.values())):
            assert node.state.releases["shop/2"].restored == 1

    simulate(tmp_path, script)


@pytest.mark.parametrize("cause", ["smoke test", "build"])
def test_a_node_that_cannot_catch_up_stops_the_instances_that_moved(tmp_path: Path, cause: str) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1)
        host = scenario.world.nodes[scenario.host_of("ems")]
        host.power_off()
        await asyncio.sleep(OFF_S)
        assert (await scenario.deploy(2)).status == "done"
        scenario.builds.wrong = {("1.2", host.name, "shop/agent")}
        scenario.builds.failing = {host.name} if cause == "build" else set()
        host.link.is_down = True
        host.power_on()
        await asyncio.sleep(5)
        assert Counter(unit for unit, _, _ in scenario.running())["shop/ems"] == 2
        host.link.is_down = False
        await asyncio.sleep(OFF_S)
        assert scenario.violations("1.2") == [
            f"shop/agent runs 1.1 on {host.name}",
            f"faults:outdated:shop:{host.name}",
        ]

    simulate(tmp_path, script)


def test_a_node_that_has_rolled_back_alone_follows_its_placement(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1)
        host = scenario.world.nodes[scenario.host_of("ems")]
        request = await scenario.deploy(2, wait_s=0.0)
        while host.system.state.deployments["shop"].rollout is None:
            await asyncio.sleep(0.05)
        host.power_off()
        assert (await scenario.first.apps.registry.request(request.id, 100)).status == "done"
        scenario.builds.wrong = {("1.2", host.name, "shop/ems")}
        host.link.is_down = True
        host.power_on()
        await asyncio.sleep(OFF_S)
        assert ("shop/ems", host.name, "1.1") in scenario.running()
        host.link.is_down = False
        await asyncio.sleep(OFF_S)
        outdated = [f"shop/agent runs 1.1 on {host.name}", f"faults:outdated:shop:{host.name}"]
        assert scenario.violations("1.2") == outdated

        await scenario.first.apps.drain(scenario.host_of("ems"), draining=True)
        await asyncio.sleep(OFF_S)
        assert [entry for entry in scenario.running() if entry[0] == "shop/ems"] == [("shop/ems", host.name, "1.1")]

    simulate(tmp_path, script)


def test_a_server_that_dies_during_its_smoke_test_is_pending_and_its_service_untested(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        scenario.place, host = NodeChoice(names=("n2",)), scenario.world.nodes["n2"]
        await scenario.deploy(1)
        request = await scenario.deploy(2, wait_s=0.0)
        while host.system.state.deployments["shop"].rollout is None:
            await asyncio.sleep(0.05)
        host.power_off()
        request = await scenario.first.apps.registry.request(request.id, 100)
        assert request.result == "deployed shop 1.2 on 2 nodes; pending on n2 (offline)"
        assert scenario.untested() == ["ems"]
        host.power_on()
        await asyncio.sleep(OFF_S)
        assert scenario.violations("1.2") == []

    simulate(tmp_path, script)


def test_a_node_that_cannot_stop_a_moved_instance_is_a_fault(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1)
        host = scenario.world.nodes[scenario.host_of("ems")]
        host.is_full = True
        await scenario.first.apps.drain(host.name, draining=True)
        await asyncio.sleep(20)
        assert Counter(unit for unit, _, _ in scenario.running())["shop/ems"] == 2
        assert f"faults:doubled:shop:{host.name}" in scenario.faults()
        host.is_full = False
        await asyncio.sleep(20)
        assert scenario.violations("1.1") == []

    simulate(tmp_path, script)


def test_a_server_that_cannot_prepare_a_release_alerts_and_fails_it_at_a_deadline(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1)
        scenario.builds.full = {"n3"}
        request = await scenario.deploy(2, wait_s=preparation.SERVER_FAILING_S - 10)
        assert request.status == "open" and scenario.faults() == ["faults:prepare:shop:n3"]
        request = await scenario.first.apps.registry.request(request.id, 30)
        assert request.result.endswith("from 1.2: n3: the release was not prepared within 5 min: the disk is full")
        await asyncio.sleep(5)
        assert scenario.violations("1.1") == []

    simulate(tmp_path, script)


@pytest.mark.parametrize("node", [NodeChoice(names=("n3",)), NodeChoice(names=("n3",), every=True)])
@pytest.mark.parametrize("is_good", [True, False])
def test_a_service_without_a_node_during_its_deployment_is_tested_when_placed(
    tmp_path: Path, is_good: bool, node: NodeChoice
) -> None:
    async def script(scenario: Scenario) -> None:
        scenario.world.nodes["n3"].power_off()
        await asyncio.sleep(OFF_S)
        await scenario.deploy(1)
        scenario.more = [service("probe", 1, node=node, smoke=SMOKE, ready=Ready("spawned"), healthy_for_s=1.0)]
        assert (await scenario.deploy(2)).status == "done"
        scenario.builds.wrong = set() if is_good else {("1.2", "n3", "shop/probe")}
        scenario.world.nodes["n3"].power_on()
        await asyncio.sleep(OFF_S)
        assert scenario.host_of("probe") == "n3" and scenario.app.current == 2
        assert scenario.violations("1.2") == ([] if is_good else ["shop/probe 1.2 was never tested"])
        assert scenario.failed_first_runs("n3") == ([] if is_good else ["first-run:shop/probe"])

    simulate(tmp_path, script)


def test_a_verified_service_is_not_tested_again_when_it_moves(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1)
        scenario.builds.passed.clear()
        scenario.world.nodes[scenario.host_of("ems")].power_off()
        await asyncio.sleep(OFF_S)
        assert scenario.host_of("ems") == scenario.host_of("writer")
        assert (scenario.builds.passed, scenario.untested()) == (set(), [])

    simulate(tmp_path, script)


def test_a_restored_release_is_tested_on_the_node_to_which_its_service_has_moved(tmp_path: Path) -> None:
    async def script(scenario: Scenario) -> None:
        await scenario.deploy(1, has_hours=True)
        host = scenario.host_of("ems")
        await scenario.until(CLOSES_S + 5)
        await scenario.deploy(2, has_hours=True)
        await scenario.deploy(3, has_hours=True)
        scenario.builds.wrong = {(name, node, "shop/ems") for name in ("1.2", "1.3") for node in WORKERS.names}
        scenario.world.nodes[host].power_off()
        await scenario.until(OPENS_S + 40)
        assert scenario.app.current == 2
        assert scenario.failed_first_runs(scenario.host_of("ems")) == ["first-run:shop/ems"]

    simulate(tmp_path, script)
