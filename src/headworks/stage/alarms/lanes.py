"""The lanes of a topic's rules, and the rules that are waiting for one. Read first: `lane.py`."""

import threading
import time
from collections.abc import Callable, Sequence
from contextvars import copy_context
from math import inf

from headworks.foundation.durations import backoff_s
from headworks.stage.alarms.alarm_reports import Post
from headworks.stage.alarms.lane import Lane, is_near
from headworks.stage.alarms.rule_run import RuleRun

GATHER_S = 2.0  # for which further rules gather while a lane is opening; it doubles with each such lane
STUCK_S = 1.0  # beyond its allowance, after which the others leave a rule that is still in its turn


class Lanes:
    """Thread-safe. Its owner calls `attend` at `due_at`, and after each call of `on_news`."""

    def __init__(self, post: Post, on_news: Callable[[], None]) -> None:
        self.lock = threading.RLock()
        self.post = post
        self._on_news = on_news
        self._context = copy_context()  # of the stage, which the threads of lanes belong to
        self.lanes = list[Lane]()  # replaced as a whole
        self._waiting = dict[RuleRun, None]()
        self._opened_at = -inf
        self._is_active = self._was_active = False  # a lane has had work since the last `attend`, and before it

    # --- for the stage

    def add(self, run: RuleRun) -> None:
        """Let a rule open in the next new lane."""
        with self.lock:
            self._waiting[run] = None

    def wake(self) -> None:
        """Call this after asking rules to stop."""
        for lane in self.lanes:
            lane.woken.set()

    def attend(self) -> None:
        """Set stuck rules aside, end the stuck and waiting rules that should stop, and start a lane for those due."""
        now = time.monotonic()
        with self.lock:
            self._was_active, self._is_active = self._is_active, False
            self.lanes = [lane for lane in self.lanes if not lane.ended.is_set()]
            for lane in self.lanes:
                if lane.turn is not None and now - lane.turn.began_at > lane.turn.allowance_s + STUCK_S:
                    lane.set_aside()
                    if lane.turn.run.stopping.is_set():
                        lane.turn.run.delivery.cancelled.set()
            stopped = [run for run in self._waiting if run.stopping.is_set()]
            due = [run for run in self._waiting if run.retry_at <= now and not run.stopping.is_set()]
            if now < self._gathers_until:
                due = []
            for run in (*stopped, *due):
                del self._waiting[run]
            if due:
                self._opened_at = now
                self.start_lane(due, is_open=False)
        for run in stopped:
            run.end()

    @property
    def _gathers_until(self) -> float:
        opening = sum(bool(lane.runs and not lane.positions) for lane in self.lanes)
        return self._opened_at + backoff_s(opening, GATHER_S, inf) if opening else -inf

    @property
    def due_at(self) -> float:
        """While lanes are working, they are watched once a second."""
        now = time.monotonic()
        with self.lock:
            retry_at = min((run.retry_at for run in self._waiting), default=inf)
            retry_at = max(retry_at, min(self._gathers_until, now + STUCK_S))
            is_working = self._was_active or any(lane.turn is not None for lane in self.lanes)
            return min(retry_at, now + STUCK_S if is_working else inf)

    def join(self, timeout_s: float) -> None:
        """Wait for the threads, once all rules have ended."""
        deadline = time.monotonic() + timeout_s
        for lane in self.lanes:
            lane.ended.wait(max(0.0, deadline - time.monotonic()))

    # --- for a lane

    def start_lane(self, runs: Sequence[RuleRun], *, is_open: bool) -> None:
        """Run these rules in a new thread."""
        lane = Lane(runs, self, is_open=is_open)
        with self.lock:
            self.lanes = [*self.lanes, lane]
        self._start_thread(lane)

    def _start_thread(self, lane: Lane) -> None:
        self._context.copy().run(threading.Thread(target=lane.run, name="lane", daemon=True).start)

    def take_back(self, run: RuleRun) -> None:
        """A rule has failed or ended."""
        if run.exit_status is None:
            self.add(run)
        self._on_news()

    def merge(self, lane: Lane) -> None:
        """Move the rules of a lane into one that is at least as large, if that has yet to read their next records."""
        with self.lock:
            for other in self.lanes:
                if other is not lane and other.may_merge and _may_join(lane, other):
                    other.add(list(lane.runs))
                    other.woken.set()
                    lane.runs = {}
                    return

    def note_round(self, *, is_urgent: bool) -> None:
        """A lane is working. Its news are urgent if alarms have changed."""
        was_resting = not (self._is_active or self._was_active)
        self._is_active = True
        if is_urgent or was_resting:
            self._on_news()


def _may_join(lane: Lane, other: Lane) -> bool:
    if lane.kind != other.kind or len(lane.runs) > len(other.runs):
        return False
    is_ahead = all(at.offset >= other.positions[number].offset for number, at in lane.positions.items())
    return is_ahead and is_near(lane.positions, other.positions)
