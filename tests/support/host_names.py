"""A host name that resolves to two loopback addresses, of which only the second has a server."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

NAME = "edge.test"
DEAD, ALIVE = "127.0.0.2", "127.0.0.1"


@contextmanager
def two_addresses(port: int, *, is_silent: bool) -> Iterator[None]:
    """Resolve NAME to both addresses in this process. The first refuses connections, or drops them like a firewall."""
    real = socket.getaddrinfo

    def look_up(host: str, *more: Any, **named: Any) -> list[Any]:
        return [
            address_info
            for address in ((DEAD, ALIVE) if host == NAME else (host,))
            for address_info in real(address, *more, **named)
        ]

    with ExitStack() as stack:
        dead = stack.enter_context(socket.socket())
        dead.bind((DEAD, port))
        if is_silent:  # the kernel drops connections beyond the backlog
            dead.listen(0)
            stack.enter_context(socket.create_connection((DEAD, port)))
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(socket, "getaddrinfo", look_up)
        yield
