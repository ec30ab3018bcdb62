"""Watches every process of the platform from outside, and reports those that hang or keep crashing.

    process                      evidence                        replaced by
    system                       heartbeats to boot              boot
    boot                         responses to this module        this module
    log collector                responses to boot's pings       boot, which pings at this module's request
    broker, link, console, sql   heartbeats to boot              `processes/own_process.py`
    nginx                        responses to a request          the same
    stages and their worker      heartbeats to boot              the loop, as for a unit with `watchdog:`
    provisioned servers          their recipe's health check     the loop
    any other process of these   it is not suspended             this module resumes it

The processes of a user's own units are only reported. Limits count checks instead of seconds, so a pause of the whole
machine costs one at most. Read next: `core/health/process_failures.py`.
"""

import asyncio
import os
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.core.health.process_failures import (
    ESTABLISHED_S,
    HUNG,
    ProcessFailures,
    display_name,
    has_crashed,
    is_unit,
    process_condition,
)
from headworks.errors import Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.host.processes import environment, running_pid, stat
from headworks.host.stage_workers import worker_of
from headworks.host.suspended_processes import STOPPED, Suspended, SuspensionScan
from headworks.model.health.conditions import Condition
from headworks.model.keys import names_in
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, Status
from headworks.names import instance_of, unit_of
from headworks.native import signals
from headworks.signals.conditions import with_devices
from headworks.system.boot.messages import PLATFORM_PREFIX
from headworks.system.context import SystemContext
from headworks.system.processes.own_process import process_kind
from headworks.system.runs.hooks.stage_worker import shares_worker

FIRST_CHECK_S, EVERY_S = 5.0, 20.0
UNITS_PER_S = 100  # thousands of units are scanned less often
RESUME_AFTER_SCANS = 5  # by then, watchdogs have replaced the processes that they cover
BOOT_RESPONSE_S = 15.0
BOOT_RESUME_MISSES, BOOT_KILL_MISSES = 2, 3
BOOT, SYSTEM, WORKER, COLLECTOR = "boot", "system", "worker", "collector"


class ProcessWatch:
    """Owns the conditions of the kind `process`."""

    def __init__(self, context: SystemContext) -> None:
        self._home, self._controller, self._clock = Path(context.home), context.controller, context.clock
        self._connection = context.boot_connection
        self._devices = context.unit_data.devices
        self._failures, self._saved = ProcessFailures(), b""
        self._scan, self._suspended = SuspensionScan(), list[Suspended]()
        self._boot_pid = self._boot_misses = 0
        self._workers: dict[str, int] = {}  # the PID of each stage's worker, by run
        self._counted: dict[str, str] = {}  # by instance: its last run whose end was examined

    async def follow(self) -> None:
        """Check periodically, until cancelled."""
        await self._controller.first_turn_done.wait()
        await self._load()
        state = self._controller.state
        self._counted = {name: instance.last.id for name, instance in state.instances.items() if instance.last}
        self._boot_pid = self._connection.hello.get("pid", 0)
        self._controller.on_commit.append(self._on_commit)
        self._connection.on_own_crash = self._on_own_crash
        self._connection.on_own_hang = partial(self._record, is_hang=True)
        self._publish()
        await asyncio.sleep(FIRST_CHECK_S)
        while True:
            interval_s = max(EVERY_S, len(self._controller.state.instances) / UNITS_PER_S)
            await asyncio.gather(self._check(), asyncio.sleep(interval_s))

    async def _check(self) -> None:
        if self._connection.leaving:
            return
        try:
            async with asyncio.timeout(BOOT_RESPONSE_S):
                listed, collector = await self._ask_boot()
        except TimeoutError, Unavailable:
            self._recover_boot()
        else:
            self._boot_misses = 0
            await self._scan_processes(listed, collector)
        self._failures.expire(self._clock.now().steady)
        self._publish()
        await self._save()

    # --- boot, and the processes that it watches

    async def _ask_boot(self) -> tuple[dict[str, Any], int]:
        """Record the failures that boot has seen, and return its runs and the collector's PID."""
        boot, checked = self._connection.boot, dict[str, Any]()
        with suppress(Refused):  # an older boot process
            checked = await boot.call("check")
        for subject, failure in checked.get("failures", {}).items():
            at = self._clock.now().steady - (time.monotonic() - failure["at_mono"])
            self._failures.record(subject, at, is_hang=failure["hung"])
        previous, self._boot_pid = self._boot_pid, self._connection.hello["pid"]
        if previous not in (0, self._boot_pid):
            self._record(BOOT)
        return await self._connection.list_runs(boot), checked.get("collector", 0)

    def _recover_boot(self) -> None:
        """Resume or kill an unresponsive boot process. Its successor adopts the units."""
        pid = running_pid(self._home / Layout.BOOT_PID)
        self._boot_misses = 0 if pid is None else self._boot_misses + 1
        if pid is None or self._boot_misses < BOOT_RESUME_MISSES:
            return
        if stat(pid).state == STOPPED:
            number = signals.CONT
        elif self._connection.up and self._boot_misses >= BOOT_KILL_MISSES:  # otherwise it may still be starting
            number = signals.KILL
        else:
            return
        log(f"the boot process is unresponsive; sending SIG{signals.name_of(number)}")
        with suppress(ProcessLookupError):
            signals.send(pid, number)
        self._boot_pid = self._boot_misses = 0
        self._record(BOOT, is_hang=True)

    # --- suspended processes

    async def _scan_processes(self, listed: dict[str, Any], collector: int) -> None:
        state, previous = self._controller.state, self._workers
        runs = {run["run"]: run["pid"] for run in listed["runs"] if not run.get("ended")}
        self._workers, subjects = await asyncio.to_thread(_find_processes, state, runs, listed.get("orphans", ()))
        if any(previous.get(run, worker) != worker for run, worker in self._workers.items()):
            self._record(WORKER)
        if collector:
            subjects[collector] = COLLECTOR
        if self._connection.hello["system"]["pid"] == os.getpid():
            subjects[os.getpid()] = SYSTEM
        self._suspended = []
        for process in await asyncio.to_thread(self._scan.scan, subjects):
            if process.scans >= RESUME_AFTER_SCANS and _is_managed(state, process.subject):
                log(f"resuming the suspended process {process.pid} of {process.subject}")
                process.resume()
                self._record(process.subject, is_hang=True)
            else:
                self._suspended.append(process)

    # --- units

    def _on_commit(self, state: State, keys: set[str]) -> None:
        had_failures = bool(self._failures.series)
        for name in names_in(keys, "processes"):
            instance = state.instances.get(name)
            if instance is None:
                self._counted.pop(name, None)
            elif (spec := state.unit(instance.unit)) is not None and spec.kind == "service":
                self._examine(instance, spec)
        if had_failures or self._failures.series or self._suspended:
            self._publish()

    def _examine(self, instance: Instance, spec: UnitSpec) -> None:
        run, last = instance.run, instance.last
        if run is not None and run.stop_at is not None and run.stop_kind == "watchdog" and not spec.watchdog_s:
            self._failures.record(WORKER if shares_worker(spec) else spec.full_name, run.stop_at, is_hang=True)
            self._counted[instance.name] = run.id
        elif last is not None and self._counted.get(instance.name) != last.id:
            self._counted[instance.name] = last.id
            if last.stop_kind == "asked":
                self._failures.forget(instance.unit)
            elif has_crashed(last, self._controller.state.platform_start):
                self._record(instance.unit, str(last.exit))

    # --- the results

    def _on_own_crash(self, kind: str, cause: str, ran_s: float) -> None:
        if ran_s >= ESTABLISHED_S and not self._connection.leaving:
            self._record(kind, cause)

    def _record(self, subject: str, cause: str = "", *, is_hang: bool = False) -> None:
        self._failures.record(subject, self._clock.now().steady, cause, is_hang=is_hang)
        self._publish()

    def _publish(self) -> None:
        state = self._controller.state
        conditions = [
            *map(_suspension_condition, self._suspended),
            *self._failures.conditions(self._clock.now().steady),
        ]
        listed = (
            replace(condition, pending=any(_has_own_condition(state, unit) for unit in condition.affects))
            for condition in conditions
            if all(map(state.unit, condition.affects))
        )
        self._controller.conditions.set("processes", with_devices(self._devices, listed))

    async def _load(self) -> None:
        """Continue the series of the previous system process. A new platform start ends them."""
        with suppress(OSError, msgspec.DecodeError):
            data = await asyncio.to_thread((self._home / Layout.PROCESS_FAILURES).read_bytes)
            stored = msgspec.json.decode(data, type=ProcessFailures)
            if stored.platform_start == self._connection.hello.get("platform_start"):
                self._failures = stored
        self._saved = msgspec.json.encode(self._failures.series)

    async def _save(self) -> None:
        self._failures.platform_start = self._controller.state.platform_start
        if (series := msgspec.json.encode(self._failures.series)) != self._saved:
            with suppress(OSError):  # a full disk
                data = msgspec.json.encode(self._failures)
                await asyncio.to_thread(files.replace, self._home / Layout.PROCESS_FAILURES, data, durable=False)
                self._saved = series


def _find_processes(
    state: State, runs: Mapping[str, int], orphans: Iterable[int]
) -> tuple[dict[str, int], dict[int, str]]:
    """Return the worker of each stage's run, and the subject of each process that heads a tree. Blocks."""
    roots = {pid: run for run, pid in runs.items()}
    roots |= {pid: run for pid in orphans if (run := os.fsdecode(environment(pid).get(b"HEADWORKS_RUN", b""))) in runs}
    workers, subjects = dict[str, int](), dict[int, str]()
    for pid, run in roots.items():
        if run.startswith(PLATFORM_PREFIX):
            subjects[pid] = process_kind(run)
        elif (spec := state.unit(unit_of(instance_of(run)))) is not None and not spec.tty:  # job control suspends
            subjects[pid] = spec.full_name
            if spec.stage is not None and (worker := worker_of(pid)) is not None:
                workers[run], subjects[worker] = worker, WORKER
    return workers, subjects


def _is_managed(state: State, subject: str) -> bool:
    """Whether Headworks supplies the program, so that no user has a reason to keep it suspended."""
    if not is_unit(subject):
        return True
    if state.spec is None or (spec := state.unit(subject)) is None:
        return False
    return spec.stage is not None or state.spec.service_of(spec) is not None


def _has_own_condition(state: State, unit: str) -> bool:
    """Whether the unit's own alert covers the failure, now or shortly."""
    spec = state.unit(unit)
    instances = filter(None, map(state.instances.get, spec.instance_names() if spec is not None else ()))
    return unit in state.alerts or any(instance.status in (Status.DEGRADED, Status.FAILED) for instance in instances)


def _suspension_condition(process: Suspended) -> Condition:
    text = f"{display_name(process.subject)} may be stuck, because the process {process.pid} is suspended"
    return process_condition(HUNG, process.subject, text, f"resume it with `kill -CONT {process.pid}`")
