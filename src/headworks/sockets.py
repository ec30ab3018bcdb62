"""Sockets: connect to a Unix socket, or listen on one, however long its path is.

Standard library only, and little of it: every program that uses `headworks.unit` loads this module.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PATH_BYTES_MAX = 100  # a socket's address holds 107; some are left for names that children add
BACKLOG = 1024


@contextmanager
def short_address(path: str) -> Iterator[str]:
    """`path`, or a short name for it while this is open."""
    if len(os.fsencode(path)) <= PATH_BYTES_MAX:
        yield path
        return
    folder = os.open(os.path.dirname(path), os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{os.path.basename(path)}"
    finally:
        os.close(folder)


def connect(path: str, timeout_s: float) -> socket.socket:
    """A stream connection to the socket at `path`. Raises OSError, at once if its backlog is full: so an event loop
    may call this.
    """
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
    """A new listening socket at `path`; a file that a dead process left there is replaced.

    It is bound under another name that is then renamed into place: no client ever finds it with too open rights, or no
    file at all.
    """
    listener, new = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM), f"{path}.{os.getpid()}"
    try:
        with suppress(FileNotFoundError):
            os.unlink(new)
        with short_address(new) as address:
            listener.bind(address)
        os.chmod(new, mode)
        listener.listen(BACKLOG)
        os.replace(new, path)
    except BaseException:
        listener.close()
        raise
    listener.setblocking(False)
    return listener


def is_loopback(host: str) -> bool:
    """Whether only programs of this machine reach this host."""
    from ipaddress import ip_address  # slow to import

    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
