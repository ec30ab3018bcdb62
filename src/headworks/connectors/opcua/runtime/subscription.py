"""Keeps a subscription to OPC UA variables alive.

asyncua's `auto_reconnect` is not enough: if a node appears late after a restart of the server, or is replaced by a
program download, the client is connected but never receives its changes. So every variable is also checked.

After a short interruption, the session is resumed and the server delivers the changes that it has queued. Whenever that
fails, a bad reading marks the gap, and a new session starts with the current values.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from datetime import datetime
from itertools import compress
from typing import NamedTuple, Protocol

from headworks.connectors.opcua.runtime.browsing import BrowsePath, is_below
from headworks.connectors.opcua.runtime.changes import Changes
from headworks.connectors.opcua.runtime.monitored_items import MonitoredItems
from headworks.connectors.opcua.runtime.publishing import MessagesLost, PublishLoop
from headworks.connectors.opcua.runtime.revisions import Revisions, requested_timing
from headworks.connectors.opcua.runtime.session import (
    FAILURES,
    Circumstances,
    OpcUaSession,
    Value,
    cancel_all,
    connected,
    is_interruption,
    unavailable,
)
from headworks.connectors.opcua.runtime.variables import Variable, subtree_variables
from headworks.errors import Unavailable
from headworks.foundation.durations import backoff_s
from headworks.model.stage.specs import Address
from headworks.stage.live_source import Connection
from headworks.stage.missed_input import Cause, MissedInput

CHECK_S = 5.0
STALE_CHECKS_MAX = 2
BACKOFF_S, BACKOFF_S_MAX = 1.0, 30.0
CHECKED_MAX = 1000  # silent variables that one check reads
BROWSE_S = 600.0  # between searches for new variables in a subtree
RESUME_S = 10.0  # for so long, an interruption is not recorded
RESUME_RETRY_S = 0.5


class Updates(NamedTuple):
    """Readings as columns."""

    variables: list[Variable]
    values: list[Value]
    circumstances: list[Circumstances]
    are_changes: list[bool]  # rather than states


class SessionObserver(Protocol):
    """Follows the sessions of a subscription."""

    async def on_subscribed(self, session: OpcUaSession) -> None:
        """Runs beside the subscription on each connection. It may raise the failures of the session."""

    def on_message(self) -> None:
        """A message or a keep-alive has been delivered."""

    def on_session_lost(self) -> None:
        """Called before the variables get their bad readings."""


class OpcUaSubscription:
    """Calls `on_updates` with batches of readings and their age, and `on_time` with the server's time at each check.

    Other threads may read the public attributes, which are replaced rather than modified.
    """

    _session: OpcUaSession
    _items: MonitoredItems
    _publishing: PublishLoop

    def __init__(
        self,
        address: Address,
        variables: list[Variable],
        missed: MissedInput,
        *,
        on_updates: Callable[[Updates, float], None],
        on_time: Callable[[datetime], None] | None,
        on_connection: Callable[[Connection], None] = lambda _: None,
    ) -> None:
        self._address, self._missed = address, missed
        self._on_updates, self._on_time = on_updates, on_time
        self._on_connection = on_connection
        self.observer: SessionObserver | None = None
        self.connected_session: OpcUaSession | None = None
        self.variables = list[Variable]()
        self.bad_variables = list[Variable]()  # those of them whose latest reading is bad, in the same order
        self._bad_positions = set[int]()
        self._list(variables)
        self.problem, self._failures = "", 0  # of the connection
        self.revisions = Revisions()
        self.unlisted: dict[BrowsePath, str] = {}
        self.delay_s = requested_timing(address.options).delay_s  # of the slowest variable
        self._check_s = max(CHECK_S, self.delay_s)
        self._check = 0
        self._browse_at = 0.0
        self._interrupted_at: float | None = None  # until the next message, or until the gap is recorded

    def _list(self, variables: list[Variable]) -> None:
        for variable in self.variables:
            variable.position = -1
        for position, variable in enumerate(variables):
            variable.position = position
        self.variables = variables
        self._bad_positions.clear()
        self._note_qualities(variables)

    def _note_qualities(self, variables: list[Variable]) -> None:
        for variable in variables:
            if variable.position >= 0 and variable.circumstances and variable.circumstances.quality == "bad":
                self._bad_positions.add(variable.position)
            else:
                self._bad_positions.discard(variable.position)
        self.bad_variables = list(map(self.variables.__getitem__, sorted(self._bad_positions)))

    async def run(self) -> None:
        """Subscribe, and reconnect until cancelled."""
        while True:
            try:
                async with connected(self._address) as session:
                    await self._use(session)
            except Unavailable as error:
                self.problem, self._failures = error.message, self._failures + 1
            age_s = 0.0 if self._interrupted_at is None else time.monotonic() - self._interrupted_at
            self._interrupted_at = None
            if self.observer is not None:
                self.observer.on_session_lost()
            self._fail(((variable, "BadNotConnected") for variable in self.variables), age_s)
            await asyncio.sleep(backoff_s(self._failures, BACKOFF_S, BACKOFF_S_MAX))

    async def _use(self, session: OpcUaSession) -> None:
        """Receive until the session is lost. An interruption ends with a message, not with a new connection."""
        self._session = session
        self._on_connection(Connection(time.monotonic()))
        self._publishing = PublishLoop(session, self._on_changes)
        self._items = MonitoredItems(session, self._publishing.add)
        self._browse_at = 0.0
        while True:
            try:
                await self._receive()
            except MessagesLost as error:
                self._missed.add(Cause.LOST_NOTIFICATIONS, error.count)
                raise
            except FAILURES as error:
                if not is_interruption(error):
                    raise
                self.problem = unavailable(self._address, error).message
                if self._interrupted_at is None:
                    self._interrupted_at = time.monotonic()
                if not await self._resume(self._interrupted_at + min(RESUME_S, self._items.buffered_s)):
                    raise

    async def _resume(self, deadline: float) -> bool:
        """Whether the session is active again, and the messages of the old connection are delivered."""
        while (remaining_s := deadline - time.monotonic()) > 0:
            try:
                async with asyncio.timeout(remaining_s):
                    await asyncio.sleep(RESUME_RETRY_S)  # a server that is stopping may still accept connections
                    await self._session.resume()
                resumed_s = time.monotonic()
                await self._publishing.recover()
            except FAILURES as error:
                if not is_interruption(error):
                    return False
                self._session.drop_connection()
            else:
                self._on_connection(Connection(resumed_s, "history"))  # the queued changes have their own times
                return True
        return False

    async def _receive(self) -> None:
        """Run the tasks of one connection, and raise the first failure."""
        subscribed = asyncio.Event()
        loops = self._publishing.run(), self._session.keep_alive(), self._watch(subscribed), self._observe(subscribed)
        tasks = [asyncio.create_task(loop) for loop in loops]
        self.connected_session = self._session
        try:
            await asyncio.gather(*tasks)
        finally:
            self.connected_session = None
            await cancel_all(tasks)

    async def _observe(self, subscribed: asyncio.Event) -> None:
        if self.observer is not None:
            await subscribed.wait()
            await self.observer.on_subscribed(self._session)

    async def _watch(self, subscribed: asyncio.Event) -> None:
        while True:
            if self._on_time is not None and (now := await self._session.server_time()):
                self._on_time(now)  # before the first change needs it
            if "subtree" in self._address.options and time.monotonic() >= self._browse_at:
                await self._browse()
            if missing := [variable for variable in self.variables if not variable.is_monitored]:
                self._fail(await self._items.add(missing))
            self._note_revisions()
            self.problem, self._failures = "", 0
            subscribed.set()
            self._publishing.check_keep_alives()
            await asyncio.sleep(self._check_s)
            await self._drop_stale()

    def _note_revisions(self) -> None:
        self.revisions = self._items.revisions()
        self.delay_s = max((timing.delay_s for timing in self._items.names_by_timing), default=self.delay_s)

    async def _browse(self) -> None:
        """Follow the subtree. A variable that has left it ends with a bad reading, unless its folder is unlisted."""
        current, self.unlisted = await subtree_variables(self._session)
        former = {(variable.name, variable.node_id): variable for variable in self.variables}
        variables = [former.pop((variable.name, variable.node_id), variable) for variable in current]
        listed = {variable.node_id for variable in current}
        for key, variable in list(former.items()):
            if variable.node_id not in listed and is_below(variable.path, self.unlisted):
                variables.append(former.pop(key))
        self._list(variables)
        for handle, item in list(self._items.by_handle.items()):
            if (item.variable.name, item.variable.node_id) in former:
                await self._unsubscribe(handle, "BadNodeIdUnknown")
        is_first = not self._browse_at  # a server may still be starting
        self._browse_at = time.monotonic() + (BROWSE_S / 20 if is_first else BROWSE_S)

    async def _drop_stale(self) -> None:
        """Silence alone is normal, but not while direct reads return a different value. Suspects are read first."""
        items, check = self._items.by_handle, self._check
        self._check += 1
        silent = sorted(
            (-item.variable.stale_checks, item.variable.verified_in, handle)
            for handle, item in items.items()
            if item.variable.verified_in < check
        )
        chosen = [handle for _, _, handle in silent[:CHECKED_MAX]]
        readings = await self._session.read([items[handle].node for handle in chosen])
        for handle, current in zip(chosen, readings, strict=True):
            variable = items[handle].variable
            is_current = not variable.is_initial and variable.latest and current[:2] == variable.latest[:2]
            variable.stale_checks = 0 if is_current else variable.stale_checks + 1
            variable.verified_in = check
            checks_per_delay = max(1.0, items[handle].timing.delay_s / self._check_s)
            if variable.stale_checks > STALE_CHECKS_MAX * checks_per_delay:
                await self._unsubscribe(handle, "BadNoCommunication")

    async def _unsubscribe(self, handle: int, status: str) -> None:
        variable = self._items.by_handle[handle].variable
        await self._items.remove(handle)
        self._fail([(variable, status)])

    def _on_changes(self, changes: Changes) -> None:
        self._interrupted_at = None
        items, check = self._items.by_handle, self._check
        if self._session.was_resumed or not all(map(items.__contains__, changes.handles)):
            is_new = list(map(self._is_new, *changes))
            changes = Changes._make([list(compress(column, is_new)) for column in changes])
        variables, are_changes = [items[handle].variable for handle in changes.handles], list[bool]()
        for variable in variables:
            are_changes.append(not variable.is_initial)
            variable.is_initial = False
            variable.verified_in = check
        self._record(Updates(variables, changes.values, changes.circumstances, are_changes))
        if self.observer is not None:
            self.observer.on_message()

    def _is_new(self, handle: int, value: Value, circumstances: Circumstances) -> bool:
        """Some servers repeat the latest values when a session is resumed."""
        if (item := self._items.by_handle.get(handle)) is None:
            return False
        variable = item.variable
        may_repeat = self._session.was_resumed and not variable.is_initial
        return not (may_repeat and value == variable.value and circumstances == variable.circumstances)

    def _fail(self, statuses: Iterable[tuple[Variable, str]], age_s: float = 0.0) -> None:
        variables, circumstances = list[Variable](), list[Circumstances]()
        for variable, status in statuses:
            variable.is_monitored, variable.is_initial = False, True
            variables.append(variable)
            circumstances.append(Circumstances(status))
        self._record(Updates(variables, [None] * len(variables), circumstances, [False] * len(variables)), age_s)

    def _record(self, updates: Updates, age_s: float = 0.0) -> None:
        """A repeated bad status is dropped."""
        with_new_status, is_kept = list[Variable](), list[bool]()
        for variable, value, current in zip(updates.variables, updates.values, updates.circumstances, strict=True):
            previous = variable.circumstances
            variable.value, variable.circumstances, variable.stale_checks = value, current, 0
            if previous is None or (status := current.status) != previous.status:
                with_new_status.append(variable)
                is_kept.append(True)
            else:
                is_kept.append(status == "Good" or current.quality != "bad")
        if with_new_status:
            self._note_qualities(with_new_status)
        if not all(is_kept):
            updates = Updates._make([list(compress(column, is_kept)) for column in updates])
        if updates.variables:
            self._on_updates(updates, age_s)
