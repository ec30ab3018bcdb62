"""Schedules the readiness and health checks of running units.

`check_for` derives from the state which check an instance needs. After each commit, the checks of changed instances are
started or cancelled to match, so nothing is stored, and a check never outlives its run.

A starting unit is probed ten times a second, so that its dependents start promptly. After that it is probed at its
configured interval, staggered against other units. Each unit has one probe in flight, and there is a global limit. The
results go to the loop, which acts on them. `host/probe.py` executes a probe.
"""

import asyncio
import re
import zlib
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from headworks.config.run_environment import Launch
from headworks.errors import Error
from headworks.foundation.redact import Redactor
from headworks.host.containers.network import listener_problem
from headworks.host.containers.podman import Podman
from headworks.host.output.files import directory_of
from headworks.host.output.lines import finds
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.port_owners import CheckedRun
from headworks.host.probe import ProbeContext, ProbeResult, local_port, run_probe
from headworks.model.events import ProbeCompleted, RunReady, RunStatus
from headworks.model.keys import names_in
from headworks.model.specs import Probe
from headworks.model.state import NOT_READY, Instance, State, Status
from headworks.names import instance_of, number_of
from headworks.system.loop.tasks import start_task
from headworks.system.runs import spawn_request
from headworks.system.runs.data_directories import DataDirectories
from headworks.system.runs.log_subscriptions import Line, LogSubscriptions
from headworks.system.runs.port_conflicts import port_conflict

FAST_S = 0.1  # between probes while a unit starts
FAST_ATTEMPTS = 100
SLOW_S = 1.0  # after `FAST_ATTEMPTS` failures
REPORT_AFTER_FAILURES = 10  # consecutive readiness failures before they are reported
LOG_POLL_S = 5.0
CONCURRENT_PROBES_MAX = 64  # probes in flight on this node
CONCURRENT_PROGRAMS_MAX = 8


class RunCheck(NamedTuple):
    """A check that a run needs."""

    run: str
    why: str  # ready | health | log | alive
    probe: Probe | None = None
    pattern: str = ""
    alive_s: float = 0.0


def check_for(state: State, name: str) -> RunCheck | None:
    """Return the check that an instance currently needs, if any. Pure."""
    instance = state.instances.get(name)
    run, spec = (instance.run, state.spec_of(instance)) if instance is not None else (None, None)
    if instance is None or spec is None or run is None or run.stop_at is not None:
        return None
    if instance.status is Status.STARTING and spec.ready.kind == "log" and spec.ready.pattern:
        return RunCheck(run.id, "log", None, spec.ready.pattern)  # before the spawn: its first line may match
    if run.pid is None:
        return None
    if instance.status is Status.STARTING and spec.container and (spec.kind, spec.ready.kind) == ("service", "alive"):
        return RunCheck(run.id, "alive", alive_s=spec.ready.alive_s)
    if instance.status is Status.STARTING:
        return RunCheck(run.id, "ready", spec.ready.probe) if spec.ready.probe is not None else None
    if instance.status in {Status.READY, Status.DEGRADED, Status.RELOADING} and spec.health is not None:
        return RunCheck(run.id, "health", spec.health)
    return None


class Probes:
    """Runs the checks that `check_for` selects."""

    def __init__(
        self,
        installation: spawn_request.Installation,
        log_subscriptions: LogSubscriptions,
        emit: Callable[..., None],
        data_dirs: DataDirectories,
    ) -> None:
        self._data_dirs = data_dirs
        self._installation, self._log_subscriptions, self._emit = installation, log_subscriptions, emit
        self._state = State()
        self._watching: dict[str, tuple[RunCheck, asyncio.Task[None]]] = {}
        self._slots = asyncio.Semaphore(CONCURRENT_PROBES_MAX)
        self._programs = asyncio.Semaphore(CONCURRENT_PROGRAMS_MAX)

    def start(self, state: State) -> None:
        """Start the checks that the loaded state requires."""
        self._reconcile(state, list(state.instances))

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Start and cancel checks to match a commit."""
        names = names_in(keys, "processes")
        self._reconcile(state, names if len(names) == len(keys) else [*names, *self._watching])

    def _reconcile(self, state: State, names: Iterable[str]) -> None:
        self._state = state
        for name in dict.fromkeys(names):
            check = check_for(state, name)
            old = self._watching.get(name)
            if old is not None and old[0] == check:
                continue
            if old is not None:
                old[1].cancel()
                del self._watching[name]
            if check is not None:
                work = {"log": self._wait_for_log_line, "alive": self._wait_alive}.get(check.why, self._run_check)(
                    name, check
                )
                self._watching[name] = (check, start_task(work))

    async def _run_check(self, name: str, check: RunCheck) -> None:
        probe = await asyncio.to_thread(self._expand, name, check)
        if isinstance(probe, Error):
            if check.why == "ready":
                self._emit(RunStatus(check.run, str(probe)))
            else:
                self._emit(ProbeCompleted(check.run, False, str(probe)))
            return
        if check.why == "ready":
            result = await self._until_ready(check.run, *probe)
            if await self._data_dirs.load(check.run):
                self._emit(RunReady(check.run, f"{probe[0].kind} check passed ({result.detail})"))
        else:
            await self._monitor_health(check.run, *probe)

    async def _wait_alive(self, name: str, check: RunCheck) -> None:
        """Time a container's own process, because podman can take longer than `alive_s` to start it or to exit."""
        pid = partial(Podman(self._installation.home).container_pid, check.run)
        while not pid():
            await asyncio.sleep(FAST_S)
        await asyncio.sleep(check.alive_s)
        if pid():
            self._emit(RunReady(check.run, f"stayed up for {check.alive_s:g} s"))

    def _expand(self, name: str, check: RunCheck) -> tuple[Probe, ProbeContext] | Error:
        """Expand the variables in a check's probe. Blocks."""
        try:
            launch, context = self.launch_of(name, check.run)
        except Error as error:
            return error
        probe = launch.ready.probe if check.why == "ready" else launch.health
        assert probe is not None
        return probe, context

    def launch_of(self, name: str, run: str) -> tuple[Launch, ProbeContext]:
        """Return a run's expanded launch and its probe context. Blocks. Raises Refused if expansion fails."""
        instance = self._state.instances[name]
        spec, platform = self._state.spec_of(instance), self._state.platform_of(instance)
        assert spec is not None and platform is not None
        launch = spawn_request.expand(self._installation, platform, spec, run, instance.run if spec.proxy else None)
        checked = self._checked(instance, launch.listen.values())
        prefix = Podman(self._installation.home).exec_command(run, ()) if spec.container else ()
        context = ProbeContext(
            launch.env, launch.directory, spec.user, checked, secrets=launch.secrets, exec_prefix=prefix
        )
        if (container := spec.container) is not None and container.port:
            outer = instance.run.route.port if instance.run and instance.run.route else container.host_port
            context = context._replace(listener_problem=partial(self._listener_problem, run, container.port, outer))
        return launch, context

    def _listener_problem(self, run: str, inner: int, outer: int, port: int) -> str:
        port = inner if port == outer else port
        pid = Podman(self._installation.home).container_pid(run)
        return listener_problem(pid, port, is_published=bool(outer) and port == inner)

    def _checked(self, instance: Instance, listens: Iterable[str]) -> CheckedRun | None:
        """Describe the run that must respond, with the data that identifies its processes."""
        run = instance.run
        if run is None or run.pid is None:
            return None
        ports = (address.rpartition(":")[2] for address in listens if address.startswith("tcp://"))
        lock = directory_of(Path(self._installation.home), instance.name) / "lock"
        return CheckedRun(run.id, run.pid, self._installation.home, str(lock), frozenset(map(int, ports)))

    async def ask(self, probe: Probe, context: ProbeContext) -> ProbeResult:
        """Run a probe once, within the concurrency limit. Failures are redacted, because other nodes quote them."""
        async with self._programs if probe.kind in ("exec", "sql", "jmx") else self._slots:
            result = await run_probe(probe, context)
        return result if result.ok else result._replace(detail=Redactor(context.secrets).known(result.detail))

    async def _probe_own_server(self, run: str, probe: Probe, context: ProbeContext) -> ProbeResult:
        """Probe a run, unless a foreign server takes a port of its provisioned service before or during the probe."""
        if conflict := await self._port_conflict(run):
            return ProbeResult(False, conflict, is_costly=True)
        result = await self.ask(probe, context)
        if result.ok and (conflict := await self._port_conflict(run)):
            return ProbeResult(False, conflict, is_costly=True)
        return result

    async def _port_conflict(self, run: str) -> str:
        state = self._state
        instance = state.instances.get(instance_of(run))
        spec = state.spec_of(instance) if instance is not None else None
        if spec is None or state.spec is None or state.spec.service_of(spec) is None:
            return ""
        return await asyncio.to_thread(port_conflict, self._installation.home, state, spec)

    async def _until_ready(self, run: str, probe: Probe, context: ProbeContext) -> ProbeResult:
        failures, reported = 0, ""
        while not (result := await self._probe_own_server(run, probe, context)).ok:
            failures += 1
            if (failures >= REPORT_AFTER_FAILURES or result.is_costly) and result.detail != reported:
                reported = result.detail
                self._emit(RunStatus(run, f"{NOT_READY}{reported}"))
            await asyncio.sleep(FAST_S if failures < FAST_ATTEMPTS and not result.is_costly else SLOW_S)
        return result

    async def _monitor_health(self, run: str, probe: Probe, context: ProbeContext) -> None:
        """Probe periodically. Report the first success, and every failure, because the loop counts those.

        If only this run can respond, the port's owner is not looked up each time. No other process can take a socket
        that boot holds for the run.
        """
        reported_ok, checked = False, context.checked
        is_sole_instance = number_of(run) is None
        if is_sole_instance and checked is not None and local_port(probe) in checked.shared:
            context = context._replace(checked=None)
        await asyncio.sleep(probe.every_s * zlib.crc32(run.encode()) / 2**32)
        # the state may be restored
        run_probe: Callable[..., Awaitable[ProbeResult]] = partial(self._probe_own_server, run)
        while True:
            result = await run_probe(
                probe, context._replace(checked=None) if reported_ok and is_sole_instance else context
            )
            run_probe = self.ask
            if not (result.ok and reported_ok):
                self._emit(ProbeCompleted(run, result.ok, result.detail))
            reported_ok = result.ok
            await asyncio.sleep(probe.every_s)

    async def _wait_for_log_line(self, name: str, check: RunCheck) -> None:
        """Wait for a line that matches the readiness pattern, including one written while this process was down."""
        pattern = re.compile(check.pattern.encode())
        matched = asyncio.Event()

        def on_lines(_: str, lines: list[Line]) -> None:
            if any(line.run == check.run and finds(pattern, line.data) for line in lines):
                matched.set()

        self._log_subscriptions.subscribe(name, on_lines)
        try:
            while not matched.is_set() and not await asyncio.to_thread(self.has_printed, name, check.run, pattern):
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOG_POLL_S):
                        await matched.wait()
        finally:
            self._log_subscriptions.unsubscribe(name, on_lines)
        self._emit(RunReady(check.run, f"log output matched {check.pattern!r}"))

    def has_printed(self, name: str, run: str, pattern: re.Pattern[bytes]) -> bool:
        """Whether a line of the run's output matches. Blocks."""
        try:
            lines = read_logs(Path(self._installation.home), [name], LogQuery(run=run, grep=pattern, tail=1))
            return next(iter(lines), None) is not None
        except Error:
            return False  # nothing was ever written

    def close(self) -> None:
        """Cancel all checks."""
        for _, task in self._watching.values():
            task.cancel()
