"""Simulates a cluster of nodes and its store in simulated time, from one seed.

Each node runs the production loop, with the members, leases, task records and awaited units of `system/cluster/`.
System processes and whole nodes crash, boot freezes, links to the cluster store break or lose responses, wall clocks
differ, and units move between nodes.

`World` keeps its own record of every process. `violations` checks the invariants against that record.
"""

import asyncio
import random
import selectors
import time
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from headworks.core.apply_config import with_derived
from headworks.core.cluster.placement import assignment_of
from headworks.core.turn import Turn
from headworks.errors import Error, Unavailable
from headworks.model import actions as a
from headworks.model import codec
from headworks.model import events as e
from headworks.model.cluster.leases import StartPermit, UnitHolder
from headworks.model.cluster.placement import Assignments, Here
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, Run, State
from headworks.names import unit_of
from headworks.store import Store
from headworks.store.errors import Unknown
from headworks.store.types import Batch, Grant, GrantedLease, KeepAlive, Revoke, Token, Txn
from headworks.system.cluster.apps.app_registry import ThisNode
from headworks.system.cluster.apps.awaited_units import AwaitedUnits
from headworks.system.cluster.leases.unit_leases import UnitLeases
from headworks.system.cluster.members import ALIVE, NODES, Alive, Member, Members, node_key
from headworks.system.cluster.mirror import encode
from headworks.system.loop.loop import run
from headworks.system.runs.start_permits import LeasedStarts
from support.store_memory import Memory

APP = "a"
WALL_S = 1_700_000_000.0  # the initial wall clock time
NO_HOME = Path("/dev/null")  # nodes reload their state from the store
FROZEN_S = 0.8  # Linux kills boot this long after a missed deadline


class _NoWaiting(selectors.DefaultSelector):
    """Advances time instead of blocking."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0

    def select(self, timeout: float | None = None) -> Any:
        assert timeout is not None, "nothing will ever happen"
        self.now += max(0.0, timeout)
        return super().select(0)


class SimulatedTime(asyncio.SelectorEventLoop):
    """An event loop in which time passes only while all tasks wait."""

    def __init__(self) -> None:
        self._clock = _NoWaiting()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now

    def run_in_executor[T](self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        """Run without a thread, whose timing would not be reproducible."""

        async def call() -> T:
            return func(*args)

        return self.create_task(call())


@contextmanager
def simulated_time() -> Iterator[SimulatedTime]:
    """Yield the event loop, with its time as the system clock."""
    loop, real = SimulatedTime(), (time.clock_gettime, time.monotonic)
    time.monotonic = loop.time
    time.clock_gettime = lambda clock: loop.time()  # type: ignore[assignment]
    try:
        yield loop
    finally:
        tasks = asyncio.all_tasks(loop)
        for task in tasks:
            task.cancel()
        if tasks:
            loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        time.clock_gettime, time.monotonic = real
        loop.close()


class Link:
    """The engine of the shared store, as one node reaches it."""

    def __init__(self, engine: Memory, rng: random.Random) -> None:
        self.limits, self._engine, self._random = engine.limits, engine, rng
        self.is_down = False
        self.loses = 0.0  # probability of losing a write's response
        self.on_their_way: list[asyncio.Future[None]] = []
        self.holds_back: Callable[[Txn], bool] = lambda _: False  # writes that the test delivers later
        self.held_back: list[Txn] = []

    def lead_to(self, engine: Memory) -> None:
        """Switch to another store."""
        self._engine = engine

    async def _call[T](self, work: Callable[[], Awaitable[T]], *, writes: bool = False) -> T:
        await asyncio.sleep(self._random.uniform(0.0005, 0.005))
        if self.is_down:
            await asyncio.sleep(self._random.choice((0.0, 0.1, 5.0)))
            raise Unavailable("the link is down")
        done = await work()
        if writes and self._random.random() < self.loses:
            await asyncio.sleep(self._random.choice((0.0, 5.0)))
            raise Unknown("the answer was lost")
        await asyncio.sleep(self._random.uniform(0.0005, 0.005))
        return done

    async def get(self, key: str) -> Any:
        return await self._call(lambda: self._engine.get(key))

    async def list(self, want: Any) -> Any:
        return await self._call(lambda: self._engine.list(want))

    async def txn(self, txn: Txn, timeout_s: float) -> Any:
        if self.holds_back(txn):
            self.held_back.append(txn)
            raise Unknown("the answer did not come")
        if self._random.random() < self.loses / 3:  # it arrives late, perhaps after the death of the caller
            late = asyncio.sleep(self._random.uniform(0.5, 12.0))
            self.on_their_way.append(asyncio.ensure_future(self._arrive(late, txn, timeout_s)))
            await asyncio.sleep(self._random.choice((0.0, 5.0)))
            raise Unknown("the answer did not come")
        return await self._call(lambda: self._engine.txn(txn, timeout_s), writes=True)

    async def _arrive(self, late: Awaitable[None], txn: Txn, timeout_s: float) -> None:
        await late
        with suppress(Error):
            await self._engine.txn(txn, timeout_s)

    async def status(self) -> Any:
        return await self._call(self._engine.status)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        return await self._call(lambda: self._engine.lease(ask), writes=True)

    async def compact(self, rev: int) -> None:
        raise NotImplementedError

    async def close(self) -> None:
        return None

    async def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        async for batch in self._engine.watch(prefix, since):
            if self.is_down:
                raise Unavailable("the link is down")
            yield batch


@dataclass(eq=False)
class Process:
    """A simulated process. `until`: its lease expiry, or 0. `after`: the runs that triggered it. `is_blind`: its node
    had no state of the other nodes.
    """

    node: str
    run: str
    started_at: float
    nominal_at: float | None
    token: int
    until: float
    after: tuple[str, ...] = ()
    is_blind: bool = False
    ended_at: float | None = None
    exit: Exit | None = None
    lease_is_over: bool = False  # it was killed for that
    release: str = ""


@dataclass
class Behaviour:
    """How the processes of a unit behave."""

    lasts_s: Callable[[random.Random], float]
    fails: float = 0.0
    stops_in_s: float = 0.05


CRASH = Behaviour(lambda _: 0.01, fails=1.0)


class SimulatedNode:
    """A node with its disk and boot. `system` is the current system process."""

    def __init__(self, world: World, name: str) -> None:
        self.world, self.name, self.random = world, name, random.Random(f"{world.seed} {name}")
        self.disk: dict[str, bytes] = {}
        self.link = Link(world.store, self.random)
        self.remembered: dict[str, Process] = {}
        self.ahead_s = self.random.uniform(-1000, 1000)  # of its steady clock
        self.wall_ahead_s = self.random.uniform(-world.clocks_differ_s, world.clocks_differ_s) / 2
        self.starts, self.is_on = 0, False  # of the machine
        self.boots = 0  # boot crashes, which lose pending requests
        self.share: dict[str, Here] = {}
        self.system: SimulatedSystem | None = None
        self.is_frozen = False
        self.is_away = False  # boot has died, and its successor is not up yet
        self.is_full = False  # its disk
        self.crashing: set[str] = set()  # releases whose programs fail at once on this machine
        self.after_start: Callable[[], None] | None = None  # runs once, between a start and its response

    # --- starts and crashes

    def power_on(self) -> None:
        """Does nothing if the node is running."""
        if not self.is_on:
            self.starts, self.is_on, self.is_frozen = self.starts + 1, True, False
            self.start_system()

    def start_system(self) -> None:
        if self.system is None and self.is_on:
            self.system = self.world.system_type(self)

    def kill_system(self, away_s: float | None = None) -> None:
        """kill -9 of the system process. Boot starts the next one."""
        if self.system is not None:
            self.system.kill()
            self.system = None
            wait_s = self.random.uniform(0.3, 3.0) if away_s is None else away_s
            self.world.later(wait_s, lambda starts=self.starts: starts == self.starts and self.start_system())

    def power_off(self) -> None:
        self.is_on = False
        if self.system is not None:
            self.system.kill()
            self.system = None
        for process in self.remembered.values():
            self._over(process, Exit(signal="KILL"), tell=False)
        self.remembered = {}

    def kill_boot(self, away_s: float = 0.0) -> None:
        """Kill boot. Linux kills leased runs; the next boot adopts the others and has all exits on record."""
        self.is_frozen, self.is_away, self.boots = False, True, self.boots + 1
        for process in self.remembered.values():
            if process.until:
                self._over(process, Exit(known=False), tell=False)
        if self.system is not None:
            self.system.mail(e.BootLost())
        self.world.later(away_s, lambda boots=self.boots: boots == self.boots and self._boot_answers())

    def _boot_answers(self) -> None:
        self.is_away = False
        if self.system is not None:
            self.system.connect()

    def freeze_boot(self, for_s: float) -> None:
        """SIGSTOP, and SIGCONT later."""
        self.is_frozen = True

        def wake() -> None:
            self.is_frozen = False
            for process in self.remembered.values():
                self._check_lease(process)

        self.world.later(for_s, wake)

    # --- boot

    def seen(self) -> e.BootSeen:
        alive = {run: 100 for run, process in self.remembered.items() if process.ended_at is None}
        return e.BootSeen(self.starts, alive, tuple(self.remembered.keys() - alive.keys()))

    def ends(self) -> Iterator[e.RunEnded]:
        for process in self.remembered.values():
            if process.ended_at is not None:
                yield self._end_event(process)

    def spawn(self, run_id: str, run: Run | None, permit: StartPermit | None, *, is_blind: bool) -> None:
        known = self.remembered.get(run_id)
        if known is None:
            token, until = permit or (0, 0.0)
            nominal_at, after = (run.nominal_at, run.after) if run is not None else (None, ())
            known = Process(self.name, run_id, self.world.now, nominal_at, token, until, after, is_blind)
            self.remembered[run_id] = known
            self.world.processes.append(known)
            known.release = run.version if run is not None else ""
            behaviour = CRASH if known.release in self.crashing else self.world.behaviours[unit_of(run_id)]
            code = 1 if self.random.random() < behaviour.fails else 0
            lasts_s = behaviour.lasts_s(self.random)
            if lasts_s < 1e6:
                self.world.later(lasts_s, lambda: self._over(known, Exit(code=code)))
            self._watch_lease(known)
            if (happen := self.after_start) is not None:
                self.after_start = None
                happen()
        self._tell(e.RunStarted(run_id, 100, known.started_at + self.ahead_s))

    def end(self, run_id: str, signal: str | None) -> None:
        process = self.remembered.get(run_id)
        if process is not None:
            takes_s = 0.001 if signal == "KILL" else self.world.behaviours[unit_of(run_id)].stops_in_s
            self.world.later(takes_s, lambda: self._over(process, Exit(signal=signal or "TERM")))

    def renew(self, until: Mapping[str, float]) -> None:
        for run_id, at in until.items():
            process = self.remembered.get(run_id)
            if process is not None and process.until and not self.is_frozen:
                process.until = at or self.world.now
                self._watch_lease(process)

    def _watch_lease(self, process: Process) -> None:
        if process.until:
            self.world.later(process.until - self.world.now, lambda: self._check_lease(process))

    def _check_lease(self, process: Process) -> None:
        late_s = self.world.now - process.until
        if process.ended_at is not None or not process.until or late_s < -1e-6:
            return
        if not self.is_frozen:
            self._over(process, Exit(signal="KILL"), lease_is_over=True)
        elif late_s < FROZEN_S - 1e-6:
            self.world.later(FROZEN_S - late_s, lambda: self._check_lease(process))
        else:
            self.kill_boot()

    def _over(self, process: Process, end: Exit, *, tell: bool = True, lease_is_over: bool = False) -> None:
        if process.ended_at is None:
            process.ended_at, process.exit, process.lease_is_over = self.world.now, end, lease_is_over
            if tell and self.remembered.get(process.run) is process:
                self._tell(self._end_event(process))

    def _end_event(self, process: Process) -> e.RunEnded:
        assert process.exit is not None and process.ended_at is not None
        ran_s = process.ended_at - process.started_at
        return e.RunEnded(process.run, process.exit, ran_s, lease_is_over=process.lease_is_over)

    def _tell(self, *events: e.Event) -> None:
        if self.system is not None and not self.is_away:
            self.system.mail(*events)


class SimulatedSystem:
    """One system process: the `LoopIO` of its loop, and the `Host` of its leases."""

    def __init__(self, node: SimulatedNode) -> None:
        self.node, self.world = node, node.world
        self.state: State = with_derived(codec.decode_state(sorted(node.disk.items())))
        self._events: list[e.Event] = []
        self._arrived = asyncio.Event()
        self.begun: set[str] = set()
        self.stuck = asyncio.Event()
        self._was_blind = False
        self.history = self.world.history
        self._tasks: set[asyncio.Future[Any]] = set()
        self._start()

    def _start(self) -> None:
        """Start the loop and the cluster components. The test assigns the units, in place of a leader."""
        node = self.node
        me = UnitHolder(node.name, f"{node.name}:{node.starts}")
        self.leases = UnitLeases(me, Store(node.link), self)
        self.leases.on_moved = self._apply_share
        self._leased = LeasedStarts(self.leases.permit, self._has_begun)
        self.connect()
        self._begin(run(self, self.state))
        self._begin(self.leases.follow())
        self._awaited = self._join()
        self._share: dict[str, Here] | None = None
        self._apply_share()

    def _join(self) -> AwaitedUnits:
        """As `system/cluster/membership.py`. This object is the controller."""
        node, store = self.node, Store(self.node.link)
        alive = Alive("1", 0, self.world.now, place=f"{node.starts}:{node.name}")
        members = Members(NO_HOME, node.name, store, lambda: alive)
        awaited = AwaitedUnits(ThisNode("", node.name, store, members, self, None), alive.started_at)  # type: ignore[arg-type]
        members.on_change = lambda _: awaited.members_changed()
        for work in (members.stay_alive(), members.follow(NODES), members.follow(ALIVE), awaited.follow()):
            self._begin(work)
        return awaited

    def connect(self) -> None:
        """As in `system/boot/connection.py`, recorded exits arrive shortly after boot's list of runs."""

        async def hear_ends() -> None:
            await asyncio.sleep(self.node.random.uniform(0.0, 0.02))
            self.mail(*self.node.ends())

        self.begun.clear()
        self.mail(self.node.seen())
        self._begin(hear_ends())

    def kill(self) -> None:
        for task in list(self._tasks):
            task.cancel()
        self._events = []

    def _begin(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Future[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self.world.errors.append(error)

    def mail(self, *events: e.Event) -> None:
        self._events += events
        self._arrived.set()

    def apply(self) -> None:
        """The leader may have changed the node's assignment."""
        self._apply_share()

    def _apply_share(self) -> None:
        """As in `system/cluster/apps/assignment.py`, moving tasks stay until they are released."""
        share = self.node.share
        kept = self.leases.keep_for_now(APP, [name for name in self.world.units if name not in share])
        desired = share | dict.fromkeys(kept)
        if desired != self._share:
            self._share = desired
            units = assignment_of(Assignments({"": desired}), "", self.world.units)
            self.mail(e.ConfigApplied(PlatformSpec("sim", units, digest=str(sorted(desired)))))

    # --- the host of the leases

    ends_runs, refuses = True, ""

    async def alive(self) -> frozenset[str]:
        live_runs = frozenset(self.node.seen().alive)
        await asyncio.sleep(0.001)
        return live_runs

    def report(self, *events: e.Event) -> None:
        self.mail(*events)

    async def renew(self, until: Mapping[str, float]) -> None:
        await asyncio.sleep(0.001)
        self.node.renew(until)

    def now(self) -> Now:
        return Now(self.world.now + self.node.ahead_s, self.world.wall + self.node.wall_ahead_s)

    # --- the loop

    async def wait(self, until: float | None) -> list[e.Event]:
        self._die()
        if not self._events:
            self._arrived.clear()
            wait_s = None if until is None else max(1e-6, until - self.now().steady)  # else time would stand still
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._arrived.wait()
        events, self._events = self._events, []
        self._die()
        return events

    def _die(self) -> None:
        """Crash at random between any two steps."""
        if self.world.deaths and self.node.random.random() < self.world.deaths:
            self.world.later(0.0, self.node.kill_system)

    async def commit(self, turn: Turn) -> None:
        await asyncio.sleep(0.002)
        while self.node.is_full:
            self.stuck.set()
            await asyncio.sleep(1.0)
        self.stuck.clear()
        for key in sorted(turn.writes):
            value = codec.encode_entry(turn.state, key)
            if value is None:
                self.node.disk.pop(key, None)
            else:
                self.node.disk[key] = value
        self.world.notes += [(self.node.name, note) for note in turn.events]
        runs = (item.run for item in turn.state.instances.values())
        self.world.planned.update({item.id: item.nominal_at for item in runs if item is not None})

    def publish(self, turn: Turn) -> None:
        self.state = turn.state
        self._was_blind |= turn.state.elsewhere.source == "away"
        self.leases.on_commit(turn.state, turn.writes)
        self._awaited.on_commit(turn.state, turn.writes)
        self._apply_share()

    def perform(self, turn: Turn) -> None:
        for effect in turn.effects:
            if effect.id in self.begun:
                continue
            self.begun.add(effect.id)
            if isinstance(effect, a.Spawn):
                self._begin(self._spawn(self.state, effect))
            elif isinstance(effect, a.End):
                self.node.end(effect.run, effect.signal)
            elif isinstance(effect, a.ForgetRun):
                self.node.remembered.pop(effect.run, None)

    async def _spawn(self, state: State, effect: a.Spawn) -> None:
        """As `system/runs/effects.py`."""
        unit = state.unit(effect.instance)
        if unit is None:
            self.mail(e.RunEnded(effect.run, Exit(cause="spawn", detail="the unit is no longer in the configuration")))
            return
        try:
            if unit.leased:
                await self._leased.start(effect.run, partial(self._ask_boot, state, effect))
            else:
                await self._ask_boot(state, effect, None)
        except Unavailable:
            self.begun.discard(effect.id)

    def _check_boot(self, boots: int) -> None:
        if self.node.is_away or self.node.boots != boots:
            raise Unavailable("the connection to boot is lost")

    async def _has_begun(self, run: str) -> bool:
        await asyncio.sleep(0.001)
        self._check_boot(self.node.boots)
        return run in self.node.remembered

    async def _ask_boot(self, state: State, effect: a.Spawn, permit: StartPermit | None) -> None:
        boots, run = self.node.boots, state.instances[effect.instance].run
        await asyncio.sleep(self.node.random.uniform(0.0, 0.01))
        while self.node.is_frozen and self.node.boots == boots:
            await asyncio.sleep(0.05)
        self._check_boot(boots)
        if permit is not None and 0 < permit.until <= self.world.now:
            self._leased.put_back(effect.run)
            self.mail(e.StartWithheld(effect.run, "the lease expired before the run could start"))
            return
        self.node.spawn(effect.run, run, permit, is_blind=self._was_blind)
        self._check_boot(boots)


@dataclass
class World:
    """The whole simulation. `units` are the app's units across all nodes."""

    seed: int
    units: dict[str, UnitSpec]
    behaviours: dict[str, Behaviour]
    loop: SimulatedTime
    names: tuple[str, ...] = ("n1", "n2", "n3")
    processes: list[Process] = field(default_factory=list)
    notes: list[tuple[str, e.HistoryEvent]] = field(default_factory=list)
    planned: dict[str, float | None] = field(default_factory=dict)  # by run: its planned time
    errors: list[BaseException] = field(default_factory=list)  # that would have ended a system process
    deaths: float = 0.0  # crash probability of a system process per step
    clocks_differ_s: float = 0.0  # at most
    system_type: Callable[[SimulatedNode], SimulatedSystem] = SimulatedSystem

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)
        self.store = Memory(store_id="s")
        self.history = ("s", 1)
        self.nodes = {name: SimulatedNode(self, name) for name in self.names}

    @property
    def now(self) -> float:
        return self.loop.time()

    @property
    def wall(self) -> float:
        return WALL_S + self.now

    def later(self, wait_s: float, do: Callable[[], Any]) -> None:
        self.loop.call_later(max(0.0, wait_s), do)

    async def admit(self) -> None:
        """All nodes become members."""
        for name in self.names:
            await Store(self.store).put(node_key(name), encode(Member(name, "0A", 0.0)))

    def move(self, unit: str, node: str) -> None:
        """The leader gives a unit to another node."""
        for simulated_node in self.nodes.values():
            simulated_node.share = {name: here for name, here in simulated_node.share.items() if name != unit}
        self.nodes[node].share = {**self.nodes[node].share, unit: None}
        for simulated_node in self.nodes.values():
            if simulated_node.system is not None and not simulated_node.link.is_down:
                simulated_node.system.apply()

    def reconnect(self, name: str) -> None:
        """Restore a node's link, so that it receives its current assignment."""
        node = self.nodes[name]
        node.link.is_down = False
        if node.system is not None:
            node.system.apply()


# --- invariants


def violations(world: World) -> Iterator[str]:
    """The safety violations."""
    yield from map(repr, world.errors)
    by_unit: dict[str, list[Process]] = defaultdict(list)
    for process in world.processes:
        by_unit[unit_of(process.run)].append(process)
    for name, processes in by_unit.items():
        unit = world.units[name]
        if unit.exclusive:
            yield from _overlaps(processes)
            yield from _tokens(processes)
        if unit.kind == "task":
            yield from _repeated(unit, processes)
        yield from _too_early(unit, processes, by_unit)


def _too_early(unit: UnitSpec, processes: list[Process], by_unit: Mapping[str, list[Process]]) -> Iterator[str]:
    """`depends_on` and `after` wait for a successful run, and `after` fires once per run."""
    well = {
        process.run: process.ended_at for some in by_unit.values() for process in some if process.exit == Exit(code=0)
    }
    needed = [name for name, condition in unit.depends_on.items() if condition == "succeeded"]
    answered = Counter(run.partition("@")[0] for process in processes for run in process.after)
    yield from (f"{unit.full_name} ran {many} times after {run}" for run, many in answered.items() if many > 1)
    for process in processes:
        before = {run for run, at in well.items() if at is not None and at <= process.started_at}
        if early := [run for run in process.after if run.partition("@")[0] not in before]:
            yield f"{process.run} began after {early}, which had not succeeded"
        if not process.is_blind and (missing := set(needed) - set(map(unit_of, before))):
            yield f"{process.run} began on {process.node} before {missing} had succeeded"


def _overlaps(processes: list[Process]) -> Iterator[str]:
    for first, second in pairwise(sorted(processes, key=lambda one: one.started_at)):
        if first.ended_at is None or second.started_at < first.ended_at:
            text = f"{second.run} began on {second.node} at {second.started_at:.3f}"
            yield f"{text}, when {first.run} lived on {first.node} until {first.ended_at}"


def _tokens(processes: list[Process]) -> Iterator[str]:
    for first, second in pairwise(sorted(processes, key=lambda one: one.started_at)):
        if second.token < first.token or (second.node != first.node and second.token == first.token):
            yield f"{second.run} on {second.node} has the token {second.token} after {first.token}"


def _repeated(unit: UnitSpec, processes: Iterable[Process]) -> Iterator[str]:
    """A run id is used once; a scheduled time is run once, unless its task may be repeated and its node has failed."""
    for run_id, many in Counter(process.run for process in processes).items():
        if many > 1:
            yield f"{run_id} was started {many} times"
    for at, many in Counter(process.nominal_at for process in processes if process.nominal_at is not None).items():
        if many > 1 and not unit.rerun_safe:
            yield f"{unit.full_name} ran {many} times for {at - WALL_S:.1f}"
