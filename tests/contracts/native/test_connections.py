"""Local connections: Unix sockets, or named pipes with a token."""

import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from headworks.native import IS_WINDOWS, accounts, polling
from headworks.native.connections import connect, is_abandoned, listen, peer

TIMEOUT_S = 60.0


@pytest.fixture
def path(tmp_path: Path) -> str:
    directory = tmp_path / f"Werk Süd 水 {90 * 'x'}"  # longer than the address of a Unix socket
    directory.mkdir()
    return str(directory / "sock")


@pytest.fixture
def listener(path: str) -> Iterator[socket.socket]:
    with listen(path) as listening:
        yield listening


def accept(listener: socket.socket) -> socket.socket:
    assert polling.is_readable(listener, TIMEOUT_S)
    connection, _ = listener.accept()
    connection.settimeout(TIMEOUT_S)
    return connection


def read_all(connection: socket.socket) -> bytes:
    with connection, connection.makefile("rb") as file:
        return file.read()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.parametrize("direction", [1, -1])
def test_all_data_arrives_before_eof(path: str, listener: socket.socket, direction: int) -> None:
    data = os.urandom(5_000_000)
    sender, receiver = (connect(path, TIMEOUT_S), accept(listener))[::direction]
    with ThreadPoolExecutor() as pool:
        received = pool.submit(read_all, receiver)
        with sender:
            sender.sendall(data)
        assert received.result() == data


def test_the_peer_is_identified_and_its_last_data_outlives_it(path: str, listener: socket.socket) -> None:
    program = (
        "import os, sys; from headworks.native.connections import connect\n"
        "connection = connect(sys.argv[1], 60); connection.recv(1); connection.sendall(b'%d' % os.getpid())"
    )
    with subprocess.Popen([sys.executable, "-c", program, path]) as child, accept(listener) as connection:
        identity = peer(connection)
        connection.sendall(b"!")
        assert child.wait(TIMEOUT_S) == 0
        assert identity == (accounts.real_uid(), int(read_all(connection)))


def test_a_tcp_connection_has_no_peer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        assert peer(client) is None


def test_a_new_listener_replaces_a_closed_one(path: str) -> None:
    with pytest.raises(FileNotFoundError):
        connect(path, TIMEOUT_S)
    listen(path).close()
    with pytest.raises(ConnectionRefusedError):
        connect(path, TIMEOUT_S)
    with listen(path) as listener, connect(path, TIMEOUT_S), accept(listener):
        assert os.listdir(os.path.dirname(path)) == ["sock"]


def test_clients_queue_until_they_are_accepted(path: str, listener: socket.socket) -> None:
    threads = threading.active_count()
    with ExitStack() as closing, ThreadPoolExecutor(8) as pool:
        for number, client in enumerate(pool.map(connect, 40 * [path], 40 * [TIMEOUT_S])):
            closing.enter_context(client).sendall(bytes([number]))
        assert {closing.enter_context(accept(listener)).recv(1)[0] for _ in range(40)} == set(range(40))
        with pytest.raises(BlockingIOError):
            listener.accept()
    wait_until(lambda: threading.active_count() <= threads)


def test_a_departed_client_is_detected(path: str, listener: socket.socket) -> None:
    with connect(path, TIMEOUT_S) as client, accept(listener) as connection:
        client.sendall(b"request")
        assert not is_abandoned(connection)
        client.close()
        wait_until(lambda: is_abandoned(connection))
        with pytest.raises(ConnectionError):
            wait_until(lambda: connection.sendall(b"response"))


if IS_WINDOWS:

    def test_a_client_needs_only_file_operations(path: str, listener: socket.socket) -> None:
        name, token, reply = Path(path).read_bytes().splitlines(keepends=True)
        with open(name.strip(), "r+b", buffering=0) as pipe:
            pipe.write(token + b"request")
            assert pipe.readline() == reply
            connection = accept(listener)
        assert read_all(connection) == b"request"

    @pytest.mark.parametrize("case", ["absent", "last digit", "the server's", "of an earlier listener"])
    def test_a_wrong_token_is_refused(path: str, case: str) -> None:
        listen(path).close()
        earlier = Path(path).read_bytes().split()[1]
        with listen(path) as listener:
            name, token, reply = Path(path).read_bytes().split()
            greetings = {"absent": b"", "last digit": token[:-1] + b"x", "the server's": reply}
            with open(name, "r+b", buffering=0) as pipe, suppress(BrokenPipeError):
                pipe.write(greetings.get(case, earlier) + b"\n" + 9 * b"GET / HTTP/1.1\r\n\r\n")
                assert pipe.read(1) == b""
            assert not polling.is_readable(listener)

    def test_a_server_with_a_wrong_token_is_refused(path: str, listener: socket.socket) -> None:
        Path(path).write_bytes(Path(path).read_bytes()[:-2] + b"x\n")
        with pytest.raises(ConnectionRefusedError):
            connect(path, TIMEOUT_S)

    def test_a_silent_client_is_not_accepted_and_blocks_no_other(path: str, listener: socket.socket) -> None:
        with open(Path(path).read_bytes().split()[0], "r+b", buffering=0), connect(path, TIMEOUT_S), accept(listener):
            assert not polling.is_readable(listener)

    @pytest.mark.parametrize("content", [b"", b"\xff\0\n", b"C:\\data.txt\na\nb\n"])
    def test_a_damaged_address_file_is_refused(path: str, content: bytes) -> None:
        Path(path).write_bytes(content)
        with pytest.raises(ConnectionRefusedError, match="does not describe a pipe"):
            connect(path, TIMEOUT_S)
