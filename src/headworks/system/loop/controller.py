"""Connects the loop to the rest of the system process.

Other modules submit events with `report`, and the loop takes them in its next turn. `commit` and `perform` pass the
turn to `state_store.py` and `runs/effects.py`. `state` is always the last committed state: the API serves it, and
probes and starts are derived from it.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Protocol

from headworks.core.turn import Turn
from headworks.errors import Unavailable
from headworks.host.clock import Clock
from headworks.host.failpoints import Failpoint
from headworks.model.actions import Effect
from headworks.model.cluster.leases import StartPermit
from headworks.model.escaping import with_valid_text
from headworks.model.events import BootSeen, Event, HistoryEvent
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.state import Now, State
from headworks.system.loop.state_store import StateStore

INBOX_MAX = 100_000
WAITERS_MAX = 1000
RECORD_S = 10.0
RETRY_HINT = "requests with an ID can be retried safely"


class PerformsEffects(Protocol):
    """Executes effects; see `runs/effects.py`. `permit` is called before starting a run that needs a lease."""

    permit: Callable[[str], Awaitable[StartPermit]]

    def prepare(self, turn: Turn) -> None:
        """Prepare the starts of a turn while it is being committed."""

    def perform(self, state: State, effects: Iterable[Effect]) -> None:
        """Start each effect that has not been started yet."""

    async def finish(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for the started effects to finish."""


class Controller:
    """The `LoopIO` of the system process."""

    def __init__(self, clock: Clock, state_store: StateStore, state: State, die: Failpoint) -> None:
        self.die = die
        self.state = state
        self.effects: PerformsEffects  # set by `assemble.py`, because it needs `report`
        self.turns = 0
        self.conditions = ConditionRegistry(lambda: clock.now().wall)
        self.turns_done = 0  # see `next_turn`
        self.applying = asyncio.Lock()  # serializes configuration changes and deployments
        self.first_turn_done = asyncio.Event()  # from then on the state reflects what boot has reported
        self.first_survey_done = asyncio.Event()  # from then on `conditions` covers the units and rules
        self.stuck = asyncio.Event()  # set while a failing commit is being retried, as on a full disk
        self.on_commit: list[Callable[[State, set[str]], None]] = []  # called with the state and its changed keys
        self._clock, self._state_store = clock, state_store
        self._inbox: deque[Event] = deque()
        self._arrived = asyncio.Event()
        self._boot_seen = False
        self._turns_taken = self._turn_published = 0  # turns that took events from the inbox
        self._waiters: dict[asyncio.Future[None], Callable[[State], bool]] = {}
        self._uncommitted_waiters: set[asyncio.Future[None]] = set()  # the waiters whose own event is not committed yet
        state_store.on_trouble = self._on_store_error

    # --- for the host and users

    def report(self, *events: Event) -> None:
        """Queue events for the next turn, escaping strings that the store cannot hold."""
        for event in map(with_valid_text, events):
            if isinstance(event, BootSeen) and not self._boot_seen:
                self._boot_seen = True
                self._inbox.appendleft(event)  # the loop needs the process list first
            else:
                self._inbox.append(event)
        if events and self._boot_seen:
            self._arrived.set()

    @property
    def next_turn(self) -> int:
        """An event that is reported now has taken effect in `state` when `turns_done` reaches this number."""
        return self._turns_taken + 1

    async def ask(self, event: Event, done: Callable[[State], bool], timeout_s: float) -> State:
        """Report an event and return the first committed state in which `done` holds.

        Raises `Unavailable` while commits are failing. An event that was already queued is committed once they recover.
        """
        if len(self._inbox) >= INBOX_MAX:
            raise Unavailable("cannot accept the request: the queue is full")
        if self._state_store.trouble:
            raise _commit_error(self._state_store.trouble)
        self.report(event)
        return await self.until(done, timeout_s, asking=True)

    async def record(self, event: HistoryEvent) -> None:
        """Record a history event and wait until readers can see it.

        While commits are failing, this returns early and the event is written later.
        """
        self.report(event)
        turn = self.next_turn
        if not self._state_store.trouble:
            with suppress(Unavailable, TimeoutError):
                await self.until(lambda _: self._turn_published >= turn, RECORD_S, asking=True)

    async def until(self, done: Callable[[State], bool], timeout_s: float, *, asking: bool = False) -> State:
        """The first committed state in which `done` holds. Raises `TimeoutError` after `timeout_s`."""
        if not done(self.state):
            if len(self._waiters) >= WAITERS_MAX:
                raise Unavailable("cannot wait for the result: too many clients are waiting")
            future = asyncio.get_running_loop().create_future()
            self._waiters[future] = done
            if asking:
                self._uncommitted_waiters.add(future)
            try:
                async with asyncio.timeout(timeout_s):
                    await future
            finally:
                self._waiters.pop(future, None)
                self._uncommitted_waiters.discard(future)
        return self.state

    def release_waiters(self) -> None:
        """Fail all waiters because this process is exiting. Callers can retry with the next one."""
        self._fail_waiters(
            Unavailable("cannot persist the change: the system process is being replaced", hint=RETRY_HINT)
        )
        for future in self._waiters:
            if not future.done():
                future.set_exception(TimeoutError())

    def _on_store_error(self, problem: str) -> None:
        self.stuck.set()
        self.conditions.notify()
        self._fail_waiters(_commit_error(problem))

    def _fail_waiters(self, error: Unavailable) -> None:
        """Raise `error` in the callers whose request is not committed yet."""
        for future in self._uncommitted_waiters:
            if not future.done():
                future.set_exception(error)

    # --- for the loop

    def now(self) -> Now:
        """The current time."""
        return self._clock.now()

    async def wait(self, until: float | None) -> list[Event]:
        """Wait for events or until `until`. The loop decides nothing before boot has reported its processes."""
        if self._boot_seen and self.turns:
            self.first_turn_done.set()
        self.turns, self.turns_done = self.turns + 1, self._turns_taken
        for future in self._uncommitted_waiters:  # they may wait for `turns_done`, also after a turn without changes
            if not future.done() and self._waiters[future](self.state):
                future.set_result(None)
        if not self._arrived.is_set():
            wait_s = None if until is None else max(0.0, until - self.now().steady)
            try:
                async with asyncio.timeout(wait_s if self._boot_seen else None):
                    await self._arrived.wait()
            except TimeoutError:
                return []
        self._arrived.clear()
        events = list(self._inbox)
        self._inbox.clear()
        self._turns_taken += 1
        return events

    async def commit(self, turn: Turn) -> None:
        """Commit the turn, and prepare its starts meanwhile."""
        self.effects.prepare(turn)
        self.die("before_commit")
        await self._state_store.commit(turn)
        if self.stuck.is_set():
            self.stuck.clear()
            self.conditions.notify()
        self.die("after_commit")

    def publish(self, turn: Turn) -> None:
        """Publish a committed turn. The journals come first, because a caller may read them once it has a response."""
        self._state_store.publish()
        self.state, self._turn_published = turn.state, self._turns_taken
        for listener in self.on_commit:
            listener(turn.state, turn.writes)
        for future, done in list(self._waiters.items()):
            if not future.done() and done(turn.state):
                future.set_result(None)

    def perform(self, turn: Turn) -> None:
        """Start the turn's effects without waiting for them."""
        self.effects.perform(turn.state, turn.effects)


def _commit_error(problem: str) -> Unavailable:
    hint = f"free up disk space; {RETRY_HINT}"
    return Unavailable(f"cannot persist the change: {problem}", hint=hint, code="not_committed")
