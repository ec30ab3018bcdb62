"""The sockets of the system process outlive it, its file and boot. Real boot, no system process."""

import asyncio
import socket
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from headworks.host.boot_client import BootClient
from headworks.system.boot.messages import API_SOCKET
from headworks.system.runs.spawn_request import Installation
from headworks.system.transport.sockets import ApiSocket, ApiSockets
from support.boot import Node, a_node


def _call(path: Path) -> socket.socket:
    client = socket.socket(socket.AF_UNIX)
    client.connect(str(path))
    client.sendall(b"hello")
    return client


def _heard(door: ApiSocket) -> bytes:
    """Return the data of the first queued connection, without blocking."""
    connection, _ = door.sock.accept()
    with connection:
        return connection.recv(100)


def _kept(node: Node) -> set[str]:
    return {name for name in node.ask("list")["listeners"] if name.startswith(API_SOCKET)}


def _scenario(do: Callable[[Node, Installation], Coroutine[Any, Any, None]]) -> None:
    with a_node() as node:
        node.start()
        (Path(node.home) / "runtime/system").mkdir(exist_ok=True)
        asyncio.run(do(node, Installation(node.home, b"")))


async def _give(node: Node, api_sockets: ApiSockets) -> None:
    boot = await BootClient.connect(node.home)
    await api_sockets.boot_seen(boot, set())
    await boot.close()


def test_requests_queue_across_a_system_process_restart() -> None:
    async def scenario(node: Node, installation: Installation) -> None:
        first = ApiSockets(installation)
        with _call(Path(installation.socket)):
            await _give(node, first)
            first.close()
            with _call(Path(installation.socket)):
                second = ApiSockets(installation)
                assert [_heard(second.open[0]) for _ in range(2)] == [b"hello"] * 2
        assert _kept(node) == {door.name for door in second.open}
        node.ask("shutdown")
        second.close()
        assert not Path(installation.socket).exists()

    _scenario(scenario)


def test_a_socket_whose_file_was_removed_is_replaced() -> None:
    async def scenario(node: Node, installation: Installation) -> None:
        first = ApiSockets(installation)
        await _give(node, first)
        old = first.open[0].name
        first.close()
        Path(installation.socket).unlink()
        second = ApiSockets(installation)
        assert second.open[0].name != old, "its inode is in use as long as boot keeps the socket"
        with _call(Path(installation.socket)):
            assert _heard(second.open[0]) == b"hello"
        await _give(node, second)
        assert _kept(node) == {door.name for door in second.open}
        second.close()

    _scenario(scenario)


def test_a_crash_before_boot_holds_the_api_sockets_is_harmless() -> None:
    async def scenario(node: Node, installation: Installation) -> None:
        ApiSockets(installation).close()
        with pytest.raises(ConnectionRefusedError):
            _call(Path(installation.socket))
        api_sockets = ApiSockets(installation)
        with _call(Path(installation.socket)):
            assert _heard(api_sockets.open[0]) == b"hello"
        api_sockets.close()

    _scenario(scenario)


def test_a_new_boot_holds_the_api_sockets_too() -> None:
    async def scenario(node: Node, installation: Installation) -> None:
        api_sockets = ApiSockets(installation)
        await _give(node, api_sockets)
        node.kill_boot()
        node.start()
        assert not _kept(node)
        await _give(node, api_sockets)
        assert _kept(node) == {door.name for door in api_sockets.open}
        api_sockets.close()

    _scenario(scenario)


def test_the_system_process_recreates_deleted_socket_files() -> None:
    async def scenario(node: Node, installation: Installation) -> None:
        api_sockets, served = ApiSockets(installation), asyncio.Queue[socket.socket]()
        restoring = asyncio.create_task(api_sockets.restore_files(served.put, every_s=0.01))
        for index, old in enumerate(list(api_sockets.open)):
            mode = old.path.stat().st_mode
            old.path.unlink()
            assert await asyncio.wait_for(served.get(), 30) is api_sockets.open[index].sock
            assert old.path.stat().st_mode == mode
            with old.sock, _call(old.path):
                assert _heard(api_sockets.open[index]) == b"hello"
        restoring.cancel()
        api_sockets.close()

    _scenario(scenario)
