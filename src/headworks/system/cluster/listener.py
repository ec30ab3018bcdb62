"""The node port: serves the API to other nodes over TLS.

A client's certificate identifies its node, which must still be a member. A client without a certificate (a guest) may
only join (`api/application.py`). A certificate from another CA fails the handshake.

Connections for topics are handed to the topic link unread (`nodes/topic_link.py`).

Slow or malformed clients cannot lock out nodes: silent connections, handshakes and guests each have their own limit, at
which the oldest is dropped.

Boot holds a duplicate of the listening socket, so connections queue while the system process is replaced.
"""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Error, Unavailable
from headworks.foundation.addresses import join_host_port
from headworks.home import Layout
from headworks.host.boot_client_blocking import return_listener, send_request, take_listener
from headworks.native import tcp
from headworks.native.connections import BACKLOG
from headworks.nodes.calls import EDGE_TIMEOUT_S, load_node_keys
from headworks.nodes.identity import PORT, Identity, certified_node, host_and_port
from headworks.nodes.topic_calls import GREETING_BYTES_MAX, offers_topic_protocol
from headworks.streams import handover
from headworks.system.boot.messages import NODE_SOCKET
lazy from headworks.system.transport.server import Server

SILENT_MAX = HANDSHAKES_MAX = GUESTS_MAX = 100
HANDSHAKE_S = 5.0
GUEST_S = 30.0  # a joining machine sends one request per connection
SHUTDOWN_S = 2.0
ACCEPT_RETRY_S = 1.0  # after an error, such as too many open files
PORTS = 100  # ports to try when none is configured
BOOT_S = 5.0
KEEP_ALIVE = {"idle_s": 15, "interval_s": 5, "count": 3}  # detects dead links
GUEST = "guest"  # a caller without a certificate

IsMember = Callable[[str, str], Awaitable[bool]]  # by name and serial number of the certificate


def open_socket(home: str, listen: str) -> tuple[socket.socket, str]:
    """Return a listening socket and its address, reusing the one that boot holds if possible. Without a port, bind the
    first free one from the default upwards. Raises Unavailable.
    """
    with suppress(Error):
        name = f"{NODE_SOCKET}{listen}"
        if name in send_request(home, "list", timeout_s=BOOT_S)["listeners"]:
            return take_listener(home, name), listen
    host, port = host_and_port(listen)
    for number in [port] if port else range(PORT, PORT + PORTS):
        try:
            return _bind(host, number), join_host_port(host, number)
        except OSError as error:
            reason = str(error.strerror or error).partition(" (")[0].lower()  # Python appends the address
    target = f"port {port or PORT}" if not host else join_host_port(host, port or PORT)
    hint = "choose another address with --address or --listen; nothing was changed"
    raise Unavailable(f"cannot listen on {target}: {reason}", hint=hint)


def _bind(host: str, port: int) -> socket.socket:
    if not host and socket.has_dualstack_ipv6():
        return socket.create_server(("", port), family=socket.AF_INET6, backlog=BACKLOG, dualstack_ipv6=True)
    return socket.create_server(
        (host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET, backlog=BACKLOG
    )


def keep_in_boot(home: str, listen: str, sock: socket.socket) -> None:
    """Hand boot a duplicate of the socket for the next system process."""
    with suppress(Error, OSError):  # otherwise connections are refused while this process is replaced
        if send_request(home, "hello", timeout_s=BOOT_S).get("cloexec"):  # otherwise units would inherit it
            return_listener(home, f"{NODE_SOCKET}{listen}", sock)


def release_socket(home: str, listen: str) -> None:
    """Have boot close its duplicate of the socket."""
    with suppress(Error):
        send_request(home, "unlisten", timeout_s=BOOT_S, name=f"{NODE_SOCKET}{listen}")


def is_closing(home: str) -> bool:
    """Whether the platform is shutting down, so that no system process will follow this one."""
    try:
        return bool(send_request(home, "hello", timeout_s=BOOT_S)["closing"])
    except Error:
        return False


class NodeListener:
    """Accepts and authenticates connections, then hands them to `server`."""

    def __init__(self, server: Server, identity: Identity, is_member: IsMember, sock: socket.socket) -> None:
        self.sock = sock
        self.knows_members: Callable[[], bool] = lambda: True
        self.has_edges: Callable[[], bool] = lambda: False
        self._server, self._is_member = server, is_member
        self._context, self._link = _context(identity), Path(identity.home, Layout.LINK_SOCKET)
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}  # all three are ordered oldest first
        self._handshakes: dict[asyncio.Task[None], None] = {}
        self._guests: dict[asyncio.Transport, asyncio.TimerHandle] = {}
        sock.setblocking(False)
        self._accepting = asyncio.get_running_loop().create_task(self._accept())

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, _ = await loop.sock_accept(self.sock)
            except OSError:
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            if len(self._silent) >= SILENT_MAX:
                self._disconnect(next(iter(self._silent)))
            silence_s = EDGE_TIMEOUT_S if self.has_edges() else HANDSHAKE_S
            self._silent[client] = loop.call_later(silence_s, self._disconnect, client)
            loop.add_reader(client, self._begin, client)
            await asyncio.sleep(0)  # `sock_accept` does not yield while connections are queued

    def _unwatch(self, client: socket.socket) -> None:
        self._silent.pop(client).cancel()
        asyncio.get_running_loop().remove_reader(client)

    def _disconnect(self, client: socket.socket) -> None:
        self._unwatch(client)
        client.close()

    def _begin(self, client: socket.socket) -> None:
        """Dispatch a connection once it has sent data or closed."""
        try:
            greeting = client.recv(GREETING_BYTES_MAX, socket.MSG_PEEK)
            if is_for_link := offers_topic_protocol(greeting):
                handover.send(self._link, client)
        except OSError:
            greeting, is_for_link = b"", False
        if not greeting or is_for_link:
            self._disconnect(client)
            return
        self._unwatch(client)
        if len(self._handshakes) >= HANDSHAKES_MAX:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()
        task = asyncio.get_running_loop().create_task(self._authenticate(client))
        self._handshakes[task] = None
        task.add_done_callback(lambda done: self._handshakes.pop(done, None))

    async def _authenticate(self, client: socket.socket) -> None:
        """Authenticate the client and pass the connection to the server."""
        with suppress(OSError):  # the client disconnected or failed the handshake
            transport = await self._handshake(client)
            try:
                async with asyncio.timeout(HANDSHAKE_S):
                    caller = await self._caller(transport.get_extra_info("peercert"))
            except BaseException:
                transport.abort()
                raise
            if not transport.is_closing():
                if not caller.startswith(("node:", "edge:")):
                    self._add_guest(transport)
                self._server.adopt(transport, caller)
                transport.resume_reading()

    def _add_guest(self, transport: asyncio.Transport) -> None:
        for closed in [guest for guest in self._guests if guest.is_closing()]:
            self._guests.pop(closed).cancel()
        if len(self._guests) >= GUESTS_MAX:
            self._end_guest(next(iter(self._guests)))
        self._guests[transport] = asyncio.get_running_loop().call_later(GUEST_S, self._end_guest, transport)

    def _end_guest(self, transport: asyncio.Transport) -> None:
        self._guests.pop(transport).cancel()
        if not transport.is_closing():  # Debian 12's Python raises on a closing transport
            transport.abort()

    async def _handshake(self, client: socket.socket) -> asyncio.Transport:
        try:
            tcp.keep_alive(client, **KEEP_ALIVE)
            transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                _Waiting,
                client,
                ssl=self._context,
                ssl_handshake_timeout=EDGE_TIMEOUT_S if self.has_edges() else HANDSHAKE_S,
                ssl_shutdown_timeout=SHUTDOWN_S,
            )
            return transport
        except BaseException:
            client.close()
            raise

    async def _caller(self, certificate: dict[str, Any] | None) -> str:
        """`node:NAME`, `edge:NAME`, `removed:NAME` for a former member, or `guest`."""
        if not certificate:
            return GUEST
        name, is_edge = certified_node(certificate)
        if await self._is_member(name, certificate["serialNumber"]):
            return f"{'edge' if is_edge else 'node'}:{name}"
        if is_edge and not self.knows_members():  # it may be new, and must try another server rather than give up
            raise ConnectionAbortedError
        return f"removed:{name}"

    def disconnect(self, node: str, after_s: float) -> None:
        """Close a removed node's current connections. If it rejoins meanwhile, its new ones stay open."""
        self._server.disconnect(f"node:{node}", after_s)
        self._server.disconnect(f"edge:{node}", after_s)

    async def close(self) -> None:
        """Stop accepting and wait briefly for requests in progress. Boot may still hold the socket."""
        self._accepting.cancel()
        for client in list(self._silent):
            self._disconnect(client)
        for task in list(self._handshakes):
            task.cancel()
        self.sock.close()
        await self._server.close()


class _Waiting(asyncio.Protocol):
    """Pauses reading until the client is authenticated."""

    def connection_made(self, transport: Any) -> None:
        transport.pause_reading()


def _context(identity: Identity) -> ssl.SSLContext:
    context = load_node_keys(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), identity)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_OPTIONAL  # a joining machine has no certificate yet
    return context
