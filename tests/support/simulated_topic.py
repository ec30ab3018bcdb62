"""A topic for the simulated machine, its reader, and a record of which run received each record.

Like the real reader (system/scheduling/input_watcher.py), it keeps no state that the loop has not committed. It reports
matching records, and reports them again if it polls before the commit.
"""

import random
from collections import Counter

import msgspec

from headworks.model import codec
from headworks.model import events as e
from headworks.model.scheduling.trigger_input import InputItem, WatchedInput
from headworks.model.scheduling.triggers import Data, OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, Request
from support import workloads
from support.simulated import Behaviour, Machine

UNIT = "main/load"
PARTITIONS = 2
VERBS = ("pause", "resume", "hold", "unhold", "run", "restart")


class Diary(dict[str, bytes]):
    """The store; it also remembers each run of the unit that was ever committed."""

    def __init__(self) -> None:
        super().__init__()
        self.given: dict[str, tuple[InputItem, ...]] = {}

    def __setitem__(self, key: str, value: bytes) -> None:
        super().__setitem__(key, value)
        if key.startswith("/app/main/processes/load"):
            run = msgspec.json.decode(value, type=Instance).run
            once_more = run is not None and (run.attempt > 1 or run.cause.startswith(("rerun", "restart requested")))
            if run is not None and run.trigger_input is not None and not once_more:
                self.given[run.id] = run.trigger_input.items


class Topic:
    """Records that match (True) or not, by partition."""

    def __init__(self, trigger: Data, seed: int) -> None:
        self.trigger = trigger
        self.random = random.Random(seed)
        self.partitions: list[list[bool]] = [[] for _ in range(PARTITIONS)]

    def append(self, machine: Machine) -> None:
        """A few more records."""
        for _ in range(self.random.choice((1, 1, 5))):
            self.random.choice(self.partitions).append(self.random.random() < 0.7)

    def look(self, machine: Machine) -> None:
        """One poll of the reader."""
        watched = self.watched(machine)
        if watched is None:
            return
        places = {str(number): watched.places.get(str(number), 0) for number in range(PARTITIONS)}
        matching = [
            InputItem(partition, offset, machine.wall)
            for partition, first in places.items()
            for offset, matches in enumerate(self.partitions[int(partition)])
            if matches and offset >= first
        ]
        fresh = not watched.places
        ends = {
            partition: (first, first if fresh else len(self.partitions[int(partition)]))
            for partition, first in places.items()
        }
        machine.mail.append(e.DataArrived(UNIT, self.trigger, () if fresh else tuple(matching), ends))

    @staticmethod
    def watched(machine: Machine) -> WatchedInput | None:
        """The committed state of the trigger, or None while the unit is not configured."""
        trigger_state = codec.decode_state(machine.store.items()).trigger_states.get(UNIT)
        return None if trigger_state is None else trigger_state.watched.get("0", WatchedInput())

    def account(self, machine: Machine) -> list[str]:
        """Matching records that are not either pending or in exactly one run, or that wait for no reason."""
        watched = self.watched(machine)
        assert watched is not None and isinstance(machine.store, Diary)
        held = Counter((item.place, item.number) for arrivals in machine.store.given.values() for item in arrivals)
        held.update((item.place, item.number) for item in watched.pending)
        expected = {
            (str(partition), offset)
            for partition, records in enumerate(self.partitions)
            for offset, matches in enumerate(records)
            if matches
        }
        left = len(watched.pending) if len(watched.pending) >= self.trigger.count or self.trigger.mode == "batch" else 0
        wrong = [item for item in sorted(expected | held.keys()) if held[item] != (item in expected)]
        violations = [f"{left} records still wait"] if left else []
        return violations + [f"{item} is in {held[item]} places" for item in wrong]


def calm(machine: Machine) -> None:
    """Stop injecting faults."""
    machine.deaths_per_call = 0.0
    machine.behaviours["main/db"] = Behaviour(lambda r: 1e9, lambda r: 0)


def machine(seed: int, deaths_per_call: float) -> tuple[Machine, Topic]:
    """A task with a data trigger, its dependency, random operator requests, and a growing topic."""
    rng = random.Random(seed)
    mode = rng.choice(("each", "each", "coalesce", "batch"))
    count = 3 if mode == "batch" else rng.choice((1, 1, 2))
    within_s = 5.0 if mode == "batch" else None
    trigger = Data(topic="raw", mode=mode, count=count, within_s=within_s)  # type: ignore[arg-type]
    load = UnitSpec(
        "main", "load", "task", ("x",), "/", depends_on=rng.choice(({}, {"main/db": "ready"})), triggers=(trigger,),
        concurrency=rng.choice((None, 3)), retries=rng.choice((0, 2)), rerun_safe=rng.random() < 0.5,
    )  # fmt: skip
    units = {"main/db": UnitSpec("main", "db", "service", ("x",), "/", triggers=(OnStart(),)), UNIT: load}
    crashes = Behaviour(lambda r: r.expovariate(1 / 10), lambda r: 1)
    task = Behaviour(lambda r: r.expovariate(5), lambda r: 1 if r.random() < 0.2 else 0)
    simulation = Machine(seed, 0.0, {"main/db": crashes, UNIT: task}, deaths_per_call, store=Diary())
    start, topic = simulation.t, Topic(trigger, seed)
    simulation.until = start + 200.0
    simulation.plan(start + 0.001, "call", lambda m: workloads.apply(m, PlatformSpec("sim", units, digest="1")))
    for number in range(rng.randint(0, 6)):
        request = Request(f"r{number}", rng.choice(VERBS), load.instance_names(), "uid 0", 0.0)
        simulation.plan(start + rng.uniform(1, 60), "call", lambda m, r=request: workloads.ask(m, r))
    for disaster in (Machine.kill_boot, Machine.down):
        if rng.random() < 0.3:
            simulation.plan(start + rng.uniform(1, 60), "call", disaster)
    for _ in range(rng.randint(5, 40)):
        simulation.plan(start + rng.uniform(0, 60), "call", topic.append)
    for _ in range(80):
        simulation.plan(start + rng.uniform(0.5, 65), "call", topic.look)
    simulation.plan(start + 66, "call", calm)
    for number, verb in enumerate(("resume", "unhold")):
        request = Request(f"last{number}", verb, load.instance_names(), "uid 0", 0.0)  # type: ignore[arg-type]
        simulation.plan(start + 67, "call", lambda m, r=request: workloads.ask(m, r))
    simulation.plan(start + 68, "call", topic.look)
    return simulation, topic
