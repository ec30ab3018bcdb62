"""Passes charts, searches and reports to `historian/charts/`, whose process keeps the console responsive."""

import asyncio
from pathlib import Path

from headworks.errors import Refused, Unavailable
from headworks.foundation.process_pool import ProcessPool
from headworks.home import Layout

RESPONSE_S = 90.0
REQUEST_CHARS_MAX = 32_768
_FAILURES = {"chart": "cannot draw the chart", "report": "cannot compute the report"}


class ChartProcess:
    """A pool of one, because the process keeps the unfinished work that a repeated request continues."""

    def __init__(self, home: Path, zone: str) -> None:
        self._pool = ProcessPool("headworks.historian.charts", (str(home), zone), home / Layout.CONSOLE_SCRATCH, size=1)

    async def ask(self, request: str, kind: str = "chart") -> tuple[int, bytes]:
        """Return the HTTP status and the body."""
        failure = _FAILURES.get(kind, f"cannot load the {kind}")
        if len(request) > REQUEST_CHARS_MAX:
            raise Refused(f"{failure}: the request has more than {REQUEST_CHARS_MAX} characters")
        try:
            async with self._pool.borrow() as process, asyncio.timeout(RESPONSE_S):
                await process.send(kind, request.encode())
                status, body = await process.receive()
        except (OSError, EOFError) as error:
            raise Unavailable(f"{failure}: its process failed or timed out") from error
        return int(status), body
