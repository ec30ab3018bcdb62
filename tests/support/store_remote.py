"""A store behind a real WebSocket: a server on a Unix socket, a connector, and faulty links.

Run as a program, it hosts its own store, which tests can suspend and kill:

    python -m support.store_remote <folder> <socket>
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
from websockets.asyncio.client import ClientConnection, unix_connect
from websockets.asyncio.server import ServerConnection, unix_serve

from headworks.store import open_store
from headworks.store.engine import Engine
from headworks.store.link import Connection
from headworks.store.prefixed import PrefixedEngine
from headworks.store.served import serve

type Wrap = Callable[[Any], Connection]


def connecting(socket: Path, wrap: Wrap = lambda connection: connection) -> Callable[[], Awaitable[Connection]]:
    """A connector for `Remote`."""

    async def connect() -> Connection:
        return wrap(await connected(socket))

    return connect


async def connected(socket: Path) -> ClientConnection:
    """A new connection without any messages."""
    return await unix_connect(
        str(socket), "ws://localhost/", compression=None, ping_interval=None, open_timeout=None, close_timeout=1
    )


@asynccontextmanager
async def serving(
    engine: Engine, socket: Path, ends: list[str] | None = None, wrap: Wrap = lambda connection: connection
) -> AsyncIterator[None]:
    """Serve the engine on a Unix socket. `ends` collects the reason for each disconnect."""

    async def answer(connection: ServerConnection) -> None:
        why = await serve(engine, wrap(connection))
        if ends is not None:
            ends.append(why)

    async with unix_serve(answer, str(socket), compression=None, ping_interval=None, close_timeout=1):
        yield


class Line:
    """A connection without faults, unlike the classes below."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection

    async def send(self, message: bytes, /) -> None:
        await self.connection.send(message)

    async def recv(self) -> bytes | str:
        received: bytes | str = await self.connection.recv()
        return received

    async def close(self, code: int = 1000, reason: str = "") -> None:
        await self.connection.close(code, reason)


class Cut:
    """Creates links, the first of which breaks at a given step: just before or after a message."""

    def __init__(self, step: int) -> None:
        self.left = step
        self.done = False

    def __call__(self, connection: Any) -> Connection:
        return Line(connection) if self.done else _CutLine(connection, self)

    def pass_step(self, connection: Any) -> None:
        self.left -= 1
        if self.left < 0:
            self.done = True
            connection.transport.abort()
            raise ConnectionResetError("cut by the test")


class _CutLine(Line):
    def __init__(self, connection: Any, cut: Cut) -> None:
        super().__init__(connection)
        self._cut = cut

    async def send(self, message: bytes, /) -> None:
        self._cut.pass_step(self.connection)
        await super().send(message)
        self._cut.pass_step(self.connection)

    async def recv(self) -> bytes | str:
        message = await super().recv()
        self._cut.pass_step(self.connection)
        return message


class HeldLine(Line):
    """Withholds incoming messages until `open` is set, like a stalled network or a suspended process."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self.open = asyncio.Event()
        self.open.set()
        self.is_holding = False

    async def recv(self) -> bytes | str:
        message = await super().recv()
        self.is_holding = True
        await self.open.wait()
        self.is_holding = False
        return message


class SlowLine(Line):
    """Limits the incoming bytes per second."""

    bytes_a_second = 400_000

    async def recv(self) -> bytes | str:
        message = await super().recv()
        await asyncio.sleep(len(message) / self.bytes_a_second)
        return message


class NewerLine(Line):
    """Adds unknown fields in both directions, as a newer version would."""

    async def send(self, message: bytes, /) -> None:
        await super().send(self._grown(message))

    async def recv(self) -> bytes | str:
        message = await super().recv()
        assert isinstance(message, bytes)
        return self._grown(message)

    def _grown(self, message: bytes) -> bytes:
        frames = msgspec.msgpack.decode(message)
        return msgspec.msgpack.encode([[stream, _grown(body), *rest, "new"] for stream, body, *rest in frames])


def _grown(body: bytes) -> bytes:
    """The message with an unknown field in each of its objects. It must be short enough to be sent in one part."""

    def more(value: Any) -> Any:
        if isinstance(value, dict):
            return {"new": [1], **{name: more(each) for name, each in value.items()}}
        return [more(each) for each in value] if isinstance(value, list) else value

    value = more(msgspec.msgpack.decode(body))
    return msgspec.msgpack.encode([*value, "new"] if isinstance(value, list) else value)


class RawClient:
    """Sends messages that `Remote` never would."""

    def __init__(self, connection: ClientConnection) -> None:
        self.connection = connection

    async def send(self, *messages: Any) -> None:
        """Each message on a stream of its own, from 1."""
        frames = [(stream, msgspec.msgpack.encode(message)) for stream, message in enumerate(messages, 1)]
        await self.connection.send(msgspec.msgpack.encode(frames))

    async def answers(self, count: int) -> dict[int, Any]:
        """The next messages by stream, without heartbeats."""
        messages: dict[int, Any] = {}
        async with asyncio.timeout(60):
            while len(messages) < count:
                frames = msgspec.msgpack.decode(await self.connection.recv())
                messages |= {stream: msgspec.msgpack.decode(body) for stream, body, *_ in frames if stream}
        return messages


async def main(folder: str, socket: str) -> None:
    store = await open_store(Path(folder), owner_timeout_s=60.0, lease_ttl_s_min=0.3)
    async with serving(PrefixedEngine(store.engine, "/shared"), Path(socket)):
        print("open", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2]))
