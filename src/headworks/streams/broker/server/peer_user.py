"""Identifies the OS user at the other end of a loopback connection.

TCP does not carry credentials, but the kernel knows the owner of every local socket. `sock_diag(7)` looks up a single
connection quickly; the tables in /proc/net are the fallback.

After the peer closes its socket, the kernel still lists the connection, but with owner root and inode 0.
"""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from headworks.foundation.procfs import tcp_sockets
from headworks.streams.access import BrokerUser

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = 4, 20, 1
ALL_STATES = 0xFFFFFFFF
_HEAD = struct.Struct("=IHHII")  # nlmsghdr: size, kind, flags, number, sender
_REQUEST = struct.Struct("=BBBxI2s2s16s16sIII")  # inet_diag_req_v2
_OWNER = struct.Struct("=II")  # the last fields of the inet_diag_msg response: uid and inode
_OWNER_AT = _HEAD.size + 4 + 48 + 12  # after state, addresses, timers and queues
End = tuple[str, int]


class Peer(NamedTuple):
    """A connected client. `address` is the broker address advertised to it; `secure` means TLS."""

    host: str
    uid: int | None
    address: End
    secure: bool = False
    edge: BrokerUser | None = None


def peer_of(client: socket.socket) -> Peer:
    """Identify the client of a socket."""
    return Peer(str(client.getpeername()[0]), owner(client), client.getsockname()[:2])


def owner(client: socket.socket) -> int | None:
    """The peer's uid, or None if the peer is remote, has closed its socket or cannot be looked up."""
    try:
        peer, local = client.getpeername()[:2], client.getsockname()[:2]
    except OSError:  # already disconnected
        return None
    with suppress(OSError, struct.error):
        return _query(client.family, peer, local)
    with suppress(OSError, ValueError, IndexError):
        return _listed(client.family, peer, local)
    return None


def _query(family: int, peer: End, local: End) -> int | None:
    hosts = [socket.inet_pton(family, host).ljust(16, b"\0") for host, _ in (peer, local)]
    ports = [port.to_bytes(2, "big") for _, port in (peer, local)]
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, ALL_STATES, *ports, *hosts, 0, 0xFFFFFFFF, 0xFFFFFFFF)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC, NETLINK_SOCK_DIAG) as kernel:
        kernel.settimeout(1.0)
        kernel.send(_HEAD.pack(_HEAD.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 1, 0) + request)
        reply = kernel.recv(4096)
    if _HEAD.unpack_from(reply)[1] != SOCK_DIAG_BY_FAMILY:  # an error: no such local socket, or no kernel module
        raise OSError("the kernel returned no information about this connection")
    uid, inode = _OWNER.unpack_from(reply, _OWNER_AT)
    return int(uid) if inode else None


def _listed(family: int, peer: End, local: End) -> int | None:
    endpoints = (*_format_endpoint(family, peer), *_format_endpoint(family, local))
    return next((entry.uid for entry in tcp_sockets() if entry[:4] == endpoints and entry.inode), None)


def _format_endpoint(family: int, end: End) -> End:
    """Format an endpoint as in `TcpSocket`."""
    packed = socket.inet_pton(family, end[0])
    words = struct.unpack(f">{len(packed) // 4}I", packed)
    return "".join(struct.pack("=I", word).hex().upper() for word in words), end[1]
