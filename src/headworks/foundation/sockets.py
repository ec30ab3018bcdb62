"""Unix sockets with paths of any length.

Imports are minimal, because every program that uses `headworks.unit` loads this module.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PATH_BYTES_MAX = 100  # the limit is 107; leave room for suffixes that children add
BACKLOG = 1024


@contextmanager
def short_address(path: str) -> Iterator[str]:
    """Yield `path`, or a /proc alias that is valid within the block if the path is too long."""
    if len(os.fsencode(path)) <= PATH_BYTES_MAX:
        yield path
        return
    directory_fd = os.open(os.path.dirname(path), os.O_PATH)
    try:
        yield f"/proc/self/fd/{directory_fd}/{os.path.basename(path)}"
    finally:
        os.close(directory_fd)


def connect(path: str, timeout_s: float) -> socket.socket:
    """Connect to a Unix socket. Raises OSError immediately if its backlog is full, so an event loop may call this."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    connection.settimeout(timeout_s)
    try:
        with short_address(path) as address:
            connection.connect(address)
    except BaseException:
        connection.close()
        raise
    return connection


def listen(path: str, mode: int = 0o600) -> socket.socket:
    """Listen on `path`, replacing any stale socket file.

    The socket is bound under a temporary name and renamed into place, so clients never find it missing or with the
    wrong permissions.
    """
    listener, temporary = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM), f"{path}.{os.getpid()}"
    try:
        with suppress(FileNotFoundError):
            os.unlink(temporary)
        with short_address(temporary) as address:
            listener.bind(address)
        os.chmod(temporary, mode)
        listener.listen(BACKLOG)
        os.replace(temporary, path)
    except BaseException:
        listener.close()
        raise
    listener.setblocking(False)
    return listener


def is_loopback(host: str) -> bool:
    """Whether the host is a loopback address or `localhost`."""
    from ipaddress import ip_address  # slow to import

    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
