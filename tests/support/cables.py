"""A loopback network between nodes that a test can partition.

All connections between nodes, and to their store's server, pass through a relay. Traffic to and from an unplugged node
silently stops. The relay runs in a thread, so the test may block.
"""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

import psutil

from support.cli import Site
from support.ports import free_port
from support.relay import Relay


class Cables:
    """`goals` maps each port to the destination of its new connections."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.goals: dict[int, int] = {}
        self._loop, self._nodes, self._unplugged = loop, list[Site](), set[Site | None]()
        self._servers: list[asyncio.Server] = []
        self._open: dict[Relay, set[Site | None]] = {}  # with the nodes at its ends

    def line(self, node: Site | None, goal: int) -> int:
        """A port that forwards to a node or a server."""
        port = free_port()
        self.goals[port] = goal
        self._nodes += [node] if node is not None else []
        listening = asyncio.start_server(partial(self._carry, node, port), "127.0.0.1", port)
        self._servers.append(asyncio.run_coroutine_threadsafe(listening, self._loop).result())
        return port

    def unplug(self, node: Site) -> None:
        self._loop.call_soon_threadsafe(self._switch, node, True)

    def plug(self, node: Site) -> None:
        self._loop.call_soon_threadsafe(self._switch, node, False)

    def _switch(self, node: Site, is_out: bool) -> None:
        self._unplugged = self._unplugged | {node} if is_out else self._unplugged - {node}
        for relay, ends in self._open.items():
            if ends & self._unplugged:
                relay.hold("requests", "answers")
            else:
                relay.restore()

    async def _carry(
        self, node: Site | None, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        relay = Relay(self.goals[port], port)
        self._open[relay] = {node, await asyncio.to_thread(self._caller, writer.get_extra_info("peername")[1])}
        if self._open[relay] & self._unplugged:
            relay.hold("requests", "answers")
        try:
            await relay.carry(reader, writer)
        finally:
            del self._open[relay]

    def _caller(self, port: int) -> Site | None:
        """The node whose system process has this port."""
        for node in self._nodes:
            with suppress(OSError, IndexError, psutil.Error):
                connections = psutil.Process(node.pid("system")).net_connections("tcp4")
                if any(connection.laddr.port == port for connection in connections):
                    return node
        return None

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        carrying = asyncio.all_tasks() - {asyncio.current_task()}
        for task in carrying:
            task.cancel()
        await asyncio.gather(*carrying, return_exceptions=True)


@contextmanager
def cables() -> Iterator[Cables]:
    """A network without links."""
    loop = asyncio.new_event_loop()
    thread, network = threading.Thread(target=loop.run_forever), Cables(loop)
    thread.start()
    try:
        yield network
    finally:
        asyncio.run_coroutine_threadsafe(network.close(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
