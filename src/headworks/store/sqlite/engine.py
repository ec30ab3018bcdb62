"""The embedded engine: one thread writes the tables, another reads them, and the event loop feeds the watchers.

    txn ─► writer thread ─► group commit and sync ─► event loop: results, then the feed
    get, list, history ─► reader thread

A write is published to watchers before its caller resumes, because both happen in one step of the event loop. The
guarantees are in `store/engine.py`.

Next: `tables.py` for the schema, `writer.py` for the handling of disk errors.
"""

import asyncio
import os
import secrets
import sqlite3
from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import Any, Self

from msgspec import Struct
from msgspec.structs import replace

from headworks.errors import Unavailable
from headworks.store.errors import NotSent, Unknown
from headworks.store.kept_lease import boottime
from headworks.store.sqlite.damaged_rows import OnDamage, repair
from headworks.store.sqlite.file_space import FileSpace, open_with_reserve
from headworks.store.sqlite.folder_lock import lock_directory
from headworks.store.sqlite.reader import Reader
from headworks.store.sqlite.retention import HISTORY_BYTES_MAX, Retention
from headworks.store.sqlite.revision_times import RevisionTimes
from headworks.store.sqlite.tables import Tables, log_bytes, translate_error
from headworks.store.sqlite.writer import Answer, Job, Writer, end_lease
from headworks.store.types import (
    Batch,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)
from headworks.store.watches import Feed

FILE = "store.sqlite"


class Options(Struct, frozen=True, kw_only=True):
    """`owner_timeout_s`: how long to wait for the lock of a killed owner.

    History is kept for `history_s` or `history_revs`, whichever is longer, up to `history_bytes`. `on_damage` is called
    for each damaged entry. For `headroom_bytes`, see `file_space.py`.
    """

    owner_timeout_s: float = 10.0
    quota_bytes: int = 2 << 30
    history_s: float = 3600.0
    history_revs: int = 10_000
    history_bytes: int = HISTORY_BYTES_MAX
    headroom_bytes: int = 0
    lease_ttl_s_min: float = 2.0
    on_damage: OnDamage = lambda entry, restored: None


class Sqlite:
    """The embedded `Engine`. Create it with `await Sqlite.open(folder)`."""

    def __init__(self, directory: Path, lock: int, options: Options) -> None:
        path = directory / FILE
        self._lock = lock
        self._db = open_with_reserve(path)
        self.limits = Limits(
            "embedded",
            ops_max=400_000,  # a turn may change the state of 100,000 instances
            compares_max=100_000,
            txn_bytes_max=256 << 20,
            lease_ttl_s_min=options.lease_ttl_s_min,
            timeout_s=60.0,
            format=self._db.execute("SELECT format FROM meta").fetchone()[0],
        )
        self._tables = Tables(self._db, self.limits, options.quota_bytes)
        self._tables.written_bytes = log_bytes(path)  # a killed owner's WAL also needs a checkpoint
        repair(path, self._tables, options.on_damage)
        self._reader = Reader(path, options.quota_bytes)
        self._feed = Feed(self._tables.place, self._history)
        ages = RevisionTimes(directory, self._tables.place)
        retention = Retention(options.history_s, options.history_revs, ages, boottime())
        retention.keep_bytes = options.history_bytes
        space = FileSpace(path, self._tables, options.headroom_bytes)
        self._writer = Writer(self._tables, retention, options.quota_bytes, self._deliver, space=space)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed = False

    @classmethod
    async def open(cls, folder: Path, options: Options | None = None) -> Self:
        """Lock the directory, waiting if necessary, and open or create the store in it."""
        options = options or Options()
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock = await lock_directory(folder, options.owner_timeout_s)
        except OSError as error:
            hint = "check the free disk space and write permissions"
            raise Unavailable(f"cannot open the store in {folder}: {error.strerror}", hint=hint) from error
        try:
            engine = await asyncio.to_thread(cls, folder, lock, options)
        except BaseException as error:
            os.close(lock)
            if isinstance(error, (sqlite3.Error, OSError)):
                raise translate_error(error, f"open the store in {folder}") from error
            raise
        engine._loop = asyncio.get_running_loop()
        engine._writer.start()
        return engine

    async def get(self, key: str) -> GetResult:
        self._check_open()
        return await self._reader.run(lambda: self._reader.get(key))

    async def list(self, want: List) -> ListResult:
        self._check_open()
        return await self._reader.run(lambda: self._reader.list(want))

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        job = Job(lambda tables: tables.txn(txn), weight=1 + len(txn.then) + len(txn.orelse))
        result = await self._run(job, timeout_s)
        assert isinstance(result, TxnResult)
        return result

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._feed.watch(prefix, since)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._check_open()
        timers = self._tables.beats
        if isinstance(ask, KeepAlive):
            return GrantedLease(ask.lease, timers.renew(ask.lease))
        if isinstance(ask, Revoke):
            timers.end(ask.lease)
            await self._run(end_lease(self._tables, ask.lease), self.limits.timeout_s)
            return GrantedLease(ask.lease, 0.0)
        lease, ttl_s = secrets.randbits(62) | 1, max(ask.ttl_s, self.limits.lease_ttl_s_min)
        await self._run(Job(lambda tables: tables.add_lease(lease, ttl_s)), self.limits.timeout_s)
        timers.begin(lease, ttl_s)
        self._writer.wake()
        return GrantedLease(lease, ttl_s)

    async def compact(self, rev: int) -> None:
        await self._run(Job(lambda tables: tables.compact(rev)), self.limits.timeout_s)

    async def migrate(self, txn: Txn, format: int) -> None:
        """Commit the writes of a migration and its format atomically; see `model/home_format.py`."""
        await self._run(Job(lambda tables: tables.migrate(txn, format)), self.limits.timeout_s)
        self.limits = replace(self.limits, format=format)

    async def status(self) -> Status:
        self._check_open()
        return await self._reader.run(self._reader.status)

    async def close(self) -> None:
        """Complete the queued writes, then close the file and release the lock."""
        if self._closed:
            return
        self._closed = True
        self._writer.close()
        await asyncio.to_thread(self._writer.join)
        await asyncio.sleep(0)  # let the event loop deliver the last results
        self._feed.close()
        await asyncio.to_thread(self._close_files)

    def _close_files(self) -> None:
        self._reader.close()
        self._db.close()  # closing the last connection checkpoints the WAL
        os.close(self._lock)

    def _check_open(self) -> None:
        if self._closed:
            raise NotSent("cannot use the store: it is closed")

    async def _history(self, prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
        return await self._reader.run(lambda: self._reader.history(prefix, after, upto))

    async def _run(self, job: Job, timeout_s: float) -> Any:
        """Run a job on the writer thread. On timeout, the error indicates whether the job may still run."""
        job.answer = asyncio.get_running_loop().create_future()
        self._writer.submit(job)
        try:
            async with asyncio.timeout(timeout_s):
                return await job.answer
        except TimeoutError:
            if self._writer.withdraw(job):
                raise NotSent(
                    f"cannot write to the store: it was busy for {timeout_s:g} s", hint="nothing was written"
                ) from None
            raise Unknown(
                f"cannot determine whether the write was committed: no response within {timeout_s:g} s",
                hint="read the affected keys to check",
            ) from None
        except asyncio.CancelledError:
            self._writer.withdraw(job)
            raise

    def _deliver(self, results: Sequence[Answer], batches: Sequence[Batch]) -> None:
        """Called on the writer thread after each commit."""
        assert self._loop is not None
        try:
            self._loop.call_soon_threadsafe(self._resolve_jobs, results, batches)
        except RuntimeError:
            pass  # the event loop has ended, and all callers with it

    def _resolve_jobs(self, results: Sequence[Answer], batches: Sequence[Batch]) -> None:
        for job, value, error in results:
            if job.answer is None or job.answer.done():
                continue
            if error is None:
                job.answer.set_result(value)
            else:
                job.answer.set_exception(error)
        self._feed.publish(batches)
