"""A server's nginx lets an edge node reach only the declared services, and closes revoked connections."""

import socket
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from headworks.nodes import nginx as front
from headworks.nodes.calls import context_of
from headworks.nodes.identity import host_and_port, load, server_name
from support.cli import Site, site
from support.edge_nodes import deploy, is_closed, with_store
from support.nginx import Greeter, module, nginx, running, three_ports, wrapper_in
from support.ports import free_port
from support.waiting import wait_for

IDLE = 'command: [sleep, "86400"], ready: spawned'
CLIENT = "services: {{client: {{" + IDLE + ", node: box, access: {{services: [{}]}}}}}}"


def connect(node: Site, server: Site, port: int) -> socket.socket | None:
    """Connect as the node's nginx would. None if the server refuses."""
    identity = load(server.home)
    name = server_name(identity.name, identity.platform).replace("api", f"p{port}", 1)
    with suppress(OSError), ExitStack() as closing:
        plain = closing.enter_context(socket.create_connection(host_and_port(identity.address), 60))
        connection = closing.enter_context(context_of(load(node.home)).wrap_socket(plain, server_hostname=name))
        if connection.recv(100) == b"hello":
            closing.pop_all()
            return connection
    return None


def test_only_declared_services_are_reachable_until_revoked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", wrapper_in(tmp_path))
    entrance, api, cache, db, peer = (free_port() for _ in range(5))
    with site() as server, site() as box, ExitStack() as closing:
        published = {"api": f"{{port: {api}, peers: [{peer}]}}", "cache": cache, "db": db}
        server.up(
            "services:\n" + "".join(f"  {name}: {{{IDLE}, publish: {port}}}\n" for name, port in published.items())
        )
        options = "--node", "a", "--address", f"127.0.0.1:{entrance}", "--listen", f"127.0.0.1:{three_ports()}"
        token = server.hw("node", "invite", "--edge", "--json", *options).good().json["word"]
        (directory := server.root / "front").mkdir()
        settings = front.MachineSettings([f"127.0.0.1:{entrance}"], "", str(directory), module())
        closing.enter_context(nginx(directory, front.configuration(load(server.home), settings), entrance))
        for port in (api, cache, db, peer):
            closing.enter_context(running(Greeter(port, b"hello")))
        box.hw("node", "join", token, "--node", "box", "--address", f"127.0.0.1:{free_port()}").good()
        assert connect(box, server, api) is None

        deploy(server, "field", CLIENT.format("main/api, main/cache")).good()
        to_cache = closing.enter_context(wait_for(lambda: connect(box, server, cache), "the route"))
        assert connect(box, server, db) is None and connect(box, server, peer) is None
        listed = with_store(box, server, lambda store: store.get("/serves/a")).value
        assert b"main/api" in listed and b"main/db" not in listed

        deploy(server, "field", CLIENT.format("main/api"), "2").good()
        assert is_closed(to_cache)
        to_api = closing.enter_context(wait_for(lambda: connect(box, server, api), "the remaining route"))
        server.hw("node", "rm", "box").good()
        assert is_closed(to_api)
        wait_for(lambda: not (connection := connect(box, server, api)) or connection.close(), "the refusal")
