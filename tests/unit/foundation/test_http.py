"""Encoding of API responses."""

import asyncio
import socket
import threading
from pathlib import Path
from typing import Any

import pytest

from headworks.client.calls import exchange
from headworks.errors import Corrupt, Unavailable
from headworks.foundation import http_client
from headworks.foundation.http_client import HEAD_BYTES_MAX, parse_response

CHUNKED = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{"a"\r\n6;x=y\r\n: [1]}\r\n0\r\n\r\n'


def test_a_response_with_content_length_is_parsed() -> None:
    assert parse_response(b"HTTP/1.1 404 Not Found\r\ncontent-length: 2\r\n\r\n{}rest") == (404, b"{}")


def test_a_chunked_response_is_parsed() -> None:
    assert parse_response(CHUNKED) == (200, b'{"a": [1]}')


def test_a_close_delimited_response_is_parsed() -> None:
    assert parse_response(b"HTTP/1.1 200 OK\r\n\r\nall of it") == (200, b"all of it")


@pytest.mark.parametrize("end", range(1, len(CHUNKED) - 4, 7))
def test_a_truncated_response_is_rejected(end: int) -> None:
    with pytest.raises(Unavailable):
        parse_response(CHUNKED[:end])


@pytest.mark.parametrize("received", [b"", b"SSH-2.0-x\r\n\r\n", b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort"])
def test_a_malformed_response_raises_unavailable(received: bytes) -> None:
    with pytest.raises(Unavailable):
        parse_response(received)


@pytest.mark.parametrize("length", [b"x", b"-1", b"", b"9" * 5000])
def test_an_invalid_content_length_is_rejected(length: bytes) -> None:
    with pytest.raises(Unavailable):
        parse_response(b"HTTP/1.1 200 OK\r\ncontent-length: %s\r\n\r\nbody" % length)


def test_an_early_refusal_of_a_large_body_is_read(tmp_path: Path) -> None:
    """The server responds after the first bytes and disconnects."""
    path = str(tmp_path / "sock")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()

        def refuse() -> None:
            client, _ = listener.accept()
            with client:
                client.recv(100)
                client.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Length: 5\r\n\r\nlarge")

        refusing = threading.Thread(target=refuse)
        refusing.start()
        assert exchange(path, "PUT", "/x", b"x" * 5_000_000) == (413, b"large")
        refusing.join()


def test_the_timeout_starts_once_the_platform_is_available(tmp_path: Path) -> None:
    """A large request also waits in the socket's backlog, and arrives complete."""
    path, body = str(tmp_path / "sock"), b"x" * 5_000_000
    looks: list[bool] = []
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()

        def serve() -> None:
            client, _ = listener.accept()
            with client, client.makefile("rb") as file:
                while file.readline() != b"\r\n":
                    pass
                whole = file.read(len(body)) == body
                client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n" + str(whole).encode())

        serving = threading.Thread(target=serve)

        def is_away() -> bool:
            looks.append(True)
            if len(looks) == 3:
                serving.start()
            return len(looks) <= 3

        assert exchange(path, "PUT", "/x", body, timeout_s=0.3, is_away=is_away) == (200, b"True")
        serving.join()


def test_a_client_gives_up_without_delay(tmp_path: Path) -> None:
    path = str(tmp_path / "sock")

    def is_away() -> bool:
        raise Unavailable("held back")

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()
        with pytest.raises(Unavailable, match="held back"):
            exchange(path, "PUT", "/x", b"x" * 5_000_000, timeout_s=600, is_away=is_away)
        with pytest.raises(Unavailable, match="cannot get a response within"):
            exchange(path, "GET", "/x", timeout_s=0.1)


def test_header_size_is_limited() -> None:
    with pytest.raises(Unavailable):
        parse_response(b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * HEAD_BYTES_MAX + b"\r\n")


def test_the_timeout_restarts_after_the_platform_recovers(monkeypatch: pytest.MonkeyPatch) -> None:
    class Silent:
        """A connection that never responds, with a fake clock for its timeouts."""

        now = timeout_s = 0.0

        def monotonic(self) -> float:
            return self.now

        def settimeout(self, timeout_s: float) -> None:
            self.timeout_s = timeout_s

        def send(self, data: memoryview) -> int:
            return len(data)

        def recv(self, _: int) -> bytes:
            self.now += self.timeout_s
            raise TimeoutError

    silent: Any = Silent()
    monkeypatch.setattr(http_client, "time", silent)
    with pytest.raises(TimeoutError):
        http_client.exchange(silent, b"request", 10.0, lambda: silent.now < 30)
    assert 40 <= silent.now <= 50


@pytest.mark.parametrize("fields", [b"", b"Grpc-Status: 0\r\nGrpc-Message: ok\r\n"])
def test_a_connection_is_reusable_after_a_chunked_response(fields: bytes) -> None:
    async def receive() -> None:
        reader = asyncio.StreamReader()
        reader.feed_data(CHUNKED.removesuffix(b"\r\n") + fields + b"\r\nHTTP/1.1 204 No Content\r\n\r\n")
        reader.feed_eof()
        assert await http_client.receive_head(reader) == (200, {b"transfer-encoding": b"chunked"})
        assert [part async for part in http_client.receive_chunks(reader, 4)] == [b'{"a"', b": [1", b"]}"]
        assert await http_client.receive_head(reader) == (204, {})

    asyncio.run(receive())


def test_response_size_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_client, "PART_BYTES", 100)
    monkeypatch.setattr(http_client, "RESPONSE_BYTES_MAX", 1000)
    client, server = socket.socketpair()
    with client, server:
        server.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + bytes(1000))
        server.shutdown(socket.SHUT_WR)
        with pytest.raises(Corrupt, match="cannot read the response: it exceeds"):
            http_client.exchange(client, b"request", 60.0)


def test_interim_responses_are_skipped() -> None:
    received = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + CHUNKED

    async def status() -> int:
        reader = asyncio.StreamReader()
        reader.feed_data(received)
        return (await http_client.receive_head(reader))[0]

    assert parse_response(received) == (200, b'{"a": [1]}')
    assert asyncio.run(status()) == 200
    assert parse_response(b"HTTP/1.1 101 Switching Protocols\r\n\r\nframe") == (101, b"frame")


@pytest.mark.parametrize("size", [b"", b"z", b"-1", b"f" * 20])
def test_an_invalid_chunk_size_is_rejected(size: bytes) -> None:
    with pytest.raises(Unavailable):
        parse_response(CHUNKED.replace(b"\n4\r", b"\n%s\r" % size))


def test_a_response_with_two_lengths_is_an_error() -> None:
    with pytest.raises(Unavailable, match="conflicting content lengths"):
        parse_response(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 1\r\n\r\n12")
