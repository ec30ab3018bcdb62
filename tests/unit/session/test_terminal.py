"""The connection between a terminal and its session, against a fake platform."""

import asyncio
import socket
import threading
from pathlib import Path
from typing import Any

from headworks.cli.session_connection import SessionConnection
from headworks.client import Client


class Crashed(Client):
    """After a crash, returns the exiting process first and its successor later."""

    asked = 0

    def call(self, method: str, target: str, body: Any = None, **_: Any) -> dict[str, Any]:
        self.asked += 1
        return {"id": "abcdef", "token": "t", "socket": str(self.home / ("old" if self.asked == 1 else "new"))}


def test_connecting_to_an_exiting_session_is_retried(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as ear:
        ear.bind(str(tmp_path / "new"))
        ear.listen()

        def greet() -> None:
            talk, _ = ear.accept()
            with talk:
                talk.recv(10_000)
                talk.sendall(b'{"hello": true}\n{"bye": "enough"}\n')

        threading.Thread(target=greet, daemon=True).start()

        async def opened() -> str:
            line = SessionConnection(Crashed(tmp_path), lambda _: None, lambda _: None)
            await line.open()
            return await line.ended

        assert asyncio.run(opened()) == "enough"
