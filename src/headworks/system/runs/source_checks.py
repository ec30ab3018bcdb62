"""Checks that a release still reads the devices that its predecessor read, and reports the result to the loop.

The baselines are taken when an upgrade begins, and saved for a successor of this process. The comparison starts after
the last wave, because an earlier one may leave a source without the service that it reads.

Read next: `signals/baseline.py` compares; `core/releases/upgrade_gate.py` waits for the result.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from pathlib import Path

import msgspec

from headworks.connector_api.stage_ends import has_live_source
from headworks.core.draft import instances_of
from headworks.core.releases import upgrade_gate
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.events import SourcesChecked
from headworks.model.releases.releases import SourceCheck
from headworks.model.specs import UnitSpec
from headworks.model.state import State
from headworks.names import app_of
from headworks.signals.baseline import WAIT_S, Baseline, Comparison, Shortfall, baseline_of
from headworks.signals.table import DeviceTable
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task

POLL_S = 0.5
STARTING_S = 3 * WAIT_S  # for a source that has neither failed nor finished connecting
NAMED_MAX, TEXT_CHARS_MAX = 3, 500  # sources in a result, and the length of each description
FILE_NAME = "sources.json"
Baselines = dict[str, Baseline]  # by stage


class SourceChecks:
    """One task for each upgrade of an app that had working sources."""

    def __init__(self, home: Path, controller: Controller, devices: DeviceTable) -> None:
        self._home, self._controller, self._devices = home, controller, devices
        self._upgrades: dict[str, str] = {}  # the request of each app's upgrade
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._previous: dict[str, Baselines] = {}  # of each app's last upgrade
        self._ended_s: dict[str, float] = {}  # when it ended, or began to roll back

    def start(self, state: State) -> None:
        """Continue the checks in the loaded state."""
        self.on_commit(state, set())

    def on_commit(self, state: State, _: set[str]) -> None:
        """Take the baselines of a new upgrade at once, before its stages are stopped."""
        rollouts = {app: item.rollout for app, item in state.deployments.items() if item.rollout is not None}
        upgrades = {app: rollout.request for app, rollout in rollouts.items() if not rollout.is_back}
        for app, _request in self._upgrades.items() - upgrades.items():
            self._ended_s[app] = self._devices.clock()
            if task := self._tasks.pop(app, None):
                task.cancel()
        for app, request in upgrades.items() - self._upgrades.items():
            if rollouts[app].sources:
                self._tasks[app] = start_task(self._resume(app, request))
            elif baselines := self._baselines(state, app):
                self._tasks[app] = start_task(self._begin(app, request, baselines))
        self._upgrades = upgrades

    def close(self) -> None:
        """Cancel all checks."""
        for task in self._tasks.values():
            task.cancel()

    def _baselines(self, state: State, app: str) -> Baselines:
        """A source that is still starting after the last upgrade or its rollback keeps that upgrade's baseline."""
        is_recent = self._devices.clock() < self._ended_s.get(app, -inf) + STARTING_S
        previous = self._previous.get(app, {}) if is_recent else {}
        baselines = Baselines()
        for name, stage in self._devices.stages.items():
            if app_of(name) != app or not (run := _current_run(state, name)):
                continue
            baseline = baseline_of(stage, self._devices.outage(name), run, self._devices.clock())
            if stage.status.is_starting or self._devices.problem_of(name) is None:
                baseline = previous.get(name, baseline)
            if baseline is not None:
                baselines[name] = baseline
        self._previous[app] = baselines
        return baselines

    def _path(self, app: str) -> Path:
        return self._home / Layout.DEPLOYMENTS / app / FILE_NAME

    async def _begin(self, app: str, request: str, baselines: Baselines) -> None:
        self._controller.report(SourcesChecked(app, request, SourceCheck()))
        try:
            await asyncio.to_thread(_save, self._path(app), request, baselines)
        except OSError as error:
            log(f"cannot save the state of the sources of {app}: {error}")
        await self._check(app, request, baselines)

    async def _resume(self, app: str, request: str) -> None:
        if baselines := await asyncio.to_thread(_load, self._path(app), request):
            self._previous[app] = baselines
            await self._check(app, request, baselines)
        else:
            warning = f"cannot check the sources of {app}: their earlier state was lost in a restart"
            self._controller.report(SourcesChecked(app, request, SourceCheck("passed", warning)))

    async def _check(self, app: str, request: str, baselines: Baselines) -> None:
        """Run until cancelled, because a paused upgrade is checked again when it resumes."""
        while True:
            while not self._is_due(app):
                self._withdraw_warning(app, request)
                await asyncio.sleep(POLL_S)
            comparisons = {name: Comparison(baseline) for name, baseline in baselines.items()}
            started_s, reported = self._devices.clock(), None
            while self._is_due(app):
                check = self._compare(comparisons, self._devices.clock() - started_s)
                if check != reported:
                    self._controller.report(SourcesChecked(app, request, check))
                    reported = check
                await asyncio.sleep(POLL_S)
                if check.state != "pending":
                    break

    def _withdraw_warning(self, app: str, request: str) -> None:
        """The upgrade waits for its units again, and they can fail it."""
        deployment = self._controller.state.deployments.get(app)
        if deployment is not None and deployment.rollout is not None and deployment.rollout.awaited_warning:
            self._controller.report(SourcesChecked(app, request, SourceCheck()))

    def _is_due(self, app: str) -> bool:
        state = self._controller.state
        deployment = state.deployments.get(app)
        return deployment is not None and upgrade_gate.awaits_sources(state, deployment, self._controller.now())

    def _compare(self, comparisons: Mapping[str, Comparison], waited_s: float) -> SourceCheck:
        state = self._controller.state
        shortfalls = dict[str, Shortfall]()
        for name, comparison in comparisons.items():
            unit, stage = state.unit(name), self._devices.stages.get(name)
            if unit is None or not _is_checked(state, unit):
                continue
            problem, run = self._devices.problem_of(name), _current_run(state, name)
            if shortfall := comparison.shortfall(stage, problem, run, self._devices.clock()):
                shortfalls[name] = shortfall
        return result_of(shortfalls, waited_s)


def result_of(shortfalls: Mapping[str, Shortfall], waited_s: float) -> SourceCheck:
    """A source that is still lost after the wait fails the release. Any other shortfall is a warning.

    A source that is still starting may yet be lost, so the wait for it must not be cut short.
    """
    lost = {name: item for name, item in shortfalls.items() if item.kind == "lost"}
    if lost and waited_s >= WAIT_S:
        return SourceCheck("failed", _describe(lost))
    may_fail = any(item.kind != "doubtful" for item in shortfalls.values())
    for name, shortfall in sorted(shortfalls.items()):
        if waited_s < (STARTING_S if shortfall.kind == "starting" else WAIT_S):
            return SourceCheck(
                "pending", f"waiting for readings from {name}", "" if may_fail else _describe(shortfalls)
            )
    return SourceCheck("passed", _describe(shortfalls))


def _describe(shortfalls: Mapping[str, Shortfall]) -> str:
    texts = [f"{name} {shortfall.text}"[:TEXT_CHARS_MAX] for name, shortfall in sorted(shortfalls.items())]
    if len(texts) > NAMED_MAX:
        texts[NAMED_MAX:] = [f"and {len(texts) - NAMED_MAX} more"]
    return "; ".join(texts)


def _is_checked(state: State, unit: UnitSpec) -> bool:
    should_run = any(instance.up and not instance.held for instance in instances_of(state, unit.full_name))
    return should_run and has_live_source(unit) and upgrade_gate.upgrade_of(unit).require_readings is not False


def _current_run(state: State, stage: str) -> str:
    return next((instance.run.id for instance in instances_of(state, stage) if instance.run is not None), "")


def _save(path: Path, request: str, baselines: Baselines) -> None:
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(path, msgspec.json.encode({request: baselines}), durable=True)


def _load(path: Path, request: str) -> Baselines:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(path.read_bytes(), type=dict[str, Baselines]).get(request, {})
    return {}
