"""The implementation of `file_changes.py` for Windows and macOS: a thread that compares listings.

ReadDirectoryChangesW reports writes only once they leave the cache, and kqueue needs a descriptor for each file.
"""

import itertools
import os
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.native.wakeups import Wakeup

INTERVAL_S_MIN, INTERVAL_S_MAX = 0.1, 2.0
PAUSE_PER_SCAN = 30  # the pause, as a multiple of a scan's duration; this bounds CPU usage


class _DirectoryState(NamedTuple):
    modified_ns: int
    files: dict[str, tuple[int, int, int]]  # inode, size and mtime


class _PolledWatch(NamedTuple):
    directory: str
    reports_touches: bool
    state: _DirectoryState


class PolledDirectories:
    """Watches directories for writes."""

    def __init__(self) -> None:
        self._wakeup = Wakeup()
        self.fd = self._wakeup.fileno()
        self.deleted_in: set[int] = set()  # watches with a deletion in the last `read`; needs `touched`
        self.touched: set[int] = set()  # watches whose directory has a new mtime; likewise
        self._pending: tuple[set[int], set[int], set[int]] = set(), set(), set()  # changed, deleted in, touched
        self._watches: dict[int, _PolledWatch] = {}
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()
        self._closed = threading.Event()
        threading.Thread(target=self._poll, name="hw-directories", daemon=True).start()

    def watch(self, directory: str | Path, *, touched: bool = False) -> int:
        """Return the number that `read` reports for this directory, or raise OSError."""
        path = os.path.abspath(directory)
        state = _read_state(path)
        with self._lock:
            for number, watch in self._watches.items():
                if watch.directory == path:
                    self._watches[number] = watch._replace(reports_touches=touched)
                    return number
            number = next(self._numbers)
            self._watches[number] = _PolledWatch(path, touched, state)
            return number

    def unwatch(self, number: int) -> None:
        with self._lock:
            self._watches.pop(number, None)

    def read(self) -> set[int]:
        """The watches with changes since the last call."""
        with self._lock:
            self._wakeup.clear()
            changed, self.deleted_in, self.touched = self._pending
            self._pending = set(), set(), set()
        return changed

    def close(self) -> None:
        self._closed.set()
        with self._lock:
            self._watches.clear()
            self._wakeup.close()

    def _poll(self) -> None:
        pause_s = INTERVAL_S_MIN
        while not self._closed.wait(pause_s):
            started_at = time.perf_counter()
            for number, watch in self._watches.copy().items():
                try:
                    self._compare(number, _read_state(watch.directory))
                except FileNotFoundError:
                    self._compare(number, _DirectoryState(0, {}))
                    self.unwatch(number)
                except OSError:
                    continue
            pause_s = min(INTERVAL_S_MAX, max(INTERVAL_S_MIN, (time.perf_counter() - started_at) * PAUSE_PER_SCAN))

    def _compare(self, number: int, state: _DirectoryState) -> None:
        with self._lock:
            watch = self._watches.get(number)
            if watch is None or watch.state == state:
                return
            self._watches[number] = watch._replace(state=state)
            changed, deleted_in, touched = self._pending
            changed.add(number)
            if watch.reports_touches and watch.state.files.keys() - state.files.keys():
                deleted_in.add(number)
            if watch.reports_touches and watch.state.modified_ns != state.modified_ns:
                touched.add(number)
            self._wakeup.set()


def _read_state(directory: str) -> _DirectoryState:
    state = _DirectoryState(os.stat(directory).st_mtime_ns, {})
    for name in os.listdir(directory):
        with suppress(OSError):
            stat = os.lstat(os.path.join(directory, name))  # on NTFS, `scandir` has stale sizes for open files
            state.files[name] = stat.st_ino, stat.st_size, stat.st_mtime_ns
    return state
