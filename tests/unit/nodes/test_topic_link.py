"""The topic link between a client on `edge` and the broker on `first`, with the test acting as the broker."""

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.relay import Streams
from headworks.home import Layout
from headworks.nodes import topic_link
from headworks.nodes.identity import Identity, Peer
from headworks.nodes.topic_calls import LinkSettings, calling_context, open_link
from headworks.nodes.topic_link import TopicLink
from headworks.streams import handover
from headworks.streams.handover import NodeClient
from support.nodes import Authority
from support.store import asynchronous
from support.waiting import TIMEOUT_S, until

GUEST = 65534


class Plant:
    """Both links. `arrived` holds the connections passed to the broker of `first`."""

    def __init__(self, folder: Path) -> None:
        self.authority, self.folder = Authority(), folder
        self.first, self.edge = (self.authority.node(folder / name, name) for name in ("first", "edge"))
        for name in (Layout.BROKER_SOCKET, Layout.LINK_SOCKET):
            Path(self.first.home, name).parent.mkdir(parents=True, exist_ok=True)
        self.storing, self.using = TopicLink(self.first), TopicLink(self.edge)
        self.broker = handover.listen(Path(self.first.home, Layout.BROKER_SOCKET))
        self.inbox = handover.listen(Path(self.first.home, Layout.LINK_SOCKET))
        self.port = socket.create_server(("127.0.0.1", 0))
        self.peer = Peer("first", f"127.0.0.1:{self.port.getsockname()[1]}")
        self.arrived = list[tuple[socket.socket, bytes]]()
        self.address = "", 0
        self.members = {"edge": self.edge.serial}
        self.writers = list[asyncio.StreamWriter]()
        self.tell(self.first, LinkSettings(members=self.members))
        self.tell(self.edge, LinkSettings(self.peer))

    def tell(self, node: Identity, settings: LinkSettings) -> None:
        file = Path(node.home, Layout.LINK_SETTINGS)
        file.parent.mkdir(parents=True, exist_ok=True)
        files.replace(file, msgspec.json.encode(settings), durable=False)

    def hand_over(self) -> None:
        """Act as the system process."""
        with self.port.accept()[0] as connection:
            handover.send(Path(self.first.home, Layout.LINK_SOCKET), connection)
        self.storing.take(self.inbox)

    async def connect(self) -> tuple[Streams, Streams, NodeClient]:
        """Return a client of `edge`, the broker's end of the connection, and its metadata."""
        client = await asyncio.open_connection(*self.address)
        await until(lambda: self.arrived, "the connection")
        connection, note = self.arrived.pop()
        broker = await asyncio.open_connection(sock=connection)
        self.writers += client[1], broker[1]
        return client, broker, msgspec.json.decode(note, type=NodeClient)

    async def call(self, caller: Identity) -> None:
        _, writer = await open_link(calling_context(caller), "plant", self.peer, NodeClient(("127.0.0.1", 1)))
        self.writers.append(writer)


@asynccontextmanager
async def running(folder: Path) -> AsyncIterator[Plant]:
    plant, loop = Plant(folder), asyncio.get_running_loop()
    loop.add_reader(plant.port, plant.hand_over)
    loop.add_reader(plant.broker, lambda: plant.arrived.extend(handover.received(plant.broker)))
    server = await asyncio.start_server(plant.using.accepted, "127.0.0.1", 0)
    plant.address = server.sockets[0].getsockname()
    try:
        async with asyncio.timeout(TIMEOUT_S):
            yield plant
    finally:
        server.close()
        for writer in plant.writers:
            if not writer.is_closing():
                writer.transport.abort()
        for endpoint in (plant.port, plant.broker):
            loop.remove_reader(endpoint)
        for endpoint in (plant.port, plant.broker, plant.inbox, *(connection for connection, _ in plant.arrived)):
            endpoint.close()


def run(folder: Path, test: Callable[[Plant], Awaitable[None]]) -> None:
    async def main() -> None:
        async with running(folder) as plant:
            await test(plant)

    asyncio.run(main())


async def has_ended(reader: asyncio.StreamReader) -> bool:
    with suppress(ConnectionError):
        return await reader.read() == b""
    return True


@pytest.mark.parametrize("sender", [0, 1], ids=["client", "broker"])
def test_data_sent_before_a_disconnect_is_delivered(tmp_path: Path, sender: int) -> None:
    async def test(plant: Plant) -> None:
        ends, data = (await plant.connect())[:2], os.urandom(8_000_000)
        ends[sender][1].write(data)
        ends[sender][1].close()
        received = bytearray()
        while part := await ends[1 - sender][0].read(16_000):  # slower than it was sent, so buffers are full at the end
            received += part
            await asyncio.sleep(0)
        assert len(received) == len(data) and received == data

    run(tmp_path, test)


@asynchronous
async def test_the_link_flushes_its_buffer_before_closing() -> None:
    (sender, one), (receiver, other), data = socket.socketpair(), socket.socketpair(), os.urandom(2_000_000)
    sending, near, far, receiving = [await asyncio.open_connection(sock=end) for end in (sender, one, other, receiver)]
    far[1].transport.set_write_buffer_limits(2 * len(data))
    joined = asyncio.create_task(topic_link._join(near, far))
    sending[1].write(data)
    sending[1].close()
    await until(far[1].is_closing)
    assert len(await receiving[0].read()) == len(data)
    receiving[1].close()
    await joined


@pytest.mark.parametrize(
    ("uid", "is_closed", "expected"),
    [(os.getuid(), True, (False, False)), (7, True, (False, False)), (GUEST + 1, False, (True, False)),
     (GUEST + 1, True, (True, True)), (None, True, (True, True))],
    ids=["the platform's user", "that of a unit", "another one", "another one, closed", "unknown"],
)  # fmt: skip
def test_the_broker_receives_the_client_identity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, uid: int | None, is_closed: bool, expected: tuple[bool, bool]
) -> None:
    async def test(plant: Plant) -> None:
        plant.tell(plant.edge, LinkSettings(plant.peer, users=frozenset({7}), is_closed=is_closed))
        assert (await plant.connect())[2] == NodeClient(plant.address, *expected, node="edge")

    monkeypatch.setattr(topic_link, "owner", lambda _: uid)
    run(tmp_path, test)


def test_a_refused_client_receives_the_reason(tmp_path: Path) -> None:
    async def test(plant: Plant) -> None:
        for name in ("edge", "stranger"):  # the certificate of a replaced machine has the name of a member
            with pytest.raises(Unavailable, match=f"does not recognize {name} as a cluster member"):
                await plant.call(plant.authority.node(tmp_path / f"other-{name}", name))
        plant.tell(plant.first, LinkSettings(Peer("north", "127.0.0.1:1"), plant.members))
        with pytest.raises(Unavailable, match="the topics have moved to north"):
            await plant.call(plant.edge)
        plant.tell(plant.first, LinkSettings(members=plant.members))
        Path(plant.first.home, Layout.BROKER_SOCKET).unlink()
        with pytest.raises(Unavailable, match="the broker is not accepting connections"):
            await plant.call(plant.edge)
        assert not plant.arrived

    run(tmp_path, test)


def test_a_removed_node_loses_the_connections_that_it_has(tmp_path: Path) -> None:
    async def test(plant: Plant) -> None:
        client, broker, _ = await plant.connect()
        plant.tell(plant.first, LinkSettings(members={**plant.members, "north": "01"}))
        plant.storing.refresh()
        client[1].write(b"still")
        assert await broker[0].readexactly(5) == b"still"
        plant.tell(plant.first, LinkSettings())
        plant.storing.refresh()
        assert await has_ended(client[0]) and await has_ended(broker[0])

    run(tmp_path, test)


def test_a_client_is_not_kept_waiting_while_the_other_node_refuses(tmp_path: Path) -> None:
    async def test(plant: Plant) -> None:
        plant.tell(plant.first, LinkSettings())
        reader, writer = await asyncio.open_connection(*plant.address)
        plant.writers.append(writer)
        assert await has_ended(reader)

    run(tmp_path, test)


def test_silent_clients_evict_each_other_but_no_established_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(plant: Plant) -> None:
        client, broker, _ = await plant.connect()
        silent = [await asyncio.open_connection(*plant.port.getsockname()) for _ in range(3)]
        plant.writers += (writer for _, writer in silent)
        assert await has_ended(silent[0][0])
        client[1].write(b"still")
        assert await broker[0].readexactly(5) == b"still"
        await plant.connect()

    monkeypatch.setattr(topic_link, "HANDSHAKES_MAX", 2)
    monkeypatch.setattr(topic_link, "OPEN_S", 2 * TIMEOUT_S)
    run(tmp_path, test)


def test_a_silent_client_is_disconnected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(plant: Plant) -> None:
        reader, writer = await asyncio.open_connection(*plant.port.getsockname())
        plant.writers.append(writer)
        async with asyncio.timeout(30):  # asyncio itself would do it after a minute
            assert await has_ended(reader)

    monkeypatch.setattr(topic_link, "OPEN_S", 0.05)
    run(tmp_path, test)
