"""Collects the output of all runs: every line goes into the log journal of its instance.

The output of a program arrives in plain files (`files.py`), so no program waits for the system process or dies with it.
One thread of the system process follows these files and moves their lines into journals. Its interface:

    output = Output(home, on_lines=…)            # in the system process; one per home
    output.start()                               # continues where the last process stopped
    output.configure("main/web.1", spec.logs)    # limits of an instance; may change at any time
    stdio = output.prepare("main/web.1#12")      # before the spawn; may be repeated
    output.living({"main/web.1#12", …})          # after a start of system: every other run has ended
    future = output.ended("main/web.1#12")       # resolved once all of its lines are in the journal
    output.follow("main/web.1")                  # `on_lines("main/web.1", [Line, …])` for these only, until `unfollow`
    output.statistics()                          # {"main/web.1": {"lines", "bytes", "dropped_bytes", "backlog_bytes"}}
    output.close()

`on_lines` is called in the output thread and must return at once (`loop.call_soon_threadsafe`). Lines that came before
`follow`, or while system was down, are in the journal: read them with `reader.read_logs`, which works in every
process, also when no system runs. All methods may be called from any thread; only `prepare` and `close` touch the disk.

Fairness: instances with unread output wait in a queue (round robin), and each turn moves a limited amount. The thread
works at most half of the time, so a flood of lines blocks neither other instances nor the system loop. Output beyond
the backlog limit is dropped and counted (`drain.py`). Without a flood, and while no reader waits, it works a fifth of
the time. Instances with a steady trickle of output are polled in turn (`hwboot/look_queue.py`), unless a reader
requests their lines (`files.request_output`). The wait does not affect timestamps (`write_times.py`).
"""

import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from pathlib import Path

from headworks.errors import Conflict, Error
from headworks.host.output import files as output_files
from headworks.host.output.drain import RETENTION_INTERVAL_S, Drain
from headworks.host.output.files import Stdio, directory_of
from headworks.host.output.lines import Line
from headworks.model.copy_on_write import TimerQueue
from headworks.model.specs import Logs
from headworks.names import instance_of, run_number
from headworks.native import polling
from headworks.native.file_changes import DirectoryWatcher
from headworks.native.limits import open_files_limits
from headworks.native.wakeups import Wakeup
from hwboot.look_queue import LookQueue

__all__ = ["Line", "Output", "Stdio"]

POLL_INTERVAL_S = 0.02  # polling interval for a busy instance while it is followed
QUIET_POLL_INTERVAL_S = 0.2  # … and while it is not
POLLS_PER_S, WAIT_S_MAX = 40, 5.0  # shared by all such instances
REQUEST_S = 2 * WAIT_S_MAX  # a reader's request exempts an instance from that limit for this long
BURST_S = 0.01  # after this much continuous work, pause for as long as the work took
PAUSE_S_MAX = 0.05
QUIET_PAUSE = 4  # … or this many times as long if nothing is urgent
STEADY_ROUNDS, STEADY_PAUSE_S = 8, 0.02  # after this many rounds without such a pause, batch the instances
GATHER_S = 0.05  # … into rounds this far apart
FIRST_POLL_DELAY_S = 0.2  # new output is detected at once; existing output can wait out a mass start
RETRY_S = 1.0  # after a failure, and between polls of directories that cannot be watched
OPEN_MIN, OPEN_MAX = 64, 2000  # journals held open, as far as the limit of open files allows
OPEN_SHARE = 16  # of that limit: a journal has several files

OnLines = Callable[[str, list[Line]], None]
OnProblem = Callable[[str, Error], None]


class Output:
    """Follows the output of all instances of one home."""

    def __init__(self, home: Path, on_lines: OnLines | None = None, on_problem: OnProblem | None = None) -> None:
        self.home = home
        self._on_lines, self._on_problem = on_lines, on_problem
        self._commands: deque[Callable[[], object]] = deque()  # commands from other threads
        self._wakeup = Wakeup()
        self._is_closed = False
        self._wake_lock = threading.Lock()  # prevents a write to a closed and reused descriptor
        self._inotify = DirectoryWatcher()
        self._drains: dict[str, Drain] = {}
        self._watched: dict[int, str] = {}  # instances by watch descriptor
        self._unwatched: set[str] = set()
        self._queue: dict[str, None] = {}  # instances to visit now, in order
        self._timers = TimerQueue()  # instances to visit later, by monotonic time
        self._steady = LookQueue(POLLS_PER_S, WAIT_S_MAX)
        self._open: dict[str, None] = {}  # instances with an open journal, least recently used first
        self._end_waiters: dict[str, dict[str, Future[None]]] = {}  # for the end of an instance's runs
        self._locked_since: dict[str, float] = {}  # since when another process holds an instance's journal
        self._last_errors: dict[str, str] = {}  # the last error reported for each instance
        self._followed: set[str] = set()
        self._behind: set[str] = set()  # instances with more output than one step moves
        files = open_files_limits()[0]
        self._open_max = min(max(files // OPEN_SHARE, OPEN_MIN), OPEN_MAX)
        self._limits = (math.inf, math.inf)  # per-instance caps imposed by the disk limit
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="output", daemon=True)

    # --- public interface ------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the thread, beginning with the instances that already have a directory."""
        for instance in output_files.instances(self.home):
            self._submit(partial(self._add, instance))
        self._thread.start()

    def configure(self, instance: str, logs: Logs) -> None:
        """Set an instance's retention and backlog limits."""

        directory_of(self.home, instance)  # reject an invalid name here, not in the thread

        def command() -> None:
            drain = self._add(instance)
            if drain.logs != logs:
                drain.logs = logs
                self._schedule(instance, time.monotonic() + FIRST_POLL_DELAY_S)  # retention may be due

        self._submit(command)

    def shorten(self, bytes_max: float, unread_max: float) -> None:
        """Cap the retention and backlog of all instances, overriding their settings."""

        def command() -> None:
            self._limits = (bytes_max, unread_max)
            for instance, drain in self._drains.items():
                drain.bytes_max, drain.unread_max = self._limits
                self._schedule(instance)

        self._submit(command)

    def forget(self, instance: str) -> Future[bool]:
        """Remove the directory of an instance that is no longer configured. Resolves to False if a run is active."""
        future: Future[bool] = Future()
        directory = directory_of(self.home, instance)

        def command() -> None:
            drain = self._drains.get(instance)
            if any(drain is None or file.number not in drain.ended for file in output_files.raw_files(directory)):
                future.set_result(False)
                return
            if drain is not None:
                drain.close()
                del self._drains[instance]
            self._timers.drop(instance)
            self._steady.forget(instance)
            self._unwatched.discard(instance)
            for table in (self._queue, self._open, self._locked_since, self._last_errors):
                table.pop(instance, None)
            for number in [number for number, watched in self._watched.items() if watched == instance]:
                del self._watched[number]
            output_files.remove(directory)
            future.set_result(True)

        self._submit(command)
        return future

    def prepare(self, run: str, *, merge: bool = False, owner: tuple[int, int] | None = None) -> Stdio:
        """Create a run's output files and return the paths for boot's `spawn`. `owner` is (uid, gid)."""
        stdio = output_files.prepare(self.home, run, merge=merge, owner=owner)

        def command() -> None:
            drain = self._add(instance_of(run))
            drain.new_run(run_number(run))
            if run_number(run) > 1:  # a user may have removed the watched directory
                self._watch(instance_of(run), drain)

        self._submit(command)
        return stdio

    def ended(self, run: str) -> Future[None]:
        """Mark a run as ended. The future resolves once all its lines are in the journal."""
        future: Future[None] = Future()
        directory_of(self.home, instance_of(run))
        number = run_number(run)

        def command() -> None:
            self._add(instance_of(run)).ended.add(number)
            pending = self._end_waiters.setdefault(instance_of(run), {}).setdefault(run, future)
            if pending is not future:  # another caller is already waiting
                pending.add_done_callback(lambda _: future.set_result(None))
            self._schedule(instance_of(run))

        self._submit(command)
        return future

    def living(self, runs: Iterable[str]) -> None:
        """Mark all runs except these as ended."""
        alive = {(instance_of(run), run_number(run)) for run in runs}

        def command() -> None:
            for instance, drain in self._drains.items():
                numbers = output_files.run_numbers(drain.folder)
                drain.ended |= {number for number in numbers if (instance, number) not in alive}
                self._schedule(instance)

        self._submit(command)

    def follow(self, instance: str) -> None:
        """Call `on_lines` for this instance's future output."""
        self._submit(lambda: self._followed.add(instance))

    def unfollow(self, instance: str) -> None:
        self._submit(lambda: self._followed.discard(instance))

    def statistics(self) -> dict[str, dict[str, int]]:
        """Per-instance counters since this process started, and the current `backlog_bytes`."""
        return {
            instance: {
                "lines": drain.lines,
                "bytes": drain.bytes,
                "dropped_bytes": drain.dropped_bytes,
                "backlog_bytes": drain.backlog_bytes,
            }
            for instance, drain in self._drains.copy().items()  # `list` could race with the output thread
        }

    def close(self) -> None:
        """Stop after the current step. Unread output stays in the files for the next process."""
        self._submit(self._stop)
        if self._thread.ident is not None:
            self._thread.join()
        for drain in self._drains.values():
            drain.close()
        self._inotify.close()
        with self._wake_lock:
            self._wakeup.close()
            self._is_closed = True

    # --- the thread ------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        wakeup = self._wakeup.fileno()
        busy_since, rounds = time.monotonic(), 0
        while not self._closing:
            busy_s = time.monotonic() - busy_since
            if self._queue and busy_s > BURST_S:
                urgent = self._behind or self._end_waiters
                time.sleep(min(busy_s if urgent else busy_s * QUIET_PAUSE, PAUSE_S_MAX))
                busy_since = time.monotonic()
            if not self._queue and rounds >= STEADY_ROUNDS and not self._followed and not self._end_waiters:
                polling.is_readable(wakeup, GATHER_S)
            idle_since = time.monotonic()
            ready = polling.ready([wakeup, self._inotify.fd], timeout_s=0 if self._queue else self._idle_s())
            if not self._queue:
                busy_since = time.monotonic()
                rounds = rounds + 1 if busy_since - idle_since < STEADY_PAUSE_S else 0
            if wakeup in ready:
                self._run_commands()
            if self._inotify.fd in ready:
                self._read_inotify()
            self._enqueue_due(time.monotonic())
            self._visit_until(busy_since + BURST_S)

    def _visit_until(self, deadline: float) -> None:
        """Visit each queued instance once, stopping at the deadline or when a command arrives."""
        for _ in range(0 if self._closing else len(self._queue)):
            instance = next(iter(self._queue))
            del self._queue[instance]
            self._visit(instance)
            if self._commands or time.monotonic() > deadline:
                return

    def _idle_s(self) -> float | None:
        later = self._timers.first()
        first = min(math.inf if later is None else later, self._steady.first())
        return None if first == math.inf else max(0.0, first - time.monotonic() + 0.001)

    def _submit(self, command: Callable[[], object]) -> None:
        self._commands.append(command)
        with self._wake_lock:
            if not self._is_closed:
                self._wakeup.set()

    def _run_commands(self) -> None:
        self._wakeup.clear()
        while self._commands:
            self._commands.popleft()()

    def _read_inotify(self) -> None:
        now = time.monotonic()
        for number in self._inotify.read():
            for instance in list(self._drains) if number == -1 else [self._watched.get(number, "")]:
                if instance:
                    self._on_change(instance, now, is_requested=number in self._inotify.touched)

    def _on_change(self, instance: str, now: float, *, is_requested: bool) -> None:
        drain = self._drains[instance]
        if is_requested:
            drain.requested_until = now + REQUEST_S
        if drain.writes_little:
            drain.note_writes()
        can_wait = drain.writes_little and instance not in self._followed and now >= drain.requested_until
        if not (can_wait and self._steady.postpone(instance, now)):
            self._schedule_next(instance, now)

    def _schedule_next(self, instance: str, now: float) -> None:
        """Schedule a rate-limited visit to an instance that has new output."""
        every_s = POLL_INTERVAL_S if instance in self._followed else QUIET_POLL_INTERVAL_S
        self._schedule(instance, max(now, self._steady.looked_at(instance) + every_s))

    def _enqueue_due(self, now: float) -> None:
        for instance in self._steady.take(now):
            self._schedule_next(instance, now)
        self._queue.update(dict.fromkeys(self._timers.take(now)))

    def _schedule(self, instance: str, at: float = 0.0) -> None:
        """Schedule a visit, unless an earlier one is planned."""
        self._add(instance)
        if instance not in self._queue and at < self._timers.at(instance):
            self._timers.put(instance, at)

    def _add(self, instance: str) -> Drain:
        drain = self._drains.get(instance)
        if drain is None:
            drain = self._drains[instance] = Drain(directory_of(self.home, instance), instance, Logs())
            drain.bytes_max, drain.unread_max = self._limits
            self._watch(instance, drain)
        return drain

    def _watch(self, instance: str, drain: Drain) -> None:
        """Watch for new output, and schedule a read of the existing output."""
        directory = f"{drain.folder}/stdio"
        try:
            if not os.path.isdir(directory):
                os.makedirs(directory, mode=0o700, exist_ok=True)
            watch = self._inotify.watch(directory, touched=True)
            if self._watched.get(watch) == instance:
                return
            self._watched[watch] = instance
            self._unwatched.discard(instance)
        except OSError:  # out of inotify watches; poll every second instead
            self._unwatched.add(instance)
        self._schedule(instance, time.monotonic() + FIRST_POLL_DELAY_S)

    def _visit(self, instance: str) -> None:
        drain, now = self._drains[instance], time.monotonic()
        self._steady.looked(instance, now)
        try:
            step = drain.step(time.time(), wanted=instance in self._followed)
            drain.retain(time.time())
            if step.lines and self._on_lines:
                self._on_lines(instance, step.lines)
            self._behind.discard(instance)
            if step.more:
                self._behind.add(instance)
                self._queue[instance] = None
            elif step.wait_s is not None:
                self._schedule(instance, now + step.wait_s)
            self._resolve(instance, drain)
            self._last_errors.pop(instance, None)
            self._locked_since.pop(instance, None)
        except Conflict as error:  # a reader holds the lock, or the previous system process is still alive
            since = self._locked_since.setdefault(instance, now)
            if now - since > RETRY_S:
                self._report(instance, error)
            self._schedule(instance, now + (POLL_INTERVAL_S if now - since <= RETRY_S else RETRY_S))
        except Error as error:
            self._report(instance, error)
            self._schedule(instance, now + RETRY_S)
        except Exception as error:  # one unit's failure must not stop the output of the others
            self._report(instance, Error(f"cannot store the output of {instance}: {error!r}", code="output"))
            self._schedule(instance, now + RETRY_S)
        self._schedule(instance, now + (RETRY_S if instance in self._unwatched else RETENTION_INTERVAL_S))
        self._limit_open(instance, drain)

    def _report(self, instance: str, error: Error) -> None:
        """Report an error, unless it repeats the previous one."""
        if self._on_problem and self._last_errors.get(instance) != error.message:
            self._on_problem(instance, error)
        self._last_errors[instance] = error.message

    def _resolve(self, instance: str, drain: Drain) -> None:
        """Resolve the futures of runs whose last line is in the journal."""
        runs = self._end_waiters.get(instance, {})
        for run in [run for run in runs if drain.drained(run_number(run))]:
            runs.pop(run).set_result(None)
        if not runs:
            self._end_waiters.pop(instance, None)

    def _limit_open(self, instance: str, drain: Drain) -> None:
        self._open.pop(instance, None)
        if drain.is_open:
            self._open[instance] = None
        while len(self._open) > self._open_max:
            oldest = next(iter(self._open))
            del self._open[oldest]
            self._drains[oldest].close()

    def _stop(self) -> None:
        self._closing = True
