"""An address at which the processes of one user meet, without a directory. The first to listen serves the others.

On Linux it is an abstract Unix socket, and elsewhere a TCP port on loopback. Both vanish with their process, and any
user can bind them, so both ends must check `is_own_user`.
"""

import socket
import sys
import time
from typing import NamedTuple

from headworks.native import IS_LINUX
from headworks.native.accounts import effective_uid
from headworks.native.connections import peer
from headworks.native.socket_owners import owner_of
from headworks.native.tcp import reuse_address

_BACKLOG = 4096
_CONNECT_S = 0.5  # Windows takes two seconds to report that nothing listens
_ACCEPT_S = 1.0


class Rendezvous(NamedTuple):
    """The methods raise OSError."""

    family: int
    address: str | tuple[str, int]

    def listen(self) -> socket.socket:
        """Fails if another socket listens."""
        listener = socket.socket(self.family)
        try:
            reuse_address(listener)
            listener.bind(self.address)
            listener.listen(_BACKLOG)
        except OSError:
            listener.close()
            raise
        return listener

    def connect(self) -> socket.socket:
        """Blocks briefly, and fails unless a process of this user listens."""
        connection = socket.socket(self.family)
        try:
            connection.settimeout(_CONNECT_S)
            connection.connect(self.address)
            deadline = time.monotonic() + _ACCEPT_S
            while not is_own_user(connection):  # the other end of a TCP connection has no owner until it is accepted
                if self.family != socket.AF_INET or time.monotonic() > deadline:
                    raise PermissionError("another user listens")
                time.sleep(_ACCEPT_S / 20)
        except OSError:
            connection.close()
            raise
        return connection


def rendezvous(name: str, tcp_port: int) -> Rendezvous | None:
    """None if the system needs a port, and `tcp_port` is 0."""
    if sys.platform == "linux" and IS_LINUX:
        return Rendezvous(socket.AF_UNIX, f"\0{name}-{effective_uid()}")
    return Rendezvous(socket.AF_INET, ("127.0.0.1", tcp_port)) if tcp_port else None


def is_own_user(connection: socket.socket) -> bool:
    """Whether the other end belongs to this user. Raises OSError."""
    if connection.family == socket.AF_INET:
        return owner_of(connection.family, connection.getpeername(), connection.getsockname()) == effective_uid()
    identity = peer(connection)
    return identity is not None and identity.uid == effective_uid()
