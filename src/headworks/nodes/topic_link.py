"""The topic link: `python -m headworks.nodes.topic_link HOME [ADDRESS…]` proxies the Kafka protocol between nodes.

    client ── link ══ TLS, through port 443 where nginx has it ══ link ── broker

On a node that uses remote topics, the link listens on the local broker's address. On the storing node, the system
process hands it incoming connections (`system/cluster/listener.py`), and it passes the broker a plaintext socket for
each. Records therefore bypass the system process, and connections survive its restart.

The link stores no records: a producer gets its acknowledgement from the broker, or loses its connection and retries.

Started by `system/cluster/topics/cluster_topics.py`. The handshake is in `topic_calls.py`.
"""

import asyncio
import logging
import os
import signal
import socket
import ssl
import sys
from collections.abc import Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Error, NotFound
from headworks.foundation.local_users import ROOT, owner
from headworks.foundation.relay import CHUNK_BYTES, Streams, relay
from headworks.foundation.sd_notify import Notify
from headworks.home import Layout
from headworks.native.accounts import real_uid
from headworks.nodes import identity as identities
from headworks.nodes.calls import EDGE_TIMEOUT_S, load_node_keys
from headworks.nodes.identity import Identity, certified_node, host_and_port
from headworks.nodes.topic_calls import OPEN_S, PROTOCOL, LinkSettings, calling_context, keep_alive, open_link
from headworks.streams import handover
from headworks.streams.access import BrokerUser, ChangingFile
from headworks.streams.address import bind
from headworks.streams.broker.server.server import raise_descriptor_limit
from headworks.streams.handover import NodeClient

HANDSHAKES_MAX = 100  # unauthenticated connections; the oldest is dropped at the limit
SETTINGS_S = 1.0
FLUSH_TIMEOUT_S = 5.0  # to flush buffered data after one side has closed


class TopicLink:
    """Both ends of the link: outbound for local clients, and inbound for those of other nodes."""

    def __init__(self, identity: Identity) -> None:
        self._identity, self._home = identity, Path(identity.home)
        self._file, self._settings = ChangingFile(self._home / Layout.LINK_SETTINGS), LinkSettings()
        self._client_context = calling_context(identity)
        self._server_context = load_node_keys(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), identity)
        self._server_context.minimum_version, self._server_context.verify_mode = (
            ssl.TLSVersion.TLSv1_2,
            ssl.CERT_REQUIRED,
        )
        self._server_context.set_alpn_protocols([PROTOCOL])
        self._tasks: set[asyncio.Task[None]] = set()
        self._unauthenticated: dict[asyncio.Task[None], None] = {}  # unauthenticated, oldest first
        self._callers: dict[asyncio.StreamWriter, tuple[str, str, BrokerUser | None]] = {}  # see `_is_member`
        self._last_logged = ""

    def refresh(self) -> None:
        """Reload the settings, and disconnect nodes that were removed or whose permissions have changed."""
        if content := self._file.changed_content():
            self._settings = msgspec.json.decode(content, type=LinkSettings)
            for writer, caller in self._callers.items():
                if not self._is_member(*caller):
                    writer.transport.abort()

    def _is_member(self, name: str, serial: str, edge: BrokerUser | None) -> bool:
        if edge is not None:
            return self._settings.edges.get(serial) == edge
        known = self._settings.members.get(name)
        return known is not None and int(known, 16) == int(serial, 16)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- clients of this node

    def accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward a new local client to the storing node."""
        self._start(self._forward_outbound((reader, writer)))

    async def _forward_outbound(self, local: Streams) -> None:
        self.refresh()
        settings, sock = self._settings, local[1].get_extra_info("socket")
        try:
            if settings.peer is not None:
                is_guest = owner(sock) not in {ROOT, real_uid(), *settings.users}
                client = NodeClient(sock.getsockname()[:2], is_guest, is_guest and settings.is_closed)
                identity = self._identity
                remote = await open_link(
                    self._client_context, identity.platform, settings.peer, client, edge=identity.edge
                )
                self._log_change(f"connected to {settings.peer.name}")
                await _join(local, remote)
        except (Error, OSError) as error:
            self._log_change(error.message if isinstance(error, Error) else str(error))
        finally:
            local[1].transport.abort()

    def _log_change(self, text: str) -> None:
        """Log only changes, because clients retry many times a second."""
        if text != self._last_logged:
            self._last_logged = text
            with suppress(OSError):
                print(text, file=sys.stderr, flush=True)

    # --- clients of other nodes

    def take(self, inbox: socket.socket) -> None:
        """Receive the connections that the system process has handed over."""
        for connection, _ in handover.received(inbox):
            if len(self._unauthenticated) >= HANDSHAKES_MAX:
                oldest = next(iter(self._unauthenticated))
                del self._unauthenticated[oldest]
                oldest.cancel()
            self._unauthenticated[self._start(self._forward_inbound(connection))] = None

    async def _forward_inbound(self, connection: socket.socket) -> None:
        task, writer = asyncio.current_task(), None
        assert task is not None
        try:
            async with asyncio.timeout(EDGE_TIMEOUT_S if self._settings.edges else OPEN_S):
                reader, writer = remote = await self._handshake(connection)
                keep_alive(writer, edge=certified_node(writer.get_extra_info("peercert"))[1])
                client = msgspec.json.decode(await reader.readuntil(b"\n"), type=NodeClient)
            self._unauthenticated.pop(task, None)
            await self._serve(remote, client)
        except OSError, EOFError, asyncio.LimitOverrunError, msgspec.DecodeError:
            pass  # the caller disconnected or failed the handshake
        finally:
            self._unauthenticated.pop(task, None)
            if writer is None:
                connection.close()
            else:
                self._callers.pop(writer, None)
                writer.transport.abort()

    async def _handshake(self, connection: socket.socket) -> Streams:
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(CHUNK_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        transport, _ = await loop.connect_accepted_socket(lambda: protocol, connection, ssl=self._server_context)
        return reader, asyncio.StreamWriter(transport, protocol, reader, loop)

    async def _serve(self, remote: Streams, client: NodeClient) -> None:
        writer = remote[1]
        certificate = writer.get_extra_info("peercert")
        (name, is_edge), serial = certified_node(certificate), certificate["serialNumber"].lstrip("0")
        self.refresh()
        edge = self._settings.edges.get(serial)
        if is_edge != (edge is not None) or not self._is_member(name, serial, edge):
            return await _refuse(writer, f"the node does not recognize {name} as a cluster member")
        if self._settings.peer is not None:
            return await _refuse(writer, f"the topics have moved to {self._settings.peer.name}")
        if is_edge:
            if client.is_guest:
                return await _refuse(writer, "on an edge node, only the platform and its units may use shared topics")
            client = NodeClient(client.address, is_guest=True, must_log_in=True, edge=edge)
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                note = msgspec.json.encode(msgspec.structs.replace(client, node=name))
                handover.send(self._home / Layout.BROKER_SOCKET, theirs, note)
            except OSError:
                ours.close()
                return await _refuse(writer, "the broker is not accepting connections")
        self._callers[writer] = name, serial, edge
        writer.write(b"\n")
        return await _join(remote, await asyncio.open_connection(sock=ours, limit=CHUNK_BYTES))


async def _refuse(writer: asyncio.StreamWriter, reason: str) -> None:
    writer.write(f"{reason}\n".encode())
    await _close_writer(writer)


async def _close_writer(writer: asyncio.StreamWriter) -> None:
    writer.close()
    try:
        with suppress(OSError):
            async with asyncio.timeout(FLUSH_TIMEOUT_S):
                await writer.wait_closed()
    finally:
        writer.transport.abort()


async def _join(first: Streams, second: Streams) -> None:
    """Relay until one side closes, then flush the remaining data to the other."""
    try:
        await relay(first, second)
    finally:
        await asyncio.gather(_close_writer(first[1]), _close_writer(second[1]), return_exceptions=True)


async def serve(home: Path, addresses: list[str]) -> None:
    """Serve until SIGTERM."""
    loop, notify, stopping = asyncio.get_running_loop(), Notify(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stopping.set)
    identity = identities.load(home)
    if identity is None:
        raise NotFound("cannot reach other nodes: this home is not part of a cluster")
    link, inbox = TopicLink(identity), handover.listen(home / Layout.LINK_SOCKET)
    loop.add_reader(inbox, link.take, inbox)
    for address in addresses:
        await asyncio.start_server(link.accepted, sock=bind(*host_and_port(address)), limit=CHUNK_BYTES, backlog=1024)
    notify.send("READY=1")
    notify.pulse(loop.call_later)
    while not stopping.is_set():
        link.refresh()
        with suppress(TimeoutError):
            async with asyncio.timeout(SETTINGS_S):
                await stopping.wait()
    os._exit(0)  # there is no state to save, and clients reconnect


if __name__ == "__main__":
    logging.getLogger("asyncio").setLevel(logging.CRITICAL)  # any client could fill the disk with its warnings
    raise_descriptor_limit()
    try:
        asyncio.run(serve(Path(sys.argv[1]), sys.argv[2:]))
    except Error as failure:
        sys.exit(str(failure))
