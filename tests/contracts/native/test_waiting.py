"""Polling, wake-ups, file changes and the event loop."""

import asyncio
import os
import socket
import sys
import threading
from contextlib import ExitStack, closing
from pathlib import Path
from subprocess import PIPE

import pytest

from headworks.native import connections, event_loop, limits, polling
from headworks.native.file_changes import DirectoryWatcher
from headworks.native.wakeups import Wakeup

TIMEOUT_S = 60.0


def test_a_wakeup_is_readable_until_it_is_cleared() -> None:
    with closing(Wakeup()) as wakeup:
        wakeup.clear()
        assert not polling.is_readable(wakeup, 0.01)
        threading.Thread(target=wakeup.set).start()
        assert polling.is_readable(wakeup, None)
        assert polling.is_readable(wakeup)
        wakeup.clear()
        assert not polling.is_readable(wakeup)


def test_a_poller_follows_its_registrations() -> None:
    ours, peer = socket.socketpair()
    with ours, peer, closing(polling.Poller()) as poller:
        poller.register(ours.fileno(), polling.READ)
        assert poller.poll(0.01) == []
        peer.send(b"x")
        assert poller.poll(TIMEOUT_S) == [(ours.fileno(), polling.READ)]
        poller.modify(ours.fileno(), polling.READ | polling.WRITE)
        assert poller.poll(TIMEOUT_S) == [(ours.fileno(), polling.READ | polling.WRITE)]
        poller.unregister(ours.fileno())
        assert poller.poll(0.01) == []


def test_the_loop_watches_more_than_512_sockets() -> None:
    async def wake_last(wakeups: list[Wakeup]) -> int:
        woken = asyncio.Queue[int]()
        for index, wakeup in enumerate(wakeups):
            asyncio.get_running_loop().add_reader(wakeup, woken.put_nowait, index)
        wakeups[-1].set()
        return await woken.get()

    limits.set_open_files_limit(max(2048, limits.open_files_limits()[0]))
    with ExitStack() as stack:
        assert event_loop.run(wake_last([stack.enter_context(closing(Wakeup())) for _ in range(600)])) == 599


def test_the_loop_serves_local_connections(tmp_path: Path) -> None:
    async def report_peer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(b"%d" % connections.peer(writer.get_extra_info("socket")).pid)

    async def exchange(path: str) -> bytes:
        async with await asyncio.start_server(report_peer, sock=connections.listen(path)):
            reader, writer = await asyncio.open_connection(sock=connections.connect(path, TIMEOUT_S))
            with closing(writer):
                return await reader.read()

    assert int(event_loop.run(exchange(str(tmp_path / "sock")))) == os.getpid()


def test_the_loop_reports_a_refused_connection() -> None:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        address = closed.getsockname()
    with pytest.raises(ConnectionRefusedError):
        event_loop.run(asyncio.open_connection(*address))


def test_the_loop_runs_subprocesses() -> None:
    command = [sys.executable, "-c", "import sys; sys.stdout.buffer.write(sys.stdin.buffer.read()); sys.exit('end')"]
    data = os.urandom(1_000_000)

    async def run() -> None:
        child = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        stdout, stderr = await child.communicate(data)
        assert (stdout, stderr.strip(), child.returncode) == (data, b"end", 1)
        child = await asyncio.create_subprocess_exec(*command, stdin=PIPE)
        child.kill()
        assert await child.wait() != 0

    event_loop.run(run())


def test_writes_touches_and_deletions_are_reported(tmp_path: Path) -> None:
    def changes() -> set[int]:
        assert polling.is_readable(watcher.fd, TIMEOUT_S)
        return watcher.read()

    with closing(DirectoryWatcher()) as watcher:
        with pytest.raises(FileNotFoundError):
            watcher.watch(tmp_path / "missing")
        with open(tmp_path / "log", "wb", buffering=0) as log:
            number = watcher.watch(tmp_path, touched=True)
            assert watcher.watch(tmp_path, touched=True) == number
            assert watcher.read() == set()
            log.write(b"line")
            assert changes() == {number}
            assert not watcher.touched
            assert not watcher.deleted_in
        os.utime(tmp_path, (1e9, 1e9))
        while not watcher.touched:
            assert changes() == {number}
        (tmp_path / "log").unlink()
        while not watcher.deleted_in:
            assert changes() == {number}
