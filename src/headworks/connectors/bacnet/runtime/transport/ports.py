"""The UDP sockets. They are not connected, because some devices respond from another port or by broadcast.

A fixed port has one socket for all devices. It is bound exclusively, so it neither takes the responses of another
program nor loses its own. Without a fixed port, each endpoint has its own socket, which no other device can congest.
"""

import asyncio
import random
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from headworks.connector_api.polling.driver import NoConnection
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.bacnet.runtime.messages import IAm, Response, Unroutable
from headworks.connectors.bacnet.runtime.transport.calls import Endpoint, Read, Received, Unreachable, Write
from headworks.native.datagrams import collect_errors, refused_destinations
from headworks.native.tcp import is_port_taken
from headworks.stage.polling.line_session import os_error_text

DATAGRAM_BYTES_MAX = 2048
SOCKET_BUFFER_BYTES = 4 << 20  # the system may grant less
DATAGRAMS_PER_TURN = 64
INVOKE_IDS = 256


class Exchange:
    """A request with its invoke ID. A repeated one may get two responses."""

    def __init__(self, port: Port, call: Read | Write, invoke_id: int) -> None:
        self.call = call
        self._port = port
        self._datagram = messages.confirmed(call.request, invoke_id, call.station)
        self._replies = asyncio.Queue[Received | Unreachable](2)
        self._started_at = time.monotonic()

    def send(self) -> None:
        """Send or repeat the request."""
        try:
            self._port.send(self._datagram, self.call.endpoint)
        except OSError as error:
            self.add(Unreachable(os_error_text(error)))

    def add(self, reply: bytes | Unreachable) -> None:
        """Note a datagram for this request, or a failure."""
        with suppress(asyncio.QueueFull):
            elapsed_s = time.monotonic() - self._started_at
            self._replies.put_nowait(Received(reply, elapsed_s) if isinstance(reply, bytes) else reply)

    async def reply_by(self, elapsed_s: float) -> Received | Unreachable | None:
        """The next reply, unless so much time has passed since the start."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._started_at + elapsed_s - time.monotonic()):
                return await self._replies.get()
        return None if self._replies.empty() else self._replies.get_nowait()


class Port:
    """Takes ownership of a socket, and receives until it is closed."""

    def __init__(self, udp: socket.socket) -> None:
        self.i_am_listeners: list[Callable[[IAm, Endpoint], None]] = []
        self._socket = udp
        self._exchanges: dict[str, dict[int, Exchange]] = {}  # by host and invoke ID, oldest first
        self._invoke_ids: dict[str, int] = {}  # the last one of each host
        self._endpoints: set[Endpoint] = set()  # all that got a request
        collect_errors(udp)
        asyncio.get_running_loop().add_reader(udp, self._receive)

    @contextmanager
    def exchange(self, call: Read | Write) -> Iterator[Exchange]:
        """Reserve an invoke ID. Raises NoConnection."""
        host = call.endpoint[0]
        exchanges = self._exchanges.setdefault(host, {})
        if len(exchanges) == INVOKE_IDS:
            raise NoConnection(f"{INVOKE_IDS} requests to this host are already in progress")
        invoke_id = self._invoke_ids.get(host, random.randrange(INVOKE_IDS))  # an earlier socket may be owed responses
        while (invoke_id := (invoke_id + 1) % INVOKE_IDS) in exchanges:
            pass
        self._invoke_ids[host] = invoke_id
        self._endpoints.add(call.endpoint)
        exchanges[invoke_id] = Exchange(self, call, invoke_id)
        try:
            yield exchanges[invoke_id]
        finally:
            del exchanges[invoke_id]

    def send(self, datagram: bytes, endpoint: Endpoint) -> None:
        """Raises OSError. A full buffer loses the datagram, as the network might."""
        self._receive()  # a burst of requests must not let the responses overflow
        with suppress(BlockingIOError):
            try:
                self._socket.sendto(datagram, endpoint)
            except OSError:  # it may concern an earlier datagram
                self._note_errors()
                self._socket.sendto(datagram, endpoint)

    def broadcast(self, datagram: bytes, endpoint: Endpoint) -> None:
        """Like `send`, which cannot broadcast."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        try:
            self.send(datagram, endpoint)
        finally:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 0)

    def close(self) -> None:
        """Release the socket."""
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def _receive(self) -> None:
        for count in range(DATAGRAMS_PER_TURN):
            try:
                datagram, sender = self._socket.recvfrom(DATAGRAM_BYTES_MAX)
            except OSError as error:
                if not count or not isinstance(error, BlockingIOError):
                    self._note_errors()
                return
            self._dispatch(datagram, sender)

    def _note_errors(self) -> None:
        for endpoint in refused_destinations(self._socket):
            for exchange in self._exchanges.get(endpoint[0], {}).values():
                if exchange.call.endpoint == endpoint:
                    exchange.add(Unreachable("nothing listens on this UDP port"))

    def _dispatch(self, datagram: bytes, sender: Endpoint) -> None:
        message = messages.decode(datagram, skips_outcome=True)
        exchanges = self._exchanges.get(sender[0], {})
        if isinstance(message, IAm):
            for listener in self.i_am_listeners:
                listener(message, sender)
        elif isinstance(message, Response) and (exchange := exchanges.get(message.invoke_id)):
            station = exchange.call.station
            if self._is_from(exchange, sender) and (station is None or message.sender in (station, None)):
                exchange.add(datagram)
        elif isinstance(message, Unroutable):  # it has no invoke ID, and follows its request at once
            for exchange in reversed(exchanges.values()):
                station = exchange.call.station
                if self._is_from(exchange, sender) and station and station.network == message.network:
                    exchange.add(datagram)
                    break

    def _is_from(self, exchange: Exchange, sender: Endpoint) -> bool:
        """Another port of the host counts, unless it is known to be another device."""
        return sender == exchange.call.endpoint or sender not in self._endpoints


class Ports:
    """A port is open while it has users."""

    def __init__(self) -> None:
        self._open: dict[int | Endpoint, Port] = {}
        self._users = Counter[int | Endpoint]()

    def is_open(self, local_port: int) -> bool:
        """Whether the transport has this fixed port."""
        return local_port in self._open

    @contextmanager
    def use(self, local_port: int, endpoint: Endpoint) -> Iterator[Port]:
        """Raises NoConnection."""
        key = local_port or endpoint
        if key not in self._open:
            self._open[key] = Port(bound_socket("", local_port))
        self._users[key] += 1
        try:
            yield self._open[key]
        finally:
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key]
                self._open.pop(key).close()


def bound_socket(host: str, port: int, *, is_shared: bool = False) -> socket.socket:
    """A non-blocking socket. Raises NoConnection."""
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.setblocking(False)
    for buffer in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        with suppress(OSError):
            udp.setsockopt(socket.SOL_SOCKET, buffer, SOCKET_BUFFER_BYTES)
    try:
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, is_shared)
        udp.bind((host, port))
    except OSError as error:
        udp.close()
        cause = os_error_text(error)
        if is_port_taken(error):
            cause = "another program, another user's stage or a suspended process has it"
        raise NoConnection(f"cannot use the local port {port}: {cause}") from error
    return udp
