"""TCP options and calls that differ between systems. Tuning that a system lacks is skipped."""

import errno
import socket
import struct
import sys
from collections.abc import Iterable
from contextlib import suppress
lazy import fcntl
lazy import termios

from headworks.native import IS_LINUX, IS_WINDOWS

__all__ = [
    "acknowledge_now",
    "is_port_taken",
    "keep_alive",
    "limit_unacknowledged",
    "reset_on_close",
    "reuse_address",
    "send_pieces",
    "unread_bytes",
]

JOINED_BYTES_MAX = 1 << 18


def keep_alive(connection: socket.socket, *, idle_s: int, interval_s: int, count: int) -> None:
    """Probe an idle connection, and fail it after `count` unanswered probes."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    for name, value in {idle: idle_s, "TCP_KEEPINTVL": interval_s, "TCP_KEEPCNT": count}.items():
        with suppress(AttributeError, OSError):  # Windows has them since version 1709
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def limit_unacknowledged(connection: socket.socket, timeout_ms: int) -> None:
    """Fail the connection if sent data remains unacknowledged for this long."""
    if sys.platform == "linux" and IS_LINUX:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)


def reset_on_close(connection: socket.socket, *, is_enabled: bool) -> None:
    """Make closing, or the exit of the process, discard the data that the peer has not acknowledged."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("HH" if IS_WINDOWS else "ii", is_enabled, 0))


def acknowledge_now(connection: socket.socket) -> None:
    """Send a delayed acknowledgement immediately."""
    if sys.platform == "linux" and IS_LINUX:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)


def unread_bytes(connection: socket.socket) -> int:
    """The size of the data that has arrived but was not received yet; 0 on Windows."""
    if sys.platform == "win32":
        return 0
    return int.from_bytes(fcntl.ioctl(connection, termios.FIONREAD, bytes(4)), sys.byteorder)


def is_port_taken(error: OSError) -> bool:
    """Whether `bind` failed because the port is in use. Windows denies access to exclusive and reserved ports."""
    return error.errno == errno.EADDRINUSE or (IS_WINDOWS and isinstance(error, PermissionError))


def reuse_address(listener: socket.socket) -> None:
    """Allow binding a port whose earlier connections are in TIME_WAIT.

    Windows does so by default. There, SO_REUSEADDR would allow binding a port on which another process listens.
    """
    if sys.platform != "win32":
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


if sys.platform == "win32":

    def send_pieces(connection: socket.socket, pieces: Iterable[bytes | bytearray | memoryview], /) -> int:
        """Send a prefix of the concatenated buffers, and return its length."""
        joined = bytearray()
        for piece in pieces:
            joined += memoryview(piece)[: JOINED_BYTES_MAX - len(joined)]
        return connection.send(joined)

else:
    send_pieces = socket.socket.sendmsg
