"""Requests between nodes, with mutual certificate authentication."""

import asyncio
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.errors import Refused, Unavailable
from headworks.nodes import certificates
from headworks.nodes.calls import call
from headworks.nodes.identity import Identity, Peer
from support.nodes import Authority
from support.ports import free_port

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"


@contextmanager
def server(identity: Identity) -> Iterator[tuple[str, list[str]]]:
    """A node that responds with `hi`. Yields its address and the names of its callers."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    folder = Path(identity.home, "runtime/node")
    context.load_cert_chain(folder / "certificate.pem", folder / "key.pem")
    context.load_verify_locations(folder / "authority.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    callers: list[str] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        callers.append(dict(pair[0] for pair in writer.get_extra_info("peercert")["subject"])["commonName"])
        writer.write(ANSWER)
        writer.close()

    port, loop, ready = free_port(), asyncio.new_event_loop(), threading.Event()

    async def listen() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1", port, ssl=context) as listening:
            ready.set()
            await listening.serve_forever()

    def run() -> None:
        with pytest.raises(asyncio.CancelledError):
            loop.run_until_complete(task)
        loop.close()

    task = loop.create_task(listen())
    thread = threading.Thread(target=run)
    thread.start()
    assert ready.wait(60)
    try:
        yield f"127.0.0.1:{port}", callers
    finally:
        loop.call_soon_threadsafe(task.cancel)
        thread.join()


@pytest.fixture(scope="module")
def plant() -> Authority:
    return Authority()


def test_nodes_authenticate_each_other(plant: Authority, tmp_path: Path) -> None:
    first, edge = plant.node(tmp_path / "first", "first"), plant.node(tmp_path / "edge", "edge-1")
    with server(first) as (address, callers):
        assert call(edge, Peer("first", address), "GET", "/") == (200, b"hi")
        assert callers == ["edge-1"]
        with pytest.raises(
            Unavailable, match=f"node edge-2 at {address}: a different node is listening at that address"
        ):
            call(edge, Peer("edge-2", address), "GET", "/")
        stranger = Authority().node(tmp_path / "other", "edge-1")  # of another platform with the same names
        with pytest.raises(Unavailable, match="the certificate is not valid for first"):
            call(stranger, Peer("first", address), "GET", "/")
        assert callers == ["edge-1"]


def test_an_unreachable_node_is_reported_with_its_address(plant: Authority, tmp_path: Path) -> None:
    edge, address = plant.node(tmp_path, "edge-1"), f"127.0.0.1:{free_port()}"
    with pytest.raises(Unavailable, match=f"cannot reach node first at {address}: connection refused"):
        call(edge, Peer("first", address), "GET", "/")


def test_certificates_are_generated_in_a_subprocess(plant: Authority) -> None:
    asked = certificates.made("request", name="edge-1")
    signed = certificates.made("sign", **plant.own, request=asked["request"], name="edge-1", platform="plant")
    assert set(signed) == {"certificate", "serial"} and int(signed["serial"], 16)
    with pytest.raises(Refused, match="cannot sign the certificate request"):
        certificates.made("sign", **plant.own, request="none", name="edge-1", platform="plant")


@pytest.mark.parametrize("name", ["authority.pem", "certificate.pem", "key.pem"])
def test_an_empty_or_missing_file_is_reported(tmp_path: Path, name: str) -> None:
    identity = Authority().node(tmp_path, "first", "127.0.0.1:1")
    file = tmp_path / "runtime/node" / name
    for spoil, reason in ((lambda: file.write_text(""), "the file is corrupt"), (file.unlink, "no such file")):
        spoil()
        with pytest.raises(Unavailable, match=f"cannot use {file}: {reason}"):
            call(identity, identity.first_peer, "GET", "/")
