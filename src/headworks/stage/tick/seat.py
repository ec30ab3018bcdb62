"""Runs a delivery: in its own thread, which ends whenever the delivery can take its turns in a tick instead.

    own thread ── caught up and healthy ──► tick ── an error, a backlog, a slow turn, a stop ──► a new own thread

The delivery's life is a generator (`Delivery.life`), so the new thread continues where the last one ended. An error of
a turn is raised there, and handled like any other.
"""

import threading
import time
from collections.abc import Callable
from contextvars import copy_context
from math import inf

from headworks.errors import Refused
from headworks.stage.delivery import Delivery
from headworks.stage.tick.tick import Lookups, Tick
from headworks.streams.client.transactions import PreparedCommit, commit_shared

TURN_S_MAX, TURN_S_PER_RECORD = 0.25, 50e-6  # the first reader of a frame decodes it for all
BARRED_S = 30.0  # from the tick, after a refused record or the second slow turn within this time


class Seat:
    """`Member` of a tick. Create it in the context of its stage."""

    def __init__(self, delivery: Delivery, stopping: threading.Event) -> None:
        self._delivery, self._stopping = delivery, stopping
        self._life = delivery.life(stopping)
        self._context = copy_context()  # selects the log and the credentials of the stage
        self._tick: Tick | None = None
        self._error: Exception | None = None
        self._needs_thread = False
        self._barred_until = self._evicted_at = -inf
        self.commit: PreparedCommit | None = None
        self.is_in_turn = False
        self._ended = threading.Event()

    def start(self) -> None:
        """Begin in the delivery's own thread."""
        self._start_thread(self._live)

    def stop(self) -> None:
        """Call this once the stage is stopping."""
        if (reader := self._delivery.reader) is not None:
            reader.interrupt()
        if (tick := self._tick) is not None:
            tick.recall(self)

    @property
    def has_ended(self) -> bool:
        return self._ended.is_set()

    def wait(self, timeout_s: float) -> None:
        """Wait for the end. A delivery that is stuck in the tick gets a thread, by which the worker notices it."""
        if not self._ended.wait(timeout_s):
            self._start_thread(self._ended.wait)

    # --- in its own thread

    def _start_thread(self, work: Callable[[], object]) -> None:
        thread = threading.Thread(target=self._context.copy().run, args=(work,), name=self._delivery.name, daemon=True)
        self._context.copy().run(thread.start)

    def _live(self) -> None:
        error, self._error, self._needs_thread = self._error, None, False
        try:
            tick = next(self._life) if error is None else self._life.throw(error)
            while time.monotonic() < self._barred_until:
                tick = next(self._life)
        except BaseException as end:
            self._ended.set()
            if not isinstance(end, StopIteration):
                raise
        else:
            self._delivery.plan_turn()
            self._tick = tick
            tick.seat(self)

    # --- in the tick

    @property
    def due_at(self) -> float:
        return 0.0 if self.must_leave or self._delivery.has_input else self._delivery.due_at

    @property
    def must_leave(self) -> bool:
        is_disturbed = self._error is not None or self._needs_thread or self._stopping.is_set()
        return is_disturbed or self._delivery.tick is not self._tick

    @property
    def allowance_s(self) -> float:
        reader = self._delivery.reader
        return TURN_S_MAX + TURN_S_PER_RECORD * (reader.next_offsets if reader is not None else 0)

    def begin_turn(self, lookups: Lookups) -> None:
        """Read, transform, and prepare the commit, if there is anything to do."""
        if not self.must_leave:
            self._attempt(self._begin_turn, lookups)

    def _begin_turn(self) -> None:
        if not self._delivery.needs_turn():
            return
        if self._delivery.can_share_commit:
            self.commit = self._delivery.begin_turn()
            self.is_in_turn = True
        else:
            self._needs_thread = True

    def confirm(self, error: Exception | None) -> None:
        """Pass on the outcome of the commit."""
        self.commit = None
        self._attempt(lambda: self._delivery.confirm_turn(error), None)

    def end_turn(self, lookups: Lookups | None) -> None:
        """Acknowledge and report."""
        self.is_in_turn = False
        if self._error is None:
            self._attempt(self._delivery.end_turn, lookups)

    def _attempt(self, step: Callable[[], None], lookups: Lookups | None) -> None:
        self._share(lookups)
        try:
            self._context.run(step)
        except Exception as error:
            self._error = error
            if isinstance(error, Refused):
                self._barred_until = time.monotonic() + BARRED_S
        self._share(None)

    def _share(self, lookups: Lookups | None) -> None:
        if (reader := self._delivery.reader) is not None:
            reader.lookups = lookups

    def leave(self) -> None:
        """Continue in a new thread."""
        self._tick = None
        self._start_thread(self._live)

    def evict(self, returned: threading.Event) -> None:
        """Finish the turn alone once its current step has returned. The worker notices the thread if it never does."""

        def finish_turn() -> None:
            returned.wait()
            if self.is_in_turn:
                self.confirm(self._commit_alone())
                self.end_turn(None)
            now = time.monotonic()
            if now < self._evicted_at + BARRED_S:
                self._barred_until = now + BARRED_S
            self._evicted_at = now
            self._live()

        self._tick = None
        self._share(None)
        self._start_thread(finish_turn)

    def _commit_alone(self) -> Exception | None:
        try:
            return commit_shared(self._delivery.target_client, [self.commit])[0] if self.commit is not None else None
        except Exception as error:
            return error
