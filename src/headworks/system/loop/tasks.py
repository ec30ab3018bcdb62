"""Helpers for background tasks.

An unexpected exception in a task ends the process, and boot restarts it. That is safer than continuing without the
task.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from headworks.errors import Error
from headworks.host.process_log import log, log_error

RETRY_S = 1.0


@dataclass(eq=False, slots=True)
class _Worker:
    name: str
    wake: asyncio.Event
    is_waiting: bool = False


_workers: set[_Worker] = set()


def start_task(work: Coroutine[Any, Any, None], among: set[asyncio.Task[None]] | None = None) -> asyncio.Task[None]:
    """Start `work` and keep it in `among` until it is done."""
    task = asyncio.get_running_loop().create_task(work)
    if among is not None:
        among.add(task)
        task.add_done_callback(among.discard)
    task.add_done_callback(_done)
    return task


def _done(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        log_error(error)
        raise SystemExit(1)


async def repeat(turn: Callable[[], Awaitable[float | None]], wake: asyncio.Event) -> None:
    """Call `turn` whenever `wake` is set or the delay that it returned has elapsed, until cancelled."""
    worker = _Worker(getattr(turn, "__qualname__", type(turn).__name__), wake)
    _workers.add(worker)
    try:
        while True:
            wake.clear()
            worker.is_waiting = False
            try:
                wait_s = await turn()
                worker.is_waiting = wait_s != 0
            except (Error, OSError) as error:
                log(f"{error}; retrying")
                wait_s = RETRY_S
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await wake.wait()
    finally:
        _workers.discard(worker)


def busy_workers() -> list[str]:
    """Return the names of the `repeat` loops that are in a turn, have been woken, or are about to retry an error."""
    return sorted(worker.name for worker in _workers if not worker.is_waiting or worker.wake.is_set())
