"""Polls for a condition with a deadline. Tests use this instead of sleeping.

A deadline detects a hang, so it stretches on a busy machine (see `time_limits.py`). A timeout reports the last value
seen, or the last error if the condition kept raising. To wait for a platform's background work, use `background.py`.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

from support.time_limits import Deadline

TIMEOUT_S = 60.0
EVERY_S = 0.02
EVERY_LATER_S = 0.1  # back off, since each poll costs both sides CPU time
EVERY_S_MAX = 0.5  # a slow condition, such as a command, uses at most half a CPU
LONG_WAIT_S, EVERY_LONG_S_MAX = 5.0, 2.0  # and a quarter once the wait is long


def wait_for[T](condition: Callable[[], T], what: str = "", *, timeout_s: float = TIMEOUT_S) -> T:
    """Call `condition` until it returns something true, and return that. Exceptions count as "not yet"."""
    began_at = time.monotonic()
    deadline = Deadline(timeout_s)
    while True:
        asked_at = time.monotonic()
        value, error = _try(condition)
        if value:
            return value
        if deadline.has_passed():
            raise _late(what or _name(condition), timeout_s, value, error) from error
        pause_s = min(EVERY_S + (asked_at - began_at) / 10, EVERY_LATER_S)
        poll_s = time.monotonic() - asked_at
        if asked_at - began_at < LONG_WAIT_S:
            time.sleep(min(max(pause_s, poll_s), EVERY_S_MAX))
        else:
            time.sleep(min(max(pause_s, 3 * poll_s), EVERY_LONG_S_MAX))


async def wait_for_async[T](
    condition: Callable[[], Awaitable[T]], what: str = "", *, timeout_s: float = TIMEOUT_S
) -> T:
    """As `wait_for`, for a condition that is awaited and for code that shares the event loop with the test."""
    deadline = Deadline(timeout_s)
    while True:
        value: T | None = None
        error: Exception | None = None
        try:
            value = await condition()
        except Exception as caught:
            error = caught
        if value:
            return value
        if deadline.has_passed():
            raise _late(what or _name(condition), timeout_s, value, error) from error
        await asyncio.sleep(EVERY_S)


async def until(condition: Callable[[], object], what: str = "") -> None:
    """Like `wait_for_async`, for a synchronous condition."""

    async def holds() -> object:
        return condition()

    await wait_for_async(holds, what or _name(condition))


def _try[T](condition: Callable[[], T]) -> tuple[T | None, Exception | None]:
    try:
        return condition(), None
    except Exception as caught:
        return None, caught


def _name(condition: Callable[..., object]) -> str:
    return getattr(condition, "__name__", "the condition")


def _late(what: str, timeout_s: float, value: object, error: Exception | None) -> AssertionError:
    seen = f"last error: {error!r}" if error else f"last value: {value!r}"
    return AssertionError(f"waited {timeout_s:g} s in vain for {what} ({seen})")
