"""Periodic background work: retention, compaction, group expiry, journal discovery and problem reports.

Compaction rewrites whole segments, so it runs in a thread; only its last step runs in the event loop. Closing the log
stops that thread.

Read next: `log/retention.py` and `log/compaction_jobs.py` for the work on each partition.
"""

import sys
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from headworks.errors import Error, Unavailable
from headworks.foundation.timeline import Moment, timeline_of
from headworks.streams.broker.problem_reports import ProblemReports, SharedKey
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.compaction_jobs import MaintenanceJob
from headworks.streams.log.log import Log
from headworks.streams.log.log_cleaner import JobCancelled

EVERY_MS, BETWEEN_MS = 5000, 250  # between rounds, and within one when there are many partitions
SWITCH_S = 0.0001  # bounds the loop's wait for the GIL after each system call; the default 5 ms adds up to 70


class Maintenance:
    """Runs maintenance rounds in the event loop. `others` are additional tasks for each round."""

    def __init__(self, log: Log, loop: EventLoop, others: Sequence[Callable[[], None]]) -> None:
        self._log, self._loop, self.others = log, loop, [*others]
        self.after_retention: list[Callable[[Moment], None]] = []  # once all partitions were visited
        self._finished_runs: deque[MaintenanceJob] = deque()
        self._thread: threading.Thread | None = None
        self._thread_jobs: list[MaintenanceJob] = []
        self.shortages: list[Callable[[], str]] = [lambda: log.shortage]  # each returns the missing resource, if any
        self.listener_problems: Callable[[], list[str]] = list
        self.rejected_clients: Callable[[], list[str]] = list
        self.shared_keys: Callable[[], list[SharedKey]] = list
        self._others_at_ms = 0
        self._reports = ProblemReports(log.home)
        loop.on_wake.append(self._finish_jobs)
        log.before_close.append(self._stop_thread)
        self._schedule(BETWEEN_MS)  # detect damage soon after startup

    def _schedule(self, after_ms: int) -> None:
        self._loop.at(self._loop.now_ms() + after_ms, self._round)

    def _round(self) -> None:
        if self._loop.now_ms() >= self._others_at_ms:
            self._others_at_ms = self._loop.now_ms() + EVERY_MS - BETWEEN_MS
            for other in self.others:
                self._attempt(other)
        self._finish_jobs()  # the thread may still have been alive at its last wakeup
        if self._thread is None:
            self._attempt(self._maintain_log)
        self._schedule(EVERY_MS if self._log.round_complete else BETWEEN_MS)

    def _maintain_log(self) -> None:
        now = timeline_of(self._log.home).now()
        jobs = self._log.maintain(round(now.wall * 1000), now)
        for check in self.after_retention if self._log.round_complete else ():
            self._attempt(partial(check, now))
        self._attempt(self._report)
        if jobs:
            thread = threading.Thread(target=self._run, args=(jobs,), name="compaction", daemon=True)
            try:
                thread.start()
            except RuntimeError as error:  # out of threads: a later round retries these jobs
                for job in jobs:
                    self._attempt(job.finish)
                raise Unavailable(f"cannot run topic maintenance: {error}") from error
            self._thread = thread
            self._thread_jobs = jobs

    def _stop_thread(self) -> None:
        """Once the log's lock is released, a running job could overwrite the files of the next broker's jobs."""
        if self._thread is not None:
            for job in self._thread_jobs:
                job.cancel()
            self._thread.join()

    def _report(self) -> None:
        damaged = [f"{name}: {error.message}" for name, error in sorted(self._log.undescribed.items())]
        damaged += [f"{topic}-{number}: {problem}" for (topic, number), problem in sorted(self._log.problems.items())]
        damaged += [f"redo-log: {self._log.redo.damage}"] if self._log.redo.damage else []
        missing = [resource for shortage in self.shortages if (resource := shortage())]
        self._reports.write(damaged, missing, self.listener_problems(), self.rejected_clients(), self.shared_keys())

    def _run(self, jobs: list[MaintenanceJob]) -> None:
        """Runs in the compaction thread."""
        usual_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_S)
        try:
            with suppress(JobCancelled):
                for job in jobs:
                    self._attempt(partial(job.run, gently=True))
                    self._finished_runs.append(job)
                    self._loop.wake()
        finally:
            sys.setswitchinterval(usual_s)

    def _finish_jobs(self) -> None:
        while self._finished_runs:
            self._attempt(self._finished_runs.popleft().finish)
        if self._thread and not self._thread.is_alive():
            self._thread = None
            self._thread_jobs = []

    @staticmethod
    def _attempt(work: Callable[[], object]) -> None:
        """A full disk, a corrupt segment or lack of memory must not crash the broker; the next round retries."""
        try:
            work()
        except (Error, OSError, MemoryError) as error:
            print(f"maintenance: {error}", file=sys.stderr, flush=True)
