"""The listener for other nodes: authentication, and isolation of bad clients. Uses one real node on the loopback."""

import json
import os
import resource
import signal
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import datetime
from pathlib import Path

import psutil
import pytest

from headworks.errors import Unavailable
from headworks.foundation.http_client import request
from headworks.home import Layout
from headworks.nodes.calls import call, client_context, context_of, exchange
from headworks.nodes.identity import Identity, host_and_port, load
from headworks.system.cluster.listener import GUESTS_MAX, HANDSHAKES_MAX
from support.cli import Site, site
from support.nodes import Authority, signed_again
from support.ports import free_port
from support.sizes import size
from support.waiting import wait_for

SERVER = "api.first.test.internal"
CLIENTS = size("NODE_CLIENTS", 1000)
MEANWHILE = 5 * HANDSHAKES_MAX  # come during a handshake; all would take longer than a handshake may
SLOW = {  # sent before a client stalls
    "a second head": b"GET /v1/nodes/authority HTTP/1.1\r\nHost: first\r\n\r\nGET /v1/no",
    "a body": b"POST /v1/nodes HTTP/1.1\r\nHost: first\r\nContent-Length: 100\r\n\r\n{",
}


@pytest.fixture(scope="module")
def first() -> Iterator[Site]:
    with site() as here:
        here.up()
        here.hw("node", "invite", "--node", "first", "--address", f"127.0.0.1:{free_port()}").good()
        yield here


@pytest.fixture
def own(first: Site) -> Identity:
    identity = load(first.home)
    assert identity is not None
    return identity


def connected(own: Identity) -> socket.socket:
    """A connection that has sent nothing yet."""
    return socket.create_connection(host_and_port(own.address), timeout=30)


def test_other_nodes_may_call_only_node_routes(own: Identity) -> None:
    status, body = call(own, own.first_peer, "GET", "/v1/nodes")
    assert status == 200 and json.loads(body)["platform"] == "test"
    for method, path in (
        ("GET", "/v1/config"), ("PUT", "/v1/config"), ("POST", "/v1/nodes/invitations"), ("GET", "/v1/self"),
        ("GET", "/v1/self/values"), ("GET", "/v1/store"), ("GET", "/v1/sessions"), ("POST", "/v1/console/sessions"),
        ("DELETE", "/v1/nodes/first"), ("GET", "/v1/live"), ("GET", "/openapi.json"), ("GET", "/"),
    ):  # fmt: skip
        status, body = call(own, own.first_peer, method, path)
        assert (status, json.loads(body)["kind"]) == (403, "Denied"), path


def test_a_program_without_a_certificate_may_only_ask_to_join(own: Identity) -> None:
    guest = client_context(Path(own.home, "runtime/node/authority.pem").read_text())
    results = [
        exchange(guest, own.platform, own.first_peer, request(*words), 30)
        for words in (("GET", "/v1/nodes/authority"), ("POST", "/v1/nodes", b"{}"), ("GET", "/v1/nodes"))
    ]
    assert [status for status, _ in results] == [200, 400, 403]
    assert "access is restricted to cluster nodes" in json.loads(results[2][1])["message"]


def test_a_certificate_of_another_ca_is_refused(own: Identity, tmp_path: Path) -> None:
    context = context_of(Authority("test").node(tmp_path, "first"))
    context.load_verify_locations(Path(own.home, "runtime/node/authority.pem"))
    with pytest.raises(Unavailable, match="cannot reach node first"):
        exchange(context, own.platform, own.first_peer, request("GET", "/v1/nodes"), 30)


def test_an_expired_certificate_is_refused(own: Identity, tmp_path: Path) -> None:
    key, asked = Path(own.home, Layout.NODE_AUTHORITY_KEY).read_text(), request("GET", "/v1/nodes")
    valid, expired = (signed_again(own, key, datetime(year, 1, 1), tmp_path / "pem") for year in (9000, 2001))
    assert exchange(valid, own.platform, own.first_peer, asked, 30)[0] == 200
    with pytest.raises(Unavailable, match="cannot reach node first"):
        exchange(expired, own.platform, own.first_peer, asked, 30)


def test_old_protocols_are_refused(own: Identity) -> None:
    old = context_of(own)
    old.set_ciphers("ALL:@SECLEVEL=0")
    with pytest.warns(DeprecationWarning):
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
    with connected(own) as plain, pytest.raises(ssl.SSLError):
        old.wrap_socket(plain, server_hostname=SERVER)
    with connected(own) as plain:
        plain.sendall(b"GET /v1/nodes HTTP/1.1\r\nHost: first\r\n\r\n")
        assert b"HTTP" not in plain.recv(1000)


def test_idle_clients_block_no_other_client(first: Site, own: Identity) -> None:
    guest = client_context(Path(own.home, "runtime/node/authority.pem").read_text())
    with ExitStack() as silent:
        for number in range(HANDSHAKES_MAX + 50):
            connection = silent.enter_context(connected(own))
            if number % 10 == 0:  # some are silent after their handshake
                silent.enter_context(guest.wrap_socket(connection, server_hostname=SERVER))
        assert call(own, own.first_peer, "GET", "/v1/nodes")[0] == 200
        assert first.hw("ps").good().out
    assert len((first.home / "runtime/system/log").read_text()) < 1000


def test_slow_clients_block_no_node(first: Site, own: Identity) -> None:
    """Unauthenticated clients send partial requests. In the nightly run they exceed the server capacity."""
    guest = client_context(Path(own.home, "runtime/node/authority.pem").read_text())
    files = psutil.Process(first.pid("system")).num_fds()
    with ExitStack() as slow:
        for number in range(CLIENTS // 10 + 30):
            secure = slow.enter_context(guest.wrap_socket(connected(own), server_hostname=SERVER))
            secure.sendall(list(SLOW.values())[number % len(SLOW)])
        assert psutil.Process(first.pid("system")).num_fds() < files + GUESTS_MAX + 15
        assert call(own, own.first_peer, "GET", "/v1/nodes")[0] == 200
        assert exchange(guest, own.platform, own.first_peer, request("GET", "/v1/nodes/authority"), 30)[0] == 200
    assert len((first.home / "runtime/system/log").read_text()) < 1000


def test_thousands_of_connections_block_no_node(first: Site, own: Identity) -> None:
    """A high-latency node is served although many connections arrive during its handshake."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    system, context = psutil.Process(first.pid("system")), context_of(own)
    with ExitStack() as many:
        for _ in range(CLIENTS - MEANWHILE):
            many.enter_context(connected(own))
        node = many.enter_context(context.wrap_socket(connected(own), False, False, server_hostname=SERVER))
        node.setblocking(False)
        system.suspend()
        with suppress(ssl.SSLWantReadError):
            node.do_handshake()  # only its first message
        system.resume()
        for _ in range(MEANWHILE):
            many.enter_context(connected(own))
        assert call(own, own.first_peer, "GET", "/v1/nodes")[0] == 200
        assert system.num_fds() < 4 * HANDSHAKES_MAX
        node.setblocking(True)
        node.do_handshake()
        node.sendall(request("GET", "/v1/nodes"))
        assert node.recv(100).startswith(b"HTTP/1.1 200")
    assert first.pid("system") == system.pid and len((first.home / "runtime/system/log").read_text()) < 1000


def test_request_smuggling_is_prevented(own: Identity) -> None:
    """Two lengths, which a proxy and the server might read differently."""
    hidden = b"GET /v1/nodes/authority HTTP/1.1\r\nHost: first\r\n\r\n"
    for lengths, body in (
        (b"Content-Length: 0\r\nContent-Length: %d" % len(hidden), hidden),
        (b"Content-Length: %d\r\nTransfer-Encoding: chunked" % (len(hidden) + 5), b"0\r\n\r\n" + hidden),
        (b"Content-Length: 0\r\nTransfer-Encoding: xchunked", hidden),
    ):
        with context_of(own).wrap_socket(connected(own), server_hostname=SERVER) as secure:
            secure.sendall(b"POST /v1/nodes HTTP/1.1\r\nHost: first\r\n%s\r\n\r\n%s" % (lengths, body))
            secure.sendall(b"GET /livez HTTP/1.1\r\nHost: first\r\nConnection: close\r\n\r\n")
            answers = b""
            with suppress(OSError):
                while more := secure.recv(4096):
                    answers += more
        assert b"BEGIN CERTIFICATE" not in answers and not answers.startswith(b"HTTP/1.1 2"), lengths


def test_requests_wait_while_the_system_process_is_replaced(first: Site, own: Identity) -> None:
    for _ in range(2):
        before = first.pid("system")
        os.kill(before, signal.SIGKILL)
        assert call(own, own.first_peer, "GET", "/v1/nodes", timeout_s=60)[0] == 200
        wait_for(lambda before=before: first.pid("system") != before)
