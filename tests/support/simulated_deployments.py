"""Deployments on the nodes of `simulated_nodes.py`.

Each node runs the production `ClusterApps`: leader election, placement, rollouts, release preparation, reports and
cluster status. Only the job that downloads and builds a release is simulated.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec

from headworks.core.releases import smoke_tests
from headworks.core.releases.deployed_apps import release_of
from headworks.core.turn import Turn
from headworks.home import Layout
from headworks.host.releases.folders import AppFolder
from headworks.model import events as e
from headworks.model.cluster.assignments import FetchTask
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec
from headworks.model.state import Run, State
from headworks.store import Store
from headworks.system.cluster.apps.app_registry import ThisNode
from headworks.system.cluster.apps.cluster_apps import ClusterApps
from headworks.system.cluster.members import ALIVE, NODES, Alive, Members
from headworks.system.loop.loop import run
from headworks.system.runs.start_permits import LeasedStarts
from support.simulated_nodes import SimulatedNode, SimulatedSystem


@dataclass
class Builds:
    """The releases by name, and the nodes on which their preparation fails, is killed, or finds the disk full."""

    root: Path
    releases: dict[str, Release] = field(default_factory=dict)
    failing: set[str] = field(default_factory=set)
    killed: set[str] = field(default_factory=set)
    full: set[str] = field(default_factory=set)
    wrong: set[tuple[str, str, str]] = field(default_factory=set)  # failing smoke tests: release, node and unit
    passed: set[tuple[str, str]] = field(default_factory=set)  # releases, with each unit that passed its smoke tests
    on_commit: Callable[[SimulatedNode], None] = lambda node: None
    jobs: list[str] = field(default_factory=list)  # the node of each job that was started


class SimulatedJobs:
    """The `ReleaseJobs` of a simulated node."""

    can_start = True

    def __init__(self, system: DeployingSystem, changed: asyncio.Event) -> None:
        self.system, self.changed = system, changed
        self.running: dict[str, str] = {}
        self.ended_at: dict[str, float] = {}

    async def start(self, app: str, task: str) -> None:
        self.running[app] = task
        self.system.builds.jobs.append(self.system.node.name)
        self.system._begin(self._prepare(msgspec.json.decode(task, type=FetchTask)))

    async def _prepare(self, task: FetchTask) -> None:
        system, builds = self.system, self.system.builds
        await asyncio.sleep(system.node.random.uniform(0.1, 3.0))
        if system.node.name in builds.failing:
            system.apps.fetch.failed(task.app, task.number, "the build failed")
        elif system.node.name in builds.full:
            system.apps.fetch.failed(task.app, task.number, "the disk is full", again=True)
        elif system.node.name not in builds.killed:
            release = msgspec.structs.replace(builds.releases[task.name], number=task.number)
            system.install(release)
            await system.ask(e.ReleasePrepared(release), lambda state: bool(release_of(state, task.app, task.number)))
        del self.running[task.app]
        self.ended_at[task.app] = system.world.now
        self.changed.set()


async def _no_store_units(state: State, app: str) -> set[str]:
    return set()


class DeployingSystem(SimulatedSystem):
    """A system process that follows an elected leader. It also acts as its own `Controller`."""

    def __init__(self, builds: Builds, node: SimulatedNode) -> None:
        self.builds, self.home = builds, builds.root / node.name
        self.conditions, self.applying, self._committed = ConditionRegistry(), asyncio.Lock(), asyncio.Event()
        self._tested: set[str] = set()
        super().__init__(node)

    def _start(self) -> None:
        node, store = self.node, Store(self.node.link)
        (self.home / Layout.NODE_SHARE).parent.mkdir(parents=True, exist_ok=True)
        alive = Alive("1", 0, self.world.now, place=f"{node.starts}:{node.name}")
        self.members = members = Members(self.home, node.name, store, lambda: alive)
        boot: Any = SimpleNamespace(on_seen=[], on_own=[], ends_runs=True, alive=self.alive)
        boot.boot = SimpleNamespace(call=lambda _, runs: self.renew(runs))
        this_node = ThisNode(str(self.home), node.name, store, members, self, boot)
        self.apps = ClusterApps(this_node, alive.started_at, _no_store_units)
        self.apps.fetch._jobs = SimulatedJobs(self, self.apps.fetch._jobs.changed)
        self._leased = LeasedStarts(self.apps.leases.permit, self._has_begun)
        members.on_change = lambda _: self.apps.members_changed()
        self.connect()
        if self.state.spec is None:
            self.mail(e.ConfigApplied(PlatformSpec("sim", {})))
        self._begin(run(self, self.state))
        for work in (members.stay_alive(), members.follow(NODES), members.follow(ALIVE), *self.apps.work()):
            self._begin(work)

    def install(self, release: Release) -> None:
        """Create the directory of a release."""
        (AppFolder(self.home, release.app).versions / release.name).mkdir(parents=True, exist_ok=True)

    def apply(self) -> None:
        """Assignments arrive through the shared store."""

    def publish(self, turn: Turn) -> None:
        self.state = turn.state
        self.apps.on_commit(turn.state, turn.writes)
        self._committed.set()
        self._committed = asyncio.Event()
        for instance in turn.state.instances.values():
            if instance.run and instance.run.id not in self._tested and smoke_tests.due(turn.state, instance):
                self._tested.add(instance.run.id)
                self._begin(self._smoke_test(instance.unit, instance.run))
        if turn.writes:
            self.builds.on_commit(self.node)

    async def _smoke_test(self, unit: str, run: Run) -> None:
        await asyncio.sleep(0.3)
        ok = (run.version, self.node.name, unit) not in self.builds.wrong
        if ok:
            self.builds.passed.add((run.version, unit))
        self.mail(e.SmokeTested(run.id, ok, "HTTP 500" * (not ok)))

    async def ask(self, event: e.Event, done: Callable[[State], bool], timeout_s: float = 60.0) -> State:
        self.mail(event)
        async with asyncio.timeout(timeout_s):
            while not done(self.state):
                await self._committed.wait()
        return self.state
