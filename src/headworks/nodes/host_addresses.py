"""Connects to hosts with several addresses, of which only one may work, as when a firewall drops IPv6.

Attempts are staggered as in Happy Eyeballs (RFC 8305). The address that last succeeded is tried first.

Used by `calls.py`, `own_address.py`, `system/cluster/peers.py` and `system/cluster/ports/published_ports.py`.
"""

import errno
import os
import selectors
import socket
import time
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from typing import Any

ATTEMPT_DELAY_S = 0.25  # the delay before the next address is tried in parallel
PROBE_S = 2.0
CACHED_MAX = 4096

_answered: dict[tuple[str, int], str] = {}


def looked_up(host: str, port: int) -> list[str]:
    """Resolve a host to IP addresses, in the order in which to try them. Raises OSError."""
    sockaddrs: list[Any] = [info[4] for info in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    addresses = (
        socket.getnameinfo(sockaddr, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0] for sockaddr in sockaddrs
    )
    return sort_addresses(host, port, dict.fromkeys(addresses))


def sort_addresses(host: str, port: int, numbers: Iterable[str]) -> list[str]:
    """Sort a host's addresses so that the one that last succeeded comes first."""
    return sorted(numbers, key=lambda address: address != _answered.get((host, port)))


def remember(host: str, port: int, number: str) -> None:
    """Record the address that accepted a connection."""
    if len(_answered) >= CACHED_MAX:
        _answered.clear()
    _answered[host, port] = number


def choose_address(host: str, port: int) -> tuple[str, bool]:
    """Choose a single address for a host, and return whether it is confirmed: it is the only one, or it accepted a
    connection. Raises OSError if the host has none.
    """
    addresses = looked_up(host, port)
    if len(addresses) > 1:
        with suppress(OSError):
            connection, address = _connect_first(addresses, port, PROBE_S)
            connection.close()
            remember(host, port, address)
            return address, True
    return addresses[0], len(addresses) == 1


def create_connection(host: str, port: int, timeout_s: float) -> socket.socket:
    """Like `socket.create_connection`, but the timeout covers all addresses together."""
    connection, address = _connect_first(looked_up(host, port), port, timeout_s)
    remember(host, port, address)
    connection.settimeout(timeout_s)
    return connection


def _connect_first(addresses: list[str], port: int, timeout_s: float) -> tuple[socket.socket, str]:
    """Return the first connection that is accepted, and its address. Raises the last error if all fail."""
    waiting, until = list(addresses), time.monotonic() + timeout_s
    problem = OSError("the host has no address")
    with ExitStack() as attempts, selectors.PollSelector() as selector:
        while waiting or selector.get_map():
            if waiting:
                address = waiting.pop(0)
                try:
                    attempt = attempts.enter_context(_begin_connect(address, port))
                except OSError as error:
                    problem = error
                    continue
                selector.register(attempt, selectors.EVENT_WRITE, (attempt, address))
            left_s = until - time.monotonic()
            for key, _ in selector.select(min(ATTEMPT_DELAY_S, left_s) if waiting else left_s):
                attempt, address = key.data
                if not (code := attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                    return attempt.dup(), address
                selector.unregister(attempt)
                problem = OSError(code, os.strerror(code))
            if time.monotonic() >= until:
                raise TimeoutError("timed out")
    raise problem


def _begin_connect(address: str, port: int) -> socket.socket:
    """Start a non-blocking connection attempt."""
    family, kind, protocol, _, sockaddr = socket.getaddrinfo(address, port, type=socket.SOCK_STREAM)[0]
    attempt = socket.socket(family, kind, protocol)
    attempt.setblocking(False)
    if (code := attempt.connect_ex(sockaddr)) not in (0, errno.EINPROGRESS):
        attempt.close()
        raise OSError(code, os.strerror(code))
    return attempt
