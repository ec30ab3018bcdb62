"""Identifies the OS user at the other end of a loopback connection.

If `native/socket_owners.py` fails on Linux, the tables in /proc/net are the fallback. They list a connection that the
peer has closed with owner root and inode 0.
"""

import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from headworks.foundation.procfs import tcp_sockets
from headworks.native.socket_owners import owner_of
from headworks.streams.access import BrokerUser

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
        return owner_of(client.family, peer, local)
    with suppress(OSError, ValueError, IndexError):
        return _listed(client.family, peer, local)
    return None


def _listed(family: int, peer: End, local: End) -> int | None:
    endpoints = (*_format_endpoint(family, peer), *_format_endpoint(family, local))
    return next((entry.uid for entry in tcp_sockets() if entry[:4] == endpoints and entry.inode), None)


def _format_endpoint(family: int, end: End) -> End:
    """Format an endpoint as in `TcpSocket`."""
    packed = socket.inet_pton(family, end[0])
    words = struct.unpack(f">{len(packed) // 4}I", packed)
    return "".join(struct.pack("=I", word).hex().upper() for word in words), end[1]
