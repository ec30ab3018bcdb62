"""Identifying the user at the other end of a broker connection."""

import os
import socket
from collections.abc import Callable

import pytest

from headworks.streams.broker.server import peer_user


def by_tables(client: socket.socket) -> int | None:
    return peer_user._listed(client.family, client.getpeername()[:2], client.getsockname()[:2])


@pytest.mark.parametrize("owner", [peer_user.owner, by_tables])
@pytest.mark.parametrize(("family", "host"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")])
def test_an_exited_peer_is_not_mistaken_for_root(
    family: socket.AddressFamily, host: str, owner: Callable[[socket.socket], int | None]
) -> None:
    """The broker may still read requests that the peer sent before it exited."""
    with socket.create_server((host, 0), family=family) as server, socket.socket(family) as client:
        client.connect(server.getsockname())
        accepted, _ = server.accept()
        with accepted:
            assert owner(accepted) == os.getuid()
            client.sendall(b"a request")
            client.close()
            assert accepted.recv(100) == b"a request"
            assert accepted.recv(100) == b""  # now the other end is closed
            assert owner(accepted) is None
