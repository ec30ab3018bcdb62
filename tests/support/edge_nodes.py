"""Act as an edge node of a test cluster, with its certificate but without the checks of its own system process."""

import asyncio
import json
import socket
from collections.abc import Awaitable, Callable
from typing import Any

from headworks.nodes import calls
from headworks.nodes.identity import Peer, load
from headworks.nodes.topic_calls import calling_context
from headworks.store import Store
from headworks.store.remote import Remote
from support.cli import Site


def peer_of(server: Site) -> Peer:
    identity = load(server.home)
    return Peer(identity.name, identity.address)


def request(node: Site, server: Site, method: str, path: str, body: object = None) -> tuple[int, bytes]:
    data = b"" if body is None else json.dumps(body).encode()
    return calls.call(load(node.home), peer_of(server), method, path, data, timeout_s=60)


def with_store(node: Site, server: Site, use: Callable[[Store], Awaitable[Any]]) -> Any:
    """Run `use` with the store that a server serves to a node."""

    async def run() -> Any:
        store = Store(Remote(lambda: calls.connect(load(node.home), peer_of(server))))
        try:
            return await use(store)
        finally:
            await store.close()

    return asyncio.run(run())


def open_topic_link(node: Site, server: Site) -> socket.socket:
    identity = load(node.home)
    connection = calls.open_tls(calling_context(identity), identity.platform, peer_of(server), 60)
    connection.sendall(b'{"address": ["127.0.0.1", 0]}\n')
    assert connection.recv(100) == b"\n"
    return connection


def is_closed(connection: socket.socket) -> bool:
    """Wait for the other side's next action; True if it disconnects."""
    try:
        return not connection.recv(100)
    except ConnectionError:
        return True


def deploy(server: Site, app: str, units: str, release: str = "1") -> Any:
    directory = server.root / app
    directory.mkdir(exist_ok=True)
    (directory / "app.yaml").write_text(f'version: 2\napp: {app}\nrelease: "{release}"\n{units}')
    return server.hw("deploy", str(directory))
