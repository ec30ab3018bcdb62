"""Health reporting does not affect the actions of the platform."""

import random

from headworks.core.health.machine import machine_parts
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.model.health.machine_readings import FileSystem
from headworks.model.health.machine_readings import Machine as Reading
from headworks.model.health.tree import HealthState
from headworks.system.health.monitor import change
from support import sizes, workloads
from support.simulated import Machine


def acted(seed: int, *, health: bool) -> list[object]:
    """Return all starts, stops and exits with their times, and everything that was persisted."""
    machine = workloads.machine(seed, deaths_per_call=0.0)
    if health:
        rng = random.Random(f"health of {seed}")
        for _ in range(50):
            machine.plan(machine.t + rng.uniform(0, 120), "call", lambda m: _full_disk(m, rng))
    machine.live()
    processes = [
        (process.run, process.started_at, process.ended_at, str(process.exit)) for process in machine.processes
    ]
    others = [note for note in machine.notes if not note.kind.startswith("Health")]
    assert health == (len(others) < len(machine.notes))
    return [processes, others, machine.store]


def _full_disk(machine: Machine, rng: random.Random) -> None:
    """The event of a disk that is full, or has room again."""
    file_system = FileSystem("/data", size_bytes=10**9, free_bytes=rng.choice((10**7, 9 * 10**8)))
    storage = machine_parts(ReadingHistory([Reading(machine.t, file_systems=(file_system,))]))[1]
    machine.mail.append(change(storage.parts[0], HealthState.UNKNOWN, machine.wall))


def test_every_action_is_the_same_with_and_without_health() -> None:
    for seed in sizes.seeds(sizes.SIMULATIONS, 0, 20):
        assert acted(seed, health=True) == acted(seed, health=False), f"seed {seed}"
