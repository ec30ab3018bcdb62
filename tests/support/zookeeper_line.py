"""A proxy between clients and ZooKeeper that adds latency, or disconnects at a chosen request.

    async with line(port) as way:
        way.port                       where clients connect
        way.delay_s = 0.05             each way
        way.loses = Loss.ANSWER        the next `multi` is done, and the connection ends before the answer arrives
        way.cut(); way.restore()          no connection at all

It runs in the event loop of the test.
"""

import asyncio
import enum
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

MULTI = 14  # the type of the request


class Loss(enum.Enum):
    """The message that a disconnect loses."""

    REQUEST = enum.auto()
    ANSWER = enum.auto()


class Line:
    """`breaks` counts the disconnects."""

    def __init__(self, server_port: int) -> None:
        self._server_port = server_port
        self.port = 0
        self.delay_s = 0.0
        self.loses: Loss | None = None
        self.breaks = 0
        self._lost_answer: int | None = None  # its number
        self._is_cut = False
        self._ends: set[asyncio.StreamWriter] = set()

    def cut(self) -> None:
        """Close current and future connections."""
        self._is_cut = True
        for end in self._ends:
            end.close()

    def restore(self) -> None:
        """Let clients connect again."""
        self._is_cut = False

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one client."""
        if self._is_cut:
            writer.close()
            return
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._server_port)
        ways = [
            asyncio.create_task(self._pass_on(reader, far_writer, self._takes_request)),
            asyncio.create_task(self._pass_on(far_reader, writer, self._takes_answer)),
        ]
        self._ends |= {writer, far_writer}
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        self._ends -= {writer, far_writer}
        for way in ways:
            way.cancel()
        await asyncio.gather(*ways, return_exceptions=True)
        for end in (writer, far_writer):
            end.close()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, takes) -> None:  # type: ignore[no-untyped-def]
        """Forward length-prefixed messages until one is dropped."""
        loop = asyncio.get_running_loop()
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                head = await reader.readexactly(4)
                body = await reader.readexactly(struct.unpack("!i", head)[0])
                if takes(body):
                    self.breaks += 1
                    return
                if self.delay_s:
                    loop.call_later(self.delay_s, writer.write, head + body)
                else:
                    writer.write(head + body)

    def _takes_request(self, body: bytes) -> bool:
        number, kind = struct.unpack("!ii", body[:8])
        if kind != MULTI or self.loses is None:
            return False
        loss, self.loses = self.loses, None
        if loss is Loss.ANSWER:
            self._lost_answer = number
        return loss is Loss.REQUEST

    def _takes_answer(self, body: bytes) -> bool:
        if self._lost_answer is None or struct.unpack("!i", body[:4])[0] != self._lost_answer:
            return False
        self._lost_answer = None
        return True


@asynccontextmanager
async def line(server_port: int) -> AsyncIterator[Line]:
    """A proxy to a server."""
    way = Line(server_port)
    server = await asyncio.start_server(way.carry, "127.0.0.1", 0)
    way.port = server.sockets[0].getsockname()[1]
    try:
        yield way
    finally:
        server.close()
