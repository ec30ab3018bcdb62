"""Querying many nodes at once when some are unavailable."""

import asyncio
import socket
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Error, Unavailable
from headworks.nodes.identity import Identity
from headworks.system.cluster import peers as module
from headworks.system.cluster.members import Alive, Member, Seen
from headworks.system.cluster.peers import RESPONSE_TIMEOUT_S, PeerResponse, Peers, Question
from support.host_names import NAME, two_addresses
from support.nodes import Authority
from support.waiting import TIMEOUT_S, wait_for_async

ASK = Question("GET", "/v1/units")
ALIVE = Alive("1", 3, 0.0)


class Plant:
    """Responsive nodes, and nodes that accept connections but never respond."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._authority = folder, Authority()
        self.identity, self.seen, self.connections = self._node("main"), dict[str, Seen](), 0
        self.before_answer: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(0)
        self.members = SimpleNamespace(seen=self.seen, cut_off_at=0.0, is_up=lambda name: bool(self.seen[name].alive))

    def _node(self, name: str) -> Identity:
        return self._authority.node(self._folder / name, name)

    def _see(self, name: str, sock: socket.socket, alive: Alive | None = ALIVE) -> None:
        self.seen[name] = Seen(Member(f"127.0.0.1:{sock.getsockname()[1]}", "0A", 1.0), alive, 0.0)

    async def start(self, name: str) -> asyncio.Server:
        """Start a node that responds to every request with its name."""
        folder = Path(self._node(name).home, "runtime/node")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(folder / "certificate.pem", folder / "key.pem")

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.connections += 1
            try:
                while await reader.readuntil(b"\r\n\r\n"):
                    await self.before_answer()
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(name), name.encode()))
            except OSError, EOFError:
                writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context)
        self._see(name, server.sockets[0])
        return server

    def hang(self, name: str) -> socket.socket:
        """Add a node on which only the kernel accepts connections."""
        sock = socket.create_server(("127.0.0.1", 0))
        self._see(name, sock)
        return sock

    def down(self, name: str) -> None:
        """Add a node that the cluster store reports as down."""
        self.seen[name] = Seen(Member("127.0.0.1:1", "0A", 1.0), None, 0.0)


@asynccontextmanager
async def asking(plant: Plant) -> AsyncIterator[Peers]:
    nodes: Any = plant
    peers = Peers(nodes)
    try:
        yield peers
    finally:
        peers.close()


async def asked(peers: Peers) -> tuple[dict[str, PeerResponse | Error], float]:
    began = time.monotonic()
    return await peers.ask_all(dict.fromkeys(peers.names, ASK)), time.monotonic() - began


def test_unreachable_nodes_time_out_concurrently(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        plant = Plant(tmp_path)
        up = [await plant.start(f"up-{number}") for number in range(40)]
        plant.members.cut_off_at = 1.0  # the cluster store has no liveness data
        gone = [plant.hang(f"gone-{number}") for number in range(10)]
        async with asking(plant) as peers:
            for number in range(len(up)):  # on a slow machine, 40 concurrent TLS handshakes exceed the timeout
                await peers.ask(f"up-{number}", ASK, TIMEOUT_S)
            answers, took_s = await asked(peers)
            assert [item.body.decode() for item in answers.values() if isinstance(item, PeerResponse)] == [
                name for name in peers.names if name.startswith("up-")
            ]
            missing = {name: item for name, item in answers.items() if isinstance(item, Unavailable)}
            assert len(missing) == 10 and "the connection timed out" in missing["gone-3"].message
            assert took_s < len(gone) * RESPONSE_TIMEOUT_S, "the timeouts overlap"
            monkeypatch.setattr(module, "RESPONSE_TIMEOUT_S", TIMEOUT_S)
            _, again_s = await asked(peers)
            assert again_s < TIMEOUT_S, "those that were silent get a moment only"
            assert plant.connections == 40, "the connections are used again"
        for item in (*up, *gone):
            item.close()

    asyncio.run(test())


def test_a_node_that_is_down_is_not_waited_for(tmp_path: Path) -> None:
    async def test() -> None:
        plant = Plant(tmp_path)
        server = await plant.start("edge")
        plant.down("off")
        async with asking(plant) as peers:
            answers, _ = await asked(peers)
            assert (
                isinstance(off := answers["off"], Unavailable) and off.message == "cannot contact off: the node is down"
            )
            server.close()  # replaced: the connection breaks, and the next request reconnects
            await peers.ask("edge", ASK, 10)
        server.close()

    asyncio.run(test())


@pytest.mark.parametrize("first", ["refuses", "is silent"])
def test_a_node_is_queried_at_its_reachable_address(tmp_path: Path, first: str) -> None:
    async def test() -> None:
        plant = Plant(tmp_path)
        server = await plant.start("edge")
        port = server.sockets[0].getsockname()[1]
        plant.seen["edge"] = Seen(Member(f"{NAME}:{port}", "0A", 1.0), ALIVE, 0.0)
        with two_addresses(port, is_silent=first == "is silent"):
            async with asking(plant) as peers:
                assert await peers.ask("edge", ASK, 20) == PeerResponse(200, b"edge")
        server.close()

    asyncio.run(test())


@pytest.mark.parametrize("who", ["the other node", "this node"])
def test_a_stall_loses_no_response(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, who: str) -> None:
    monkeypatch.setattr(module, "RESPONSE_TIMEOUT_S", 0.4)

    async def stall() -> None:
        if who == "this node":
            time.sleep(0.5)
        else:
            await asyncio.sleep(0.5)

    async def test() -> None:
        plant = Plant(tmp_path)
        server = await plant.start("edge")
        plant.before_answer, plant.members.cut_off_at = stall, float(who == "this node")
        async with asking(plant) as peers:
            assert (await asked(peers))[0] == {"edge": PeerResponse(200, b"edge")}
        server.close()

    asyncio.run(test())


def test_a_slow_node_recovers_after_a_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, seconds in {"BUSY_S": 0.05, "SILENT_S": 0.01, "FORGIVEN_S": 3600.0}.items():
        monkeypatch.setattr(module, name, seconds)

    async def test() -> None:
        plant = Plant(tmp_path)
        server = await plant.start("edge")
        plant.before_answer = asyncio.Event().wait
        async with asking(plant) as peers:
            assert isinstance((await asked(peers))[0]["edge"], Unavailable)
            plant.before_answer = lambda: asyncio.sleep(0.1)
            monkeypatch.setattr(module, "BUSY_S", 60.0)

            async def is_heard() -> bool:
                return isinstance((await asked(peers))[0]["edge"], PeerResponse)

            await wait_for_async(is_heard)
        server.close()

    asyncio.run(test())
