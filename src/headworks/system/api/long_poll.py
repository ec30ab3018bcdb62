"""Long polling: delays a response until there is something new."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from headworks.errors import NotFound
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http
from headworks.system.api.request_body import WAIT_S_MAX, number


async def long_poll[Answer](
    context: ApiContext,
    http: Http,
    changed: Callable[[], asyncio.Event],
    poll: Callable[[], Awaitable[Answer]],
    is_new: Callable[[Answer], object],
) -> Answer:
    """Call `poll` until its result is new or the query's `wait` seconds have passed, and return that result.

    `changed` returns an event that is set at the next change.
    """
    until = time.monotonic() + number(http, "wait", 0, WAIT_S_MAX)
    while True:
        change = changed()  # before reading, so that no change is missed
        left_s = 0.0 if context.unit_data.over else until - time.monotonic()
        try:
            response = await poll()
            if left_s <= 0 or is_new(response):
                return response
        except NotFound:  # it may still be created
            if left_s <= 0:
                raise
        with suppress(TimeoutError):
            async with asyncio.timeout(left_s):
                await change.wait()
