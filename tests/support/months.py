"""Generates random months for the simulation: scheduled tasks and services on an unreliable machine.

Schedules are coarse, so thirty days take a fraction of a second. They cover every kind of time trigger, including
across clock transitions. Read next: `simulated.py` (the machine), `promises.py` (the invariants).
"""

import random
from functools import partial
from typing import Any, get_args

from headworks.model import events as e
from headworks.model.scheduling.triggers import After, Cron, Every, Hours, Manual, Overlap, StoreChange, Trigger
from headworks.model.specs import PlatformSpec, Restart, UnitSpec
from headworks.model.state import Request
from headworks.schedules.calendar import Blackout, DayRule, Window, weekdays
from headworks.schedules.clock_change import ClockChange
from support.simulated import Behaviour, Machine
from support.workloads import apply, ask

HOUR_S, DAY_S = 3600.0, 86_400.0
DAYS = 30
STARTS = (1_773_900_000.0, 1_791_500_000.0, 1_782_000_000.0)  # before either change of European clocks, and in June
ZONES = ("UTC", "Europe/London", "America/New_York", "Australia/Lord_Howe", "Asia/Kathmandu")
EXPRESSIONS = (
    "30 2 * * *",
    "0 1,13 * * *",
    "0 */8 * * *",
    "15 6 * * Mo-Fr",
    "0 12 L * *",
    "45 1 * * Su",
    "0 0 0 1,15 * ?",
)


def _how(rng: random.Random) -> dict[str, Any]:
    """The policies for firings that cannot run on time."""
    return {
        "missed": rng.choice(("latest", "latest", "skip", "earliest", "all")),
        "missed_within_s": rng.choice((None, None, 6 * HOUR_S)),
        "overlap": rng.choice(get_args(Overlap)),
        "start_within_s": rng.choice((None, None, 2 * HOUR_S)),
        "offset_s": rng.choice((0.0, 0.0, 417.0)),
    }


def _cron(rng: random.Random, start: float) -> Cron:
    rule = DayRule(
        weekdays(rng.choice(("Mo-Fr", "Mo,We", "Sa-Su"))), roll=rng.choice(("none", "next", "previous", "nearest"))
    )
    dark = int(start + rng.uniform(1, 20) * DAY_S)
    return Cron(
        rng.choice(EXPRESSIONS),
        rng.choice(ZONES),
        clock=rng.choice((ClockChange(), ClockChange("skip", "both"), ClockChange("run_before", "second"))),
        days=rng.choice((None, None, rule)),
        blackouts=rng.choice(((), (), (Blackout(dark, dark + int(2 * DAY_S), "dark"),))),
        **_how(rng),
    )


def platform(rng: random.Random, start: float) -> PlatformSpec:
    """A service with hours, and four to six tasks."""
    opens = rng.randrange(24) * 3600
    window = Window(
        weekdays(rng.choice(("Mo-Su", "Mo-Fr", "Su-Th"))),
        (opens,),
        ((opens + 10 * 3600) % 86_400,),
        zone=rng.choice(ZONES),
        restart=rng.choice(((), ((opens + 4 * 3600) % 86_400,))),
    )  # fmt: skip
    units = {
        "main/s": UnitSpec(
            "main", "s", "service", ("x",), "/", triggers=(Hours(window),), restart=Restart(backoff_max_s=600)
        )
    }
    for number in range(rng.randint(4, 6)):
        others = [name for name in units if name != "main/s"]
        choices: list[Trigger] = [
            _cron(rng, start), _cron(rng, start), _cron(rng, start),
            Every(rng.choice((5, 8, 12)) * HOUR_S, **_how(rng)),
            Every(rng.choice((7, 20)) * HOUR_S, pause=True),
            StoreChange("/user/a"),
        ]  # fmt: skip
        if others:
            choices.append(
                After(
                    dict.fromkeys(others[-2:], "completed"), any=rng.random() < 0.5, within_s=rng.choice((None, DAY_S))
                )
            )
        triggers = (rng.choice(choices), *([Manual()] if rng.random() < 0.2 else []))
        many = getattr(triggers[0], "overlap", "") == "allow_all"
        name = f"main/t{number}"
        units[name] = UnitSpec(
            "main", f"t{number}", "task", ("x",), "/", triggers=triggers, retries=rng.choice((0, 0, 2)),
            concurrency=rng.choice((2, 3)) if many else None, rerun_safe=rng.random() < 0.5,
            restart=Restart(backoff_s=60, backoff_max_s=600),
        )  # fmt: skip
    return PlatformSpec("month", units, digest="0")


def month(seed: int, *, deaths_per_call: float = 0.003, idempotent: bool = True) -> Machine:
    """Thirty days of crashes, downtime, clock steps, pauses, requests and store changes. The last two are quiet."""
    rng = random.Random(seed)
    start = rng.choice(STARTS) + rng.uniform(0, DAY_S)
    spec = platform(rng, start)
    behaviours = {name: _behaviour(rng) for name in spec.units}
    behaviours["main/s"] = Behaviour(lambda r: r.expovariate(1 / (40 * HOUR_S)), lambda r: r.choice((0, 1)), 2.0)
    end = start + DAYS * DAY_S
    simulation = Machine(seed, end, behaviours, deaths_per_call, idempotent, t=start)
    apply(simulation, spec)

    def sometime() -> float:
        return rng.uniform(start + HOUR_S, end - 2 * DAY_S)

    for number in range(rng.randint(0, 8)):
        simulation.plan(sometime(), "call", partial(_person, rng=random.Random(rng.random()), spec=spec, number=number))
    for number in range(rng.randint(0, 6)):
        simulation.plan(sometime(), "call", partial(_write, revision=number + 1))
    for _ in range(rng.choice((0, 1, 2))):
        simulation.plan(sometime(), "call", Machine.kill_boot)
    for _ in range(rng.choice((0, 1, 2))):
        simulation.plan(sometime(), "call", partial(Machine.down, off_s=rng.choice((60.0, 9 * HOUR_S, 40 * HOUR_S))))
    for _ in range(rng.choice((0, 0, 1, 3))):
        simulation.plan(
            sometime(),
            "call",
            partial(Machine.set_clock, by_s=rng.choice((-30 * HOUR_S, -2 * HOUR_S, -30.0, 45.0, HOUR_S, 30 * HOUR_S))),
        )
    simulation.plan(end - 2 * DAY_S, "call", _calm)
    return simulation


def _behaviour(rng: random.Random) -> Behaviour:
    mean_s = rng.choice((60.0, HOUR_S, 9 * HOUR_S))
    return Behaviour(lambda r: r.expovariate(1 / mean_s), lambda r: 1 if r.random() < 0.15 else 0, 1.0)


def _calm(machine: Machine) -> None:
    machine.deaths_per_call = 0.0
    machine.behaviours = {name: Behaviour(lambda r: 60.0, lambda r: 0) for name in machine.behaviours}
    machine.behaviours["main/s"] = Behaviour(lambda r: 1e9, lambda r: 0)


def _person(machine: Machine, rng: random.Random, spec: PlatformSpec, number: int) -> None:
    """A user makes a request."""
    unit = rng.choice(list(spec.units.values()))
    wall = machine.wall
    verb, args = rng.choice(
        (
            ("pause", {"until": wall + rng.uniform(1, 72) * HOUR_S}), ("pause", {}), ("resume", {}), ("cancel", {}),
            ("run", {"at": wall + rng.uniform(0, 48) * HOUR_S}), ("run", {}), ("stop", {}),
            ("hold", {}), ("unhold", {}),
            ("backfill", {"first": wall - 3 * DAY_S, "last": wall}),
        )
    )  # fmt: skip
    ask(machine, Request(f"r{number}", verb, unit.instance_names(), "uid 0", wall, args))  # type: ignore[arg-type]


def _write(machine: Machine, revision: int) -> None:
    """Change an entry. The watch redelivers it after each crash until it is recorded."""
    machine.changes["/user/a/x"] = revision
    machine.mail.append(e.EntryChanged("/user/a/x", revision))
