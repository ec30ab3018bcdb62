"""The base class for WebSocket connections whose clients can change their subscriptions.

Messages are JSON objects with a `type`, defined in `supervision/live.py` for users and `data/channel.py` for units.
Each connection has a bounded queue that drops its oldest message, so a slow client cannot delay the others.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
from starlette.websockets import WebSocket, WebSocketDisconnect

from headworks.errors import Error
from headworks.model.events import HistoryEvent
from headworks.system.api.context import ApiContext
from headworks.system.api.events.events import event_shape
from headworks.system.journals.event_history import HistoryEntry
from headworks.system.loop.tasks import start_task

QUEUE_MAX = 2000
SEND_S_MAX = 30.0


class WebSocketConnection:
    """The queue, tasks and receive loop shared by user and unit connections."""

    def __init__(self, context: ApiContext, socket: WebSocket) -> None:
        self._context, self._socket = context, socket
        self._queue: deque[dict[str, Any]] = deque()
        self._dropped = 0  # messages dropped since the client was last notified
        self._wake = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    async def handle(self, text: str | bytes) -> None:
        """Handle a message from the client."""
        raise NotImplementedError

    def wants(self, note: HistoryEvent) -> bool:
        """Whether the client has subscribed to this event."""
        raise NotImplementedError

    async def updates(self, lost: int) -> list[dict[str, Any]]:
        """Return the messages to send ahead of the queue. `lost` is the number dropped from it."""
        raise NotImplementedError

    async def run(self) -> None:
        """Serve the connection until it closes."""
        await self._socket.accept()
        self._context.history.on_entries.append(self._on_entries)
        self.start_task(self._send_queue)
        try:
            while (message := await self._socket.receive())["type"] != "websocket.disconnect":
                try:
                    await self.handle(message.get("text") or message.get("bytes") or b"")
                except Error as error:
                    await self.send({"type": "error", "error": error.to_dict()})
        except WebSocketDisconnect, OSError, RuntimeError, TimeoutError:
            pass  # the client has disconnected or stopped reading; it can reconnect
        finally:
            self._context.history.on_entries.remove(self._on_entries)
            for task in self._tasks:
                task.cancel()

    def start_task(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run a background task for the lifetime of the connection."""

        async def until_gone() -> None:
            try:
                await work()
            except Error, WebSocketDisconnect, OSError, RuntimeError, TimeoutError:
                pass

        start_task(until_gone(), self._tasks)

    async def send(self, message: dict[str, Any]) -> None:
        """Send a message now. A client that does not read is disconnected."""
        try:
            async with asyncio.timeout(SEND_S_MAX):
                await self._socket.send_text(msgspec.json.encode(message).decode())
        except TimeoutError:
            await self._socket.close(1013)
            raise

    def put(self, message: dict[str, Any]) -> None:
        """Queue a message, dropping the oldest if the queue is full."""
        if len(self._queue) >= QUEUE_MAX:
            self._queue.popleft()
            self._dropped += 1
        self._queue.append(message)
        self._wake.set()

    async def _send_queue(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            lost, self._dropped = self._dropped, 0
            updates = await self.updates(lost)
            queue, self._queue = self._queue, deque()
            for message in (*updates, *queue):
                await self.send(message)

    def _on_entries(self, entries: Sequence[HistoryEntry]) -> None:
        for entry in entries:
            if self.wants(entry.note):
                self.put({"type": "event", "event": event_shape(entry)})
