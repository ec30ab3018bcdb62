"""A Logix simulator that shares no code with the driver: cpppo. It is under the GPL, so it runs in its own process."""

import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from support.foreign_clients import fetch_python_package
from support.waiting import wait_for

PACKAGE = "cpppo==5.2.5"
_MESSAGE_START = {0x6F: 40, 0x70: 46}  # by command


def fetch() -> Path:
    """Install the package into build/, unless it is there."""
    directory = fetch_python_package(PACKAGE)
    assert directory, f"cannot install {PACKAGE}: it needs pip and a package index"
    return directory


@contextmanager
def cpppo_server(port: int, tags: Mapping[str, Sequence[object]]) -> Iterator[None]:
    """Each tag has a type and its elements. Those of `STRING` and `STRUCT` are hexadecimal bytes."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("cpppo_program.py")), json.dumps([port, tags])]

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": str(fetch())}) as server:
        try:
            wait_for(lambda: server.poll() is not None or is_listening(), "cpppo to start")
            assert server.poll() is None, "cpppo has exited"
            yield
        finally:
            server.kill()


@dataclass
class Front:
    """Records CIP requests. `respond` supplies the replies that cpppo lacks, and returns None to forward a request."""

    port: int = 0
    requests: list[bytes] = field(default_factory=list)
    respond: Callable[[bytes], bytes | None] = lambda _: None

    def own_response(self, packet: bytes) -> bytes | None:
        if not (start := _MESSAGE_START.get(packet[0])):
            return None
        self.requests.append(packet[start:])
        if (reply := self.respond(packet[start:])) is None:
            return None
        length = (start - 24 + len(reply)).to_bytes(2, "little")
        return packet[:2] + length + packet[4:start] + reply


@contextmanager
def front_of(server_port: int) -> Iterator[Front]:
    """A proxy for whole EtherNet/IP packets."""
    front = Front()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            address = ("127.0.0.1", server_port)
            with suppress(OSError), socket.create_connection(address) as server, server.makefile("rb") as responses:
                while packet := _read_packet(self.rfile):
                    if (response := front.own_response(packet)) is None:
                        server.sendall(packet)
                        response = _read_packet(responses)
                    if not response:
                        return
                    self.wfile.write(response)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        proxy.daemon_threads = True
        front.port = proxy.server_address[1]
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield front
        finally:
            proxy.shutdown()


def _read_packet(file: BinaryIO) -> bytes:
    header = file.read(24)
    return header + file.read(int.from_bytes(header[2:4], "little"))
