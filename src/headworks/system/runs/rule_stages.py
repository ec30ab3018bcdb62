"""Starts and stops the runs of rules, which have no processes: all rules of a topic run in one stage.

The loop supervises a rule like any other unit, and this module takes the place of the boot process for it. The stage is
a run of the boot process that the loop ignores. It starts with its first rule and stops with its last. If it exits,
the runs of all its rules end with that status, and the loop restarts them.

Read next: `host/rule_runs.py`.
"""

import asyncio
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import asdict, replace

from headworks.errors import Error, Unavailable
from headworks.host.boot_client import BootClient
from headworks.host.clock import Clock
from headworks.host.placeholder_shell import RUN_VARIABLES
from headworks.host.process_log import log
from headworks.host.rule_runs import PREFIX, RuleLaunch, RuleRuns, stages_directory
from headworks.host.stage_workers import RULES_VARIABLE
from headworks.model.actions import End
from headworks.model.events import RunEnded, RunStarted, ShutdownBegan
from headworks.model.state import Exit
from headworks.names import instance_of
from headworks.system.boot import messages
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.runs.hooks.interface import PendingRun
from headworks.system.runs.spawn_request import SpawnRequest

LOG_NAME, LOGGED_BYTES_MAX = "log", 4000
STOP_GRACE_S = 10.0  # for a rule that is no longer in the configuration
KILL_GRACE_S = 2.0  # for a rule that should be killed, which only its whole stage can be


@dataclass(eq=False)
class _Stage:
    run: str
    pid: int
    files: RuleRuns
    rules: set[str] = field(default_factory=set)  # their runs
    exits: int = 0  # of rules


class RuleStages:
    """The stages of rules on this node."""

    def __init__(self, home: str, connection: BootConnection, controller: Controller, clock: Clock) -> None:
        self._home, self._connection, self._controller, self._clock = home, connection, controller, clock
        self._stages = dict[str, _Stage]()  # by their own runs
        self._by_rule = dict[str, _Stage]()
        self._joinable = dict[str, _Stage]()  # by the name that `StageWorkerHook` has chosen
        self._starting = asyncio.Lock()
        self._tasks = set[asyncio.Task[None]]()
        connection.on_seen.append(self._adopt)
        connection.on_own.append(self._on_event)

    def __contains__(self, run: str) -> bool:
        return run in self._by_rule

    async def _adopt(self, boot: BootClient, _alive: set[str]) -> None:
        """Continue with the stages that the boot process has, and delete the files of all others."""
        listed = [entry for entry in (await boot.call("list"))["runs"] if entry["run"].startswith(PREFIX)]
        self._stages, self._by_rule, self._joinable = {}, {}, {}
        for entry in listed:
            stage = self._add_stage(entry["run"], int(entry.get("pid") or 0))
            stage.rules.update(stage.files.list())
            self._by_rule |= dict.fromkeys(stage.rules, stage)
            if entry["state"] != "running" or not stage.rules:
                self._close(stage)
            if not stage.rules:
                with suppress(Error):
                    await boot.call("stop", run=stage.run)
        directories = {stage.files.path.parent for stage in self._stages.values()}
        for directory in set(stages_directory(self._home).glob("*")) - directories:
            shutil.rmtree(directory, ignore_errors=True)

    def _add_stage(self, run: str, pid: int) -> _Stage:
        stage = self._stages[run] = _Stage(run, pid, RuleRuns.of(self._home, run))
        self._joinable[_name_of(run)] = stage
        return stage

    def _close(self, stage: _Stage) -> None:
        """Start further rules in a new stage."""
        if self._joinable.get(_name_of(stage.run)) is stage:
            del self._joinable[_name_of(stage.run)]

    # --- starting

    async def start(self, runs: Sequence[PendingRun]) -> None:
        """Hand prepared runs to their stages. Raises Unavailable if the boot process is."""
        async with self._starting:
            for run in runs:
                try:
                    stage = self._by_rule.get(run.id) or await self._join(run)
                except Unavailable:
                    raise
                except Error as error:
                    shutdown = [ShutdownBegan()] if error.code == "closing" else []
                    self._controller.report(*shutdown, messages.could_not_start(run.id, error.to_dict()))
                except OSError as error:
                    problem = {"message": f"cannot write {error.filename}: {error.strerror}"}
                    self._controller.report(messages.could_not_start(run.id, problem | {"code": "out_of_resources"}))
                else:
                    self._controller.report(RunStarted(run.id, stage.pid, self._clock.now().steady))

    async def _join(self, run: PendingRun) -> _Stage:
        name, environment = run.request.env[RULES_VARIABLE], run.request.env
        variables = {key: environment[key] for key in RUN_VARIABLES if key in environment and key != RULES_VARIABLE}
        is_first = name not in self._joinable
        stage = self._add_stage(f"{PREFIX}{name}#{time.time_ns() // 1000}", 0) if is_first else self._joinable[name]
        stage.rules.add(run.id)
        self._by_rule[run.id] = stage
        try:
            stage.files.path.mkdir(0o700, parents=True, exist_ok=True)
            stage.files.add(run.id, RuleLaunch(variables, run.request.stderr))
            if is_first:
                stage.pid = await self._spawn(_request_of(stage, run))
        except Unavailable:  # the stage may have started; the next connection shows that
            raise
        except Error, OSError:
            if is_first:
                self._forget(stage)
            else:
                self._release(run.id)
            raise
        return stage

    async def _spawn(self, request: SpawnRequest) -> int:
        spec = asdict(request)
        self._connection.journal.record_request("spawn", request.run, argv=request.argv, cwd=request.cwd)
        self._connection.plans.record_spawn(spec)
        return int((await self._connection.boot.call("spawn", **spec))["pid"])

    # --- ending

    def stop(self, effect: End) -> None:
        """Ask a rule to stop. Its stage interrupts a slow query, so the stage is killed only if it is stuck itself."""
        stage = self._by_rule[effect.run]
        with suppress(OSError):
            stage.files.request_stop(effect.run)
        start_task(self._kill_later(stage, effect.run, self._grace_s(effect)), self._tasks)

    def _grace_s(self, effect: End) -> float:
        if effect.signal == "KILL":
            return KILL_GRACE_S
        if effect.grace_s is not None:
            return max(effect.grace_s, KILL_GRACE_S)
        unit = self._controller.state.unit(instance_of(effect.run))
        return STOP_GRACE_S if unit is None else unit.stop.grace_s

    async def _kill_later(self, stage: _Stage, run: str, grace_s: float) -> None:
        """A stage that keeps stopping other rules is only busy."""
        while run in self._by_rule:
            exits = stage.exits
            await asyncio.sleep(grace_s)
            if run in self._by_rule and stage.exits == exits:
                await self._stop_stage(stage, signal="KILL")
                return

    async def _stop_stage(self, stage: _Stage, **options: str) -> None:
        with suppress(Error):  # the next connection repeats the stop
            await self._connection.boot.call("stop", run=stage.run, **options)

    def record_exit(self, run: str, status: int) -> None:
        """A rule has ended within its stage."""
        instance = self._controller.state.instances.get(instance_of(run))
        started_at = instance.run.started_at if instance is not None and instance.run is not None else None
        now = self._clock.now().steady
        self._release(run)
        self._controller.report(RunEnded(run, Exit(code=status), now - (started_at or now)))

    def record_fallback(self, run: str) -> None:
        """The stage of this rule has left its worker, so a restarted rule should not return to it."""
        if (stage := self._by_rule.get(run)) is not None:
            self._close(stage)

    def _release(self, run: str) -> None:
        if (stage := self._by_rule.pop(run, None)) is None:
            return
        stage.rules.remove(run)
        stage.exits += 1
        with suppress(OSError):
            stage.files.remove(run)
        if not stage.rules:
            self._close(stage)
            start_task(self._stop_stage(stage), self._tasks)

    def _forget(self, stage: _Stage) -> None:
        self._close(stage)
        self._stages.pop(stage.run, None)
        for run in stage.rules:
            self._by_rule.pop(run, None)
        shutil.rmtree(stage.files.path.parent, ignore_errors=True)

    def _on_event(self, message: Mapping[str, Any]) -> None:
        """The exit of a stage, or a missed heartbeat, applies to all of its rules."""
        if (stage := self._stages.get(message["run"])) is None or message["event"] not in ("ended", "watchdog"):
            return
        for run in sorted(stage.rules):
            self._connection.forward({**message, "run": run})
        if message["event"] == "ended":
            if message.get("code") != 0:
                _log_last_output(stage)
            self._forget(stage)


def _log_last_output(stage: _Stage) -> None:
    """Its own log is about to be deleted."""
    with suppress(OSError):
        if output := (stage.files.path.parent / LOG_NAME).read_bytes()[-LOGGED_BYTES_MAX:].decode(errors="replace"):
            log(f"a stage of rules has failed; its last output was:\n{output.rstrip()}")


def _name_of(stage_run: str) -> str:
    return stage_run.removeprefix(PREFIX).partition("#")[0]


def _request_of(stage: _Stage, first: PendingRun) -> SpawnRequest:
    """A stage starts as its first rule would, but without that rule's identity."""
    assert first.unit.stage is not None
    directory = stage.files.path.parent
    own_variables = {
        RULES_VARIABLE: str(stage.files.path),
        "HEADWORKS_UNIT": f"the stage of the rules on {first.unit.stage.source}",
        "HEADWORKS_RUN": stage.run,
        "HEADWORKS_TOKEN": "",
    }
    output = str(directory / LOG_NAME)
    environment = first.request.env | own_variables
    return replace(first.request, run=stage.run, dir=str(directory), env=environment, stdout=output, stderr=output)
