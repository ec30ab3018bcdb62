"""Terminates TLS in a separate thread, and hands the broker a plaintext socket for each client.

This keeps handshakes, encryption and asyncio out of the broker's loop. The proxy does not parse the traffic; the broker
authenticates clients (`broker/login.py`).

    client ── TLS ── this thread ── socket pair ── the broker's loop
"""

import asyncio
import logging
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import closing, suppress

from headworks.foundation.relay import CHUNK_BYTES, Streams, relay
from headworks.native import event_loop, tcp
from headworks.streams.certificate import name_used

HANDSHAKE_S = 10.0
SHUTDOWN_S = 5.0  # for a client to read the remaining data
GRACE_S = 2.0  # for connections to finish when the proxy closes
PAUSE_S = 1.0  # after an error, such as too many open files
MAPPED = "::ffff:"  # the prefix of IPv4-mapped IPv6 addresses
Deliver = Callable[[socket.socket, str, tuple[str, int]], None]


class TlsProxy:
    """Serves until `close`. Replacing `context` affects new connections.

    `deliver` receives the broker's end of a socket pair, the client's host, and the address that the client used.
    """

    def __init__(
        self, listener: socket.socket, context: ssl.SSLContext, deliver: Deliver, connections_max: int
    ) -> None:
        self.context, self.connections_max = context, max(1, connections_max)
        self._listener, self._deliver = listener, deliver
        self._clients: set[asyncio.Task[None]] = set()
        listener.setblocking(False)
        logging.getLogger("asyncio").setLevel(logging.CRITICAL)  # any client could fill the disk with its warnings
        self._loop = event_loop.new_loop()
        self._main = self._loop.create_task(self._accept())
        self._thread = threading.Thread(target=self._run, name="tls", daemon=True)
        self._thread.start()

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        return len(self._clients)

    @property
    def is_full(self) -> bool:
        """Whether new clients have to wait."""
        return len(self._clients) >= self.connections_max

    def close(self, wait_s: float) -> None:
        """Stop, waiting at most `wait_s` for pending data to be sent."""
        with suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(self._main.cancel)
        self._thread.join(wait_s)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        with suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._main)
        self._loop.close()

    async def _accept(self) -> None:
        slots = asyncio.Semaphore(self.connections_max)
        try:
            while True:
                await slots.acquire()
                try:
                    client, _ = await self._loop.sock_accept(self._listener)
                except OSError:
                    slots.release()
                    await asyncio.sleep(PAUSE_S)
                    continue
                task = self._loop.create_task(self._serve(client))
                self._clients.add(task)
                task.add_done_callback(self._clients.discard)
                task.add_done_callback(lambda _: slots.release())
        finally:
            self._listener.close()
            if self._clients:
                await asyncio.wait(self._clients, timeout=GRACE_S)
            for task in self._clients:
                task.cancel()
            await asyncio.gather(*self._clients, return_exceptions=True)

    async def _serve(self, client: socket.socket) -> None:
        """Serve one client from handshake to close. Its errors affect only its own connection."""
        with suppress(OSError, EOFError), client:
            client.setblocking(False)
            tcp.keep_alive(client, idle_s=60, interval_s=15, count=4)
            host, address = str(client.getpeername()[0]), client.getsockname()[:2]
            outside = await self._handshake(client)
            try:
                ours, theirs = socket.socketpair()
                theirs.setblocking(False)
                inside = await asyncio.open_connection(sock=ours)
                name = name_used(outside[1].get_extra_info("ssl_object"))  # a name that the certificate covers
                self._deliver(theirs, host, (name or address[0].removeprefix(MAPPED), address[1]))
                with closing(inside[1]):
                    await relay(outside, inside)
            finally:
                outside[1].close()
                await outside[1].wait_closed()

    async def _handshake(self, client: socket.socket) -> Streams:
        reader = asyncio.StreamReader(CHUNK_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        transport, _ = await self._loop.connect_accepted_socket(
            lambda: protocol,
            client,
            ssl=self.context,
            ssl_handshake_timeout=HANDSHAKE_S,
            ssl_shutdown_timeout=SHUTDOWN_S,
        )
        return reader, asyncio.StreamWriter(transport, protocol, reader, self._loop)
