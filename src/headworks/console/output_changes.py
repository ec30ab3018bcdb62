"""Notifies tabs of new unit output, over one shared connection to the system process.

Tabs receive only the end offset, and fetch the lines that they show (`output.py`). Other nodes are polled twice a
second.
"""

import asyncio
from collections.abc import Container
from contextlib import aclosing, suppress
from typing import Protocol

from headworks.client import Client
from headworks.client.live import follow
from headworks.errors import Error, NotFound
from headworks.names import instance_of

RETRY_DELAY_S = 0.2
OTHER_NODE_S = 0.5
DISCOVERY_INTERVAL_S = 2.0  # interval for checking whether an unknown unit has appeared


class OutputFollower(Protocol):
    """A tab that shows the output of a unit (`tab.py`)."""

    def put_output(self, name: str, end: int) -> None: ...


class OutputChanges:
    """Follows the output of exactly those units that tabs show."""

    def __init__(self, client: Client, units: Container[str]) -> None:
        self._client, self._units = client, units
        self._followed: dict[OutputFollower, str] = {}
        self._names: frozenset[str] = frozenset()
        self._end_offsets: dict[str, int] = {}  # the end offsets last sent to tabs
        self._task: asyncio.Task[None] | None = None

    def follow(self, tab: OutputFollower, name: str) -> None:
        """Subscribe a tab to one instance's output, replacing its subscription. An empty name unsubscribes."""
        self._followed.pop(tab, None)
        if name:
            self._followed[tab] = name
        if (
            name in self._end_offsets
        ):  # already followed for another tab; this one may have missed lines since its fetch
            tab.put_output(name, self._end_offsets[name])
        names = frozenset(self._followed.values())
        if names != self._names:
            self._names = names
            self._end_offsets = {instance: end for instance, end in self._end_offsets.items() if instance in names}
            if self._task is not None:
                self._task.cancel()
            self._task = asyncio.create_task(self._poll(names)) if names else None

    async def _poll(self, names: frozenset[str]) -> None:
        remote = {name for name in names if "@" in name}
        await asyncio.gather(self._poll_local(names - remote), *map(self._poll_remote, remote))

    async def _poll_remote(self, name: str) -> None:
        while True:
            with suppress(Error):  # the page reports an unreachable node
                part = await asyncio.to_thread(self._client.log_part, name, limit=1)
                if part["last"] != self._end_offsets.get(name):
                    self._publish(name, part["last"])
            await asyncio.sleep(OTHER_NODE_S)

    async def _poll_local(self, names: frozenset[str]) -> None:
        while names:
            known = sorted(
                name for name in names if name in self._units
            )  # an unknown name would fail the whole subscription
            with suppress(Error, TimeoutError):
                async with asyncio.timeout(None if len(known) == len(names) else DISCOVERY_INTERVAL_S):
                    await self._watch(known)
            await asyncio.sleep(RETRY_DELAY_S)

    async def _watch(self, names: list[str]) -> None:
        if not names:
            return
        async with aclosing(follow(self._client.home, subscribe=["units", "logs"], names=names)) as messages:
            is_first = True  # the first message confirms the subscription
            async for message in messages:
                if message["type"] == "log":
                    self._publish(instance_of(message["line"]["run"]), message["line"]["offset"] + 1)
                elif is_first:
                    is_first = False
                    await self._catch_up(names)

    async def _catch_up(self, names: list[str]) -> None:
        """Report the output that was written before this connection."""
        for name in names:
            with suppress(NotFound):  # no output yet; `_poll` retries after other errors
                part = await asyncio.to_thread(self._client.log_part, name, limit=1)
                self._publish(name, part["last"])

    def _publish(self, name: str, end: int) -> None:
        self._end_offsets[name] = end
        for tab, followed in self._followed.items():
            if followed == name:
                tab.put_output(name, end)
