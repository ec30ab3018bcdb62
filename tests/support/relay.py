"""A protocol-agnostic relay that a test can disconnect or silence. It runs in the test's event loop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from support.ports import free_port


class Relay:
    """Clients connect to `port`. New connections are forwarded to `goal`, a loopback port or a Unix socket."""

    def __init__(self, goal: int | Path, port: int = 0) -> None:
        self.goal, self.port = goal, port or free_port()
        self.connections = 0  # so far
        self._is_cut = False
        self._flows = {"requests": asyncio.Event(), "answers": asyncio.Event()}
        self._ends: set[asyncio.StreamWriter] = set()
        self.restore()

    def cut(self) -> None:
        """Close current and future connections, discarding buffered data."""
        self._is_cut = True
        for end in self._ends:
            end.transport.abort()

    def hold(self, *directions: str) -> None:
        """Buffer `requests` or `answers`, including EOF."""
        for direction in directions:
            self._flows[direction].clear()

    def restore(self) -> None:
        """Deliver the buffered data, and accept connections again."""
        self._is_cut = False
        for flow in self._flows.values():
            flow.set()

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client."""
        ends = {writer}
        self.connections += 1
        try:
            if isinstance(self.goal, Path):
                far_reader, far_writer = await asyncio.open_unix_connection(self.goal)
            else:
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.goal)
            ends.add(far_writer)
            if not self._is_cut:
                self._ends |= ends
                await asyncio.gather(
                    self._pass_on(reader, far_writer, "requests"), self._pass_on(far_reader, writer, "answers")
                )
        except OSError, asyncio.CancelledError:
            pass
        finally:
            self._ends -= ends
            for end in ends:
                end.close()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, direction: str) -> None:
        with suppress(OSError):
            while True:
                data = await reader.read(1 << 16)
                await self._flows[direction].wait()
                if not data or writer.is_closing():
                    break
                writer.write(data)
                await writer.drain()
        writer.close()


@asynccontextmanager
async def relay(goal: int | Path) -> AsyncIterator[Relay]:
    """A relay to a server."""
    way = Relay(goal)
    server = await asyncio.start_server(way.carry, "127.0.0.1", way.port)
    try:
        yield way
    finally:
        server.close()
        way.cut()
