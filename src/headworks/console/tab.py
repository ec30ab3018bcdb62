"""One open tab, on its own WebSocket.

    {"type": "hello", …}                             who is logged in, and which console this is
    {"type": "units", "counts": {…}, "names": […]}   units have changed: these, or many without `names`; with `nodes`
    {"type": "rows", …}                              what has changed of the rows that it shows (`shown_rows.py`)
    {"type": "events", "events": […], "lost": n}     what happened; n were dropped since the tab was too slow
    {"type": "output", "name": "…", "end": n}        the unit that it follows has printed something
    {"type": "beat", "at": …, "away": "…"}           every two seconds: the time, and why the platform does not answer

The tab says what it shows: `{"follow": "main/web"}`, or an empty name for none, and `{"rows": {…}}`, or null. A
hidden tab shows no rows.

A tab that reads slowly gets fewer messages: units as they are then, and only the newest events. No tab waits for
another. When beats stay away, the page knows that the connection is lost.
"""

from __future__ import annotations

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

BEAT_S = 2.0
EVENTS_MAX = 500
SEND_S_MAX = 30.0


class Wanted(msgspec.Struct):
    """What a tab says. What is left out stays as it was."""

    follow: str | UnsetType = UNSET
    rows: RowsQuery | UnsetType | None = UNSET


class Tab:
    """What one browser tab has not been told yet."""

    def __init__(self, socket: WebSocket, changes: Changes, hello: dict[str, Any]) -> None:
        self._socket, self._changes, self._hello = socket, changes, hello
        self.wake = asyncio.Event()
        self._has_asked = asyncio.Event()  # its user waits for an answer
        self._units: set[str] | None = set()  # that have changed; None: nothing is new
        self._events: deque[msgspec.Raw] = deque(maxlen=EVENTS_MAX)
        self._lost = 0
        self._output: dict[str, int] = {}
        self._rows: ShownRows | None = None

    @property
    def shows_rows(self) -> bool:
        """Whether its user sees the list of units."""
        return self._rows is not None

    def put_units(self, names: set[str]) -> None:
        """These have changed or are gone. Without names only processor time and memory have."""
        if names:
            self._units = names | (self._units or set())
        if names or self._units is not None or self.shows_rows:
            self.wake.set()

    def put_nodes(self) -> None:
        """A node has come or gone, or answers no longer or again."""
        self._units = self._units or set()
        self.wake.set()

    def put_event(self, event: msgspec.Raw) -> None:
        """This has happened."""
        self._lost += len(self._events) == EVENTS_MAX
        self._events.append(event)
        self.wake.set()

    def put_output(self, name: str, end: int) -> None:
        """The unit that it follows has printed something; `end` is the offset behind it."""
        self._output[name] = end
        self.wake.set()

    async def run(self) -> None:
        """Until the tab is closed."""
        await self._socket.accept()
        self._changes.add(self)
        sending = asyncio.create_task(self._send_all())
        try:
            while (message := await self._socket.receive())["type"] != "websocket.disconnect":
                self._take(message.get("text") or "")
        except (WebSocketDisconnect, RuntimeError):
            pass
        finally:
            self._changes.remove(self)
            sending.cancel()

    def _take(self, text: str) -> None:
        try:
            wanted = msgspec.json.decode(text, type=Wanted)
            if wanted.rows is None:
                self._rows = None
            elif wanted.rows is not UNSET:
                self._rows = self._rows or ShownRows()
                self._rows.show(wanted.rows)
                self._changes.rows_wanted.set()
                self._has_asked.set()
                self.wake.set()
        except (msgspec.DecodeError, Refused):
            return  # of a newer page, which will be loaded again
        if wanted.follow is not UNSET:
            self._output = {}
            self._changes.output.follow(self, wanted.follow)

    async def _send_all(self) -> None:
        try:
            await self._send({"type": "hello", **self._hello})
            while True:
                for message in self._updates():
                    await self._send(message)
                if await _within(self.wake, BEAT_S):
                    await _within(self._has_asked, self._changes.together_s)
        except (TimeoutError, WebSocketDisconnect, RuntimeError, OSError):
            await self._hang_up()

    def _updates(self) -> list[dict[str, Any]]:
        self.wake.clear()
        self._has_asked.clear()
        began = time.perf_counter()
        told = self._news_of_units() if self._changes.is_known else []
        self._changes.note_cost(time.perf_counter() - began)
        events, self._events = list(self._events), deque(maxlen=EVENTS_MAX)
        lost, self._lost = self._lost, 0
        if events:
            told.append({"type": "events", "events": events, "lost": lost})
        output, self._output = self._output, {}
        told += [{"type": "output", "name": name, "end": end} for name, end in output.items()]
        return [*told, {"type": "beat", "at": time.time(), "away": self._changes.away}]

    def _news_of_units(self) -> list[dict[str, Any]]:
        names, self._units = self._units, None
        told: list[dict[str, Any]] = []
        if names is not None:
            some = {"names": sorted(names)} if 0 < len(names) <= NAMES_MAX else {}
            totals = {"counts": self._changes.counts, "roster": self._changes.roster, "nodes": self._changes.nodes}
            told.append({"type": "units", **totals, **some})
        shown = self._rows
        if shown is not None and (rows := shown.changes(self._changes.units_on(shown.node))) is not None:
            told.append(rows)
        return told

    async def _send(self, message: dict[str, Any]) -> None:
        async with asyncio.timeout(SEND_S_MAX):
            await self._socket.send_text(msgspec.json.encode(message).decode())

    async def _hang_up(self) -> None:
        """The tab does not read, or is gone: it connects again when it can."""
        try:
            async with asyncio.timeout(1.0):
                await self._socket.close(1013)
        except (TimeoutError, WebSocketDisconnect, RuntimeError, OSError):
            pass


async def _within(event: asyncio.Event, wait_s: float) -> bool:
    """Whether this happens within so long."""
    try:
        async with asyncio.timeout(wait_s):
            return await event.wait()
    except TimeoutError:
        return False
