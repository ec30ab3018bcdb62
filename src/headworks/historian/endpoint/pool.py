"""Runs the jobs of all connections in a pool of worker processes.

A result is spooled before its first row is sent. A failure therefore returns no rows, and a slow client holds neither a
worker nor a lock on an archive. A worker that is interrupted for any reason is killed.
"""

import asyncio
import io
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import msgspec

from headworks.errors import Error, Refused, Unavailable, from_dict
from headworks.foundation.process_pool import PooledProcess, ProcessPool
from headworks.historian.endpoint.protocol import HEADER
from headworks.historian.endpoint.values import Constant
from headworks.home import Layout

WORKERS = 2
DEADLINE_S = 60.0  # includes the wait for a worker
RESULT_BYTES_MAX = 128 << 20
SPOOLED_BYTES_MAX = 512 << 20  # of all connections
IN_MEMORY_BYTES_MAX = 64 << 10  # of one result
JOB, ROWS, OUTCOME = "job", "rows", "outcome"  # the tags of the messages between the pool and a worker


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


class Pool:
    """Jobs wait for a worker in the order of their arrival. The pool empties `scratch`, and keeps its files there."""

    def __init__(self, home: Path, scratch: Path) -> None:
        self._workers = ProcessPool("headworks.historian.endpoint.worker", [str(home)], scratch, WORKERS)
        scratch.mkdir(exist_ok=True)
        self.scratch = scratch
        self.spooled_bytes = 0

    async def run(self, job: Job, spool: Spool, timeout_s: float = 0.0) -> Outcome:
        """Fill the spool, or raise the job's error. A client's `timeout_s` can only shorten the deadline."""
        deadline_s = min(timeout_s or DEADLINE_S, DEADLINE_S)
        cause = "other queries kept all workers busy for"
        try:
            async with asyncio.timeout(deadline_s) as timeout, self._workers.borrow() as worker:
                cause = "it did not finish within"
                await _await_start(worker, timeout)
                outcome = await _exchange(worker, job, spool)
                if outcome.is_last:
                    worker.kill()
        except TimeoutError:
            text = f"cannot run the query: {cause} {deadline_s:g} seconds"
            raise Error(text, hint="narrow the time range", sqlstate="57014") from None
        except EOFError:
            text = "cannot run the query: its process ended unexpectedly"
            raise Error(text, hint=f"it may have run out of memory; see {Layout.SQL_LOG} in the home") from None
        except OSError as error:
            raise Unavailable(f"cannot start a process for the query: {error.strerror}") from error
        if outcome.error is not None:
            raise from_dict(outcome.error)
        return outcome


async def _await_start(worker: PooledProcess, timeout: asyncio.Timeout) -> None:
    """Suspend a query's timeout while a worker starts. A short one would otherwise kill each new worker."""
    if worker.is_ready:
        return
    clock = asyncio.get_running_loop().time
    remaining_s = (timeout.when() or 0) - clock()
    timeout.reschedule(clock() + DEADLINE_S)
    await worker.await_ready()
    timeout.reschedule(clock() + remaining_s)


async def _exchange(worker: PooledProcess, job: Job, spool: Spool) -> Outcome:
    await worker.send(JOB, msgspec.msgpack.encode(job))
    while True:
        tag, body = await worker.receive()
        if tag == OUTCOME:
            return msgspec.msgpack.decode(body, type=Outcome)
        if body:
            spool.append(body)
        else:
            spool.clear()
