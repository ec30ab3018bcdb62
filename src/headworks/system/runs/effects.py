"""Executes the effects that the loop has committed, through requests to boot.

`perform` returns immediately. Each effect has an ID and is started once per boot connection. Boot deduplicates by run
ID, so repeating an effect after a crash is safe. An effect that fails because boot is unavailable counts as not
started, and the loop derives it from the state again after reconnecting.

Next: `spawn_request.py` and `hooks/` (setting up a run), `system/boot/connection.py`, and `rule_stages.py` for rules.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from itertools import batched
from typing import Any

from msgspec.structs import asdict

from headworks.core.turn import Turn
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.host.boot_client import BootClient
from headworks.host.cgroups.delegation import is_setting_up_subtree
from headworks.host.clock import Clock
from headworks.host.process_log import log
from headworks.host.stage_workers import RULES_VARIABLE
from headworks.model.actions import Effect, End, ForgetRun, Signal, Spawn
from headworks.model.cluster.leases import StartPermit
from headworks.model.events import Event, RunEnded, RunStarted, ShutdownBegan, SignalSent, StartWithheld
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, State
from headworks.names import instance_of
from headworks.system.boot import messages
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.runs import spawn_request
from headworks.system.runs.hooks.interface import PendingRun
from headworks.system.runs.hooks.order import run_hooks
from headworks.system.runs.hooks.standard import request_variables
from headworks.system.runs.listeners import Listeners
from headworks.system.runs.log_subscriptions import LogSubscriptions
from headworks.system.runs.preparation import Preparation
from headworks.system.runs.rule_stages import RuleStages
from headworks.system.runs.start_permits import LeasedStarts

Begun = dict[str, set[str]]  # effect IDs by run
Ready = PendingRun | RunEnded  # a prepared run, or the reason why a run cannot start
Prepared = dict[str, Future[Ready]]  # by run
BATCH_MAX = 50  # starts per request


class EffectRunner:
    """Executes the loop's effects."""

    def __init__(
        self,
        installation: spawn_request.Installation,
        boot_connection: BootConnection,
        log_subscriptions: LogSubscriptions,
        clock: Clock,
        controller: Controller,
        *,
        rule_stages: RuleStages,
        check_broker_port: Callable[[], None],
    ) -> None:
        self._installation, self._boot_connection, self._clock, self._emit = (
            installation,
            boot_connection,
            clock,
            controller.report,
        )
        self._failpoint = controller.die
        self._rule_stages = rule_stages
        self._begun: Begun = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._prepared: dict[str, asyncio.Future[Prepared]] = {}
        self._preparation = Preparation(self._prepare, _timed_out, is_setting_up_subtree)
        self._log_subscriptions = log_subscriptions
        self._listeners = Listeners(installation.home)
        self._spec: PlatformSpec | None = None  # for which unwanted sockets were closed
        controller.on_commit.append(self._on_commit)
        self.permit: Callable[[str], Awaitable[StartPermit]]  # set by `start_permits.py`
        self._leased = LeasedStarts(self._may_start, boot_connection.has_begun)
        self._permits: dict[str, StartPermit] = {}
        self._hooks = run_hooks(
            installation.home,
            connection=boot_connection,
            logs=log_subscriptions,
            listeners=self._listeners,
            permits=self._permits,
            clock=clock,
            check_broker_port=check_broker_port,
        )
        boot_connection.stops.command_of = self._stop_command
        boot_connection.on_seen += [self._renew, self._listeners.boot_seen]

    async def _renew(self, boot: BootClient, alive: set[str]) -> None:
        """After reconnecting, let the next `perform` restart the effects that were left unfinished."""
        self._begun, self._prepared, self._spec = {}, {}, None
        self._log_subscriptions.output.living(alive)

    def _on_commit(self, state: State, _: set[str]) -> None:
        if state.spec is not self._spec:
            self._spec = state.spec
            if state.spec is not None and self._listeners.unwanted(state.spec.units):
                self._begin(self._close_unwanted(), [])

    async def _close_unwanted(self) -> None:
        if self._spec is not None:
            await self._listeners.close_unwanted(self._boot_connection.boot, self._spec.units)

    def prepare(self, turn: Turn) -> None:
        """Prepare a turn's starts while it is being committed.

        This only creates a few empty files; the runs start after the commit.
        """
        spawns = (effect for effect in turn.effects if isinstance(effect, Spawn))
        fresh = [effect.run for effect in spawns if effect.id not in self._begun.get(effect.run, ())]
        self._prepare_runs(turn.state, fresh)

    def _prepare_runs(self, state: State, runs: list[str]) -> None:
        """Prepare runs in order, so that the first can start while the others are still being prepared."""
        fresh = [run for run in runs if run not in self._prepared]
        for batch in _batches(fresh):
            future = asyncio.ensure_future(self._preparation.prepare(state, batch))
            self._prepared.update(dict.fromkeys(batch, future))

    def perform(self, state: State, effects: Iterable[Effect]) -> None:
        """Start each effect that has not been started yet."""
        fresh = [effect for effect in effects if self._is_new(effect)]
        spawns = [effect for effect in fresh if isinstance(effect, Spawn)]
        releases = [effect.run for effect in fresh if isinstance(effect, ForgetRun)]
        leased = [effect for effect in spawns if (unit := state.unit(effect.instance)) is not None and unit.leased]
        if others := [effect for effect in spawns if effect not in leased] if leased else spawns:
            self._begin(self._spawn(state, others), others)
        for spawn in leased:
            self._begin(self._spawn_leased(state, spawn), [spawn])
        for effect in fresh:
            if isinstance(effect, End):
                self._begin(self._stop_run(effect), [effect])
            elif isinstance(effect, Signal):
                self._begin(self._signal(effect), [effect])
        if releases:
            self._begin(self._release(releases), [])

    async def finish(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for the effects in progress."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=timeout_s)

    def _is_new(self, effect: Effect) -> bool:
        ids = self._begun.setdefault(effect.run, set())
        if effect.id in ids:
            return False
        ids.add(effect.id)
        return True

    def _begin(self, work: Any, effects: Iterable[Effect]) -> None:
        start_task(self._run_effect(work, tuple(effects), self._begun), self._tasks)

    async def _run_effect(self, work: Any, effects: tuple[Effect, ...], begun: Begun) -> None:
        """Await `work`. If boot is unavailable, mark its effects as not started."""
        try:
            await work
        except Unavailable:
            for effect in effects:
                begun.get(effect.run, set()).discard(effect.id)

    # --- effect handlers

    async def _spawn(self, state: State, effects: list[Spawn]) -> None:
        """Send all starts of a turn to boot, in batches."""
        runs = [effect.run for effect in effects]
        self._prepare_runs(state, runs)
        for batch in _batches(runs):
            await self._spawn_batch(self._boot_connection.boot, state, batch)

    async def _may_start(self, run: str) -> StartPermit:
        return await self.permit(run)

    async def _spawn_leased(self, state: State, effect: Spawn) -> None:
        """Start a run that needs a lease because another node could start it too."""

        async def begin(permit: StartPermit) -> None:
            self._permits[effect.run] = permit
            await self._spawn(state, [effect])

        await self._leased.start(effect.run, begin)

    async def _spawn_batch(self, boot: BootClient, state: State, runs: list[str]) -> None:
        self._prepare_runs(state, runs)  # a new connection has discarded the prepared starts
        batches = {run: self._prepared.pop(run) for run in runs}  # before any await: a reconnect would discard them
        futures = {run: (await batch)[run] for run, batch in batches.items()}
        finished = {
            run: result.result() for run, result in futures.items() if result.done()
        }  # others may finish any time
        for run, future in futures.items():
            if run not in finished:
                self._begin(self._start_late(boot, future), [Spawn(run, instance_of(run))])
        await self._start(boot, list(finished.values()))

    async def _start_late(self, boot: BootClient, future: Future[Ready]) -> None:
        """Start a run whose preparation was slow, after the others have started."""
        await self._start(boot, [await asyncio.wrap_future(future)])

    async def _start(self, boot: BootClient, prepared: list[Ready]) -> None:
        self._emit(*(run for run in prepared if isinstance(run, RunEnded)))
        runs = [run for run in prepared if isinstance(run, PendingRun) and await self._acquire(run)]
        if rules := [run for run in runs if RULES_VARIABLE in run.request.env]:
            await self._rule_stages.start(rules)
            runs = [run for run in runs if RULES_VARIABLE not in run.request.env]
        specs = [asdict(run.request) for run in runs]
        for run, spec in zip(runs, specs, strict=True):
            self._boot_connection.journal.record_request("spawn", run.id, argv=run.request.argv, cwd=run.request.cwd)
            self._boot_connection.plans.record_spawn(spec)
            self._boot_connection.stops.record_spawn(run.id, run.unit, _rank(run.state, run.unit))
        results = await self._send_spawns(boot, specs)
        self._failpoint("after_spawn")
        for run, result in zip(runs, results, strict=True):
            self._emit(*self._outcome(run.id, result))

    async def _acquire(self, run: PendingRun) -> bool:
        """Run the hooks' `acquire` phase. On failure, report a failed start and return False."""
        try:
            for hook in self._hooks:
                await hook.acquire(run)
        except Unavailable:
            raise
        except (Error, OSError) as error:
            self._emit(_failed_start(run.id, error))
            return False
        return True

    async def _send_spawns(self, boot: BootClient, specs: list[dict[str, Any]]) -> list[dict[str, Any] | Error]:
        """Send all starts in one request, or individually if boot rejects that request."""
        try:
            return await boot.spawn_many(specs)
        except Unavailable:
            raise
        except Error as error:
            if len(specs) == 1:
                return [error]
            return [(await self._send_spawns(boot, [spec]))[0] for spec in specs]

    def _prepare(self, state: State, run: str) -> Ready:
        """Run the hooks' `prepare` phase, or return why the run cannot start. Blocks."""
        name = instance_of(run)
        instance = state.instances.get(name)
        record = instance.run if instance is not None else None
        try:
            spec = (
                state.spec_of(instance) if instance is not None else None
            )  # as of the decision, ignoring configurations applied since
            platform = state.platform_of(instance) if instance is not None else None
            if spec is None or platform is None:
                raise NotFound(f"cannot start {run}: the unit is no longer in the configuration")
            launch = spawn_request.expand(self._installation, platform, spec, run, record)
            request = spawn_request.initial_request(self._installation, spec, launch, _rank(state, spec))
            pending = PendingRun(run, self._installation, state, platform, spec, record, launch, request)
            for hook in self._hooks:
                hook.prepare(pending)
        except (Error, OSError, ValueError, LookupError) as error:  # an error in one unit does not stop the others
            return _failed_start(run, error)
        return pending

    def _stop_command(self, state: State, run: str) -> tuple[list[str], dict[str, str]]:
        """Return the current stop command of a live run, and its environment. Blocks."""
        instance = state.instances[instance_of(run)]
        spec, platform, record = state.spec_of(instance), state.platform_of(instance), instance.run
        if spec is None or platform is None or record is None:
            raise NotFound(f"cannot find the run {run}")
        launch = spawn_request.expand(self._installation, platform, spec, run, record)
        return list(launch.stop_command), launch.env | request_variables(state, spec, record)

    def _outcome(self, run: str, result: dict[str, Any] | Error) -> list[Event]:
        """Return the events for a failed or duplicate start. Boot itself sends the event for a new one."""
        if isinstance(result, Error) and result.code == "lease_is_over":
            self._leased.put_back(run)
            return [StartWithheld(run, "the lease expired before the run could start")]
        if isinstance(result, Error):
            shutdown_events = [ShutdownBegan()] if result.code == "closing" else []
            return [*shutdown_events, messages.could_not_start(run, result.to_dict())]
        if not result.get("already"):
            return []
        started_at = float(self._clock.corrected(result)["started_at"])
        events: list[Event] = [RunStarted(run, int(result["pid"]), self._clock.steady_of(started_at))]
        return [*events, messages.ended(run, result["ended"])] if result.get("ended") else events

    async def _stop_run(self, effect: End) -> None:
        options = {"signal": effect.signal, "grace_s": effect.grace_s}
        options = {name: value for name, value in options.items() if value is not None}
        if effect.run in self._rule_stages:
            self._rule_stages.stop(effect)
            return
        self._boot_connection.journal.record_request("stop", effect.run, **options)
        try:
            await self._boot_connection.boot.call("stop", run=effect.run, **options)
            self._failpoint("after_stop")
        except NotFound:
            self._emit(RunEnded(effect.run, Exit(known=False)))
        except Refused:  # boot does not support this signal; fall back to the unit's stop signal
            options.pop("signal", None)
            await self._boot_connection.boot.call("stop", run=effect.run, **options)

    async def _signal(self, effect: Signal) -> None:
        self._boot_connection.journal.record_request("signal", effect.run, signal=effect.signal)
        try:
            await self._boot_connection.boot.call("signal", run=effect.run, signal=effect.signal, tree=False)
        except Unavailable:
            raise
        except Error as error:
            self._emit(SignalSent(effect.request, effect.instance, str(error)))
        else:
            self._emit(SignalSent(effect.request, effect.instance))

    async def _release(self, runs: list[str]) -> None:
        for hook in reversed(self._hooks):
            try:
                await hook.cleanup(runs)
            except Unavailable:
                raise
            except (Error, OSError) as error:
                log(f"cannot clean up after {', '.join(runs)}: {error}")
        await self._boot_connection.journal.flush()
        await self._close_unwanted()
        await self._boot_connection.boot.call("forget", runs=runs)
        for run in runs:
            self._begun.pop(run, None)


def _timed_out(run: str) -> RunEnded:
    message = f"cannot start {run}: timed out reading its directory, its program or a `${{file:…}}` reference"
    hint = "check for an unavailable network mount or a FIFO without a writer"
    return messages.could_not_start(run, {"message": message, "hint": hint, "code": "out_of_resources"})


def _batches(runs: list[str]) -> list[list[str]]:
    return [list(batch) for batch in batched(runs, BATCH_MAX)]


def _rank(state: State, unit: UnitSpec) -> int:
    return state.index.ranks.get(unit.full_name, 0)


def _failed_start(run: str, error: Exception) -> RunEnded:
    if not isinstance(error, Error):
        return messages.could_not_start(run, {"message": f"cannot start {run}: {error!r}"})
    retryable = {"code": "out_of_resources"} if isinstance(error, Unavailable) else {}
    return messages.could_not_start(run, {**error.to_dict(), **retryable})
