"""Keeps the queries of remote users from taking the CPU, memory or disk space that collection needs.

DuckDB's `memory_limit` covers only its working memory: `repeat(key, 100000000)` takes gigabytes beyond it. So the
operating system limits the whole process, and an allocation that fails becomes an error of the query.
"""

import _thread
import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa

from headworks.errors import Error, Unavailable
from headworks.foundation.durations import span
from headworks.foundation.file_locks import POLL_S, locked
from headworks.home import Layout
from headworks.native.memory import limit_memory_growth
from headworks.native.programs import lower_priority
from headworks.native.timed_waits import use_monotonic_waits

OVERHEAD_BYTES = 512 << 20  # for converting records, and for what DuckDB allocates beyond its working memory
DISK_BYTES_MAX, FREE_DISK_SHARE = 4 << 30, 0.25  # for the spill, and again for the result
STUCK_S = 10.0  # after the deadline
SLOTS = 2


class QueryLimits(NamedTuple):
    """The limits of one query. It runs on one thread."""

    deadline_s: float
    disk_bytes: int = DISK_BYTES_MAX

    def disk_bytes_in(self, scratch: Path) -> int:
        """Less than `disk_bytes` on a disk that is almost full."""
        return min(self.disk_bytes, int(shutil.disk_usage(scratch).free * FREE_DISK_SHARE))

    def timeout(self) -> Error:
        """The error of a query that has missed the deadline."""
        message = f"cannot run the query: it takes longer than {span(self.deadline_s)}"
        return Error(message, hint="narrow the time range, or aggregate with `resample`", code="timeout")


def restrict_process(working_bytes: int) -> None:
    """Call this once, in a process that only runs queries. `working_bytes` is the memory limit of DuckDB."""
    use_monotonic_waits()
    lower_priority()
    pa.allocate_buffer(1)  # Arrow's allocator may reserve a gigabyte of addresses, which must not count
    limit_memory_growth(working_bytes + OVERHEAD_BYTES)


@contextmanager
def deadline(limits: QueryLimits, scratch: Path) -> Iterator[None]:
    """Interrupt the block when its time is up, as Ctrl-C would. Use it only in the main thread.

    A single call such as `sleep_ms(1e9)` cannot be interrupted. The process then deletes `scratch` and exits.
    """
    is_finished, has_expired = threading.Event(), threading.Event()

    def watch() -> None:
        if is_finished.wait(limits.deadline_s):
            return
        has_expired.set()
        _thread.interrupt_main()
        if not is_finished.wait(STUCK_S):
            shutil.rmtree(scratch, ignore_errors=True)
            print(f"error: {limits.timeout().message}", file=sys.stderr, flush=True)
            os._exit(1)

    watcher = threading.Thread(target=watch, name="deadline", daemon=True)
    watcher.start()
    try:
        try:
            yield
        finally:
            is_finished.set()
            watcher.join()
    except BaseException as error:
        if has_expired.is_set():
            raise limits.timeout() from error
        raise


def slot(home: Path, wait_s: float) -> ExitStack:
    """Wait for one of the `SLOTS` that the remote queries of a node share. Close the result to release it."""
    paths = [home / Layout.QUERY_SLOTS / str(number) for number in range(SLOTS)]
    paths[0].parent.mkdir(exist_ok=True)
    held, give_up_at = ExitStack(), time.monotonic() + wait_s
    while time.monotonic() < give_up_at:
        for path in paths:
            path.touch()
            with suppress(BlockingIOError):
                held.enter_context(locked(path, pause=None))
                return held
        time.sleep(POLL_S)
    raise Unavailable(f"cannot run the query: {SLOTS} other remote queries are running", hint="try again later")
