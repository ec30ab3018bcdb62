"""Deploys the archives that are dropped into `modules/APP/deploy/`, each in a separate process.

An archive must be unchanged between two scans, so a slow copy is safe. The result is written next to it
(`shop-1.5.tar.gz.result`), and a newer archive of the same name is deployed again. Each app deploys one archive at a
time, oldest first. The process survives a restart of the system process, which then adopts it.

Read next: `operations/releases/deployment.py`, which that process runs.
"""

import asyncio
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.home import Layout
from headworks.host.releases.folders import ARCHIVE_ENDINGS, RESULT
from headworks.native.file_changes import DirectoryWatcher
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.tasks import repeat
from headworks.system.processes.release_jobs import ReleaseJobs

BUSY_POLL_S = 2.0  # while an archive is being copied or is queued
IDLE_POLL_S = 60.0  # otherwise; inotify misses files that another machine writes to a shared disk


class DroppedFile(NamedTuple):
    """An archive as observed by one scan."""

    path: Path
    size_bytes: int
    changed_ns: int


class DroppedArchives:
    """Scans for archives and starts their deployments. Sets the `on_scan` events after each scan."""

    def __init__(self, home: str, boot_connection: BootConnection, on_scan: Sequence[asyncio.Event]) -> None:
        self._on_scan = on_scan
        self._jobs = ReleaseJobs(home, boot_connection, "deploy")
        self._modules = Path(home, Layout.APPS)
        self._inotify = DirectoryWatcher()
        self._wake = asyncio.Event()
        self._seen: set[DroppedFile] = set()
        self._tried: set[DroppedFile] = set()  # even if no result could be written

    async def follow(self) -> None:
        """Scan on file system events and periodically, until cancelled."""
        try:
            await repeat(self._turn, self._wake)
        finally:
            asyncio.get_running_loop().remove_reader(self._inotify.fd)
            self._inotify.close()

    def _on_inotify(self) -> None:
        """Ignore further events until the next scan, because a copy generates thousands."""
        asyncio.get_running_loop().remove_reader(self._inotify.fd)
        self._wake.set()

    async def _turn(self) -> float:
        self._inotify.read()
        is_watched, waiting = await asyncio.to_thread(lambda: (self._watch(), self._next()))
        for event in self._on_scan:
            event.set()
        if self._jobs.can_start:
            for archive in waiting:
                await self._start(archive)
        if self._seen - self._tried or not is_watched:
            return BUSY_POLL_S
        asyncio.get_running_loop().add_reader(self._inotify.fd, self._on_inotify)
        return IDLE_POLL_S

    def _watch(self) -> bool:
        """Watch the drop directories for new files, and their parents for new apps and releases."""
        apps = [self._modules, *(path for name in ("*", "*/deploy", "*/version") for path in self._modules.glob(name))]
        try:
            for directory in apps if self._modules.is_dir() else [self._modules.parent]:
                if directory.is_dir():
                    self._inotify.watch(directory, touched=True)
        except OSError:
            return False
        return True

    def _next(self) -> list[DroppedFile]:
        """Return the oldest pending, settled archive of each app that has no job running."""
        pending = set(_waiting(self._modules)) - self._tried
        settled, self._seen = pending & self._seen, pending
        oldest: dict[str, DroppedFile] = {}
        for archive in sorted(settled, key=lambda archive: (archive.changed_ns, archive.path)):
            oldest.setdefault(_app_of(archive), archive)
        return [archive for app, archive in oldest.items() if app not in self._jobs.running]

    async def _start(self, archive: DroppedFile) -> None:
        app = _app_of(archive)
        self._tried.add(archive)
        try:
            await self._jobs.start(app, app, str(archive.path))
        except BaseException:
            self._tried.discard(archive)
            raise


def _app_of(archive: DroppedFile) -> str:
    return archive.path.parents[1].name


def _waiting(modules: Path) -> Iterator[DroppedFile]:
    """Yield the archives that have no up-to-date result."""
    return (archive for archive, is_done in archives_in(modules) if not is_done)


def deployed_archives(modules: Path) -> Iterator[DroppedFile]:
    """Yield the archives that have been processed."""
    return (archive for archive, is_done in archives_in(modules) if is_done)


def archives_in(modules: Path) -> Iterator[tuple[DroppedFile, bool]]:
    """Yield each archive, and whether it has been processed."""
    for directory in modules.glob("*/deploy"):
        files = dict(_files_in(directory))
        for name, stat in files.items():
            if name.endswith(ARCHIVE_ENDINGS) and not name.startswith("."):
                result = files.get(f"{name}{RESULT}")
                is_done = result is not None and result.st_mtime_ns >= stat.st_ctime_ns
                yield DroppedFile(directory / name, stat.st_size, stat.st_ctime_ns), is_done


def _files_in(directory: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the files of a directory, tolerating concurrent deletion."""
    with suppress(FileNotFoundError, NotADirectoryError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(FileNotFoundError):
                if entry.is_file():
                    yield entry.name, entry.stat()
