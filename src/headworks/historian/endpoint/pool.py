"""Runs jobs in worker processes, which start on demand and end when idle.

A result is spooled before its first row is sent. A failure therefore returns no rows, and a slow client holds neither a
worker nor a lock on an archive. A worker that is interrupted for any reason is killed.
"""

import asyncio
import io
import shutil
import sys
import tempfile
from asyncio.subprocess import PIPE, Process
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import msgspec

from headworks.errors import Error, Refused, Unavailable, from_dict
from headworks.historian.endpoint.protocol import HEADER, message
from headworks.historian.endpoint.values import Constant
from headworks.home import Layout

WORKERS = 2
IDLE_S = 120.0
DEADLINE_S = 60.0  # includes the wait for a worker
RESULT_BYTES_MAX = 128 << 20
SPOOLED_BYTES_MAX = 512 << 20  # of all connections
IN_MEMORY_BYTES_MAX = 64 << 10  # of one result
READY = b"!"  # the first byte from a worker
JOB, ROWS, OUTCOME = b"J", b"R", b"O"  # the tags of the messages between the pool and a worker


class Job(msgspec.Struct, frozen=True):
    """A query with its session's settings. `described` has the type OIDs that the client already expects."""

    sql: str
    settings: dict[str, str]
    parameters: list[Constant] = []
    formats: list[int] = []
    described: list[int] | None = None
    only_describes: bool = False


class Outcome(msgspec.Struct, frozen=True):
    """Follows the rows of a job. Each column has a name, and the OID and size of its type."""

    columns: list[tuple[str, int, int]] = []
    warnings: list[str] = []
    error: dict[str, Any] | None = None
    is_last: bool = False  # the worker must be replaced


class Spool:
    """The DataRow messages of a result."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._file: IO[bytes] = io.BytesIO()
        self._size_bytes = 0

    def append(self, rows: bytes) -> None:
        """Raises if a limit is exceeded."""
        if self._size_bytes + len(rows) > RESULT_BYTES_MAX:
            text = f"cannot return the result: it exceeds {RESULT_BYTES_MAX >> 20} MiB"
            raise Refused(text, hint="aggregate the rows, or narrow the time range", sqlstate="54000")
        if self._pool.spooled_bytes + len(rows) > SPOOLED_BYTES_MAX:
            raise Unavailable("cannot return the result: too many others wait for their clients", sqlstate="53000")
        self._size_bytes += len(rows)
        self._pool.spooled_bytes += len(rows)
        try:
            if isinstance(self._file, io.BytesIO) and self._size_bytes > IN_MEMORY_BYTES_MAX:
                rows = self._file.getvalue() + rows
                self._file = tempfile.TemporaryFile(dir=self._pool.scratch)  # noqa: SIM115
            self._file.write(rows)
            self._file.flush()
        except OSError as error:
            raise Unavailable(f"cannot store the result: {error.strerror}", sqlstate="53100") from error

    def rows(self) -> Iterator[bytes]:
        """The body of each message."""
        self._file.seek(0)
        while header := self._file.read(HEADER.size):
            yield self._file.read(HEADER.unpack(header)[1] - 4)

    def clear(self) -> None:
        """Delete the rows, and release their space."""
        self._pool.spooled_bytes -= self._size_bytes
        self._size_bytes = 0
        with suppress(OSError):
            self._file.close()
        self._file = io.BytesIO()


class _Worker:
    def __init__(self, process: Process, scratch: str) -> None:
        self.process = process
        self.expiry: asyncio.TimerHandle | None = None
        self._has_started = False
        self._cleanup = asyncio.create_task(self._clean_up(scratch))

    async def _clean_up(self, scratch: str) -> None:
        await self.process.wait()
        await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)

    async def await_start(self, timeout: asyncio.Timeout) -> None:
        """Suspend a query's timeout meanwhile. A short one would otherwise kill each new worker before it is ready."""
        assert self.process.stdout is not None
        if not self._has_started:
            clock = asyncio.get_running_loop().time
            remaining_s = (timeout.when() or 0) - clock()
            timeout.reschedule(clock() + DEADLINE_S)
            await self.process.stdout.readexactly(len(READY))
            timeout.reschedule(clock() + remaining_s)
            self._has_started = True

    async def run(self, job: Job, spool: Spool) -> Outcome:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(message(JOB, msgspec.msgpack.encode(job)))
        while True:
            tag, length = HEADER.unpack(await self.process.stdout.readexactly(HEADER.size))
            body = await self.process.stdout.readexactly(length - 4)
            if tag == OUTCOME:
                return msgspec.msgpack.decode(body, type=Outcome)
            if body:
                spool.append(body)
            else:
                spool.clear()

    def kill(self) -> None:
        """Unread output would keep the pipe open, and `wait` from returning."""
        assert self.process.stdout is not None
        with suppress(ProcessLookupError):
            self.process.kill()
        self._draining = asyncio.create_task(self.process.stdout.read())


class Pool:
    """Jobs wait for a worker in the order of their arrival."""

    def __init__(self, home: Path, scratch: Path) -> None:
        self._command = (sys.executable, "-P", "-m", "headworks.historian.endpoint.worker", str(home))
        self._slots = asyncio.Semaphore(WORKERS)
        self._idle: list[_Worker] = []
        self.scratch = scratch
        self.spooled_bytes = 0

    async def run(self, job: Job, spool: Spool, timeout_s: float = 0.0) -> Outcome:
        """Fill the spool, or raise the job's error. A client's `timeout_s` can only shorten the deadline."""
        deadline_s = min(timeout_s or DEADLINE_S, DEADLINE_S)
        cause = "other queries kept all workers busy for"
        try:
            async with asyncio.timeout(deadline_s) as timeout, self._slots:
                cause = "it did not finish within"
                outcome = await self._run(job, spool, timeout)
        except TimeoutError:
            text = f"cannot run the query: {cause} {deadline_s:g} seconds"
            raise Error(text, hint="narrow the time range", sqlstate="57014") from None
        if outcome.error is not None:
            raise from_dict(outcome.error)
        return outcome

    async def _run(self, job: Job, spool: Spool, timeout: asyncio.Timeout) -> Outcome:
        worker = await self._take()
        try:
            await worker.await_start(timeout)
            outcome = await worker.run(job, spool)
        except BaseException as error:
            worker.kill()
            if isinstance(error, asyncio.IncompleteReadError):
                text = "cannot run the query: its process ended unexpectedly"
                raise Error(text, hint=f"it may have run out of memory; see {Layout.SQL_LOG} in the home") from None
            raise
        if outcome.is_last:
            worker.kill()
        else:
            worker.expiry = asyncio.get_running_loop().call_later(IDLE_S, self._retire, worker)
            self._idle.append(worker)
        return outcome

    async def _take(self) -> _Worker:
        """Prefer the worker that was used last, so that a second one can expire."""
        while self._idle:
            worker = self._idle.pop()
            assert worker.expiry is not None
            worker.expiry.cancel()
            if worker.process.returncode is None:
                return worker
        try:
            scratch = tempfile.mkdtemp(dir=self.scratch)
            process = await asyncio.create_subprocess_exec(*self._command, scratch, stdin=PIPE, stdout=PIPE)
        except OSError as error:
            raise Unavailable(f"cannot start a process for the query: {error.strerror}") from error
        return _Worker(process, scratch)

    def _retire(self, worker: _Worker) -> None:
        self._idle.remove(worker)
        worker.kill()
