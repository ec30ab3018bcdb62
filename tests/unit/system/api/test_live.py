"""WebSockets whose client vanishes or reads too slowly."""

import asyncio
import json
import logging
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.websockets import WebSocket

from headworks.native.connections import listen
from headworks.system.api.data.channel import UnitConnection
from headworks.system.api.supervision.live import LiveConnection
from headworks.system.api.websocket import QUEUE_MAX, WebSocketConnection
from headworks.system.transport.server import Server
from headworks.system.unit_data.stage_writes import StageWrites
from headworks.system.unit_data.unit_data import CallingRun

HELLO = (
    b"GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)


def test_messages_to_a_disconnected_client_log_no_errors(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        connections: list[Watching] = []
        over = asyncio.Event()

        class Watching(WebSocketConnection):
            async def updates(self, lost: int) -> list[dict[str, Any]]:
                return []

        async def app(scope: Any, receive: Any, send: Any) -> None:
            parts: Any = SimpleNamespace(history=SimpleNamespace(on_entries=[]))
            connections.append(Watching(parts, WebSocket(scope, receive, send)))
            await connections[0].run()
            over.set()

        server = Server(app)
        await server.listen(listen(str(tmp_path / "api")))
        client = socket.socket(socket.AF_UNIX)
        client.setblocking(False)
        await loop.sock_connect(client, str(tmp_path / "api"))
        await loop.sock_sendall(client, HELLO)
        assert b" 101 " in await loop.sock_recv(client, 4096)
        client.close()  # the server has not noticed yet
        for _ in range(20):
            connections[0].put({"type": "event"})
        await asyncio.wait_for(over.wait(), 60)
        await server.close()

    with caplog.at_level(logging.WARNING):
        asyncio.run(scenario())
    assert not caplog.messages


class Client:
    """The WebSocket of a client that disconnects after a given number of messages."""

    def __init__(self, messages: int) -> None:
        self.sent: list[Any] = []
        self._messages, self._over = messages, asyncio.Event()

    async def accept(self) -> None:
        pass

    async def receive(self) -> dict[str, str]:
        await self._over.wait()
        return {"type": "websocket.disconnect"}

    async def send_text(self, text: str) -> None:
        self.sent.append(json.loads(text))
        if len(self.sent) == self._messages:
            self._over.set()


@pytest.mark.parametrize(
    ("kind", "told"),
    [
        (LiveConnection, {"type": "resync", "lost": 3}),
        (
            lambda *given: UnitConnection(*given, CallingRun("main/web#1", "main/web", "main")),
            {"type": "lost", "count": 3},
        ),
    ],
    ids=["live", "channel"],
)
def test_a_slow_client_loses_the_oldest_messages_and_receives_their_count(kind: Any, told: Any) -> None:
    async def scenario() -> None:
        history, controller = SimpleNamespace(on_entries=[]), SimpleNamespace(on_commit=[])
        channel = SimpleNamespace(tables=SimpleNamespace(on_change=[]), writes=StageWrites())
        client = Client(QUEUE_MAX + 1)
        connection = kind(SimpleNamespace(history=history, controller=controller, unit_data=channel), client)
        for number in range(QUEUE_MAX + 3):
            connection.put({"type": "event", "number": number})
        await asyncio.wait_for(connection.run(), 60)
        assert client.sent[0] == told
        assert [message["number"] for message in client.sent[1:]] == list(range(3, QUEUE_MAX + 3))
        assert (history.on_entries, controller.on_commit, channel.tables.on_change) == ([], [], [])

    asyncio.run(scenario())
