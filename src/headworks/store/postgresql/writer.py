"""Group commit: all queued writes are sent in one statement and one commit.

A commit costs a round trip and a sync on the server, and the commits of all nodes are serialized. Throughput therefore
depends on how many transactions share a commit. The next group accumulates while one is in progress.

A server error means that the group was rolled back. If the disk is full, the transactions are retried individually, so
that a large one cannot fail a small one. A lost response raises `Unknown` for the whole group.

Next: `follower.py`.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from itertools import groupby

import msgspec

from headworks.store.errors import DiskFull, NotSent, Unknown
from headworks.store.postgresql.connections import Connections
from headworks.store.postgresql.reader import TableReader
from headworks.store.postgresql.requests import Request, Row

JOBS_WAITING_MAX = 10_000
JOBS_PER_COMMIT_MAX = 256
BYTES_PER_COMMIT_MAX = 4 << 20
COMMIT = "SELECT * FROM headworks.commit_1(%s::jsonb, %b::bytea[], %s::int, %s, %s::bigint, %s::bigint)"


class WaitingWrite(msgspec.Struct, eq=False):
    """`write` builds the request and appends its values to the commit's list."""

    write: Callable[[list[bytes]], Request]
    answer: asyncio.Future[list[Row]]
    size_bytes: int = 0


class GroupCommit:
    """`on_commit` is called when something was written."""

    def __init__(
        self, connections: Connections, reader: TableReader, lease_keys_max: int, on_commit: Callable[[], None]
    ) -> None:
        self._connections = connections
        self._reader = reader
        self._lease_keys_max = lease_keys_max
        self._on_commit = on_commit
        self._waiting: deque[WaitingWrite] = deque()
        self._wakeup = asyncio.Event()
        self._closing = False
        self._task = asyncio.create_task(self._run(), name="cluster store: write")

    async def do(self, write: Callable[[list[bytes]], Request], size_bytes: int, timeout_s: float) -> list[Row]:
        """Run one job and return its rows. On timeout, the error indicates whether the job may still be applied."""
        if self._closing:
            raise NotSent("cannot use the store: it is closed")
        if len(self._waiting) >= JOBS_WAITING_MAX:
            raise NotSent(f"cannot write to the store: {JOBS_WAITING_MAX} writes are already queued")
        job = WaitingWrite(write, asyncio.get_running_loop().create_future(), size_bytes)
        self._waiting.append(job)
        self._wakeup.set()
        try:
            async with asyncio.timeout(timeout_s):
                return await job.answer
        except TimeoutError:
            if self._withdraw(job):
                message = f"cannot write to {self._connections.name}: it was busy for {timeout_s:g} s"
                raise NotSent(message, hint="nothing was written") from None
            message = (
                f"cannot determine whether the write was committed to {self._connections.name}: no response "
                f"within {timeout_s:g} s"
            )
            raise Unknown(message, hint="read the affected keys to check") from None
        except asyncio.CancelledError:
            self._withdraw(job)
            raise

    async def close(self) -> None:
        """Complete the queued writes, then stop."""
        self._closing = True
        self._wakeup.set()
        await self._task

    def _withdraw(self, job: WaitingWrite) -> bool:
        """Remove a job from the queue. Returns True if it had not been sent, and so will never be applied."""
        try:
            self._waiting.remove(job)
        except ValueError:
            return False
        return True

    async def _run(self) -> None:
        while self._waiting or not self._closing:
            if not self._waiting:
                self._wakeup.clear()
                await self._wakeup.wait()
                continue
            try:
                await self._connections.ready()  # callers can still withdraw during this wait
            except Exception as error:
                self._fail(self._waiting, error)
                self._waiting.clear()
            else:
                if jobs := self._take():  # empty if all were withdrawn
                    await self._commit(jobs)

    def _take(self) -> list[WaitingWrite]:
        jobs: list[WaitingWrite] = []
        size_bytes = 0
        while self._waiting and size_bytes < BYTES_PER_COMMIT_MAX and len(jobs) < JOBS_PER_COMMIT_MAX:
            jobs.append(self._waiting.popleft())
            size_bytes += jobs[-1].size_bytes
        return jobs

    async def _commit(self, jobs: list[WaitingWrite]) -> None:
        """Commit the jobs together. All exceptions, including unexpected ones, go to the callers."""
        contents: list[bytes] = []
        token = self._reader.place
        try:
            requests = msgspec.json.encode([job.write(contents) for job in jobs]).decode()
            values = (requests, contents, self._lease_keys_max, token.store_id, token.epoch, token.rev)
            rows = await self._connections.ask(COMMIT, values, writes=True)
        except DiskFull as error:
            if len(jobs) == 1:
                self._fail(jobs, error)
            else:
                for job in jobs:
                    await self._commit([job])
            return
        except Exception as error:
            self._fail(jobs, error)
            return
        self._reader.note(*rows[-1][:3])
        for number, job_rows in groupby(rows, key=lambda row: int(row[3])):
            if not jobs[number].answer.done():
                jobs[number].answer.set_result(list(job_rows))
        if self._reader.place != token:
            self._on_commit()

    def _fail(self, jobs: Iterable[WaitingWrite], error: Exception) -> None:
        for job in jobs:
            if not job.answer.done():
                job.answer.set_exception(error)
