"""Supervises the platform's own auxiliary processes. The system process itself is supervised by boot.

Boot starts and stops them on request, like units, so they survive the system process, and its successor adopts them.
They are not units: the loop ignores them, and they have no schedule, dependencies or history. A process that exits is
restarted with backoff. One that hangs, or has outdated code or settings, is replaced.

`broker.py` and `sessions.py` define such processes.
"""

import asyncio
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from pathlib import Path
from typing import Any

from headworks.errors import Error, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.host import installed_code
from headworks.host.boot_client import BootClient
from headworks.host.boot_process import preserved_environment
from headworks.host.process_log import log
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.names import app_of, run_number, split_run
from headworks.system.boot.connection import BootConnection
from headworks.system.boot.messages import PLATFORM_PREFIX, ended
from headworks.system.loop.tasks import repeat

STEADY_S = 60.0  # a run that lasts this long resets the backoff
BOOT_RETRY_S = 0.2
UP_S_MAX = 30.0
REPORT_AFTER_FAILURES = 3  # consecutive failures before they are reported
STDERR_TAIL_BYTES = 500
HANG_AFTER_MISSES = 2  # consecutive missed heartbeats; a pause of the whole machine can cause one
PROBE_EVERY_S = 10.0


@dataclass(frozen=True, slots=True)
class ProcessSpec:
    """How a process is started, monitored and stopped. A change of the spec replaces the process."""

    folder: Path  # holds its log and PID file
    module: str  # for `python -m`
    arguments: tuple[str, ...]
    code: tuple[str, ...]  # the parts of this package that it loads; see `installed_code`
    grace_s: float  # from SIGTERM to SIGKILL
    rank: float  # at shutdown, the highest rank stops first
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)  # added to the preserved one; has tokens
    watchdog_s: float = 0.0  # a process without an sd_notify heartbeat for this long is hung; 0: no sd_notify
    limits: Mapping[str, tuple[int, int]] = field(default_factory=dict)  # soft and hard, by name: `nofile`, `as`
    restart_s: tuple[float, float] = (0.1, 10.0)  # initial and maximum backoff; doubles with each failure
    settings: str = ""  # other inputs whose change requires a restart
    refresh_s: float | None = field(default=None, compare=False)  # longest interval between calls of `prepare`
    prepare: Callable[[], None] = lambda: None  # writes its input files; called in a thread, also while it runs
    is_unresponsive: Callable[[], bool] | None = None  # probes a program without heartbeats; called in a thread


async def start(boot_connection: BootConnection, run: str, spec: ProcessSpec) -> None:
    """Ask boot to start a process as `run`, which has the form `@kind…#number`."""
    log = str(spec.folder / "log")
    request = {
        "run": run, "kind": process_kind(run), "dir": str(spec.folder), "cwd": "/", "stdout": log, "stderr": log,
        "argv": [sys.executable, "-X", "utf8", "-m", spec.module, *spec.arguments],
        "env": {**preserved_environment(), **spec.environment}, "limits": spec.limits,
        "notify": spec.watchdog_s > 0, "watchdog_s": spec.watchdog_s / HANG_AFTER_MISSES,
        "stop": {"signal": "TERM", "grace_s": spec.grace_s, "rank": spec.rank},
    }  # fmt: skip
    await asyncio.to_thread(installed_code.record, spec.folder, spec.code, _owner(run, spec))
    boot_connection.journal.record_request("spawn", run, argv=request["argv"], cwd=request["cwd"])
    boot_connection.plans.record_spawn(request)
    await boot_connection.boot.call("spawn", **request)


class OwnProcess:
    """Keeps one process running with the spec that `wanted` returns, or stopped if that is None."""

    def __init__(
        self, boot_connection: BootConnection, name: str, desired_spec: Callable[[], ProcessSpec | None]
    ) -> None:
        self._boot_connection, self._name, self._wanted = boot_connection, name, desired_spec
        self.run = ""  # ID of the live run
        self.restarts = 0
        self.up = asyncio.Event()  # set while it is ready
        self.on_up: list[Callable[[], None]] = []
        self.wake = asyncio.Event()  # set this when the result of `wanted` may have changed
        self._spec: ProcessSpec | None = None  # of the live run; None if it must be replaced
        self._number = self._failures = 0
        self._started_at, self._ended_at = 0.0, -inf
        self._is_stopped = False  # a stop was requested
        self._hung = ""  # the last run that missed its heartbeats
        self._unconfirmed = ""  # a run that boot may have started without responding
        self._start_error = ""  # why the last spawn failed
        self.crashed_at = -inf  # time of the last unrequested exit (monotonic)
        boot_connection.on_seen.append(self._on_boot_seen)
        boot_connection.on_own.append(self._on_event)

    @property
    def state(self) -> str:
        """`off`, `starting` or `up`."""
        return "up" if self.up.is_set() else "starting" if self.run else "off"

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Reconcile after a change of the platform's configuration. See `Controller.on_commit`."""
        if PLATFORM_KEY in keys:
            self.wake.set()

    # --- events from boot

    async def adopt(self) -> None:
        """Adopt a running process. Only needed if this object was created after the connection to boot."""
        if self._boot_connection.up:
            with suppress(Unavailable):  # the next connection adopts it
                await self._on_boot_seen(self._boot_connection.boot, set())

    async def _on_boot_seen(self, boot: BootClient, alive: set[str]) -> None:
        """Adopt the process, if it is alive, after connecting to boot."""
        runs = [run for run in (await boot.call("list"))["runs"] if run["run"].startswith(f"{self._name}#")]
        live_run = next((run for run in runs if not run.get("ended")), None)
        self._number = max([self._number, *(run_number(run["run"]) for run in runs)])
        if live_run is None:
            self.run = ""
        elif self.run != live_run["run"]:
            self.run, self._started_at = live_run["run"], time.monotonic()
            self._spec = await self._adopted(self.run, self._wanted())
        if live_run is not None and live_run["ready"] and self._spec is not None:
            self._mark_ready()
        else:
            self.up.clear()
        self.wake.set()

    async def _adopted(self, run: str, spec: ProcessSpec | None) -> ProcessSpec | None:
        """Return `spec` if the process was started with it, and None otherwise."""
        if spec is None or await asyncio.to_thread(
            installed_code.is_current, spec.folder, spec.code, _owner(run, spec)
        ):
            return spec
        log(f"replacing the {process_kind(run)} because its code or settings changed")
        return None

    def _on_event(self, message: Mapping[str, Any]) -> None:
        event = message["event"]
        if message["run"] != self.run:
            return
        if event == "ready":
            self._mark_ready()
        elif event == "watchdog" and message["misses"] >= HANG_AFTER_MISSES:
            self._replace_hung()
        elif event == "ended":
            self.run = ""
            self.up.clear()
            self.restarts += 1
            self._ended_at = time.monotonic()
            if not self._is_stopped:
                self.crashed_at = self._ended_at
                cause, ran_s = str(ended(message["run"], message).exit), self._ended_at - self._started_at
                self._boot_connection.on_own_crash(process_kind(self._name), cause, ran_s)
            if self._ended_at - self._started_at > STEADY_S:
                self._failures = 0
            elif not self._is_stopped or self._spec is None:  # a stop on request or for new settings is no failure
                self._failures += 1
        self.wake.set()

    def _replace_hung(self) -> None:
        log(f"the {process_kind(self.run)} is unresponsive; replacing it")
        self._spec, self._hung = None, self.run
        self._boot_connection.on_own_hang(process_kind(self.run))
        self.wake.set()

    def _mark_ready(self) -> None:
        self.up.set()
        for callback in self.on_up:
            callback()

    # --- reconciliation

    async def follow(self) -> None:
        """Reconcile after each change, until cancelled."""
        await asyncio.gather(repeat(self._turn, self.wake), self._probe())

    async def _probe(self) -> None:
        """Treat unanswered probes like missed heartbeats."""
        misses = 0
        while True:
            await asyncio.sleep(PROBE_EVERY_S)
            misses = misses + 1 if await self._misses_probe() else 0
            if misses >= HANG_AFTER_MISSES:
                self._replace_hung()

    async def _misses_probe(self) -> bool:
        run = self.run
        if not run or self._spec is None or self._spec.is_unresponsive is None:
            return False
        is_unresponsive = await asyncio.to_thread(self._spec.is_unresponsive)
        return is_unresponsive and run == self.run

    async def _turn(self) -> float | None:
        """Reconcile once, and return the delay before the next check."""
        if self._boot_connection.leaving:
            return None
        if not self._boot_connection.up:
            return BOOT_RETRY_S
        if self._unconfirmed:
            await self._confirm()
        if self.run and self.run == self._hung:  # before `prepare`, which fails on a full disk
            await self.stop()
            return None
        spec = self._wanted()
        if spec is None:
            self._start_error = ""
        else:
            await asyncio.to_thread(spec.prepare)
        if self.run and spec != self._spec:
            await self.stop()
        elif spec is not None and not self.run:
            left_s = self._ended_at + backoff_s(self._failures + 1, *spec.restart_s) - time.monotonic()
            if left_s > 0:
                return left_s
            await self._start(spec)
        spec = self._wanted()  # `prepare` may have shortened the refresh interval
        return None if spec is None else spec.refresh_s

    async def stop(self) -> None:
        """Ask boot to stop the current run, including one that was adopted although no longer desired."""
        if self.run:
            self.up.clear()
            self._is_stopped = True
            await self._boot_connection.boot.call("stop", run=self.run)

    async def _start(self, spec: ProcessSpec) -> None:
        self._number, self._is_stopped = self._number + 1, False
        self.run, self._spec, self._started_at = f"{self._name}#{self._number}", spec, time.monotonic()
        try:
            await start(self._boot_connection, self.run, spec)
        except Unavailable:
            self._unconfirmed = self.run
            raise
        except (Error, OSError) as error:
            self.run, self._start_error = "", str(error)
            raise
        self._start_error = ""

    async def _confirm(self) -> None:
        """Check whether boot started the unconfirmed run, since another start would duplicate the process."""
        if not await self._boot_connection.has_begun(self._unconfirmed) and self.run == self._unconfirmed:
            self.run = ""
        self._unconfirmed = ""

    # --- requests

    async def come_up(self) -> bool:
        """Start the process without backoff, and wait until it is ready with the current spec.

        Returns False after repeated failures or a timeout.
        """
        self._ended_at, before, deadline = -inf, self.restarts, time.monotonic() + UP_S_MAX
        self.wake.set()
        while not self.up.is_set() or self._wanted() not in (None, self._spec):
            if (self._failures >= REPORT_AFTER_FAILURES and self.restarts > before) or time.monotonic() > deadline:
                return False
            if self.up.is_set():  # it is about to be replaced
                await asyncio.sleep(0.01)
            with suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    await self.up.wait()
        return True

    def trouble(self) -> str:
        """Return why the process fails to start, usually its last log line; empty if it does not. Reads the log."""
        if self._start_error and not self.up.is_set():
            return f"the {process_kind(self._name)} failed to start: {self._start_error}"
        if self._failures < REPORT_AFTER_FAILURES or self.up.is_set() or self._spec is None:
            return ""
        log = self._spec.folder / "log"
        try:
            last_line = log.read_bytes()[-STDERR_TAIL_BYTES:].decode("utf-8", "replace").strip().rpartition("\n")[2]
        except OSError:
            last_line = f"see {log}"
        return f"the {process_kind(self._name)} failed to start: {last_line}"


def process_kind(run: str) -> str:
    """`session` for `@session/ab12#1`."""
    return app_of(split_run(run.removeprefix(PLATFORM_PREFIX))[0])


def _owner(run: str, spec: ProcessSpec) -> str:
    """Identify the run and its settings in the record of the installed code."""
    return f"{run} {spec.settings}".rstrip()
