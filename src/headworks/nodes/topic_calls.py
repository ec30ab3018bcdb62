"""Opens a Kafka client's connection to the node that stores the topics.

It uses the node's address and mutual TLS, like any request (`calls.py`). The listener distinguishes it from API
requests by its ALPN protocol. The caller then sends a line that describes its client, and receives an empty line or the
reason for a refusal. The Kafka protocol follows.

Used by `topic_link.py` for clients, and by `system/cluster/topics/cluster_topics.py` as a probe.
"""

import asyncio
import socket
import ssl
from contextlib import suppress

import msgspec

from headworks.errors import Unavailable
from headworks.foundation.relay import CHUNK_BYTES, Streams
from headworks.native import tcp
from headworks.nodes.calls import EDGE_KEEP_ALIVE, EDGE_TIMEOUT_S, EDGE_USER_TIMEOUT_MS, context_of, unreachable
from headworks.nodes.host_addresses import ATTEMPT_DELAY_S
from headworks.nodes.identity import Identity, Peer, host_and_port, server_name
from headworks.streams.access import BrokerUser
from headworks.streams.handover import NodeClient

PROTOCOL = "headworks-topics/1"
GREETING_BYTES_MAX = 4096
OPEN_S = 5.0
USER_TIMEOUT_MS = 20_000  # a connection is dropped when data stays unacknowledged for this long
KEEP_ALIVE = {"idle_s": 5, "interval_s": 5, "count": 3}


class LinkSettings(msgspec.Struct, frozen=True):
    """`runtime/link/settings.json`.

    `peer` is the storing node, or None if that is this one. `members` maps the permitted nodes to their certificates'
    serial numbers. `users` are the uids of local units; with `is_closed`, other users need a password.
    """

    peer: Peer | None = None
    members: dict[str, str] = {}
    users: frozenset[int] = frozenset()
    is_closed: bool = False
    edges: dict[str, BrokerUser] = {}  # by serial number; unlike `members`, they are restricted


def offers_topic_protocol(greeting: bytes) -> bool:
    """Whether a TLS ClientHello offers this protocol."""
    return bytes([len(PROTOCOL)]) + PROTOCOL.encode() in greeting


def calling_context(identity: Identity) -> ssl.SSLContext:
    """The TLS context for `open_link`. Raises Unavailable."""
    context = context_of(identity)
    context.set_alpn_protocols([PROTOCOL])
    return context


def keep_alive(writer: asyncio.StreamWriter, *, edge: bool = False) -> None:
    """Detect a dead link. A slow reader is affected only if it reads nothing for the whole timeout."""
    sock = writer.get_extra_info("socket")
    tcp.keep_alive(sock, **(EDGE_KEEP_ALIVE if edge else KEEP_ALIVE))
    tcp.limit_unacknowledged(sock, EDGE_USER_TIMEOUT_MS if edge else USER_TIMEOUT_MS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


async def open_link(
    context: ssl.SSLContext, platform: str, peer: Peer, client: NodeClient, *, edge: bool = False
) -> Streams:
    """Connect to the broker of `peer`. Raises Unavailable with the reason."""
    name, streams = server_name(peer.name, platform), None
    try:
        async with asyncio.timeout(EDGE_TIMEOUT_S if edge else OPEN_S):
            streams = await asyncio.open_connection(
                *host_and_port(peer.address),
                ssl=context,
                server_hostname=name,
                limit=CHUNK_BYTES,
                happy_eyeballs_delay=ATTEMPT_DELAY_S,
            )
            keep_alive(streams[1], edge=edge)
            refusal = await _greet(streams, client)
        if refusal:
            raise Unavailable(f"cannot use the topics of {peer.name}: {refusal}")
        return streams
    except BaseException as error:
        if streams is not None:
            with suppress(OSError):
                streams[1].transport.abort()
        if isinstance(error, ConnectionResetError | EOFError):
            raise Unavailable(f"cannot use the topics of {peer.name}: the node does not serve topics") from error
        if isinstance(error, OSError):
            raise unreachable(error, peer) from error
        raise


async def _greet(streams: Streams, client: NodeClient) -> str:
    reader, writer = streams
    if writer.get_extra_info("ssl_object").selected_alpn_protocol() != PROTOCOL:
        return "the node runs a version of Headworks that cannot share topics"
    writer.write(msgspec.json.encode(client) + b"\n")
    return (await reader.readuntil(b"\n")).decode("utf-8", "replace").strip()
