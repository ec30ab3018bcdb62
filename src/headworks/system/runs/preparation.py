"""Prepares starts sequentially in a thread, so that slow files delay only their own start.

Preparing a start reads the unit's directory, its program and its `${file:…}` references. Any of them may be on an
unreachable network mount, which blocks the thread in the kernel. A start that exceeds `SLOW_S` therefore keeps its
thread, and a new thread prepares the rest. After `PREPARE_TIMEOUT_S` the start fails. While its thread is blocked,
further starts of that instance fail immediately, so each instance blocks at most one thread.

Used by `effects.py`.
"""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from functools import partial

from msgspec import Struct, field

from headworks.model.state import State
from headworks.names import instance_of

SLOW_S = 0.3
PREPARE_TIMEOUT_S = 5.0


class _Step[T](Struct, eq=False):
    """One run to prepare."""

    state: State
    run: str
    result: Future[T] = field(default_factory=Future)
    begun_at: float = 0.0  # monotonic


class Preparation[T]:
    """`make` prepares a run; `give_up` returns the result for a run whose files do not respond.

    While `is_extended` returns True, starts may be waiting for an operation with its own timeout, and do not expire.
    """

    def __init__(
        self,
        make: Callable[[State, str], T],
        give_up: Callable[[str], T],
        is_extended: Callable[[], bool] = lambda: False,
    ) -> None:
        self._make, self._give_up = make, give_up
        self._is_extended = is_extended
        self._queue: deque[_Step[T] | Future[None]] = deque()  # a future completes after the steps before it
        self._changed = threading.Condition()
        self._step: _Step[T] | None = None  # the current step of the newest thread
        self._hanging: set[str] = set()  # instances
        self._is_watched = False
        self._new_thread()

    async def prepare(self, state: State, runs: Sequence[str]) -> dict[str, Future[T]]:
        """Prepare these runs in order. A future that is not done belongs to a run whose files are slow."""
        steps, all_seen = [_Step[T](state, run) for run in runs], Future[None]()
        with self._changed:
            self._queue += [*steps, all_seen]
            self._changed.notify()
        if not self._is_watched:
            self._watch()
        await asyncio.wrap_future(all_seen)
        return {step.run: step.result for step in steps}

    def _watch(self) -> None:
        """Give a slow step its own thread; repeat the check while there is work."""
        loop = asyncio.get_running_loop()
        with self._changed:
            step = self._step
            if step is not None and time.monotonic() - step.begun_at >= SLOW_S:
                self._hanging.add(instance_of(step.run))
                self._start_timeout(step)
                self._new_thread()
            self._is_watched = bool(self._queue or self._step)
        if self._is_watched:
            loop.call_later(SLOW_S / 2, self._watch)

    def _start_timeout(self, step: _Step[T]) -> None:
        asyncio.get_running_loop().call_later(PREPARE_TIMEOUT_S, self._expire, step, self._is_extended())

    def _expire(self, step: _Step[T], was_extended: bool) -> None:
        if was_extended or self._is_extended():
            self._start_timeout(step)
        else:
            _resolve_future(step.result, partial(self._give_up, step.run))

    def _new_thread(self) -> None:
        self._step = None
        threading.Thread(target=self._serve, name="launch", daemon=True).start()

    def _serve(self) -> None:
        """Process steps until one of them is declared slow and a new thread takes over."""
        while True:
            step = self._next()
            _resolve_future(step.result, partial(self._make, step.state, step.run))
            with self._changed:
                if self._step is not step:
                    self._hanging.discard(instance_of(step.run))
                    return
                self._step = None

    def _next(self) -> _Step[T]:
        with self._changed:
            while True:
                while not self._queue:
                    self._changed.wait()
                step = self._queue.popleft()
                if isinstance(step, Future):
                    with suppress(InvalidStateError):  # its request was cancelled
                        step.set_result(None)
                elif instance_of(step.run) in self._hanging:
                    _resolve_future(step.result, partial(self._give_up, step.run))
                else:
                    step.begun_at = time.monotonic()
                    self._step = step
                    return step


def _resolve_future[T](result: Future[T], work: Callable[[], T]) -> None:
    """Set the future to the result or exception of `work`, unless it is already set."""
    try:
        value = work()
    except Exception as error:
        with suppress(InvalidStateError):
            result.set_exception(error)
    else:
        with suppress(InvalidStateError):
            result.set_result(value)
