"""One stalled tab out of twenty has a bounded buffer, and the others receive every update."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec

from headworks.client import Client
from headworks.console.changes import Changes
from headworks.console.secret_filter import SecretFilter
from headworks.console.tab import EVENTS_MAX, Tab
from support.waiting import wait_for_async

TABS, EVENTS = 20, 5000


class Browser:
    """The WebSocket of a tab whose reads the test can pause."""

    def __init__(self) -> None:
        self.messages: list[dict[str, Any]] = []
        self.reads = asyncio.Event()
        self.reads.set()

    async def accept(self) -> None:
        pass

    async def receive(self) -> dict[str, Any]:
        return await asyncio.get_running_loop().create_future()

    async def send_text(self, text: str) -> None:
        await self.reads.wait()
        self.messages.append(msgspec.json.decode(text))

    def numbers(self) -> list[int]:
        return [event["seq"] for message in self.messages if message["type"] == "events" for event in message["events"]]

    def ends(self) -> list[int]:
        return [message["end"] for message in self.messages if message["type"] == "output"]


def test_a_stalled_tab_does_not_delay_other_tabs(tmp_path: Path) -> None:
    async def scenario() -> None:
        client = Client(tmp_path)
        changes = Changes(client, SecretFilter(client))
        browsers = [Browser() for _ in range(TABS)]
        tabs = [Tab(browser, changes, {}) for browser in browsers]  # type: ignore[arg-type]
        tasks = [asyncio.create_task(tab.run()) for tab in tabs]
        slow, *others = browsers

        async def greeted() -> bool:
            return all(browser.messages for browser in browsers)

        await wait_for_async(greeted, "all tabs to be greeted")
        slow.reads.clear()
        for first in range(0, EVENTS, 100):
            for number in range(first, first + 100):
                for tab in tabs:
                    tab.put_event(msgspec.Raw(b'{"seq": %d}' % number))
                    tab.put_output("main/loud", number)

            async def caught_up(last: int = first + 99) -> bool:
                return all(browser.ends()[-1:] == [last] for browser in others)

            await wait_for_async(caught_up, "the other tabs to catch up")
        assert all(browser.numbers() == list(range(EVENTS)) for browser in others)

        slow.reads.set()

        async def has_read() -> bool:
            return slow.ends()[-1:] == [EVENTS - 1]

        await wait_for_async(has_read, "the slow one to read on")
        assert len(slow.numbers()) <= 2 * EVENTS_MAX  # the message in flight, and its buffer
        assert len(slow.numbers()) + sum(message.get("lost", 0) for message in slow.messages) == EVENTS
        assert len(slow.ends()) <= 2
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    asyncio.run(asyncio.wait_for(scenario(), 120))
