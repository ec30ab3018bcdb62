"""Describes the client of a broker connection."""

import socket
from typing import NamedTuple

from headworks.foundation.local_users import End, owner
from headworks.streams.access import BrokerUser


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
