"""The listening sockets of units while boot is replaced."""

import asyncio
import socket
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.system.runs import listeners


class _Boot:
    """A fake boot that opens listeners until it is disconnected."""

    is_lost = False

    async def call(self, op: str, **fields: Any) -> dict[str, Any]:
        if self.is_lost:
            raise Unavailable("cannot reach boot: it hung up")
        return fields


def test_an_address_may_be_released_during_a_listener_handover(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    returned: list[str] = []
    taken: list[socket.socket] = []
    asked, may_go_on = threading.Event(), threading.Event()

    def return_listener(home: str, name: str, held: socket.socket) -> str:
        asked.set()
        may_go_on.wait(60)
        assert held.fileno() >= 0, "closed under its reader"
        returned.append(name)
        return ""

    def take_listener(home: str, name: str) -> socket.socket:
        taken.append(socket.socket())
        return taken[-1]

    async def scenario() -> None:
        (tmp_path / "runtime/boot").mkdir(parents=True)
        (tmp_path / "runtime/boot/pid").write_text("1 2 3")
        held = listeners.Listeners(str(tmp_path))
        boot: Any = _Boot()
        for name in ("a", "b", "c"):
            await held.listen(boot, f"main/{name}#1", {f"main/{name}/web": "tcp://127.0.0.1:1"})
        boot.is_lost = True
        giving = asyncio.create_task(held.boot_seen(boot, set()))
        await asyncio.to_thread(asked.wait, 60)
        for name in ("a", "b"):
            with suppress(Unavailable):
                await held.listen(boot, f"main/{name}#1", {f"main/{name}/web": "tcp://127.0.0.1:2"})
        may_go_on.set()
        await giving

    monkeypatch.setattr(listeners, "return_listener", return_listener)
    monkeypatch.setattr(listeners, "take_listener", take_listener)
    asyncio.run(scenario())
    for sock in taken:
        sock.close()
    assert returned == ["main/a/web", "main/c/web"]
