"""Records when the data directories of units first hold data, and loads restored dumps.

A load runs between a successful readiness check and the `RunReady` event (`probe_schedule.py`), so dependent units and
published ports wait for it. A failed or interrupted load fails the run; the next run starts over.
"""

import asyncio
from collections.abc import Iterable

from headworks.host.data_directories import DataDirectory
from headworks.host.process_log import log
from headworks.host.service_data import is_upgrading
from headworks.model.events import LoadFailed, RunNotified, RunStatus
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.state import NOT_READY, State
from headworks.names import instance_of
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat, start_task
from headworks.system.runs.data_hooks import PartialLoad, publish_installation, run_hook
from headworks.system.runs.spawn_request import Installation

POLL_S = 5.0  # only while a running unit has an empty directory
COMMIT_S_MAX = 600.0  # for flushing the loaded data


class DataDirectories:
    """Tracks the instances that declare `data:`."""

    def __init__(self, installation: Installation, controller: Controller) -> None:
        self._installation, self._controller = installation, controller
        self._unchecked: dict[str, DataDirectory] = {}  # by instance
        self._changed = asyncio.Event()
        self._is_published = False
        self._task: asyncio.Task[None] | None = None

    def start(self, state: State) -> None:
        """Check all data directories."""
        self._task = start_task(repeat(self._record_filled, self._changed))
        self._track(state, state.instances)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Check the data directories of changed instances, or all data directories after a configuration change."""
        is_reconfigured = PLATFORM_KEY in keys or bool(names_in(keys, "specs"))
        self._track(state, state.instances if is_reconfigured else names_in(keys, "processes"))

    def close(self) -> None:
        """Stop checking."""
        if self._task is not None:
            self._task.cancel()

    async def load(self, run: str) -> bool:
        """Load the run's restored dump, if it has one. Returns whether the run may become ready."""
        state = self._controller.state
        data_dir = self._data_dir(state, instance_of(run))
        if data_dir is None or not data_dir.data.dump:
            return True
        try:
            problem = await self._load(state, run, data_dir) if await asyncio.to_thread(data_dir.dump.exists) else ""
        except OSError as error:
            problem = f"the restored dump could not be loaded ({error})"
        if problem:
            self._controller.report(LoadFailed(run, problem))
        return not problem

    async def _load(self, state: State, run: str, data_dir: DataDirectory) -> str:
        deadline = self._controller.now().steady + data_dir.data.timeout_s + COMMIT_S_MAX
        status = RunStatus(run, f"{NOT_READY}loading the restored dump")
        self._controller.report(RunNotified(run, "extended", deadline), status)
        if data_dir.data.load_at_start:
            await asyncio.to_thread(data_dir.commit_load, run)
            return ""
        if not await asyncio.to_thread(data_dir.begin_load, run):
            return "the load command was interrupted"
        with await asyncio.to_thread(data_dir.dump.open, "rb") as dump:
            problem = await run_hook("load", self._installation, state, run, dump)
        if isinstance(problem, PartialLoad) and not is_upgrading(data_dir):  # an upgrade returns to the old data
            await asyncio.to_thread(data_dir.commit_load, run, problem)
            return ""
        if not problem:
            await asyncio.to_thread(data_dir.commit_load, run)
        return problem and f"{problem}; correct {data_dir.dump}, or move it away to start without it"

    def _data_dir(self, state: State, name: str) -> DataDirectory | None:
        instance = state.instances.get(name)
        spec = state.spec_of(instance) if instance is not None else None
        return DataDirectory(self._installation.home, spec) if spec is not None and spec.data is not None else None

    def _track(self, state: State, names: Iterable[str]) -> None:
        for name in names:
            if (data_dir := self._data_dir(state, name)) is not None:
                self._unchecked[name] = data_dir
                self._changed.set()

    async def _record_filled(self) -> float | None:
        if self._unchecked and not self._is_published:
            publish_installation(self._installation)
            self._is_published = True
        data_dirs, self._unchecked = self._unchecked, {}
        for name, data_dir in data_dirs.items():
            instance = self._controller.state.instances.get(name)
            run = (instance.run or instance.last) if instance is not None else None
            if instance is None or run is None or (run.ready_at is None and not run.ok):
                continue  # a setup that fails may remove its files again
            try:
                is_filled = await asyncio.to_thread(data_dir.record_if_filled)
            except OSError as error:
                log(f"cannot record the data directory of {name}: {error}")
                is_filled = False
            if not is_filled and instance.run is not None:
                self._unchecked.setdefault(name, data_dir)
        return POLL_S if self._unchecked else None
