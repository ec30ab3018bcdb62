"""A BACnet router for devices on loopback. Like a serial trunk, it serves each request in turn, even a repeated one."""

import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

NETWORK = 5
_LOOPBACK = "127.0.0.1"
_APDU_START = 11  # of a request to an MS/TP address
_TOO_LONG = 4


@dataclass
class Router:
    """Tests change the settings while it runs."""

    device_ports: Mapping[int, int]  # by MS/TP address
    port: int = 0
    request_s: float = 0.0
    request_bytes_max: int = 1476  # longer ones are rejected
    response_bytes_max: int = 1476  # longer ones are dropped
    lose: int = 0  # so many of the next requests
    uses_other_port: bool = False
    broadcast: tuple[str, int] | None = None  # the destination of all responses
    requests: list[bytes] = field(default_factory=list)
    senders: set[tuple[str, int]] = field(default_factory=set)
    waiting_max: int = 0  # requests that arrived while the trunk was busy

    send: Callable[[bytes, tuple[str, int]], object] = field(init=False)  # from its own port

    def serve(self, request: bytes) -> bytes | None:
        """The NPDU of the response."""
        mac, apdu = request[9], request[_APDU_START:]
        if len(apdu) > self.request_bytes_max:
            return bytes([1, 0x80, 3, _TOO_LONG, 0, NETWORK])
        self.lose -= 1
        time.sleep(self.request_s)
        if self.lose >= 0 or mac not in self.device_ports:
            return None
        with socket.socket(type=socket.SOCK_DGRAM) as trunk:
            trunk.settimeout(10)
            trunk.sendto(datagram_of(b"\x01\x04" + apdu), (_LOOPBACK, self.device_ports[mac]))
            response = trunk.recv(2048)[6:]
        return bytes([1, 0x08, 0, NETWORK, 1, mac]) + response if len(response) <= self.response_bytes_max else None


def datagram_of(npdu: bytes, function: int = 0x0A) -> bytes:
    return bytes([0x81, function]) + (4 + len(npdu)).to_bytes(2) + npdu


@contextmanager
def running(router: Router, host: str = _LOOPBACK) -> Iterator[Router]:
    """Listen on the router's port, or on a free one."""
    waiting = queue.SimpleQueue[tuple[bytes, tuple[str, int]]]()

    def receive() -> None:
        while own.fileno() >= 0:
            with suppress(OSError):
                request, sender = own.recvfrom(2048)
                router.requests.append(request)
                router.senders.add(sender)
                router.waiting_max = max(router.waiting_max, waiting.qsize())
                waiting.put((request, sender))

    def serve() -> None:
        while own.fileno() >= 0:
            with suppress(OSError, queue.Empty):
                request, sender = waiting.get(timeout=0.1)
                if npdu := router.serve(request):
                    datagram = datagram_of(npdu, 0x0B if router.broadcast else 0x0A)
                    (other if router.uses_other_port else own).sendto(datagram, router.broadcast or sender)

    with socket.socket(type=socket.SOCK_DGRAM) as own, socket.socket(type=socket.SOCK_DGRAM) as other:
        own.bind((host, router.port))
        own.settimeout(0.1)
        own.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        other.bind((host, 0))
        router.port = own.getsockname()[1]
        router.send = own.sendto
        for work in (receive, serve):
            threading.Thread(target=work, daemon=True).start()
        yield router
