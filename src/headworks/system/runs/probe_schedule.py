"""Probe schedule: when running units are asked whether they are ready and healthy, as the state requires.

`check_for` derives from the state which check an instance needs now. After each commit, the running checks of changed
instances are compared with that, and started or cancelled. So nothing has to be stored, and a check never outlives its
run.

While a unit starts it is probed ten times a second, so that its dependents start without delay; afterwards in the
interval of its spec, each unit at a different moment. Each unit has one probe at a time, and the whole machine has a
limit. The results go to the loop, which decides. How one probe works: `host/probe.py`.
"""

from __future__ import annotations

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
from headworks.host.containers.podman import Podman
from headworks.host.output.files import folder_of
from headworks.host.output.lines import finds
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.port_owners import CheckedRun
from headworks.host.probe import ProbeContext, ProbeResult, local_port, run_probe
from headworks.model.events import ProbeCompleted, RunReady, RunStatus
from headworks.model.keys import names_in
from headworks.model.specs import Probe
from headworks.model.state import NOT_READY, Instance, State, Status
from headworks.names import instance_of, number_of
from headworks.redact import Redactor
from headworks.system.loop.tasks import start_task
from headworks.system.runs import spawn_request
from headworks.system.runs.data_directories import DataDirectories
from headworks.system.runs.log_subscriptions import Line, LogSubscriptions
from headworks.system.runs.port_conflicts import port_conflict, service_of

FAST_S = 0.1  # between questions while a unit starts
FAST_TIMES = 100
SLOW_S = 1.0  # … when it takes longer
TELL_AFTER = 10  # so many bad answers in a row while it starts are worth a word
LOG_LOOK_S = 5.0
AT_ONCE = 64  # questions under way on the whole machine
PROGRAMS_AT_ONCE = 8


class RunCheck(NamedTuple):
    """Something to be watched of one run."""

    run: str
    why: str  # ready | health | log
    probe: Probe | None = None
    pattern: str = ""


def check_for(state: State, name: str) -> RunCheck | None:
    """What is to be watched of this instance now. Pure."""
    instance = state.instances.get(name)
    run, spec = (instance.run, state.spec_of(instance)) if instance is not None else (None, None)
    if instance is None or spec is None or run is None or run.stop_at is not None:
        return None
    if instance.status is Status.STARTING and spec.ready.kind == "log" and spec.ready.pattern:
        return RunCheck(run.id, "log", None, spec.ready.pattern)  # before it is spawned: its first line may be the one
    if run.pid is None:
        return None
    if instance.status is Status.STARTING:
        return RunCheck(run.id, "ready", spec.ready.probe) if spec.ready.probe is not None else None
    if instance.status in {Status.READY, Status.DEGRADED, Status.RELOADING} and spec.health is not None:
        return RunCheck(run.id, "health", spec.health)
    return None


class Probes:
    """Watches what `check_for` says."""

    def __init__(
        self,
        installation: spawn_request.Installation,
        log_subscriptions: LogSubscriptions,
        tell: Callable[..., None],
        data_dirs: DataDirectories,
    ) -> None:
        self._data_dirs = data_dirs
        self._installation, self._log_subscriptions, self._tell = installation, log_subscriptions, tell
        self._state = State()
        self._watching: dict[str, tuple[RunCheck, asyncio.Task[None]]] = {}
        self._slots = asyncio.Semaphore(AT_ONCE)
        self._programs = asyncio.Semaphore(PROGRAMS_AT_ONCE)

    def start(self, state: State) -> None:
        """Watch what a state that was read wants to have watched."""
        self._adjust(state, list(state.instances))

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Begin and end what the change asks for."""
        names = names_in(keys, "processes")
        self._adjust(state, names if len(names) == len(keys) else [*names, *self._watching])

    def _adjust(self, state: State, names: Iterable[str]) -> None:
        self._state = state
        for name in dict.fromkeys(names):
            watch = check_for(state, name)
            old = self._watching.get(name)
            if old is not None and old[0] == watch:
                continue
            if old is not None:
                old[1].cancel()
                del self._watching[name]
            if watch is not None:
                work = self._log(name, watch) if watch.why == "log" else self._ask(name, watch)
                self._watching[name] = (watch, start_task(work))

    async def _ask(self, name: str, watch: RunCheck) -> None:
        probe = await asyncio.to_thread(self._expand, name, watch)
        if isinstance(probe, Error):
            if watch.why == "ready":
                self._tell(RunStatus(watch.run, str(probe)))
            else:
                self._tell(ProbeCompleted(watch.run, False, str(probe)))
            return
        if watch.why == "ready":
            answer = await self._until_ready(watch.run, *probe)
            if await self._data_dirs.load(watch.run):
                self._tell(RunReady(watch.run, f"{probe[0].kind} check passed ({answer.detail})"))
        else:
            await self._while_it_runs(watch.run, *probe)

    def _expand(self, name: str, watch: RunCheck) -> tuple[Probe, ProbeContext] | Error:
        """In a thread: the probe with its final texts."""
        try:
            made, around = self.launch_of(name, watch.run)
        except Error as error:
            return error
        probe = made.ready.probe if watch.why == "ready" else made.health
        assert probe is not None
        return probe, around

    def launch_of(self, name: str, run: str) -> tuple[Launch, ProbeContext]:
        """In a thread: the final texts of a run, and what its probes need. Raises Refused when a text is missing."""
        instance = self._state.instances[name]
        spec, platform = self._state.spec_of(instance), self._state.platform_of(instance)
        assert spec is not None and platform is not None
        made = spawn_request.expand(self._installation, platform, spec, run, instance.run if spec.proxy else None)
        checked = self._checked(instance, made.listen.values())
        prefix = Podman(self._installation.home).exec_command(run, ()) if spec.container else ()
        return made, ProbeContext(
            made.env, made.directory, spec.user, checked, secrets=made.secrets, exec_prefix=prefix
        )

    def _checked(self, instance: Instance, listens: Iterable[str]) -> CheckedRun | None:
        """The run that has to answer, with the data that identifies its processes."""
        run = instance.run
        if run is None or run.pid is None:
            return None
        ports = (address.rpartition(":")[2] for address in listens if address.startswith("tcp://"))
        lock = folder_of(Path(self._installation.home), instance.name) / "lock"
        return CheckedRun(run.id, run.pid, self._installation.home, str(lock), frozenset(map(int, ports)))

    async def ask(self, probe: Probe, around: ProbeContext) -> ProbeResult:
        """Run a probe once, when its turn comes. Failures are redacted, because other nodes quote them."""
        async with self._programs if probe.kind in ("exec", "sql", "jmx") else self._slots:
            result = await run_probe(probe, around)
        return result if result.ok else result._replace(detail=Redactor(around.secrets).known(result.detail))

    async def _ask_own_server(self, run: str, probe: Probe, around: ProbeContext) -> ProbeResult:
        """Probe a run, unless a foreign server takes a port of its provisioned service before or during the probe."""
        if conflict := await self._port_conflict(run):
            return ProbeResult(False, conflict, is_costly=True)
        result = await self.ask(probe, around)
        if result.ok and (conflict := await self._port_conflict(run)):
            return ProbeResult(False, conflict, is_costly=True)
        return result

    async def _port_conflict(self, run: str) -> str:
        state = self._state
        instance = state.instances.get(instance_of(run))
        spec = state.spec_of(instance) if instance is not None else None
        if spec is None or service_of(state, spec) is None:
            return ""
        return await asyncio.to_thread(port_conflict, self._installation.home, state, spec)

    async def _until_ready(self, run: str, probe: Probe, around: ProbeContext) -> ProbeResult:
        bad, told = 0, ""
        while not (answer := await self._ask_own_server(run, probe, around)).ok:
            bad += 1
            if (bad >= TELL_AFTER or answer.is_costly) and answer.detail != told:
                told = answer.detail
                self._tell(RunStatus(run, f"{NOT_READY}{told}"))
            await asyncio.sleep(FAST_S if bad < FAST_TIMES and not answer.is_costly else SLOW_S)
        return answer

    async def _while_it_runs(self, run: str, probe: Probe, around: ProbeContext) -> None:
        """Report a good answer once, and every bad one, because the loop counts those. If only this run can answer, the
        owner is not looked up each time; no other process can take a socket that boot holds for the run.
        """
        told_ok, checked = False, around.checked
        is_alone = number_of(run) is None
        if is_alone and checked is not None and local_port(probe) in checked.shared:
            around = around._replace(checked=None)
        await asyncio.sleep(probe.every_s * zlib.crc32(run.encode()) / 2**32)
        ask: Callable[..., Awaitable[ProbeResult]] = partial(self._ask_own_server, run)  # the state may be restored
        while True:
            answer = await ask(probe, around._replace(checked=None) if told_ok and is_alone else around)
            ask = self.ask
            if not (answer.ok and told_ok):
                self._tell(ProbeCompleted(run, answer.ok, answer.detail))
            told_ok = answer.ok
            await asyncio.sleep(probe.every_s)

    async def _log(self, name: str, watch: RunCheck) -> None:
        """A line tells that it is ready: one that comes, or one that came while this process was away."""
        pattern = re.compile(watch.pattern.encode())
        found = asyncio.Event()

        def on_lines(_: str, lines: list[Line]) -> None:
            if any(line.run == watch.run and finds(pattern, line.data) for line in lines):
                found.set()

        self._log_subscriptions.subscribe(name, on_lines)
        try:
            while not found.is_set() and not await asyncio.to_thread(self.has_printed, name, watch.run, pattern):
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOG_LOOK_S):
                        await found.wait()
        finally:
            self._log_subscriptions.unsubscribe(name, on_lines)
        self._tell(RunReady(watch.run, f"log output matched {watch.pattern!r}"))

    def has_printed(self, name: str, run: str, pattern: re.Pattern[bytes]) -> bool:
        """In a thread: whether a line of the run's output fits."""
        try:
            lines = read_logs(Path(self._installation.home), [name], LogQuery(run=run, grep=pattern, tail=1))
            return next(iter(lines), None) is not None
        except Error:
            return False  # nothing was ever written

    def close(self) -> None:
        """Ask no more."""
        for _, task in self._watching.values():
            task.cancel()
