"""Boot clients: parsing responses, and handling a disconnect in the middle of one."""

import asyncio
import gc
import json
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from headworks.errors import Denied, NotFound, Unavailable
from headworks.host import boot_client
from headworks.host.boot_client import BootClient
from headworks.host.boot_client_blocking import BootConnection


class Torn:
    """The writer of a connection that boot closes while a request is in flight."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self.reader, self.transport = reader, self
        self.reading: set[asyncio.Task[Any]] = set()

    def write(self, frame: bytes) -> None:
        """Discard the data."""

    async def drain(self) -> None:
        self.reader.feed_eof()
        while not any(task.done() for task in self.reading):
            await asyncio.sleep(0)
        raise ConnectionResetError("Connection lost")

    def abort(self) -> None:
        """It is closed already."""

    async def wait_closed(self) -> None:
        """It is closed already."""


def test_an_unsent_request_completes_once_and_logs_no_error() -> None:
    complaints: list[dict[str, Any]] = []

    async def ask() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, complaint: complaints.append(complaint))
        before = asyncio.all_tasks()
        reader = asyncio.StreamReader()
        writer: Any = Torn(reader)
        boot = BootClient("/home", reader, writer)
        writer.reading = asyncio.all_tasks() - before
        with pytest.raises(Unavailable, match="Connection lost"):
            await boot.call("list")
        await boot.close()
        gc.collect()

    asyncio.run(ask())
    assert complaints == []


@pytest.mark.parametrize("steps", range(6))
def test_a_caller_can_be_cancelled_while_the_response_arrives(steps: int) -> None:
    """Otherwise the task would survive its cancellation, and the system process would wait for it for ever."""

    async def ask() -> None:
        ours, peer = socket.socketpair()
        with peer:
            boot = BootClient("/home", *await asyncio.open_connection(sock=ours))
            asking = asyncio.create_task(boot.call("list"))
            await asyncio.to_thread(peer.recv, 1000)
            peer.sendall(b'{"id": 1, "ok": true}\n')
            for _ in range(steps):
                await asyncio.sleep(0)
            if asking.cancel():
                with pytest.raises(asyncio.CancelledError):
                    await asking
            closing = asyncio.create_task(boot.close())
            for _ in range(steps):
                await asyncio.sleep(0)
            if closing.cancel():
                with pytest.raises(asyncio.CancelledError):
                    await closing
            await boot.close()

    asyncio.run(ask())


def _boot(connection: socket.socket, answers: list[bytes]) -> list[dict[str, Any]]:
    """Respond to each request with the next string, and return the requests."""
    received = []
    with connection, connection.makefile("rb") as file:
        for answer in answers:
            received.append(json.loads(file.readline()))
            connection.sendall(answer)
    return received


def test_blocking_calls_separate_events_and_ignore_late_replies() -> None:
    ours, peer = socket.socketpair()
    answers = [
        b'{"event": "ready", "run": "main/a#1"}\n{"id": 1, "ok": true, "seq": 7}\n{"event": "en',
        b'ded", "run": "main/a#1"}\n{"id": 1, "ok": true}\n{"id": 2, "ok": false, "error": {"kind": "NotFound"}}\n',
        b'{"id": null, "ok": false, "error": {"kind": "Denied", "message": "cannot serve another user"}}\n',
    ]
    with ThreadPoolExecutor(1) as pool, BootConnection("/home", ours, 60.0) as boot:
        served = pool.submit(_boot, peer, answers)
        assert boot.call("subscribe", after=0) == {"seq": 7}
        with pytest.raises(NotFound):
            boot.call("signal", run="main/b#1")
        with pytest.raises(Denied, match="cannot serve another user"):
            boot.call("list")
        assert [event["event"] for event in boot.events(timeout_s=60.0)] == ["ready", "ended"]
        assert boot.hung_up
        with pytest.raises(Unavailable, match="cannot reach the boot process for /home"):
            boot.call("list")
    assert [(each["id"], each["op"]) for each in served.result()] == [(1, "subscribe"), (2, "signal"), (3, "list")]


def test_an_unresponsive_boot_raises_unavailable() -> None:
    ours, peer = socket.socketpair()
    with peer, BootConnection("/home", ours, 0.05) as boot:
        with pytest.raises(Unavailable, match="no response within 0\\.05 s"):
            boot.call("hello")
        assert not boot.hung_up


def test_a_pending_request_fails_immediately_when_boot_disconnects() -> None:
    async def ask() -> None:
        ours, peer = socket.socketpair()
        with peer:
            boot = BootClient("/home", *await asyncio.open_connection(sock=ours))
            asking = asyncio.create_task(boot.call("list"))
            await asyncio.to_thread(peer.recv, 1000)
        with pytest.raises(Unavailable, match="connection closed"):
            await asking
        await boot.close()

    asyncio.run(ask())


def test_children_do_not_inherit_a_socket_from_boot() -> None:
    """Otherwise they would keep a listener open after its owner has closed it."""
    ours, peer = socket.socketpair()
    with peer, socket.socket(socket.AF_UNIX) as held, BootConnection("/home", ours, 60.0) as boot:
        socket.send_fds(peer, [b'{"id": 1, "ok": true}\n'], [held.fileno()])
        with boot.call("listen", name="api", duplicate=True)["socket"] as taken:
            assert os.path.sameopenfile(taken.fileno(), held.fileno())
            assert not taken.get_inheritable()


@pytest.mark.parametrize("size", [1, 1_000_000], ids=["does not answer", "does not even read"])
def test_an_unresponsive_boot_raises_unavailable_in_async_calls(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(boot_client, "RESPONSE_TIMEOUT_S", 0.05)

    async def ask() -> None:
        ours, peer = socket.socketpair()
        boot = BootClient("/home", *await asyncio.open_connection(sock=ours))
        with peer, pytest.raises(Unavailable, match="no response within 0\\.05 s"):
            await asyncio.wait_for(boot.call("list", text="x" * size), 20)
        await boot.close()

    asyncio.run(ask())


def test_a_refusal_is_reported_if_boot_disconnected_before_the_request() -> None:
    ours, peer = socket.socketpair()
    with peer:
        peer.sendall(b'{"id": null, "ok": false, "error": {"kind": "Denied", "message": "cannot serve you"}}\n')
    with BootConnection("/home", ours, 60.0) as boot, pytest.raises(Denied, match="cannot serve you"):
        boot.call("list")


def test_a_truncated_event_counts_as_a_disconnect(monkeypatch: pytest.MonkeyPatch) -> None:
    (ours, peer), (events, sender) = socket.socketpair(), socket.socketpair()
    monkeypatch.setattr(boot_client, "open_connection", lambda *_: events)

    async def follow() -> None:
        boot = BootClient("/home", *await asyncio.open_connection(sock=ours))
        event_stream = boot.events()
        assert await anext(event_stream) == {"event": "ready"}
        with pytest.raises(Unavailable, match="connection closed"):
            await anext(event_stream)
        await boot.close()

    with peer, sender:
        sender.sendall(b'{"event": "ready"}\n{"event": "en')
        sender.shutdown(socket.SHUT_WR)
        asyncio.run(follow())


def test_closing_does_not_wait_for_a_boot_that_reads_nothing() -> None:
    async def ask() -> None:
        ours, peer = socket.socketpair()
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        with peer:
            boot = BootClient("/home", *await asyncio.open_connection(sock=ours))
            asking = asyncio.create_task(boot.call("spawn", argv=["x" * 200_000]))
            await asyncio.sleep(0)
            await asyncio.wait_for(boot.close(), 30)
            with pytest.raises(Unavailable):
                await asking

    asyncio.run(ask())
