"""Runs a blocking delivery attempt without letting a stalled receiver hold up the system process."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future

from headworks.errors import Error
from headworks.notifications.delivery import ATTEMPT_TIMEOUT_S, Undelivered

DEADLINE_S = 3 * ATTEMPT_TIMEOUT_S  # a socket timeout applies to each read, so a slow receiver can exceed it


async def attempt(work: Callable[[], None]) -> Undelivered | None:
    """Run `work` in a daemon thread, and return its failure. The thread is abandoned at the deadline."""
    outcome: Future[Undelivered | None] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            work()
        except Undelivered as error:
            outcome.set_result(error)
        except Exception as error:  # a notification must never stop the system process
            text = error.message if isinstance(error, Error) else f"unexpected {type(error).__name__}"
            outcome.set_result(Undelivered(text))
        else:
            outcome.set_result(None)

    threading.Thread(target=run, name="notification", daemon=True).start()
    try:
        async with asyncio.timeout(DEADLINE_S):
            return await asyncio.wrap_future(outcome)
    except TimeoutError:
        return Undelivered(f"no complete response within {DEADLINE_S:g} s", again=True)
