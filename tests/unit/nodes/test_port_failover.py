"""Failover of published ports with real nginx: new connections avoid a dead node, and established ones are closed."""

import asyncio
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from headworks.home import Layout
from headworks.model.specs import Publish
from headworks.nodes.calls import context_of
from headworks.nodes.identity import host_and_port, server_name
from headworks.nodes.nginx import BROWSERS, internal_address
from headworks.nodes.published import Neighbour, Ports, configuration, incoming_sockets
from headworks.system.cluster.ports import dead_peers
from headworks.system.cluster.ports.nginx_control import NginxControl
from support.nginx import Greeter, module, nginx, node, running, three_ports, tls_of
from support.nodes import Authority
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

NAME = "shop.example.com"
RESPONSE = b"HTTP/1.0 200 OK\r\n\r\n"


class Proxy(NamedTuple):
    """The nginx of a node without an instance, and the TLS endpoints of the nodes `a` and `b`."""

    pid: int
    port: int
    browsers: tuple[str, int]
    peers: dict[str, Greeter]
    closing: ExitStack

    def connect(self) -> tuple[str, socket.socket]:
        """Open a connection, and return it with the name of the node that accepted it."""
        client = self.closing.enter_context(socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S))
        return client.recv(100).removeprefix(RESPONSE)[:1].decode(), client

    def silence(self, node: str) -> None:
        """Drop new connections, as a dead machine does, by filling the backlog. Established ones stay open."""
        peer = self.peers[node]
        peer.shutdown()
        peer.socket.listen(0)
        self.closing.enter_context(socket.create_connection(peer.socket.getsockname()))

    def check_peers(self) -> None:
        ports = {peer.server_address[1] for peer in self.peers.values()}
        asyncio.run(dead_peers.disconnect_dead_peers(self.pid, ports))


@contextmanager
def proxy_in(home: Path) -> Iterator[Proxy]:
    plant, port, peers, others = Authority(), free_port(), {}, {}
    first = plant.node(home, "first", f"127.0.0.1:{three_ports()}")
    with ExitStack() as closing:
        for name in "ab":
            identity = plant.node(home.with_name(name), name, f"127.0.0.1:{free_port()}")
            peers[name] = Greeter(host_and_port(identity.address)[1], RESPONSE + name.encode(), tls_of(identity))
            others[name] = Neighbour(identity.address, identity.serial, {"shop/web": Publish(port, NAME)})
            closing.enter_context(running(peers[name]))
        folder, browsers = home / Layout.NGINX_FOLDER, host_and_port(internal_address(first, BROWSERS))
        (folder / "temporary").mkdir(parents=True)
        text = configuration(Ports(first, {}, frozenset(), others, {}, module()))
        closing.enter_context(nginx(folder, text, browsers[1]))
        yield Proxy(wait_for(NginxControl(folder).pid), port, browsers, peers, closing)


def test_connections_fail_over_to_a_reachable_node(short_path: Path) -> None:
    with proxy_in(short_path / "home") as proxy:
        assert {proxy.connect()[0] for _ in range(8)} == {"a", "b"}
        proxy.silence("a")
        assert {proxy.connect()[0] for _ in range(12)} == {"b"}


def test_a_post_fails_over_if_it_was_not_sent(short_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with proxy_in(short_path / "home") as proxy:
        proxy.silence("a")
        for _ in range(4):
            plain = socket.create_connection(proxy.browsers, TIMEOUT_S)
            plain.sendall(b"PROXY UNKNOWN\r\n")
            with context.wrap_socket(plain, server_hostname=NAME) as browser:
                browser.sendall(f"POST / HTTP/1.1\r\nHost: {NAME}\r\nContent-Length: 0\r\n\r\n".encode())
                assert browser.recv(100).startswith(b"HTTP/1.1 200")


def test_the_home_may_contain_nginx_syntax(short_path: Path) -> None:
    with proxy_in(short_path / "a b;#{'\"\\nü") as proxy:
        assert proxy.connect()[0] in ("a", "b")


@pytest.mark.parametrize("has_pidfd_getfd", [True, False])
def test_connections_to_a_dead_node_are_closed(
    has_pidfd_getfd: bool, short_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dead_peers, "PROBE_S", 1.0)
    if not has_pidfd_getfd:
        monkeypatch.setattr("hwboot.linux._SYS_PIDFD_GETFD", -1)
    with proxy_in(short_path / "home") as proxy:
        clients = dict(proxy.connect() for _ in range(8))
        proxy.silence("a")
        proxy.check_peers()
        assert clients["a"].recv(100) == b""
        if has_pidfd_getfd and "not permitted" not in capfd.readouterr().err:  # as in some containers
            clients["b"].sendall(b"still connected")
            assert clients["b"].recv(100) == b"still connected"
        wait_for(lambda: proxy.connect()[0] == "b", "a new connection")


def test_a_frozen_node_counts_as_dead() -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen, running(alive := Greeter(free_port(), b"")):
        assert asyncio.run(dead_peers._is_unreachable(frozen.getsockname(), 0.2))
        assert not asyncio.run(dead_peers._is_unreachable(alive.socket.getsockname(), TIMEOUT_S))


def test_incoming_connections_of_a_dead_node_are_closed(short_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_peers, "PROBE_S", 0.1)
    plant, port = Authority(), free_port()
    own, peer = (plant.node(short_path / name, name, f"127.0.0.1:{three_ports()}") for name in "ab")
    own = own._replace(address=f"127.0.0.1:{free_port()}")
    served, other = {"main/db": Publish(port, member=True)}, Neighbour(peer.address, peer.serial, {})
    directory = Path(own.home, Layout.NGINX_FOLDER)
    sockets = incoming_sockets(Ports(own, served, frozenset(), {}, {}), other)
    incoming = {str(directory / name): host_and_port(peer.address) for name in sockets}
    name = f"p{port}.{server_name('a', own.platform).partition('.')[2]}"
    with (
        running(Greeter(port, b"hello")),
        node(own, served, {"b": other}) as front_port,
        context_of(peer).wrap_socket(
            socket.create_connection(("127.0.0.1", front_port), TIMEOUT_S), server_hostname=name
        ) as client,
    ):
        assert client.recv(100) == b"hello"
        asyncio.run(dead_peers.disconnect_dead_peers(wait_for(NginxControl(directory).pid), (), incoming))
        assert client.recv(100) == b""
