"""A write-behind queue for journals, so that callers do not wait for the disk.

Used by the journals of the system process, the reports of units and the copy of the values.
"""

import asyncio
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any

from headworks.errors import Refused, Unavailable

TOGETHER_MAX = 1000  # items in one write
RETRY_S = 1.0


def _ignore(_: Any) -> None:
    """Ignore the result."""


class JournalWriter[T]:
    """A queue with a single writer, which runs in a thread.

    `write` receives the queued items in order. If it raises `Unavailable`, as on a full disk, it must have written
    nothing, and is retried. The event loop calls `then` with the written items. `log` receives error messages.
    """

    def __init__(
        self,
        write: Callable[[list[T]], None],
        *,
        late_s: float = 0.0,
        waiting_max: int = sys.maxsize,
        then: Callable[[list[T]], None] = _ignore,
        log: Callable[[str], None] = _ignore,
    ) -> None:
        self._write, self._late_s, self._waiting_max, self._on_written, self._log = (
            write,
            late_s,
            waiting_max,
            then,
            log,
        )
        self._waiting: deque[T] = deque()
        self._put = self._written = 0  # cumulative item counts
        self._wake = asyncio.Event()
        self._attempted = asyncio.Event()  # replaced after each attempt
        self.trouble = False  # writes are currently failing
        self.executor: Executor | None = None  # None: the shared pool, where each write wakes several threads
        self.writing = threading.Lock()  # a cancelled write may still be running when the final flush starts

    def __len__(self) -> int:
        """The number of queued items."""
        return len(self._waiting)

    def put(self, *items: T) -> bool:
        """Queue the items. If the queue is full, drop them and return False."""
        if has_room := len(self._waiting) < self._waiting_max:
            self._waiting.extend(items)
        self._put += len(items)
        self._wake.set()
        return has_room

    async def written(self, *, or_trouble: bool = False) -> None:
        """Wait until everything queued so far is written or, with `or_trouble`, until writes are failing."""
        put = self._put
        while self._written < put and not (or_trouble and self.trouble):
            await self._attempted.wait()

    async def run(self) -> None:
        """Write queued items until cancelled."""
        try:
            while True:
                await self._wake.wait()
                await asyncio.sleep(self._late_s)
                self._wake.clear()
                await self._attempt_write()
        finally:
            self._end_attempt(trouble=True)

    async def _attempt_write(self) -> None:
        put = self._put
        written: list[T] = []
        try:
            await asyncio.get_running_loop().run_in_executor(self.executor, self._flush_into, written)
        except Unavailable as error:
            if written:
                self._on_written(written)
            if not self.trouble:
                self._log(f"{error}; retrying")
            self._end_attempt(trouble=True)
            self._wake.set()
            await asyncio.sleep(RETRY_S)
        else:
            self._on_written(written)
            self._written = put
            self._end_attempt(trouble=False)

    def _end_attempt(self, *, trouble: bool) -> None:
        self.trouble = trouble
        self._attempted.set()
        self._attempted = asyncio.Event()

    def flush(self) -> list[T]:
        """Write the queued items now. May be called from any thread."""
        written: list[T] = []
        self._flush_into(written)
        return written

    def _flush_into(self, written: list[T]) -> None:
        with self.writing:
            # Use indexes, because a deque iterator fails if the event loop appends concurrently.
            while items := [self._waiting[at] for at in range(min(len(self._waiting), TOGETHER_MAX))]:
                try:
                    self._write(items)
                except Refused as error:
                    self._log(f"{error}; the entries were dropped")  # a retry would be refused too
                for _ in items:
                    self._waiting.popleft()
                written += items

    def close(self) -> None:
        """Flush the remaining items, and log a failure."""
        try:
            self.flush()
        except Unavailable as error:
            self._log(str(error))
