"""Unit data: what units report and share, and what the platform tells them, over the socket in `$HEADWORKS_SOCKET`.

A unit identifies itself with `$HEADWORKS_TOKEN`, which belongs to one run; a pid is never trusted. Everything exists
twice: as plain HTTP calls below `/v1/self` for shells, and as messages of one WebSocket (`api/channel.py`) for programs
that send much. `headworks.unit` is a client for both.

This module holds what both need: the owners of tokens (`Tokens`), values, shared data, reports and pushes. When a unit
reports that it is ready, its status or its health, the loop gets the same events as from boot or a probe.

For authors of units: docs/guides/unit-api.md. All details: docs/reference/channel.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from headworks.config.secrets import with_secrets
from headworks.errors import Denied, Refused
from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.host.process_log import log
from headworks.model.events import ProbeCompleted, RunReady, RunStatus
from headworks.model.keys import names_in, request_in, request_key
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stages import TargetState
from headworks.model.state import Run, State
from headworks.names import app_of, instance_of
from headworks.store import Store
from headworks.system.boot.messages import is_accepted
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.runs.port_conflicts import port_conflict
from headworks.system.runs.usage_meter import EVERY_S, Meter
from headworks.system.unit_data.pushes import Pushes
from headworks.system.unit_data.reports import Reporter
from headworks.system.unit_data.shared_data import Writer
from headworks.system.unit_data.shared_data_files import SharedTables
from headworks.system.unit_data.stage_incidents import StageIncidents
from headworks.values import Watch, open_values
from headworks.values.embedded import Embedded

if TYPE_CHECKING:
    from headworks.values.redis import RedisMirror

STATUS_EVERY_S = 1.0  # a status is written down no more often; of several the newest counts


class CallingRun(NamedTuple):
    """The run that speaks."""

    run: str
    instance: str
    app: str


class Tokens:
    """Whose token it is. Only living runs have one that counts."""

    def __init__(self, token: Callable[[str], str]) -> None:
        self._token = token
        self._runs: dict[str, str] = {}  # token: run
        self._tokens: dict[str, tuple[str, str]] = {}  # instance: run, token

    def update(self, state: State, names: Iterable[str]) -> None:
        """These instances may have other runs now."""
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

    def run_with(self, token: str) -> CallingRun:
        """The owner of a token; Denied when there is none."""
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
    """What units reach."""

    def __init__(
        self, home: Path, token: Callable[[str], str], controller: Controller, clock: Clock, store: Store
    ) -> None:
        self.controller, self.clock = controller, clock
        self.tokens = Tokens(token)
        self.reporter = Reporter(home)
        self.incidents = StageIncidents(home, controller.conditions)
        self.pushes = Pushes(store)
        self.tables = SharedTables(home / Layout.SHARED_DATA)
        self.values: Embedded
        self.redis: RedisMirror | None = None  # shares values with others
        self._redis_problem = ""
        self._config_changed = asyncio.Event()
        self.dropped = 0  # readings that units had no room for
        self.over = False  # no caller shall wait for news any longer
        self.watches: set[Watch] = set()  # of people who watch values
        self._home, self._folder = home, home / Layout.STORE_FOLDER
        self._statuses: dict[str, str] = {}  # run: its newest words, to be written down
        self._targets: dict[str, tuple[str, list[TargetState]]] = {}  # instance of a stage: its run, and what that said
        self.on_stage_report: Callable[[list[TargetState], list[TargetState]], None] = lambda before, after: None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, state: State, meter: Meter) -> None:
        """Read what there is, then take part in every turn of the loop."""
        self.values = await open_values(self._folder)
        await self.incidents.load()
        await self.pushes.load()
        self.pushes.tidy(state)
        self.on_commit(state, set(map(request_key, state.requests)))
        self._update(state, state.instances)
        self.controller.on_commit.append(self.on_commit)
        start_task(self._share_values(), self._tasks)
        for work in (self.reporter.run(), self._measure(meter)):
            start_task(work, self._tasks)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """See `World.on_commit`."""
        self._update(state, names_in(keys, "processes"))
        self._config_changed.set()
        asked = map(state.requests.get, map(request_in, keys))
        self.pushes.push_reloads(state, [each for each in asked if each is not None and each.status == "open"])

    async def _share_values(self) -> None:
        """Use the Redis that the configuration names."""
        used = "embedded"
        while True:
            spec = self.controller.state.spec
            wanted = "embedded" if spec is None else spec.engines.get("values", "embedded")
            if wanted != used:
                if self.redis is not None:
                    await self.redis.close()
                self.redis, problem = None, ""
                if wanted != "embedded":
                    problem = await asyncio.to_thread(_engine_problem, str(self._home), self.controller.state)
                self._redis_problem, used = problem, "" if problem else wanted
                if used not in ("", "embedded"):
                    self.redis = self._mirror(wanted)
            await self._config_changed.wait()
            self._config_changed.clear()

    def _mirror(self, address: str) -> RedisMirror | None:
        """A connection to a Redis; None when there can be none."""
        try:
            from headworks.values.redis import RedisMirror

            self._redis_problem = ""
            return RedisMirror(self.values, with_secrets(str(self._home), address))
        except ImportError:
            self._redis_problem = "the package redis is not installed: pip install 'headworks[redis]'"
        except (Refused, ValueError) as error:
            self._redis_problem = str(error)
        log(f"cannot share values: {self._redis_problem}")
        return None

    @property
    def shares_values(self) -> bool:
        """Whether the configuration names a Redis."""
        return self.redis is not None or bool(self._redis_problem)

    def values_trouble(self) -> str:
        """Why values cannot be shared now, and how many readings wait; empty when all is well."""
        if self.redis is None or not self.redis.trouble:
            return self._redis_problem
        lost = f", and {self.redis.lost} were dropped" if self.redis.lost else ""
        return f"{self.redis.trouble}; {self.redis.waiting} readings are queued{lost}"

    def dropped_values(self) -> dict[str, int]:
        """Readings that were dropped on their way, by the place where they waited."""
        return {"unit": self.dropped} | ({} if self.redis is None else {"redis": self.redis.lost})

    def _update(self, state: State, names: Iterable[str]) -> None:
        names = list(names)
        self.tokens.update(state, names)
        self.pushes.update(state, names)
        self.reporter.update(state, names, self.clock.now())

    async def _measure(self, meter: Meter) -> None:
        """Report once a minute what each run uses."""
        while True:
            await asyncio.sleep(EVERY_S)
            now = self.clock.now()
            self.reporter.add_usage(await meter.sample(self.controller.state, now.steady), now)

    # --- what a unit says about itself

    def run_of(self, who: CallingRun) -> Run:
        """The run that speaks, as it is now."""
        instance = self.controller.state.instances.get(who.instance)
        if instance is None or instance.run is None or instance.run.id != who.run:
            raise Denied(f"cannot act on behalf of {who.run}: the run has ended", code="no_such_run")
        return instance.run

    def writer(self, who: CallingRun) -> Writer:
        """Who writes to shared data now."""
        instances = self.controller.state.instances

        def lives(run: str) -> bool:
            instance = instances.get(instance_of(run))
            return instance is not None and instance.run is not None and instance.run.id == run

        return Writer(who.instance, who.run, self.clock.now().wall, lives)

    def ready(self, who: CallingRun) -> bool:
        """It says that it is ready; False when its spec asks a probe or its log instead."""
        event = RunReady(who.run, "readiness notification received")
        heeded = is_accepted(self.controller.state, event)
        if heeded:
            self.controller.report(event)
        return heeded

    def status(self, who: CallingRun, text: str) -> None:
        """What it is doing, in its own words."""
        text = text[:DETAIL_MAX]
        if who.run in self._statuses:
            self._statuses[who.run] = text
        elif text != self.run_of(who).status:
            self._statuses[who.run] = text
            start_task(self._write_status(who.run), self._tasks)

    async def _write_status(self, run: str) -> None:
        written = None
        while (text := self._statuses[run]) != written:
            self.controller.report(RunStatus(run, text))
            written = text
            await asyncio.sleep(STATUS_EVERY_S)
        del self._statuses[run]

    def note_targets(self, who: CallingRun, targets: list[TargetState]) -> None:
        """How a stage gets on. Only in memory: it says so again to the next system process."""
        run, before = self._targets.get(who.instance, ("", []))
        self._targets[who.instance] = who.run, targets
        self.on_stage_report(before if run == who.run else [], targets)

    def stage_targets(self) -> dict[str, list[TargetState]]:
        """By instance, what the stages that run have said last."""
        runs = {
            name: one.run.id for name in self._targets if (one := self.controller.state.instances.get(name)) and one.run
        }
        self._targets = {name: said for name, said in self._targets.items() if runs.get(name) == said[0]}
        return {name: targets for name, (_, targets) in sorted(self._targets.items())}

    def health(self, who: CallingRun, ok: bool, detail: str) -> None:
        """How it feels; heard like the answer of a health probe."""
        self.controller.report(ProbeCompleted(who.run, ok, detail[:DETAIL_MAX] or "readiness notification received"))

    def statistics(self) -> dict[str, int]:
        """Callers that wait for pushes and for shared data, and readings that units had no room for."""
        return {
            "waiting": len(self.pushes.waiting) + len(self.tables.waiting),
            "dropped_by_units": self.dropped,
        }

    def release_waiters(self) -> None:
        """Callers that wait for news get their answer now, and ask the next system process."""
        self.over = True
        for news in (*self.pushes.waiting.values(), *self.tables.waiting.values()):
            news.set()
        for watch in list(self.watches):
            watch.close()

    async def close(self) -> None:
        """Keep what is to be kept; once no caller is served any more."""
        for task in self._tasks:
            task.cancel()
        await self.reporter.finish()
        await self.tables.close()
        if self.redis is not None:
            await self.redis.close()
        await self.values.close()


def _engine_problem(home: str, state: State) -> str:
    """Why the port of the service that provides an engine may lead to another server. Blocks."""
    for unit in state.spec.units.values() if state.spec is not None else ():
        if unit.provides is not None and unit.provides.engines:
            instance = state.instances.get(unit.full_name)
            is_started = instance is not None and instance.run is not None and instance.run.pid is not None
            if problem := port_conflict(home, state, unit) or ("" if is_started else f"{unit.name} is not running"):
                return f"cannot use Redis: {problem}"
    return ""
