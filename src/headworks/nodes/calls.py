"""Requests to other nodes: HTTP over mutual TLS, with certificates from the cluster's CA.

    status, body = call(identity, Peer("edge-1", "10.0.0.7:7443"), "GET", "/v1/nodes")    # blocking: for threads
    connection = await connect(identity, identity.first_peer)                             # messages: for the store

Error responses have the same format as for any other client (`headworks/errors.py`).
"""

import os
import socket
import ssl
import struct
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy import asyncio

lazy from websockets.asyncio.client import ClientConnection
lazy from websockets.asyncio.client import connect as connect_websocket
lazy from websockets.exceptions import InvalidStatus, WebSocketException

from headworks.errors import Denied, Unavailable
from headworks.foundation import http_client
from headworks.home import Layout
from headworks.native import tcp
from headworks.nodes import host_addresses
from headworks.nodes.identity import Identity, Peer, host_and_port, server_name

STORE_PATH = "/v1/nodes/store"
TUNNEL_PATH = "/v1/nodes/tunnel"
CONNECT_S = 10.0
EDGE_TIMEOUT_S = 30.0  # for a handshake or a response that crosses the link of an edge node
TCP_THIN_LINEAR_TIMEOUTS = 16  # from linux/tcp.h: no exponential backoff while few packets are in flight
EDGE_KEEP_ALIVE = {"idle_s": 30, "interval_s": 5, "count": 6}
EDGE_USER_TIMEOUT_MS = 60_000
MESSAGE_BYTES_MAX = 1 << 20  # on connections to the cluster store
ON_BEHALF_HEADER = "asked-by"  # a header with the user on whose behalf the node sends a request
HOSTNAME_MISMATCH = 62  # X509_V_ERR_HOSTNAME_MISMATCH
NO_MEMBER = "no_member"  # the error code for a removed node


def call(
    identity: Identity, node: Peer, method: str, target: str, body: bytes = b"", *, timeout_s: float = 10.0
) -> tuple[int, bytes]:
    """Send a request, and return the response's status and body. Raises Unavailable if there is no response."""
    message = http_client.request(method, target, body)
    return exchange(context_of(identity), identity.platform, node, message, timeout_s)


def exchange(context: ssl.SSLContext, platform: str, node: Peer, message: bytes, timeout_s: float) -> tuple[int, bytes]:
    """Like `call`, but with an explicit TLS context, for a machine that has not joined yet."""
    try:
        with open_tls(context, platform, node, timeout_s) as connection:
            return http_client.exchange(connection, message, timeout_s)
    except (OSError, Unavailable) as error:
        raise unreachable(error, node) from error


def open_tls(context: ssl.SSLContext, platform: str, node: Peer, timeout_s: float) -> ssl.SSLSocket:
    """Connect to a node and verify its name, unless the context disables verification. Raises OSError."""
    plain = _connect(node.address, timeout_s)
    try:
        return context.wrap_socket(plain, server_hostname=server_name(node.name, platform))
    except BaseException:
        plain.close()
        raise


def _connect(address: str, timeout_s: float) -> socket.socket:
    connection = host_addresses.create_connection(*host_and_port(address), timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


async def connect(identity: Identity, node: Peer, path: str = STORE_PATH) -> ClientConnection:
    """Open a WebSocket to a node. Raises Unavailable, or Denied if this node was removed from the cluster."""
    uri = f"wss://{server_name(node.name, identity.platform)}{path}"
    settings: dict[str, Any] = {"open_timeout": CONNECT_S, "ping_interval": None}  # `store/link.py` has its own
    settings |= {"compression": None, "max_size": MESSAGE_BYTES_MAX}
    try:
        settings["ssl"] = context_of(identity)
        plain = await asyncio.to_thread(_connect, node.address, CONNECT_S)  # an explicit socket bypasses proxies
        plain.setblocking(False)
        if identity.edge:
            settings |= {"open_timeout": EDGE_TIMEOUT_S, "close_timeout": 1}
            _tune_for_edge(plain)
        return await connect_websocket(uri, sock=plain, **settings)
    except InvalidStatus as error:
        if error.response.status_code == Denied.http_status:
            raise Denied(f"cannot use the cluster store: {node.name} rejected this node", code=NO_MEMBER) from error
        raise unreachable(error, node) from error
    except (OSError, WebSocketException) as error:
        raise unreachable(error, node) from error


def _tune_for_edge(connection: socket.socket) -> None:
    """Detect a dead server, and discard unsent data on close, so that it cannot arrive after a failover."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, 1)
    tcp.keep_alive(connection, **EDGE_KEEP_ALIVE)
    tcp.limit_unacknowledged(connection, EDGE_USER_TIMEOUT_MS)


def context_of(identity: Identity) -> ssl.SSLContext:
    """The TLS client context of this node. Raises Unavailable."""
    return load_node_keys(client_context(""), identity)


def load_node_keys(context: ssl.SSLContext, identity: Identity) -> ssl.SSLContext:
    """Load a node's CA, certificate and key into `context`. Raises Unavailable, naming the unusable file."""
    names = Layout.NODE_AUTHORITY, Layout.NODE_CERTIFICATE, Layout.NODE_KEY
    authority, certificate, key = (Path(identity.home, name) for name in names)
    file = authority
    try:
        context.load_verify_locations(file)
        file = certificate
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(file)
        file = key
        context.load_cert_chain(certificate, key, password="")
    except OSError as error:
        reason = (
            "the file is corrupt or belongs to another node"
            if isinstance(error, ssl.SSLError)
            else str(error.strerror).lower()
        )
        hint = f"restore it from a backup, or run `hw node rm {identity.name} --force` on this node and join again"
        raise Unavailable(f"cannot use {file}: {reason}", hint=hint) from error
    return context


def client_context(authority: str) -> ssl.SSLContext:
    """A TLS client context that trusts the CA certificate `authority`, if given."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ecdh_curve("prime256v1")  # with OpenSSL 3.0 a handshake takes a third of the time that X25519 needs
    if authority:
        context.load_verify_locations(cadata=authority)
    return context


def unreachable(error: Exception, node: Peer) -> Unavailable:
    """The error for a node that did not respond, with a readable reason."""
    hint = "check that the node is running and that its port is reachable from this machine"
    if isinstance(error, socket.gaierror):
        reason, hint = "the host name does not resolve", "check the host name"
    elif isinstance(error, TimeoutError):
        reason = "the connection timed out"
    elif isinstance(error, ssl.SSLCertVerificationError):
        reason, hint = "a different node is listening at that address", "run `hw node address HOST` on both nodes"
        if error.verify_code != HOSTNAME_MISMATCH:
            reason, hint = (
                f"the certificate is not valid for {node.name} ({error.verify_message})",
                "check which server is listening at that address",
            )
    elif isinstance(error, Unavailable):
        reason = "the connection closed unexpectedly"
    elif isinstance(error, ssl.SSLError):
        reason, hint = (
            f"the TLS connection failed ({(error.reason or 'no reason').lower()})",
            "check which server is listening at that address",
        )
    else:
        number = error.errno if isinstance(error, OSError) else None
        reason = (os.strerror(number) if number else str(error) or "connection reset").lower()  # without the address
    return Unavailable(f"cannot reach node {node.name} at {node.address}: {reason}", hint=hint, address=node.address)
