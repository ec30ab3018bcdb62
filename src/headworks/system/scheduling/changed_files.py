"""Polls the files that services `watch:`, and reports changes once they have settled.

A tool may write many files in sequence, so a change counts only after a quiet period of `settle`. Each scan checks
every file, since rewriting one in place does not modify its directory. The pause between scans therefore grows with the
number of files and services.

Read next: `core/scheduling/changed_files.py`, which acts on the reports.
"""

import asyncio
import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from headworks.core.scheduling.changed_files import is_known
from headworks.home import watched_path
from headworks.host.folder_scanner import FileSignature, files_below
from headworks.host.process_log import log
from headworks.model.events import FilesChanged
from headworks.model.keys import PLATFORM_KEY
from headworks.model.specs import Watch
from headworks.model.state import Now, State
from headworks.native.file_changes import changed_at
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task

POLL_INTERVAL_S = 0.5
SERVICES_PER_S = 100  # scans per second, across all services
PAUSE_FACTOR = 20  # the pause after a scan, as a multiple of its duration

Key = tuple[str, Watch]
Looks = Mapping[str, FileSignature]  # by path


class ChangedFiles:
    """The watched files of one service."""

    def __init__(self, unit: str, watch: Watch, home: str = "") -> None:
        self._unit, self._watch = unit, watch
        self._files = [(watched_path(home, directory), pattern) for directory, pattern in watch.files]
        self._reported: Looks | None = None
        self._scanned: Looks = {}
        self._since = 0.0  # steady time of the last observed change
        self._since_wall = 0.0

    def poll(self, now: Now, *, is_known: bool) -> FilesChanged | None:
        """Return an event if the files have settled and differ from the last report.

        `is_known` means that a report exists, possibly from an earlier process. The first report is immediate, to
        establish a baseline.
        """
        current: dict[str, FileSignature] = {}
        for directory, pattern in map(_recursive_pattern, self._files):
            below = files_below(directory, pattern)
            if below is None:  # the directory is unreadable, so the state of its files is unknown
                return None
            current |= {directory + path: signature for path, signature in below.items()}
        if current != self._scanned or not self._since:
            self._scanned, self._since, self._since_wall = current, now.steady, now.wall
        if current == self._reported or (is_known and now.steady - self._since < self._watch.settle_s):
            return None
        previous, self._reported = self._reported, current
        changed = {
            path
            for path in {**current, **(previous or {})}
            if previous is None or current.get(path) != previous.get(path)
        }
        change_times = [current[path].changed_at for path in changed if path in current]
        if previous is None:  # a file may have been deleted while no process was watching
            change_times += [_changed_at(directory) for directory, _ in self._files]
        elif len(change_times) < len(changed):
            change_times.append(self._since_wall)
        digest = hashlib.blake2b(
            repr(sorted((path, entry.mark) for path, entry in current.items())).encode("utf-8", "replace")
        )
        names = (
            tuple(sorted(path.encode("utf-8", "replace").decode() for path in changed)) if previous is not None else ()
        )
        return FilesChanged(
            self._unit, self._watch, digest.hexdigest()[:16], max(change_times, default=now.wall), names[:100]
        )


def _recursive_pattern(files: tuple[str, str]) -> tuple[str, str]:
    """Expand a directory to a pattern that matches all files below it."""
    path = "".join(files)
    return (f"{path}/", "**/*") if os.path.isdir(path) else files


def _changed_at(directory: str) -> float:
    with suppress(OSError):
        return changed_at(os.stat(directory))
    return 0.0


class FileWatcher:
    """Runs a polling task for each configured `watch:`."""

    def __init__(self, home: str, controller: Controller) -> None:
        self._home, self._controller = home, controller
        self._tasks: dict[Key, asyncio.Task[None]] = {}

    def start(self, state: State) -> None:
        """Start and cancel tasks to match the configuration."""
        units = state.spec.units.items() if state.spec is not None else ()
        desired = {(name, unit.watch) for name, unit in units if unit.watch is not None}
        for key in self._tasks.keys() - desired:
            self._tasks.pop(key).cancel()
        for key in desired - self._tasks.keys():
            self._tasks[key] = start_task(self._follow(*key))

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Pick up a changed configuration."""
        if PLATFORM_KEY in keys:
            self.start(state)

    def close(self) -> None:
        """Cancel all tasks."""
        for task in self._tasks.values():
            task.cancel()

    async def _follow(self, unit: str, watch: Watch) -> None:
        files, loop, last_error = ChangedFiles(unit, watch, self._home), asyncio.get_running_loop(), ""
        while True:
            started_at = loop.time()
            try:
                known = is_known(self._controller.state, unit, watch)
                event = await loop.run_in_executor(None, partial(files.poll, self._controller.now(), is_known=known))
                last_error = ""
            except Exception as error:  # no file may crash this process
                event = None
                if str(error) != last_error:
                    last_error = str(error)
                    log(f"cannot check the watched files of {unit}: {last_error}")
            if event is not None:
                self._controller.report(event)
            pause_s = max(POLL_INTERVAL_S, len(self._tasks) / SERVICES_PER_S, PAUSE_FACTOR * (loop.time() - started_at))
            await asyncio.sleep(pause_s)
