"""A loopback relay that damages the responses of a simulated device, for `testing.py`.

It uses threads, so it keeps working while a faulty driver blocks its event loop.
"""

import socket
import socketserver
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

LOOPBACK = "127.0.0.1"
CHUNK_BYTES = 1 << 16
DATAGRAM_IDLE_S = 0.2
Fault = Callable[[bytes], Iterable[bytes]]  # yields the pieces to send instead; an OSError closes the connection


def unchanged(response: bytes) -> Iterable[bytes]:
    """No fault."""
    return [response]


@dataclass
class FaultyRelay:
    """Tests change `device_port` and `fault` while it runs."""

    port: int = 0
    device_port: int = 0  # 0 while the device is switched off
    fault: Fault = unchanged

    def forward_responses(self, device: socket.socket, send: Callable[[bytes], object]) -> None:
        """Returns when either side has disconnected."""
        with suppress(OSError):
            while response := device.recv(CHUNK_BYTES):
                for piece in self.fault(response):
                    send(piece)


class _StreamServer(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, relay: FaultyRelay) -> None:
        super().__init__((LOOPBACK, 0), socketserver.BaseRequestHandler)
        self._relay = relay

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(OSError), socket.create_connection((LOOPBACK, self._relay.device_port)) as device:
            threading.Thread(target=self._forward_requests, args=(request, device), daemon=True).start()
            self._relay.forward_responses(device, request.sendall)

    def _forward_requests(self, client: socket.socket, device: socket.socket) -> None:
        """Also disconnects from a simulator that keeps its connections after it has stopped."""
        with suppress(OSError):
            while (chunk := client.recv(CHUNK_BYTES)) and device.getpeername()[1] == self._relay.device_port:
                device.sendall(chunk)
        with suppress(OSError):
            device.shutdown(socket.SHUT_RDWR)


class _DatagramServer(socketserver.UDPServer):
    max_packet_size = CHUNK_BYTES

    def __init__(self, relay: FaultyRelay) -> None:
        super().__init__((LOOPBACK, 0), socketserver.BaseRequestHandler)
        self._relay = relay
        self._sockets: dict[tuple[str, int], socket.socket] = {}  # by client

    def finish_request(self, request: object, client_address: tuple[str, int]) -> None:
        assert isinstance(request, tuple)
        if client_address not in self._sockets:
            device = self._sockets[client_address] = socket.socket(type=socket.SOCK_DGRAM)
            device.bind((LOOPBACK, 0))
            device.settimeout(DATAGRAM_IDLE_S)
            threading.Thread(target=self._forward_responses, args=(device, client_address), daemon=True).start()
        if self._relay.device_port:
            self._sockets[client_address].sendto(request[0], (LOOPBACK, self._relay.device_port))

    def _forward_responses(self, device: socket.socket, client: tuple[str, int]) -> None:
        with device:
            while self.fileno() >= 0:
                self._relay.forward_responses(device, lambda piece: self.socket.sendto(piece, client))


@contextmanager
def faulty_relay(transport: str) -> Iterator[FaultyRelay]:
    """Listen on a free port. `transport` is `tcp` or `udp`."""
    relay = FaultyRelay()
    with _DatagramServer(relay) if transport == "udp" else _StreamServer(relay) as server:
        relay.port = server.socket.getsockname()[1]
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield relay
        finally:
            server.shutdown()
