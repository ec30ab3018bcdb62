"""Long polling: when a response is held, and when it is sent."""

import asyncio
import time
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.requests import Request as Http

from headworks.errors import NotFound
from headworks.system.api.long_poll import long_poll
from headworks.system.journals.event_history import History
from headworks.system.serving import serve

LONG_S = 300


class Shelf:
    """An append-only stand-in for a journal."""

    def __init__(self) -> None:
        self.parts: Any = SimpleNamespace(unit_data=SimpleNamespace(over=False))
        self.things: list[str] | None = []
        self.looks = 0
        self._grew = asyncio.Event()

    def change(self, things: list[str] | None) -> None:
        self.things = things
        self._grew.set()
        self._grew = asyncio.Event()

    async def ask(self, wait_s: float) -> list[str]:
        http = Http({"type": "http", "method": "GET", "headers": [], "query_string": f"wait={wait_s}".encode()})

        async def look() -> list[str]:
            self.looks += 1
            if self.things is None:
                raise NotFound("cannot find the shelf")
            return self.things

        return await long_poll(self.parts, http, lambda: self._grew, look, bool)


def test_a_long_poll_returns_available_data_at_once_and_nothing_on_timeout() -> None:
    async def test() -> None:
        shelf = Shelf()
        began = time.monotonic()
        assert await shelf.ask(0.2) == []
        assert time.monotonic() - began >= 0.2
        shelf.change(["bread"])
        assert await asyncio.wait_for(shelf.ask(LONG_S), 60) == ["bread"]

    asyncio.run(test())


def test_a_wakeup_without_new_data_does_not_end_a_long_poll() -> None:
    async def test() -> None:
        shelf = Shelf()
        shelf.change(None)  # not there yet
        asking = asyncio.create_task(shelf.ask(LONG_S))
        for number, things in enumerate((None, [], ["bread"]), 1):
            while shelf.looks < number:
                await asyncio.sleep(0)
            assert not asking.done()
            shelf.change(things)
        assert await asyncio.wait_for(asking, 60) == ["bread"]
        assert shelf.looks == 4

    asyncio.run(test())


def test_shutdown_ends_a_long_poll() -> None:
    async def test() -> None:
        shelf = Shelf()
        asking = asyncio.create_task(shelf.ask(LONG_S))
        await asyncio.sleep(0)
        shelf.parts.unit_data.over = True
        shelf.change([])
        assert await asyncio.wait_for(asking, 60) == []
        shelf.change(None)
        with pytest.raises(NotFound):
            await asyncio.wait_for(shelf.ask(LONG_S), 60)

    asyncio.run(test())


def test_callers_that_wait_for_events_do_not_delay_the_next_system_process(tmp_path: Path) -> None:
    async def test() -> None:
        class Channel:
            over = False

            def release_waiters(self) -> None:
                self.over = True

            async def close(self) -> None:
                assert asking.done()

        controller = SimpleNamespace(state=SimpleNamespace(spec=""), release_waiters=lambda: None)
        history = History(tmp_path)
        sockets = SimpleNamespace(open=[], restore_files=lambda _: asyncio.sleep(0))
        parts: Any = SimpleNamespace(controller=controller, history=history, unit_data=Channel(), api_sockets=sockets)
        parts.changes = SimpleNamespace(wake_readers=lambda: None)
        parts.spans = SimpleNamespace(save=lambda: asyncio.sleep(0))
        http = Http({"type": "http", "method": "GET", "headers": [], "query_string": b"wait=300"})

        async def look() -> list[str]:
            return []

        async with AsyncExitStack() as closing:
            await serve(parts, closing)
            asking = asyncio.create_task(long_poll(parts, http, lambda: history.grew, look, bool))
            await asyncio.sleep(0)
        assert asking.result() == []
        await history.finish()

    asyncio.run(test())
