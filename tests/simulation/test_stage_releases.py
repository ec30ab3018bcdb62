"""A release of a chain of stages is deployed while readings arrive, and the power fails at each durable step in turn.

The real loop deploys and rolls back, and the real stages deliver through a simulated cluster into SQLite. Afterwards,
each reading must be in the table exactly once and with the right value, or within the range of an incident.
"""

import json
import logging
import random
import re
import sqlite3
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from headworks.connector_api.registry import parse_address
from headworks.core.apply_config import with_derived
from headworks.core.releases.stage_verdicts import verdicts_for
from headworks.errors import Error
from headworks.model import codec
from headworks.model.digests import run_digest
from headworks.model.events import Requested
from headworks.model.releases.record_spans import Verdicts
from headworks.model.releases.releases import Release
from headworks.model.scheduling.triggers import Manual
from headworks.model.specs import Ready
from headworks.model.stage.specs import StageSpec, group_of
from headworks.model.state import Request, State
from headworks.stage import assemble, delivery, incidents
from headworks.stage.databases.tables import TableTarget
from headworks.stage.delivery import Delivery
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.releases import tracker
from headworks.streams.log.record_batch import Record
from headworks.unit.calls import run_variables
from support.releases import SMOKE, deploy, release, service
from support.simulated import Behaviour, BrainDeath, Machine, SimulatedIO
from support.simulated_cluster import SimulatedCluster, SimulatedTransactions
from support.sizes import FIRST_SEED, size

TICK_S, DEPLOY_S, QUIET_S = 0.25, 2.0, 1.0
STRIDE = size("STAGE_RELEASE_STRIDE", 1, gate=23)  # between the steps at which the power fails
COPY, NOTHING = "select n, level from records", "select n, level from records where n < 0"
WRONG = "select n, -level as level from records where n % 3 > 0"
Stages = dict[str, tuple[str, str]]  # the source and the query, by name
CHAIN = {"clean": ("raw", COPY), "store": ("clean", "")}


class Case(NamedTuple):
    """The stages of two releases. With `is_exact`, the table must become right without an incident."""

    new: Stages
    old: Stages = CHAIN
    is_exact: bool = False
    options: str = ""
    fails: bool = True
    is_late: bool = False  # the service with the smoke test starts only after the deployment


CASES = {
    "drops everything": Case({"clean": ("raw", NOTHING), "store": ("clean", "")}, is_exact=True),
    "fails after the deployment": Case(
        {"clean": ("raw", NOTHING), "store": ("clean", "")}, is_exact=True, is_late=True
    ),
    "both drop everything": Case({"clean": ("raw", NOTHING), "store": ("clean", NOTHING)}, is_exact=True),
    "inserts a filter": Case({"clean": ("raw", NOTHING), "store": ("clean", "")}, {"store": ("raw", "")}, True),
    "changes no stage": Case(CHAIN, is_exact=True),
    "writes wrong records": Case({"clean": ("raw", WRONG), "store": ("clean", "")}),
    "writes wrong rows": Case({"clean": ("raw", COPY), "store": ("clean", WRONG)}),
    "upserts wrong rows": Case({"clean": ("raw", COPY), "store": ("clean", WRONG)}, options="&upsert=n"),
    "removes a stage": Case({"store": ("raw", NOTHING)}),
    "is good": Case({"clean": ("raw", f"{COPY} where n >= 0"), "store": ("clean", "")}, fails=False),
}


class Cluster(SimulatedCluster):
    id, compression = "simulated", "none"

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        pass


class Process(NamedTuple):
    variables: dict[str, str]
    delivery: Delivery
    verdicts: Callable[[], Verdicts | None]


class World:
    """`cut_at`: the step after the deployment's request at which the power fails; 0 for none."""

    def __init__(self, case: Case, seed: int, database: Path, cut_at: int) -> None:
        self.chance, self._case, self._cut_at, self.database = random.Random(seed), case, cut_at, database
        self.cluster = Cluster({name: self.chance.randint(1, 2) for name in ("raw", "clean")}, lambda: None)
        self.releases = {built.name: built for built in (self._release(1, case.old), self._release(2, case.new))}
        forever = Behaviour(lambda _: 1e9, lambda _: 0)
        self.machine = machine = Machine(seed, 2e6, dict.fromkeys(("shop/clean", "shop/store", "shop/api"), forever))
        if case.fails:
            machine.smoke_fails = {run_digest(self.releases["1.2"].spec.units["shop/api"])}
        self._deploy_at = machine.t + DEPLOY_S
        self.steps = self.readings = 0
        self.incidents = dict[str, str]()
        self.processes = dict[str, Process]()  # by run
        self.current: Process | None = None
        self._needs_visit = False
        machine.plan(machine.t, "call", lambda _: self._tick())

    def _release(self, number: int, stages: Stages) -> Release:
        targets = {"clean": "clean", "store": f"sqlite:{self.database}?table=readings{self._case.options}"}
        wiring = {group_of(f"shop.{name}", parse_address(targets[name])): stages[name][0] for name in stages}
        units = [
            service(name, 1, ready=Ready("spawned"), healthy_for_s=1.0, stage=spec)
            for name, (source, sql) in stages.items()
            for spec in [StageSpec(source, (targets[name],), sql, wiring=wiring)]
        ]
        api = service("api", 2, ready=Ready("spawned"), healthy_for_s=0.5, smoke=SMOKE)
        return release(number, [*units, replace(api, triggers=(Manual(),)) if self._case.is_late else api])

    def state(self) -> State:
        return with_derived(codec.decode_state(sorted(self.machine.store.items())))

    def step(self) -> None:
        """Called before and after each durable write."""
        machine = self.machine
        self.steps += machine.t >= self._deploy_at
        if self.steps != self._cut_at or not self.steps:
            return
        for process in machine.processes:
            process.ended_at = process.ended_at or machine.t
        machine.remembered, machine.queue = {}, []
        machine.platform_start += 1
        machine.until = 2e6
        self._needs_visit = self.chance.random() < 0.3
        machine.plan(machine.t + TICK_S, "call", lambda _: self._tick())
        raise BrainDeath

    def _tick(self) -> None:
        machine = self.machine
        machine.plan(machine.t + TICK_S, "call", lambda _: self._tick())
        for name, due_at in (("1.1", 0.0), ("1.2", self._deploy_at)):
            event = deploy(self.releases[name])
            if machine.t >= due_at and f"/request/{event.request.id}" not in machine.store:
                machine.mail.append(event)
        if machine.until == 2e6 and json.loads(machine.store.get("/request/d2", "{}")).get("ended_at"):
            deployment = self.state().deployments["shop"]
            if self._case.is_late and "/request/start" not in machine.store:
                machine.mail.append(Requested(Request("start", "start", ("shop/api",), "pat", machine.wall)))
            elif deployment.rollout is None and (deployment.current == 1 or not self._case.is_late):
                machine.until = machine.t + 2 * QUIET_S
        assert machine.t < self._deploy_at + 300, "the deployment never ends"
        if machine.t < machine.until - QUIET_S:
            self._produce(self.chance.randint(1, 3))
        living = [process.run for process in machine.processes if process.ended_at is None]
        for run in self.processes.keys() - living:
            self.processes.pop(run).delivery._close()
        if self._needs_visit:
            self._needs_visit = False
            self._visit_other_node()
        for run in self.chance.sample(living, len(living)):
            if not run.startswith("shop/api"):
                self._work(self.processes.get(run) or self._start(run))

    def _produce(self, count: int) -> None:
        numbers, now_ms = range(self.readings, self.readings + count), round(self.machine.wall * 1000)
        values = {n: json.dumps({"n": n, "level": n + 1}).encode() for n in numbers}
        self.cluster.append("raw", [Record(b"%d" % n, value, timestamp_ms=now_ms) for n, value in values.items()])
        self.readings += count

    def _start(self, run: str) -> Process:
        name = run.partition("#")[0]

        def verdicts() -> Verdicts | None:
            state = self.state()
            return verdicts_for(state, state.instances[name]) if name in state.instances else None

        self.processes[run] = self._process(name, self.machine.runs[run].version, verdicts)
        return self.processes[run]

    def _process(self, name: str, version: str, verdicts: Callable[[], Verdicts | None]) -> Process:
        variables = {"HEADWORKS_APP": "shop", "HEADWORKS_UNIT": name.partition("/")[2], "HEADWORKS_VERSION": version}
        run_variables.set(variables)
        spec = self.releases[version].spec.units[name].stage
        assert spec is not None
        return Process(variables, assemble.deliveries_of(spec, 1, threading.Event())[0], verdicts)

    def _visit_other_node(self) -> None:
        """While this node is off, its stages run on one that the deployment has not reached."""
        deployment = self.state().deployments["shop"]
        if deployment.rollout is None or self._case.old.keys() != self._case.new.keys():
            return
        for name in self._case.old:
            process = self._process(f"shop/{name}", "1.1", lambda: Verdicts(1, "1.1", untested=frozenset({2})))
            with closing(process.delivery._target):
                self._work(process)

    def _work(self, process: Process) -> None:
        self.current, stage = process, process.delivery
        run_variables.set(process.variables)
        try:
            if not stage._is_resumed:
                stage._open()
            while stage._step():
                pass
        except Error:
            stage._close()
            stage._is_resumed = False

    def reported(self) -> set[int]:
        """The readings within the ranges that incidents name."""
        numbers = set[int]()
        for text in self.incidents.values():
            for topic, ranges in re.findall(r"(raw|clean) ((?:\d+@\d+\.\.\d+(?:, )?)+)", text):
                for partition, start, end in re.findall(r"(\d+)@(\d+)\.\.(\d+)", ranges):
                    numbers |= {
                        int(item.key) for item in self.cluster.logs[topic][int(partition)][int(start) : int(end)]
                    }
        return numbers

    def wrong(self) -> set[int]:
        """The readings that are missing, repeated or wrong in the table."""
        with closing(sqlite3.connect(self.database)) as database:
            rows = Counter(database.execute("select n, level from readings"))
        expected = Counter((n, n + 1) for n in range(self.readings))
        return {n for n, _ in (rows - expected) + (expected - rows)}


@contextmanager
def attached(world: World) -> Iterator[None]:
    """Connect the stages to the world, and make each durable write a step."""

    def as_step(write: Callable[..., Any]) -> Callable[..., Any]:
        def stepped(*arguments: Any) -> Any:
            world.step()
            result = write(*arguments)
            world.step()
            return result

        return stepped

    async def commit(io: SimulatedIO, turn: Any, original: Any = SimulatedIO.commit) -> None:
        await original(io, turn)
        if turn.writes:
            world.step()

    token = run_variables.set({})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(assemble, "connect", lambda *_: world.cluster)
        patch.setattr(delivery, "READ_S", 0.0)
        patch.setattr(tracker, "fetch_verdicts", lambda: world.current and world.current.verdicts())
        patch.setattr(incidents, "report_durably", as_step(lambda text, key: world.incidents.update({key: text})))
        patch.setattr(SimulatedIO, "commit", commit)
        for owner, name in (
            (SimulatedTransactions, "commit_records"),
            (SimulatedTransactions, "commit_moves"),
            (SimulatedCluster, "commit_offsets"),
            (TableTarget, "write"),
            (TableSlots, "swap_claim"),
        ):
            patch.setattr(owner, name, as_step(getattr(owner, name)))
        try:
            yield
        finally:
            run_variables.reset(token)
            for process in world.processes.values():
                process.delivery._close()


def simulate(case: Case, seed: int, directory: Path, cut_at: int = 0) -> World:
    world = World(case, seed, directory / f"{seed}-{cut_at}.db", cut_at)
    with attached(world):
        world.machine.live()
    context = f"seed {seed}, power cut at step {cut_at}: {world.incidents}"
    assert world.wrong() <= world.reported(), context
    if case.is_exact and case.fails:
        assert not world.incidents, context
    if case.options:
        assert not world.wrong(), context
    if case.fails:
        assert world.state().deployments["shop"].current == 1, context
    return world


@pytest.fixture(autouse=True)
def quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, delivery.log.name)


@pytest.mark.parametrize("name", CASES)
def test_every_reading_is_in_the_table_or_in_an_incident(name: str, tmp_path: Path) -> None:
    case, seed = CASES[name], FIRST_SEED + list(CASES).index(name)
    undisturbed = simulate(case, seed, tmp_path)
    assert bool(undisturbed.incidents) == (case.fails and not case.is_exact)
    for cut_at in range(1 + seed % STRIDE, undisturbed.steps + 1, STRIDE):
        simulate(case, seed, tmp_path, cut_at)


@pytest.mark.parametrize(
    ("name", "omitted"), [("drops everything", "settle"), ("writes wrong records", "before_output")]
)
def test_the_simulation_detects_an_omitted_step(
    name: str, omitted: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracker.ReleaseTracker, omitted, lambda *_: None)
    with pytest.raises(AssertionError, match="power cut at step 0"):
        simulate(CASES[name], 0, tmp_path)
