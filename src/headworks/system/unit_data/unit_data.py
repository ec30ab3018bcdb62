"""The server side of the unit API on `$HEADWORKS_SOCKET`: reports, values, shared data and pushes.

A unit authenticates with `$HEADWORKS_TOKEN`, which belongs to one run; a PID is never trusted. The API has two forms:
plain HTTP below `/v1/self` for shell scripts, and a WebSocket (`api/data/channel.py`) for high message rates.
`headworks.unit` is a client for both, and this module holds the state that they share.

When a unit reports its readiness, status or health, the loop receives the same events as from boot or a probe.

Guide: docs/programs/unit-api.md.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.config.secrets import with_secrets
from headworks.errors import Denied, Refused
from headworks.foundation import installer
from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.host.process_log import log
from headworks.model.alarms.rules import RuleProgress
from headworks.model.events import ProbeCompleted, RunReady, RunStatus
from headworks.model.keys import names_in, request_in, request_key
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.reports import TargetCounts
from headworks.model.stage.specs import TargetState
from headworks.model.state import Run, State
from headworks.names import app_of, instance_of, unit_of
from headworks.signals.last_seen import LastSeen
from headworks.signals.named_values import DeviceValues
from headworks.signals.table import DeviceTable
from headworks.store import Store
from headworks.system.alarms.rule_progress import SharedProgress
from headworks.system.boot.messages import is_accepted
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.runs.port_conflicts import port_conflict
from headworks.system.runs.usage_meter import EVERY_S, Meter
from headworks.system.stage.incidents import StageIncidents
from headworks.system.unit_data.pushes import Pushes
from headworks.system.unit_data.shared_data import Writer
from headworks.system.unit_data.shared_data_files import SharedTables
from headworks.system.unit_data.stage_writes import StageWrites
from headworks.system.unit_data.unit_reports import Reporter
from headworks.values import Watch
from headworks.values.embedded import Embedded, open_values
lazy from headworks.values.redis import RedisMirror

STATUS_EVERY_S = 1.0  # minimum interval between status commits; the latest wins


class CallingRun(NamedTuple):
    """The authenticated run behind a request."""

    run: str
    instance: str
    app: str


class Tokens:
    """Maps tokens to runs. Only the tokens of active runs are valid."""

    def __init__(self, token: Callable[[str], str]) -> None:
        self._token = token
        self._runs: dict[str, str] = {}  # token: run
        self._tokens: dict[str, tuple[str, str]] = {}  # instance: run, token

    def update(self, state: State, names: Iterable[str]) -> None:
        """Refresh the tokens of instances whose run may have changed."""
        for name in names:
            instance = state.instances.get(name)
            run = instance.run.id if instance is not None and instance.run is not None else ""
            old_run, old_token = self._tokens.get(name, ("", ""))
            if run == old_run:
                continue
            self._runs.pop(old_token, None)
            self._tokens.pop(name, None)
            if run:
                token = self._token(run)
                self._runs[token], self._tokens[name] = run, (run, token)

    def run_for_token(self, token: str) -> CallingRun:
        """Return the run that owns a token, or raise Denied."""
        run = self._runs.get(token)
        if run is None:
            raise Denied(
                "cannot authenticate: the token does not belong to an active run",
                hint='send the header "Authorization: Bearer $HEADWORKS_TOKEN"',
                code="no_such_run",
            )
        instance = instance_of(run)
        return CallingRun(run, instance, app_of(instance))


class UnitData:
    """The state and operations behind the unit API."""

    def __init__(
        self, home: Path, token: Callable[[str], str], controller: Controller, clock: Clock, store: Store
    ) -> None:
        self.controller, self.clock = controller, clock
        self.tokens = Tokens(token)
        self.reporter = Reporter(home)
        self.incidents = StageIncidents(home, controller.conditions)
        self.pushes = Pushes(store)
        self.writes = StageWrites()
        self.tables = SharedTables(home / Layout.SHARED_DATA)
        self.values: Embedded
        self.device_values: DeviceValues
        self.devices = DeviceTable(home / Layout.STORE_FOLDER, self._stage_problem)
        self.devices.on_change = controller.conditions.notify
        self.last_seen = LastSeen()
        self.on_forget: Callable[[str, str], None] = lambda key, topic: None
        self.redis: RedisMirror | None = None  # mirrors values to Redis
        self._redis_problem = ""
        self._config_changed = asyncio.Event()
        self.dropped = 0  # readings that units dropped from full buffers
        self.over = False  # set at exit, to end long polls
        self.watches: set[Watch] = set()  # users' watches on values
        self._home, self._directory = home, home / Layout.STORE_FOLDER
        self._statuses: dict[str, str] = {}  # run: latest status, pending commit
        self._targets: dict[str, tuple[str, list[TargetState]]] = {}  # stage instance: run and its last report
        self._rule_progress = SharedProgress()
        self.on_stage_report: Callable[[list[TargetState], list[TargetState]], None] = lambda before, after: None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, state: State, meter: Meter) -> None:
        """Load the stored data and subscribe to the loop's commits."""
        self.values = await open_values(self._directory)
        self.values.is_stage = self._is_stage
        self.device_values = DeviceValues(self.devices, self.values)
        await self.devices.load()
        await self.incidents.load()
        await self.pushes.load()
        self.pushes.tidy(state)
        self.on_commit(state, set(map(request_key, state.requests)))
        self._update(state, state.instances)
        self.controller.on_commit.append(self.on_commit)
        start_task(self._mirror_values(), self._tasks)
        for work in (self.reporter.run(), self._measure(meter), self.devices.keep_saved()):
            start_task(work, self._tasks)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Update tokens, pushes and reports after a commit."""
        self._update(state, names_in(keys, "processes"))
        self.devices.configure(state.spec)
        self._config_changed.set()
        requests = map(state.requests.get, map(request_in, keys))
        self.pushes.push_reloads(
            state, [request for request in requests if request is not None and request.status == "open"]
        )

    def _is_stage(self, writer: str) -> bool:
        unit = self.controller.state.unit(writer)
        return unit is not None and unit.stage is not None

    def _stage_problem(self, stage: str) -> str | None:
        """See `DeviceTable`."""
        state = self.controller.state
        unit = state.unit(stage)
        for name in unit.instance_names() if unit is not None else ():
            run, targets = self._targets.get(name, ("", []))
            instance = state.instances.get(name)
            if instance is not None and instance.run is not None and instance.run.id == run:
                return next((target.problem for target in targets), "")
        return None

    async def forget_device(self, key: str, topic: str = "") -> int:
        """Remove the live values of a key until its next reading. Returns the number of stages that had the key."""
        removed = self.devices.forget(key, topic)
        self.last_seen.forget(key)
        self.on_forget(key, topic)
        for stage, names in removed.items():
            values = await self.values.get(names)
            await self.values.forget([value.name for value in values if unit_of(value.by) == stage])
        await self.devices.save()
        return len(removed)

    async def _mirror_values(self) -> None:
        """Keep the Redis mirror in line with the configured `values` engine."""
        active = "embedded"
        while True:
            spec = self.controller.state.spec
            configured = "embedded" if spec is None else spec.engines.get("values", "embedded")
            if configured != active:
                if self.redis is not None:
                    await self.redis.close()
                self.redis, problem = None, ""
                if configured != "embedded":
                    problem = await asyncio.to_thread(_engine_problem, str(self._home), self.controller.state)
                self._redis_problem, active = problem, "" if problem else configured
                if active not in ("", "embedded"):
                    self.redis = self._mirror(configured)
            await self._config_changed.wait()
            self._config_changed.clear()

    def _mirror(self, address: str) -> RedisMirror | None:
        """Create the Redis mirror, or log the reason and return None."""
        try:
            self._redis_problem = ""
            return RedisMirror(self.values, with_secrets(str(self._home), address))
        except ImportError:
            self._redis_problem = f"the package redis is not installed: {installer.install_command('redis')}"
        except (Refused, ValueError) as error:
            self._redis_problem = str(error)
        log(f"cannot share values: {self._redis_problem}")
        return None

    @property
    def shares_values(self) -> bool:
        """Whether the configuration specifies a Redis server."""
        return self.redis is not None or bool(self._redis_problem)

    def values_error(self) -> str:
        """Describe why values cannot be mirrored and how many are queued. Empty if there is no problem."""
        if self.redis is None or not self.redis.trouble:
            return self._redis_problem
        lost = f", and {self.redis.lost} were dropped" if self.redis.lost else ""
        return f"{self.redis.trouble}; {self.redis.waiting} readings are queued{lost}"

    def dropped_values(self) -> dict[str, int]:
        """Return the counts of dropped readings, by the queue that dropped them."""
        return {"unit": self.dropped} | ({} if self.redis is None else {"redis": self.redis.lost})

    def _update(self, state: State, names: Iterable[str]) -> None:
        names = list(names)
        self.tokens.update(state, names)
        self.pushes.update(state, names)
        self.reporter.update(state, names, self.clock.now())

    async def _measure(self, meter: Meter) -> None:
        """Report each run's resource usage once a minute."""
        while True:
            await asyncio.sleep(EVERY_S)
            now = self.clock.now()
            self.reporter.add_usage(await meter.sample(self.controller.state, now.steady), now)

    # --- self-reports of units

    def run_of(self, caller: CallingRun) -> Run:
        """Return the current state of the calling run, or raise Denied if it has exited."""
        instance = self.controller.state.instances.get(caller.instance)
        if instance is None or instance.run is None or instance.run.id != caller.run:
            raise Denied(f"cannot act on behalf of {caller.run}: the run has ended", code="no_such_run")
        return instance.run

    def writer(self, caller: CallingRun) -> Writer:
        """Return the caller's identity for a write to shared data."""
        instances = self.controller.state.instances

        def lives(run: str) -> bool:
            instance = instances.get(instance_of(run))
            return instance is not None and instance.run is not None and instance.run.id == run

        return Writer(caller.instance, caller.run, self.clock.now().wall, lives)

    def ready(self, caller: CallingRun) -> bool:
        """Handle a readiness notification. Returns False if the spec uses a probe or log pattern instead."""
        event = RunReady(caller.run, "readiness notification received")
        accepted = is_accepted(self.controller.state, event)
        if accepted:
            self.controller.report(event)
        return accepted

    def status(self, caller: CallingRun, text: str) -> None:
        """Record a run's status text, at a limited rate."""
        text = text[:DETAIL_MAX]
        if caller.run in self._statuses:
            self._statuses[caller.run] = text
        elif text != self.run_of(caller).status:
            self._statuses[caller.run] = text
            start_task(self._write_status(caller.run), self._tasks)

    async def _write_status(self, run: str) -> None:
        written = None
        while (text := self._statuses[run]) != written:
            self.controller.report(RunStatus(run, text))
            written = text
            await asyncio.sleep(STATUS_EVERY_S)
        del self._statuses[run]

    def record_targets(self, caller: CallingRun, targets: list[TargetState]) -> None:
        """Record a stage's progress, in memory only: the stage resends it to the next system process."""
        run, before = self._targets.get(caller.instance, ("", []))
        self._targets[caller.instance] = caller.run, targets
        self.on_stage_report(before if run == caller.run else [], targets)

    def record_counts(self, caller: CallingRun, counts: list[TargetCounts]) -> bool:
        """Update the counts in a stage's progress. Returns False if its channel has not delivered the progress yet."""
        run, targets = self._targets.get(caller.instance, ("", []))
        if run != caller.run or len(targets) != len(counts):
            return False
        self.record_targets(caller, list(map(TargetCounts.applied_to, counts, targets)))
        return True

    def record_rule_counts(self, caller: CallingRun, counts: RecordCounts, evaluated_s: float) -> bool:
        """Like `record_counts`, for a rule."""
        run, targets = self._targets.get(caller.instance, ("", []))
        if run == caller.run:
            delivered = counts.received - counts.dead
            updated = [replace(item, counts=counts, delivered=delivered, evaluated_s=evaluated_s) for item in targets]
            self._targets[caller.instance] = run, updated
        return run == caller.run

    def record_rule_progress(self, rules: Iterable[RuleProgress]) -> None:
        """Record the report that rules share if they have been running since 0.6.0."""
        for progress in rules:
            with suppress(Denied):  # its run has ended
                self._rule_progress.record(self.tokens.run_for_token(progress.token).run, progress)

    def stage_targets(self) -> dict[str, list[TargetState]]:
        """Return the last reported progress of each running stage, by instance."""
        runs = {
            name: instance.run.id
            for name in self._targets
            if (instance := self.controller.state.instances.get(name)) and instance.run
        }
        self._targets = {name: report for name, report in self._targets.items() if runs.get(name) == report[0]}
        self._rule_progress.keep_only(set(runs.values()))
        return {
            name: [self._rule_progress.merged(run, target) for target in targets]
            for name, (run, targets) in sorted(self._targets.items())
        }

    def health(self, caller: CallingRun, ok: bool, detail: str) -> None:
        """Handle a self-reported health status like the result of a health check."""
        self.controller.report(ProbeCompleted(caller.run, ok, detail[:DETAIL_MAX] or "readiness notification received"))

    def statistics(self) -> dict[str, int]:
        """Return the number of waiters for pushes and shared data, and of readings that units dropped."""
        return {
            "waiting": len(self.pushes.waiting) + len(self.tables.waiting),
            "dropped_by_units": self.dropped,
        }

    def release_waiters(self) -> None:
        """Complete all long polls and watches, so that clients reconnect to the next system process."""
        self.over = True
        for event in (*self.pushes.waiting.values(), *self.tables.waiting.values()):
            event.set()
        for watch in list(self.watches):
            watch.close()

    async def close(self) -> None:
        """Flush and close everything. Call it after the API server has stopped."""
        for task in self._tasks:
            task.cancel()
        await self.reporter.finish()
        await self.tables.close()
        if self.redis is not None:
            await self.redis.close()
        await self.devices.save()
        await self.values.close()


def _engine_problem(home: str, state: State) -> str:
    """Return why the port of an engine's service might reach the wrong server, if it might. Blocking."""
    for unit in state.spec.units.values() if state.spec is not None else ():
        if unit.provides is not None and unit.provides.engines:
            instance = state.instances.get(unit.full_name)
            is_started = instance is not None and instance.run is not None and instance.run.pid is not None
            if problem := port_conflict(home, state, unit) or ("" if is_started else f"{unit.name} is not running"):
                return f"cannot use Redis: {problem}"
    return ""
