"""Requests that arrive before the system process is serving, or while it is being replaced."""

import asyncio
import os
import socket
from pathlib import Path
from typing import Any

import pytest

from headworks.foundation.http_client import parse_response
from headworks.native.connections import listen
from headworks.system.transport.server import CONNECTIONS_MAX, SHUTDOWN_POLL_S, Server
from support.waiting import until

LINE = "{} /{} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}"


def _ask(path: Path, method: str, target: str) -> socket.socket:
    """A client with a pending request."""
    client = socket.socket(socket.AF_UNIX)
    client.settimeout(60)
    client.connect(str(path))
    client.sendall(LINE.format(method, target).encode())
    return client


def _answer(client: socket.socket) -> bytes:
    received = b""
    while part := client.recv(4096):
        received += part
    client.close()
    return parse_response(received)[1] if received else b"no answer"


class _App:
    """Records the path and returns it."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        await receive()
        self.asked.append(scope["path"])
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": scope["path"].encode()})


def test_early_requests_are_served_and_abandoned_requests_have_no_effect(tmp_path: Path) -> None:
    """A request must not run later if its command has reported the platform as unavailable."""

    async def scenario() -> None:
        app, path = _App(), tmp_path / "sock"
        sock = listen(str(path))
        first = _ask(path, "POST", "first")
        _ask(path, "POST", "given-up").close()
        second = _ask(path, "POST", "second")
        server = Server(app)
        await server.listen(sock)
        assert [await asyncio.to_thread(_answer, client) for client in (first, second)] == [b"/first", b"/second"]
        assert app.asked == ["/first", "/second"]
        await server.close()

    asyncio.run(scenario())


def test_a_client_cannot_spoof_its_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The peer address comes from the kernel, even if a variable meant for other servers trusts all proxies."""
    monkeypatch.setenv("FORWARDED_ALLOW_IPS", "*")

    async def senders(scope: Any, receive: Any, send: Any) -> None:
        await receive()
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": scope["client"][0].encode()})

    async def scenario() -> None:
        path = tmp_path / "sock"
        server = Server(senders)
        await server.listen(listen(str(path)))
        client = socket.socket(socket.AF_UNIX)
        client.settimeout(60)
        client.connect(str(path))
        client.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: uid:4711\r\nConnection: close\r\n\r\n")
        assert await asyncio.to_thread(_answer, client) == f"uid:{os.getuid()}".encode()
        await server.close()

    asyncio.run(scenario())


def test_early_requests_beyond_the_connection_limit_are_all_served(tmp_path: Path) -> None:
    async def scenario() -> None:
        app, path = _App(), tmp_path / "sock"
        sock = listen(str(path))
        clients = [_ask(path, "GET", str(number)) for number in range(CONNECTIONS_MAX + 100)]
        server = Server(app)
        await server.listen(sock)
        answers = await asyncio.to_thread(lambda: [_answer(client) for client in clients])
        assert answers == [f"/{number}".encode() for number in range(len(clients))]
        await server.close()

    asyncio.run(scenario())


def test_a_request_is_served_by_the_old_or_the_new_process(tmp_path: Path) -> None:
    """Regardless of when the old process stops serving."""

    async def scenario() -> None:
        path = tmp_path / "sock"
        kept = listen(str(path))
        for _ in range(20):
            server = Server(_App())
            await server.listen(kept.dup())
            clients = [socket.socket(socket.AF_UNIX) for _ in range(5)]
            for number, client in enumerate(clients):
                client.settimeout(60)
                client.connect(str(path))
                await asyncio.sleep(0.001 * number)  # accepted or not: both happen
            closing = asyncio.create_task(server.close())
            await asyncio.sleep(0)
            for client in clients:
                client.sendall(LINE.format("GET", "x").encode())
            await closing
            following = Server(_App())
            await following.listen(kept.dup())
            answers = [await asyncio.to_thread(_answer, client) for client in clients]
            assert answers == [b"/x"] * len(clients)
            await following.close()
        kept.close()

    asyncio.run(scenario())


def test_disconnecting_a_caller_spares_its_later_connections(tmp_path: Path) -> None:
    """A node that was removed may have joined again by then."""

    async def scenario() -> None:
        path, server = tmp_path / "sock", Server(_App())
        await server.listen(listen(str(path)))
        connections = server._state.connections
        with socket.socket(socket.AF_UNIX) as old, socket.socket(socket.AF_UNIX) as new:
            old.connect(str(path))
            await until(lambda: connections, "the old connection")
            (first,) = connections
            first.client = ("node:a", 0)
            server.disconnect("node:a", 0.2)
            new.connect(str(path))
            await until(lambda: connections - {first}, "the new connection")
            (second,) = connections - {first}
            second.client = first.client
            await until(lambda: first not in connections and connections, "only the new connection")
        await server.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("iterations", range(6))
def test_a_shutdown_loses_no_request_at_any_step_of_accepting(tmp_path: Path, iterations: int) -> None:
    """Either the old server responds, or its successor does."""

    async def scenario() -> None:
        app, path = _App(), tmp_path / "sock"
        sock = listen(str(path))
        duplicate = sock.dup()
        old, new = Server(app), Server(app)
        await old.listen(sock)
        client = _ask(path, "POST", "order")
        for _ in range(iterations):
            await asyncio.sleep(0)
        await old.close()
        await new.listen(duplicate)
        assert await asyncio.to_thread(_answer, client) == b"/order"
        await new.close()
        assert app.asked == ["/order"]

    asyncio.run(scenario())


def test_a_shutdown_waits_for_the_request_of_an_accepted_client(tmp_path: Path) -> None:
    """On a busy machine, a client can be descheduled between connecting and sending."""

    async def scenario() -> None:
        path, server = tmp_path / "sock", Server(_App())
        await server.listen(listen(str(path)))
        with socket.socket(socket.AF_UNIX) as client, socket.socket(socket.AF_UNIX) as idle:
            client.connect(str(path))
            idle.connect(str(path))
            await until(lambda: server.connections == 2)
            closing = asyncio.create_task(server.close())
            await asyncio.sleep(5 * SHUTDOWN_POLL_S)
            client.sendall(LINE.format("POST", "order").encode())
            await closing
            assert await asyncio.to_thread(_answer, client) == b"/order"
            assert await asyncio.to_thread(_answer, idle) == b"no answer"

    asyncio.run(scenario())
