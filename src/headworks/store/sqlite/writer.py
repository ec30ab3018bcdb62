"""The writer thread, which runs all queued jobs in one SQLite transaction with a single sync (group commit).

A disk manages hundreds or thousands of syncs per second, so throughput depends on how many transactions share each. The
next group accumulates during the current sync, so there is nothing to tune and a lone write is never delayed.

Error handling:
* An error before the commit, or a full disk during it, rolls the group back. Its jobs are retried individually, so that
  a large write that does not fit cannot fail a small one.
* Any other commit error is reported as an unknown outcome.
* A failed sync is also unknown, and is fatal. The kernel discards the pages it could not write, so a retry would
  falsely succeed. The owning process must restart and read what is on disk.

Next: `engine.py`.
"""

import asyncio
import sqlite3
import threading
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct

from headworks.errors import Error, Unavailable
from headworks.store.errors import DiskFull, NotSent, Unknown
from headworks.store.kept_lease import boottime
from headworks.store.sqlite.file_space import FileSpace
from headworks.store.sqlite.retention import Retention
from headworks.store.sqlite.tables import Tables
from headworks.store.types import Batch

JOBS_WAITING_MAX = 100_000
JOBS_PER_COMMIT_MAX = 512
WEIGHT_PER_COMMIT_MAX = 20_000
RETRY_S = 1.0
SOFT_QUOTA = 0.8
HISTORY_SLACK = 0.125  # history is measured whenever it has grown by this fraction of its limit


class Job(Struct, eq=False):
    """A unit of work on the tables. `weight` approximates its operation count. `after` runs once it is durable."""

    work: Callable[[Tables], Any]
    answer: asyncio.Future[Any] | None = None
    weight: int = 1
    after: Callable[[], None] | None = None


type Answer = tuple[Job, Any, Exception | None]
type Deliver = Callable[[Sequence[Answer], Sequence[Batch]], None]


class Writer(threading.Thread):
    """`deliver` is called in this thread after each commit, in the order of the commits."""

    def __init__(
        self, tables: Tables, retention: Retention, quota_bytes: int, deliver: Deliver, *, space: FileSpace
    ) -> None:
        super().__init__(name="store-write", daemon=True)
        self._tables = tables
        self._retention = retention
        self._space = space
        self._measure_at_bytes = 0  # of `Tables.history_bytes`
        self._quota_bytes = quota_bytes
        self._deliver = deliver
        self._waiting: deque[Job] = deque()
        self._changed = threading.Condition()
        self._closing = False
        self._broken: str | None = None
        self._needs_cleanup = False
        self._leases_at = 0.0  # earliest time to check for expired leases again

    # Called by the event loop.

    def submit(self, job: Job) -> None:
        """Queue a job. Raises `NotSent` if it cannot be accepted."""
        with self._changed:
            if self._broken:
                raise self._broken_error()
            if self._closing:
                raise NotSent("cannot use the store: it is closed")
            if len(self._waiting) >= JOBS_WAITING_MAX:
                raise NotSent(f"cannot write to the store: {JOBS_WAITING_MAX} writes are already queued")
            self._waiting.append(job)
            self._changed.notify()

    def withdraw(self, job: Job) -> bool:
        """Remove a job from the queue. Returns True if it had not started, and so will never run."""
        with self._changed:
            try:
                self._waiting.remove(job)
            except ValueError:
                return False
            return True

    def wake(self) -> None:
        """Recompute the idle timeout, since a new lease may expire before it."""
        with self._changed:
            self._changed.notify()

    def close(self) -> None:
        """Stop the thread after the queued jobs. Use `join` to wait for it."""
        with self._changed:
            self._closing = True
            self._changed.notify()

    # The thread.

    def run(self) -> None:
        while (jobs := self._take()) is not None:
            try:
                jobs += self._ended_leases()
                if jobs:
                    self._commit_jobs(jobs)
                self._maintain()
            except Exception as bug:  # fail later callers, who would hang if the thread died
                self._broken = f"the writer thread failed ({bug!r})"

    def _broken_error(self) -> NotSent:
        return NotSent(f"cannot write to the store: {self._broken}", hint="restart the process that owns the store")

    def _take(self) -> list[Job] | None:
        """Wait for the next group. Returns an empty list if other work is due, and None on shutdown."""
        with self._changed:
            if not self._waiting and not self._closing and not self._needs_cleanup:
                self._changed.wait(self._idle_s())
            if self._closing and not self._waiting:
                return None
            jobs: list[Job] = []
            weight = 0
            while self._waiting and len(jobs) < JOBS_PER_COMMIT_MAX and weight < WEIGHT_PER_COMMIT_MAX:
                jobs.append(self._waiting.popleft())
                weight += jobs[-1].weight
            return jobs

    def _idle_s(self) -> float | None:
        """The time until other work is due, or None to wait indefinitely for a job."""
        if self._broken:
            return None
        now, first_at, ends_at = boottime(), self._retention.first_at, self._tables.beats.next_end()
        deadlines = [first_at] if first_at > now else []  # compact even if the owner writes only at startup
        if ends_at is not None:
            deadlines.append(max(ends_at, self._leases_at))
        return max(0.0, min(deadlines) - now) if deadlines else None

    def _ended_leases(self) -> list[Job]:
        if self._broken or boottime() < self._leases_at:
            return []
        return [end_lease(self._tables, lease) for lease in self._tables.beats.take_ended()]

    def _commit_jobs(self, jobs: list[Job]) -> None:
        """Run the jobs in a single commit."""
        if self._broken:
            self._deliver([(job, None, self._broken_error()) for job in jobs], [])
            return
        tables = self._tables
        results: list[Answer] = []
        committing = False
        try:
            self._space.before_commit()
            tables.begin()
            for job in jobs:
                try:
                    results.append((job, job.work(tables), None))
                except Error as refusal:  # raised before anything was written
                    results.append((job, None, refusal))
            committing = True
            tables.commit()
        except Exception as error:
            self._undo(jobs, error, committing)
            return
        for job in jobs:
            if job.after:
                job.after()
        self._deliver(results, tables.batches)

    def _undo(self, jobs: list[Job], error: Exception, committing: bool) -> None:
        """Roll back a failed group. Retry its jobs individually if that may help, or else report the error."""
        name = getattr(error, "sqlite_errorname", "")
        unknown = committing and name != "SQLITE_FULL"
        if name in ("SQLITE_IOERR_FSYNC", "SQLITE_IOERR_DIR_FSYNC"):
            self._broken = f"fsync failed ({error})"
        try:
            self._tables.rollback()
        except sqlite3.Error as worse:
            self._broken = self._broken or f"a rollback failed ({worse})"
        if len(jobs) > 1 and not unknown and not self._broken:
            for job in jobs:
                self._commit_jobs([job])
            return
        self._leases_at = boottime() + RETRY_S
        self._deliver([(job, None, _outcome(error, name, unknown)) for job in jobs], [])

    def _maintain(self) -> None:
        """Compact old history and checkpoint the WAL. Runs after the results have been delivered."""
        if self._broken:
            self._needs_cleanup = False
            return
        tables = self._tables
        try:
            self._space.before_commit()
            self._forget(boottime())
            if self._needs_cleanup:
                tables.begin()
                tables.tidy()
                tables.commit()
                self._needs_cleanup = tables.is_untidy()
        except sqlite3.Error as error:
            self._needs_cleanup = False
            self._undo([], error, committing=False)
        try:
            self._space.maintain()
        except (sqlite3.Error, OSError) as error:
            self._undo([], error, committing=False)

    def _forget(self, now: float) -> None:
        """Compact the history if it is old enough or the space is needed."""
        tables = self._tables
        rev = tables.place.rev
        upto = 0
        if self._retention.is_due(now):
            upto = self._retention.mark(now, rev)
        if self._quota_bytes and (size_bytes := tables.size_bytes()) > SOFT_QUOTA * self._quota_bytes:
            upto = rev if size_bytes > self._quota_bytes else max(upto, rev - self._retention.keep_revs)
        if tables.history_bytes >= self._measure_at_bytes and tables.size_bytes() > self._retention.keep_bytes:
            slack_bytes = int(self._retention.keep_bytes * HISTORY_SLACK)
            self._measure_at_bytes = tables.history_bytes + slack_bytes
            upto = max(upto, tables.rev_beyond(self._retention.keep_bytes - slack_bytes))
        if self._space.needs_pages:
            upto = rev
        if upto > tables.compact_rev:
            tables.begin()
            tables.compact(upto)
            tables.commit()
        self._needs_cleanup = tables.is_untidy()


def end_lease(tables: Tables, lease: int, future: asyncio.Future[Any] | None = None) -> Job:
    """A job that deletes a lease and its keys, and drops its timer once that is durable."""
    return Job(lambda tables: tables.end_lease(lease), future, after=lambda: tables.beats.forget(lease))


def _outcome(error: Exception, name: str, unknown: bool) -> Exception:
    """The error for the caller."""
    if unknown:
        return Unknown(
            f"cannot determine whether the write was committed: {error}",
            hint="read the affected keys to check",
        )
    if name == "SQLITE_FULL":
        return DiskFull("cannot write to the store: the disk is full", hint="free some disk space; nothing was written")
    if isinstance(error, sqlite3.Error):
        return Unavailable(f"cannot write to the store: {error}", hint="check the disk; nothing was written")
    return error  # a bug in Headworks
