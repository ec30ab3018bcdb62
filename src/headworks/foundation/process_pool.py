"""Runs slow work, such as queries and charts, in child processes that start on demand and end when idle.

A process serves one caller at a time, and is killed if that caller fails or is cancelled, so a late response never
reaches the next one. Both directions carry messages, each a line `TAG LENGTH` followed by that many bytes.

`ProcessPool` is the side of the server, and `PoolConnection` that of the child.
"""

import os
import secrets
import shutil
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
lazy import asyncio

IDLE_S = 120.0
MESSAGE_BYTES_MAX = 128 << 20
READY = "ready"  # the tag of a child's first message


def _header(tag: str, body: bytes) -> bytes:
    return f"{tag} {len(body)}\n".encode()


def _parse_header(line: bytes) -> tuple[str, int]:
    tag, length = line.split()
    return tag.decode(), int(length)


class PooledProcess:
    """The server's end of a child. Its scratch directory is deleted when it exits."""

    def __init__(self, process: asyncio.subprocess.Process, scratch: Path) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._process = process
        self._input = process.stdin
        self._output = process.stdout
        self._is_killed = False
        self._cleanup = asyncio.create_task(self._clean_up(scratch))
        self.is_ready = False

    async def _clean_up(self, scratch: Path) -> None:
        await self._process.wait()
        await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)

    @property
    def is_alive(self) -> bool:
        return not self._is_killed and self._process.returncode is None

    async def await_ready(self) -> None:
        """Wait until the child has imported its modules. Raises EOFError if it exits."""
        if not self.is_ready:
            await self.receive()
            self.is_ready = True

    async def send(self, tag: str, body: bytes) -> None:
        """Send a request, once the child is ready."""
        await self.await_ready()
        self._input.write(_header(tag, body) + body)

    async def receive(self) -> tuple[str, bytes]:
        """The tag and body of the next message. Raises EOFError if the child exits, or sends no valid message."""
        try:
            tag, length = _parse_header(await self._output.readline())
        except ValueError:
            raise EOFError("the process sent no message") from None
        if length > MESSAGE_BYTES_MAX:
            raise EOFError("the process sent too long a message")
        return tag, await self._output.readexactly(length)

    def kill(self) -> None:
        """End the child. The pool starts another when it needs one."""
        if self._is_killed:
            return
        self._is_killed = True
        with suppress(ProcessLookupError):
            self._process.kill()
        # Unread output would keep the pipe open, and `wait` from returning.
        self._draining = asyncio.create_task(self._output.read())


class ProcessPool:
    """Up to `size` processes of `python -m MODULE ARGUMENTS… SCRATCH`.

    SCRATCH is a private path in `scratch`, which the child creates if it needs temporary files. The pool begins by
    deleting `scratch`, with whatever a killed server has left there.
    """

    def __init__(self, module: str, arguments: Sequence[str], scratch: Path, size: int) -> None:
        self._command = (sys.executable, "-P", "-m", module, *arguments)
        self._scratch = scratch
        self._slots = asyncio.Semaphore(size)
        self._idle: dict[PooledProcess, asyncio.TimerHandle] = {}  # each with the timer that retires it
        shutil.rmtree(scratch, ignore_errors=True)

    @asynccontextmanager
    async def borrow(self) -> AsyncIterator[PooledProcess]:
        """Callers wait in the order of their arrival. Raises OSError if no process can be started."""
        async with self._slots:
            process = self._take_idle() or await self._start()
            try:
                yield process
            except BaseException:
                process.kill()
                raise
            if process.is_alive:
                self._idle[process] = asyncio.get_running_loop().call_later(IDLE_S, self._retire, process)

    def _take_idle(self) -> PooledProcess | None:
        """Prefer the process that was used last, so that the others can expire."""
        while self._idle:
            process, expiry = self._idle.popitem()
            expiry.cancel()
            if process.is_alive:
                return process
        return None

    async def _start(self) -> PooledProcess:
        scratch = self._scratch / secrets.token_hex(4)
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*self._command, str(scratch), stdin=pipe, stdout=pipe)
        return PooledProcess(process, scratch)

    def _retire(self, process: PooledProcess) -> None:
        del self._idle[process]
        process.kill()


class PoolConnection:
    """The child's end. It takes over stdout, so anything that a library prints goes to stderr."""

    def __init__(self) -> None:
        self._output = os.fdopen(os.dup(1), "wb")
        os.dup2(2, 1)

    def requests(self) -> Iterator[tuple[str, bytes]]:
        """Report readiness, and yield the tag and body of each request until the server exits."""
        self.send(READY, b"")
        while line := sys.stdin.buffer.readline():
            tag, length = _parse_header(line)
            yield tag, sys.stdin.buffer.read(length)

    def send(self, tag: str, body: bytes) -> None:
        """Send a message to the server."""
        self._output.write(_header(tag, body))
        self._output.write(body)
        self._output.flush()
