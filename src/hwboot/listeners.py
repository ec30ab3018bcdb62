"""Listening sockets that boot holds, so that a port stays open while its service is replaced."""

from __future__ import annotations

import os
import socket

from hwboot.run_records import remove
from hwboot.wire import RequestError, refused

BACKLOG = 4096


def address_of(listener: socket.socket) -> str:
    """`tcp://127.0.0.1:80`, `tcp://[::1]:80` or `unix:///path`; empty for anything else."""
    name = listener.getsockname()
    if listener.family == socket.AF_UNIX:
        return f"unix://{name}"
    host = f"[{name[0]}]" if listener.family == socket.AF_INET6 else name[0]
    return f"tcp://{host}:{name[1]}" if listener.family in (socket.AF_INET, socket.AF_INET6) else ""


def open_listener(address: str) -> socket.socket:
    scheme, _, location = address.partition("://")
    host, _, port = location.rpartition(":")
    try:
        if scheme == "unix" and location.startswith("/"):
            listener = socket.socket(socket.AF_UNIX)
            remove_stale(location)
            listener.bind(location)
        elif scheme == "tcp" and port.isdecimal():
            listener = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind((host.strip("[]"), int(port)))
        else:
            raise refused(f"cannot listen on {address!r}", "use tcp://127.0.0.1:8080 or unix:///run/web.sock")
        listener.listen(BACKLOG)
    except (OSError, OverflowError) as error:
        reason = str(getattr(error, "strerror", None) or error).lower()
        raise RequestError("Conflict", "cannot_listen", f"cannot listen on {address}: {reason}") from None
    return listener


def remove_stale(path: str) -> None:
    """Remove a socket file unless it still accepts connections."""
    with socket.socket(socket.AF_UNIX) as probe:
        if os.path.exists(path) and probe.connect_ex(path):
            remove(path)


def close_listener(listener: socket.socket) -> None:
    """Close a listener, and remove its socket file if it has one."""
    scheme, _, path = address_of(listener).partition("://")
    listener.close()
    if scheme == "unix":
        remove(path)
