"""A simulated machine for the production loop: clock, boot, disk and processes, all from one seed.

The code under test is `headworks.system.loop.loop.run` and everything below it. The machine can crash it before and
after each external call and in the middle of its effects; a new loop then resumes from the committed state. Boot can
crash too: its children survive, and the exit status of adopted children is unknown.

`Machine` keeps its own record of every process. `violations` checks the invariants against that record, not against the
loop's state.
"""

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from headworks.core.apply_config import with_derived
from headworks.core.releases import smoke_tests
from headworks.core.scheduling.clock_steps import REWIND_S_MIN
from headworks.core.turn import Turn
from headworks.model import actions as a
from headworks.model import codec
from headworks.model import events as e
from headworks.model.specs import Probe
from headworks.model.state import Exit, Now, Run, State
from headworks.system.loop.loop import run


class BrainDeath(BaseException):
    """kill -9 of the system process."""


class PowerCut(BrainDeath):
    """The machine loses power."""


class TheEnd(BaseException):
    """The simulated time is over."""


@dataclass
class Process:
    """A simulated process. `ends` is its outcome unless it is stopped."""

    run: str
    instance: str
    started_at: float
    ended_at: float | None = None
    exit: Exit | None = None
    adopted: bool = False


@dataclass
class Behaviour:
    """The duration, exit and stop time of a unit's processes."""

    lasts_s: Callable[[random.Random], float]
    exit_code: Callable[[random.Random], int]
    stops_in_s: float = 0.05


@dataclass
class Machine:
    """Everything that outlives the loop."""

    seed: int
    until: float
    behaviours: dict[str, Behaviour]
    deaths_per_call: float = 0.0  # crash probability at each external call
    idempotent: bool = True  # False: a known-bad boot that forgets and respawns runs
    t: float = 1_000_000.0
    wall_offset_s: float = 0.0
    platform_start: int = 1
    store: dict[str, bytes] = field(default_factory=dict)
    notes: list[e.HistoryEvent] = field(default_factory=list)
    processes: list[Process] = field(default_factory=list)
    remembered: dict[str, Process] = field(default_factory=dict)  # boot's memory: run id → its process
    queue: list[tuple[float, int, str, Any]] = field(default_factory=list)
    mail: list[e.Event] = field(default_factory=list)  # for the current loop
    deaths: int = 0
    boot_deaths: int = 0
    calls: int = 0
    spawns: int = 0
    ticket: int = 0
    going_down: bool = False
    off_s: float = 1.0  # from a `down` to the next `up`
    latest_wall: float = 0.0
    repeated: list[tuple[float, float]] = field(default_factory=list)  # readings that the clock shows again
    runs: dict[str, Run] = field(default_factory=dict)  # the decision for each started run
    broken: dict[str, float] = field(default_factory=dict)  # failing digests, and the seconds until they fail
    smoke_fails: set[str] = field(default_factory=set)  # digests that fail smoke tests
    failing_tests: tuple[Probe, ...] = ()  # smoke tests that every run fails
    passed: list[tuple[str, tuple[Probe, ...]]] = field(
        default_factory=list
    )  # digests, with the tests that they passed
    ready_after_s: float | None = None  # when processes report readiness
    commits: int = 0  # that changed the store
    cut_after_commit: int = 0  # the power fails after this one, for `off_s`
    on_commit: Callable[[State], None] = lambda state: None
    armed: dict[tuple[str, int], float] = field(default_factory=dict)  # by unit and trigger: when it was armed
    applied: set[str] = field(default_factory=set)  # digests of all configurations that were ever on record
    changes: dict[str, int] = field(default_factory=dict)  # entries of the store that are watched, with their revisions

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)

    @property
    def wall(self) -> float:
        """The wall clock time."""
        return self.t + self.wall_offset_s

    def set_clock(self, by_s: float) -> None:
        """Step the wall clock."""
        self.latest_wall = max(self.latest_wall, self.wall)
        self.wall_offset_s += by_s
        if self.latest_wall - self.wall > REWIND_S_MIN:
            self.repeated.append((self.wall, self.latest_wall))
        self.mail.append(e.ClockSet(by_s))

    def plan(self, at: float, what: str, value: Any = None) -> None:
        """Schedule an action at the simulated time `at`."""
        self.ticket += 1
        heapq.heappush(self.queue, (at, self.ticket, what, value))

    def live(self) -> None:
        """Run loops, one after the other, until the time is over."""
        while True:
            entries = codec.decode_state(sorted(self.store.items()))
            state = with_derived(entries)
            self.mail = [self.seen(), *(e.EntryChanged(key, revision) for key, revision in self.changes.items())]
            try:
                _drive(run(SimulatedIO(self, state), state))
            except PowerCut:
                self._power_returns()
            except BrainDeath:
                self.deaths += 1
            except TheEnd:
                return
            if self.going_down:
                self._up_again()

    def seen(self) -> e.BootSeen:
        """Boot's list of runs. Recorded exits are redelivered."""
        if not self.idempotent:
            return e.BootSeen(self.platform_start, {}, ())
        alive = {run: 100 for run, process in self.remembered.items() if process.ended_at is None}
        ended = tuple(run for run, process in self.remembered.items() if process.ended_at is not None)
        for run_id in ended:
            self.plan(self.t, "tell", self._end_event(self.remembered[run_id]))
        return e.BootSeen(self.platform_start, alive, ended)

    def spawn(self, run_id: str, instance: str) -> None:
        """Boot's spawn: idempotent on the run's id, unless this machine is the bad one."""
        known = self.remembered.get(run_id)
        if known is not None and self.idempotent:
            self.plan(self.t, "tell", e.RunStarted(run_id, 100, known.started_at))
            if known.ended_at is not None:
                self.plan(self.t, "tell", self._end_event(known))
            return
        if self.going_down:
            return  # refused: nothing starts during a shutdown
        self.spawns += 1
        process = Process(run_id, instance, self.t)
        self.processes.append(process)
        self.remembered[run_id] = process
        behaviour = self.behaviours[instance.split(".", maxsplit=1)[0]]
        self.plan(self.t + 0.002, "tell", e.RunStarted(run_id, 100, self.t))
        if self.ready_after_s is not None:
            self.plan(self.t + self.ready_after_s, "call", lambda _: self._report_ready(process))
        lasts_s, code = behaviour.lasts_s(self.random), behaviour.exit_code(self.random)
        if self.broken and (fails_after_s := self.broken.get(self.runs[run_id].digest)) is not None:
            lasts_s, code = fails_after_s, 1
        if self.t + lasts_s < self.until:
            self.plan(self.t + max(lasts_s, 0.003), "exit", (process, Exit(code=code)))

    def _report_ready(self, process: Process) -> None:
        if process.ended_at is None:
            self.mail.append(e.RunReady(process.run))

    def end(self, run_id: str, signal: str | None) -> None:
        """Boot's stop. None uses the signal given at spawn."""
        signal = signal or "TERM"
        process = self.remembered.get(run_id)
        if process is None or process.ended_at is not None:
            return
        takes_s = 0.0 if signal == "KILL" else self.behaviours[process.instance.split(".")[0]].stops_in_s
        self.plan(self.t + takes_s + 0.001, "exit", (process, Exit(signal=signal)))

    def kill_boot(self) -> None:
        """Kill boot. Its successor adopts the live runs and has no record of earlier exits."""
        self.boot_deaths += 1
        self.going_down = False  # a shutdown in progress is forgotten too
        self.remembered = {run: process for run, process in self.remembered.items() if process.ended_at is None}
        for process in self.remembered.values():
            process.adopted = True
        self.mail += [e.BootLost(), self.seen()]

    def down(self, off_s: float = 1.0) -> None:
        """`hw down`: boot ends everything; `live` starts the platform again `off_s` after the loop is gone."""
        self.going_down, self.off_s = True, off_s
        self.mail.append(e.ShutdownBegan())
        for process in self.remembered.values():
            if process.ended_at is None:
                self.plan(self.t + 0.1, "exit", (process, Exit(signal="TERM")))

    def _up_again(self) -> None:
        """Start the platform with a new boot, which has none of the old boot's state."""
        self.going_down = False
        self.t += self.off_s
        for process in self.remembered.values():
            process.ended_at = process.ended_at or self.t
        self.remembered = {}
        self.platform_start += 1

    def _power_returns(self) -> None:
        """The new boot lists the interrupted runs as ended, and reports their unknown exits after that list."""
        for process in self.remembered.values():
            if process.ended_at is None:
                process.ended_at, process.exit = self.t, Exit(known=False)
        self.queue = [entry for entry in self.queue if entry[2] != "tell"]
        heapq.heapify(self.queue)
        self.t += self.off_s
        self.platform_start += 1

    def step(self) -> None:
        """Run the next scheduled action."""
        at, _, action, value = heapq.heappop(self.queue)
        self.t = max(self.t, at)
        if action == "tell":
            self.mail.append(value)
        elif action == "exit":
            process, end = value
            if process.ended_at is None:
                process.ended_at = self.t
                process.exit = Exit(known=False) if process.adopted else end
                if self.remembered.get(process.run) is process:
                    self.mail.append(self._end_event(process))
        elif action == "call":
            value(self)
        else:
            raise AssertionError(action)

    def _end_event(self, process: Process) -> e.RunEnded:
        assert process.exit is not None and process.ended_at is not None
        return e.RunEnded(process.run, process.exit, process.ended_at - process.started_at)


class SimulatedIO:
    """The `LoopIO` of the loop between two crashes."""

    def __init__(self, machine: Machine, state: State) -> None:
        self.machine = machine
        self.state = state  # as it was committed last
        self.done: set[str] = set()
        self.tested: list[tuple[str, tuple[Probe, ...]]] = []  # runs whose smoke tests have begun

    def _may_die(self) -> None:
        machine = self.machine
        machine.calls += 1
        if machine.deaths_per_call and machine.random.random() < machine.deaths_per_call:
            raise BrainDeath

    def now(self) -> Now:
        return Now(self.machine.t, self.machine.wall)

    async def wait(self, until: float | None) -> list[e.Event]:
        self._may_die()
        machine = self.machine
        while not machine.mail:
            next_at = machine.queue[0][0] if machine.queue else machine.until
            if until is not None and until <= next_at:
                machine.t = max(machine.t, until)
                break
            if next_at >= machine.until:
                raise TheEnd
            machine.step()
        if machine.t >= machine.until:
            raise TheEnd
        events, machine.mail = machine.mail, []
        self._may_die()
        return events

    async def commit(self, turn: Turn) -> None:
        self._may_die()
        for key in sorted(turn.writes):
            value = codec.encode_entry(turn.state, key)
            if value is None:
                self.machine.store.pop(key, None)
            else:
                self.machine.store[key] = value
            self._remember(turn.state, key)
        if turn.state.spec is not None:
            self.machine.applied.add(turn.state.spec.digest)
        self.machine.notes += turn.events  # the outbox reaches the journals after any crash
        if turn.writes:
            self.machine.commits += 1
            self.machine.on_commit(turn.state)
            if self.machine.commits == self.machine.cut_after_commit:
                raise PowerCut
        self._may_die()

    def publish(self, turn: Turn) -> None:
        self.state = turn.state

    def _remember(self, state: State, key: str) -> None:
        """Record when each schedule was armed: its first committed cursor."""
        if key.split("/")[3:4] == ["armed"]:
            for trigger_key, cursor in (
                state.trigger_states[unit].cursors if (unit := _unit(key)) in state.trigger_states else {}
            ).items():
                self.machine.armed.setdefault((unit, int(trigger_key)), cursor)

    def perform(self, turn: Turn) -> None:
        for effect in turn.effects:
            if effect.id in self.done:
                continue
            self.done.add(effect.id)
            self._may_die()
            if isinstance(effect, a.Spawn):
                run = self.state.instances[effect.instance].run
                assert run is not None and run.id == effect.run
                self.machine.runs[effect.run] = run
                self.machine.spawn(effect.run, effect.instance)
            elif isinstance(effect, a.End):
                self.machine.end(effect.run, effect.signal)
            elif isinstance(effect, a.Signal):
                self.machine.plan(self.machine.t, "tell", e.SignalSent(effect.request, effect.instance))
            elif isinstance(effect, a.ForgetRun):
                self.machine.remembered.pop(effect.run, None)
            self._may_die()
        self._smoke_test(turn.state)

    def _smoke_test(self, state: State) -> None:
        """Complete the due smoke tests, as `system/runs/smoke_tests.py` does."""
        for instance in state.instances.values() if state.deployments else ():
            run = instance.run
            if run is None or not (tests := smoke_tests.due(state, instance)) or (run.id, tests) in self.tested:
                continue
            self.tested.append((run.id, tests))
            machine, process = self.machine, self.machine.remembered.get(run.id)
            is_alive = process is not None and process.ended_at is None
            ok = is_alive and run.digest not in machine.smoke_fails and tests != machine.failing_tests
            if ok:
                machine.passed.append((run.digest, tests))
            machine.plan(machine.t + 0.3, "tell", e.SmokeTested(run.id, ok, "HTTP 500" * (not ok)))


def _unit(key: str) -> str:
    _, _, app, _, name = key.split("/", 4)
    return f"{app}/{name}"


def _drive(coroutine: Any) -> None:
    """Run a coroutine whose waits all return at once."""
    try:
        coroutine.send(None)
    except StopIteration:
        return
    raise AssertionError("the simulated world must never really wait")
