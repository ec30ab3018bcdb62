"""The WebSocket connection of one open tab.

    {"type": "hello", …}                             the current user and the console's version
    {"type": "units", "counts": {…}, "names": […]}   changed units (`names` is omitted if many); includes `nodes`
    {"type": "rows", …}                              changes to the visible rows (`shown_rows.py`)
    {"type": "alerts", "counts": {…}}                the numbers of alerts (`alert_list.py`)
    {"type": "events", "events": […], "lost": n}     new events; n were dropped because the tab was too slow
    {"type": "output", "name": "…", "end": n}        the followed unit has new output
    {"type": "beat", "at": …, "away": "…"}           every two seconds: the time, and why the platform is down

The tab subscribes with `{"follow": "main/web"}` and `{"rows": {…}}`, and unsubscribes with an empty name or null. A
hidden tab shows no rows.

A slow tab gets fewer messages: only the latest state of units, and the newest events. No tab waits for another.
The page detects a lost connection by missing heartbeats.
"""

import asyncio
import time
from collections import deque
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType
from starlette.websockets import WebSocket, WebSocketDisconnect

from headworks.console.changes import NAMES_MAX, Changes
from headworks.console.shown_rows import RowsQuery, ShownRows
from headworks.errors import Refused

HEARTBEAT_INTERVAL_S = 2.0
EVENTS_MAX = 500
SEND_S_MAX = 30.0


class Wanted(msgspec.Struct):
    """A message from a tab. Omitted fields keep their values."""

    follow: str | UnsetType = UNSET
    rows: RowsQuery | UnsetType | None = UNSET


class Tab:
    """Buffers and sends the updates for one browser tab."""

    def __init__(self, socket: WebSocket, changes: Changes, hello: dict[str, Any]) -> None:
        self._socket, self._changes, self._hello = socket, changes, hello
        self.wake = asyncio.Event()
        self._has_request = asyncio.Event()  # the user is waiting, so skip batching
        self._units: set[str] | None = set()  # changed units; None if there is no update
        self._events: deque[msgspec.Raw] = deque(maxlen=EVENTS_MAX)
        self._lost = 0
        self._alert_counts: dict[str, int] | None = None  # as last sent
        self._output: dict[str, int] = {}
        self._rows: ShownRows | None = None

    @property
    def shows_rows(self) -> bool:
        """Whether the tab shows the unit list."""
        return self._rows is not None

    def put_units(self, names: set[str]) -> None:
        """Queue changed or removed units. An empty set means that only CPU and memory usage changed."""
        if names:
            self._units = names | (self._units or set())
        if names or self._units is not None or self.shows_rows:
            self.wake.set()

    def put_nodes(self) -> None:
        """Queue an update because a node was added or removed, or its reachability changed."""
        self._units = self._units or set()
        self.wake.set()

    def put_event(self, event: msgspec.Raw) -> None:
        """Queue an event, dropping the oldest if the buffer is full."""
        self._lost += len(self._events) == EVENTS_MAX
        self._events.append(event)
        self.wake.set()

    def put_output(self, name: str, end: int) -> None:
        """Queue the new end offset of the followed unit's output."""
        self._output[name] = end
        self.wake.set()

    async def run(self) -> None:
        """Serve the tab until it is closed."""
        await self._socket.accept()
        self._changes.add(self)
        sending = asyncio.create_task(self._send_all())
        try:
            while (message := await self._socket.receive())["type"] != "websocket.disconnect":
                self._handle_subscription(message.get("text") or "")
        except WebSocketDisconnect, RuntimeError:
            pass
        finally:
            self._changes.remove(self)
            sending.cancel()

    def _handle_subscription(self, text: str) -> None:
        try:
            subscription = msgspec.json.decode(text, type=Wanted)
            if subscription.rows is None:
                self._rows = None
            elif subscription.rows is not UNSET:
                self._rows = self._rows or ShownRows()
                self._rows.show(subscription.rows)
                self._changes.rows_wanted.set()
                self._has_request.set()
                self.wake.set()
        except msgspec.DecodeError, Refused:
            return  # from a newer page, which will reload
        if subscription.follow is not UNSET:
            self._output = {}
            self._changes.output.follow(self, subscription.follow)

    async def _send_all(self) -> None:
        try:
            await self._send({"type": "hello", **self._hello})
            while True:
                for message in self._updates():
                    await self._send(message)
                if await _wait_for_event(self.wake, HEARTBEAT_INTERVAL_S):
                    await _wait_for_event(self._has_request, self._changes.batch_window_s)
        except TimeoutError, WebSocketDisconnect, RuntimeError, OSError:
            await self._disconnect()

    def _updates(self) -> list[dict[str, Any]]:
        self.wake.clear()
        self._has_request.clear()
        started_at = time.perf_counter()
        updates = self._unit_updates() if self._changes.is_known else []
        self._changes.record_cost(time.perf_counter() - started_at)
        if self._alert_counts != self._changes.alerts.counts:
            self._alert_counts = self._changes.alerts.counts
            updates.append({"type": "alerts", "counts": self._alert_counts})
        events, self._events = list(self._events), deque(maxlen=EVENTS_MAX)
        lost, self._lost = self._lost, 0
        if events:
            updates.append({"type": "events", "events": events, "lost": lost})
        output, self._output = self._output, {}
        updates += [{"type": "output", "name": name, "end": end} for name, end in output.items()]
        return [*updates, {"type": "beat", "at": time.time(), "away": self._changes.away}]

    def _unit_updates(self) -> list[dict[str, Any]]:
        names, self._units = self._units, None
        updates: list[dict[str, Any]] = []
        if names is not None:
            changed = {"names": sorted(names)} if 0 < len(names) <= NAMES_MAX else {}
            totals = {"counts": self._changes.counts, "roster": self._changes.roster, "nodes": self._changes.nodes}
            updates.append({"type": "units", **totals, **changed})
        shown = self._rows
        if shown is not None and (rows := shown.changes(self._changes.units_on(shown.node))) is not None:
            updates.append(rows)
        return updates

    async def _send(self, message: dict[str, Any]) -> None:
        async with asyncio.timeout(SEND_S_MAX):
            await self._socket.send_text(msgspec.json.encode(message).decode())

    async def _disconnect(self) -> None:
        """Close the connection of a stalled or vanished tab. It reconnects when it can."""
        try:
            async with asyncio.timeout(1.0):
                await self._socket.close(1013)
        except TimeoutError, WebSocketDisconnect, RuntimeError, OSError:
            pass


async def _wait_for_event(event: asyncio.Event, wait_s: float) -> bool:
    """Whether the event is set within `wait_s`."""
    try:
        async with asyncio.timeout(wait_s):
            return await event.wait()
    except TimeoutError:
        return False
