"""Runs the smoke tests of a release and reports their results to the loop.

A run is tested as soon as it is ready. `core/releases/smoke_tests.py` derives the due tests from the state, so a test
that a restart of this process interrupts starts over. A run's tests are sequential, and each is retried a few times,
since a ready program may still be warming up. Only a response from the run itself counts (`host/probe.py`).

Read next: `probe_schedule.py`.
"""

import asyncio
import re
from collections.abc import Callable, Iterable

from headworks.core.releases import smoke_tests
from headworks.errors import Error
from headworks.foundation.redact import Redactor
from headworks.host.probe import ProbeContext, ProbeResult
from headworks.model.events import SmokeTested
from headworks.model.keys import names_in
from headworks.model.specs import Probe
from headworks.model.state import State
from headworks.system.loop.tasks import start_task
from headworks.system.runs.probe_schedule import Probes

Due = tuple[str, tuple[Probe, ...]]  # a run and its tests


class SmokeTests:
    """Runs the tests that `smoke_tests.due` selects."""

    def __init__(self, probes: Probes, emit: Callable[..., None]) -> None:
        self._probes, self._emit = probes, emit
        self._running: dict[str, tuple[Due, asyncio.Task[None]]] = {}

    def start(self, state: State) -> None:
        """Start the tests that are due in the loaded state."""
        self._reconcile(state, list(state.instances))

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Start and cancel tests to match a commit."""
        names = names_in(keys, "processes")
        has_rollout = any(deployment.rollout is not None for deployment in state.deployments.values())
        if has_rollout or names_in(keys, "upgrade", "releases"):
            self._reconcile(state, names if len(names) == len(keys) else state.instances)
        else:
            self._reconcile(state, [*names, *self._running])

    def _reconcile(self, state: State, names: Iterable[str]) -> None:
        for name in names:
            instance, old = state.instances.get(name), self._running.get(name)
            tests = smoke_tests.due(state, instance) if instance is not None else ()
            due = (instance.run.id, tests) if tests and instance is not None and instance.run is not None else None
            if old is not None and old[0] != due:
                old[1].cancel()
                del self._running[name]
            if due is not None and name not in self._running:
                self._running[name] = (due, start_task(self._test(name, due[0])))

    async def _test(self, name: str, run: str) -> None:
        try:
            launch, context = await asyncio.to_thread(self._probes.launch_of, name, run)
        except Error as error:
            self._emit(SmokeTested(run, False, str(error)))
            return
        context = context._replace(reads_text=True)
        for probe in launch.smoke:
            result = await self._until_passed(name, run, probe, context)
            if not result.ok:
                self._emit(
                    SmokeTested(run, False, Redactor(launch.secrets).known(f"{question(probe)}: {result.detail}"))
                )
                return
        self._emit(SmokeTested(run, True, ", ".join(map(question, launch.smoke))))

    async def _until_passed(self, name: str, run: str, probe: Probe, context: ProbeContext) -> ProbeResult:
        """Return the first successful result, or the last failure."""
        for attempt in range(max(1, probe.failures)):
            if attempt:
                await asyncio.sleep(probe.every_s)
            result = await (
                self._check_log_line(name, run, probe) if probe.kind == "log" else self._probes.ask(probe, context)
            )
            if result.ok:
                break
        return result

    async def _check_log_line(self, name: str, run: str, probe: Probe) -> ProbeResult:
        """Check whether the run has logged a matching line."""
        pattern = re.compile(str(probe.target).encode())
        matched = await asyncio.to_thread(self._probes.has_printed, name, run, pattern)
        return ProbeResult(matched, "found" if matched else "no matching line")

    def close(self) -> None:
        """Cancel all tests."""
        for _, task in self._running.values():
            task.cancel()
        self._running.clear()


def question(probe: Probe) -> str:
    """Describe a test briefly, such as `GET http://127.0.0.1:8080/ready`."""
    if probe.kind == "http":
        return f"GET {probe.target}"
    if probe.kind == "log":
        return f"log pattern {probe.target!r}"
    if probe.kind in ("sql", "jmx"):
        return f"{probe.kind} {probe.target}"
    return f"tcp {probe.target}" if isinstance(probe.target, str) else f"`{' '.join(probe.target)}`"
