"""The one thread that writes. It takes all that waits, does it in one SQLite transaction, and syncs once for all.

A disk syncs some hundred or thousand times a second; what makes the store fast is how many transactions share a sync.
While one sync runs the next group gathers by itself, so there is nothing to tune and a lone writer never waits for
company.

What an error means:
* before the commit, or a full disk at the commit: rolled back, nothing happened. The group is done again one by one,
  so that a big write which does not fit takes no small one with it;
* any other error of the commit: the outcome is unknown, and says so;
* a failed sync: unknown, and the end. The kernel forgets what it could not write, so trying again would lie; the
  process that owns the store has to start again and read what is really there.

Next: `engine.py`.
"""

from __future__ import annotations

import asyncio
import sqlite3
import threading
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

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
HISTORY_SLACK = 0.125  # history is measured each time that it has grown by this share of its limit


class Job(Struct, eq=False):
    """One thing to do with the tables. `weight` is about its number of operations; `after` runs once it is durable."""

    work: Callable[[Tables], Any]
    answer: asyncio.Future[Any] | None = None
    weight: int = 1
    after: Callable[[], None] | None = None


Answer: TypeAlias = tuple[Job, Any, Exception | None]
Deliver: TypeAlias = Callable[[Sequence[Answer], Sequence[Batch]], None]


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
        self._untidy = False
        self._leases_at = 0.0  # not before this instant are ended leases looked for again

    # Called by the event loop.

    def submit(self, job: Job) -> None:
        """Queue the job; raises `NotSent` when it will not be done."""
        with self._changed:
            if self._broken:
                raise self._refusal()
            if self._closing:
                raise NotSent("cannot use the store: it is closed")
            if len(self._waiting) >= JOBS_WAITING_MAX:
                raise NotSent(f"cannot write to the store: {JOBS_WAITING_MAX} writes are already queued")
            self._waiting.append(job)
            self._changed.notify()

    def withdraw(self, job: Job) -> bool:
        """Whether the job was still waiting: then it will never be done."""
        with self._changed:
            try:
                self._waiting.remove(job)
            except ValueError:
                return False
            return True

    def wake(self) -> None:
        """A lease began that may end sooner than what the writer waits for."""
        with self._changed:
            self._changed.notify()

    def close(self) -> None:
        """Do what waits, then end. `join` tells when."""
        with self._changed:
            self._closing = True
            self._changed.notify()

    # The thread.

    def run(self) -> None:
        while (jobs := self._take()) is not None:
            try:
                jobs += self._ended_leases()
                if jobs:
                    self._do(jobs)
                self._keep_house()
            except Exception as bug:  # all later callers get this error; without a thread they would wait
                self._broken = f"the writer thread failed ({bug!r})"

    def _refusal(self) -> NotSent:
        return NotSent(f"cannot write to the store: {self._broken}", hint="restart the process that owns the store")

    def _take(self) -> list[Job] | None:
        """The next group; empty when something else is due; None at the end."""
        with self._changed:
            if not self._waiting and not self._closing and not self._untidy:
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
        """How long nothing is due; None: until there is a job."""
        if self._broken:
            return None
        now, first_at, ends_at = boottime(), self._retention.first_at, self._tables.beats.next_end()
        instants = [first_at] if first_at > now else []  # who writes only at its start forgets, too
        if ends_at is not None:
            instants.append(max(ends_at, self._leases_at))
        return max(0.0, min(instants) - now) if instants else None

    def _ended_leases(self) -> list[Job]:
        if self._broken or boottime() < self._leases_at:
            return []
        return [end_lease(self._tables, lease) for lease in self._tables.beats.take_ended()]

    def _do(self, jobs: list[Job]) -> None:
        """One commit for all jobs."""
        if self._broken:
            self._deliver([(job, None, self._refusal()) for job in jobs], [])
            return
        tables = self._tables
        answers: list[Answer] = []
        committing = False
        try:
            self._space.before_commit()
            tables.begin()
            for job in jobs:
                try:
                    answers.append((job, job.work(tables), None))
                except Error as refusal:  # raised before anything was written
                    answers.append((job, None, refusal))
            committing = True
            tables.commit()
        except Exception as error:
            self._undo(jobs, error, committing)
            return
        for job in jobs:
            if job.after:
                job.after()
        self._deliver(answers, tables.batches)

    def _undo(self, jobs: list[Job], error: Exception, committing: bool) -> None:
        """The group failed: tell what is sure, and try one by one where that may help."""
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
                self._do([job])
            return
        self._leases_at = boottime() + RETRY_S
        self._deliver([(job, None, _outcome(error, name, unknown)) for job in jobs], [])

    def _keep_house(self) -> None:
        """After the answers are out: forget old history, and move the write-ahead log into the file."""
        if self._broken:
            self._untidy = False
            return
        tables = self._tables
        try:
            self._space.before_commit()
            self._forget(boottime())
            if self._untidy:
                tables.begin()
                tables.tidy()
                tables.commit()
                self._untidy = tables.is_untidy()
        except sqlite3.Error as error:
            self._untidy = False
            self._undo([], error, committing=False)
        try:
            self._space.maintain()
        except (sqlite3.Error, OSError) as error:
            self._undo([], error, committing=False)

    def _forget(self, now: float) -> None:
        """Move the beginning of the history forward, if it is old enough or the room is needed."""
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
        self._untidy = tables.is_untidy()


def end_lease(tables: Tables, lease: int, answer: asyncio.Future[Any] | None = None) -> Job:
    """Delete the lease and its keys; only then is it forgotten."""
    return Job(lambda tables: tables.end_lease(lease), answer, after=lambda: tables.beats.forget(lease))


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
    return error  # a bug of this program
