"""Passes charts and reports to `historian/charts/`, whose process keeps the console responsive and ends when idle."""

import asyncio
import shutil
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import suppress
from pathlib import Path

from headworks.errors import Refused, Unavailable
from headworks.home import Layout

IDLE_S, RESPONSE_S = 120.0, 90.0
REQUEST_CHARS_MAX, RESPONSE_BYTES_MAX = 32_768, 128 << 20
_FAILURES = {"chart": "cannot draw the chart", "report": "cannot compute the report"}


class ChartProcess:
    """Started on demand. Requests take turns."""

    def __init__(self, home: Path, zone: str) -> None:
        self._command = (sys.executable, "-P", "-m", "headworks.historian.charts", str(home), zone)
        self._scratch = home / Layout.CONSOLE_SCRATCH
        self._lock = asyncio.Lock()
        self._process: Process | None = None
        self._idle: asyncio.TimerHandle | None = None

    async def ask(self, request: str, kind: str = "chart") -> tuple[int, bytes]:
        """Return the HTTP status and the body."""
        failure = _FAILURES.get(kind, f"cannot load the {kind}")
        if len(request) > REQUEST_CHARS_MAX or "\n" in request:
            raise Refused(f"{failure}: the request must be one line of up to {REQUEST_CHARS_MAX} characters")
        async with self._lock:
            if self._idle is not None:
                self._idle.cancel()
            line = b""
            try:
                with suppress(OSError, ValueError):
                    async with asyncio.timeout(RESPONSE_S):
                        line = await self._exchange(f"{kind} {request}")
            finally:
                if not line.endswith(b"\n"):  # a late response would go to the next request
                    self._stop()
            if self._process is None:
                raise Unavailable(f"{failure}: its process failed or timed out")
            self._idle = asyncio.get_running_loop().call_later(IDLE_S, self._stop)
        status, _, body = line.partition(b" ")
        return int(status), body

    async def _exchange(self, request: str) -> bytes:
        if self._process is None or self._process.returncode is not None:
            self._process = await asyncio.create_subprocess_exec(
                *self._command, stdin=PIPE, stdout=PIPE, limit=RESPONSE_BYTES_MAX
            )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(request.encode() + b"\n")
        return await self._process.stdout.readline()

    def _stop(self) -> None:
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.kill()
            shutil.rmtree(self._scratch, ignore_errors=True)
        self._process = None
