"""The limits of port 443, with both nginx instances of a node: which clients are refused, and which are served."""

import socket
import ssl
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar, NamedTuple

import pytest
from cryptography import x509

from headworks.home import Layout
from headworks.model.specs import Publish
from headworks.nodes import certificates
from headworks.nodes import nginx as front
from headworks.nodes.calls import client_context, context_of, open_tls
from headworks.nodes.identity import Identity, Peer, host_and_port
from headworks.nodes.published import NODE_CONNECTIONS_MAX, Neighbour, Ports, configuration
from headworks.nodes.virtual_hosts import BEGIN_S, BURST_S
from support.nginx import Greeter, module, nginx, node, running, three_ports, tls_of
from support.nodes import Authority, signed_again
from support.ports import free_port
from support.sizes import size
from support.waiting import TIMEOUT_S, wait_for

CLIENTS = size("NODE_CLIENTS", 1000)
SHOP, SLOW, FREE = "shop.example.com", "slow.example.com", "free.example.com"
SLOW_RATE = 5
IDLE_S = 30  # nginx closes idle connections after 75 s
BROWSER = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
BROWSER.check_hostname, BROWSER.verify_mode = False, ssl.CERT_NONE


class Shop(BaseHTTPRequestHandler):
    """Records its requests."""

    protocol_version = "HTTP/1.1"
    paths: ClassVar[list[str]] = []

    def do_GET(self) -> None:
        self.paths.append(self.path)
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    do_HEAD = do_POST = do_GET

    def log_message(self, *_: object) -> None:
        pass


class Port(NamedTuple):
    """Port 443 of the node `first`, which publishes the port `shop`. `edge` is another member."""

    number: int
    shop: int
    plant: Authority
    first: Identity
    edge: Identity

    def connect(self, client: int = 0) -> socket.socket:
        """Each client has an address of its own, on the loopback."""
        source = f"127.0.{client // 200}.{1 + client % 200}", 0
        connection = socket.create_connection(("127.0.0.1", self.number), TIMEOUT_S, source)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def browser(self, client: int = 0, name: str = SHOP) -> ssl.SSLSocket:
        return BROWSER.wrap_socket(self.connect(client), server_hostname=name)

    def browsers(self, clients: Iterable[int], closing: ExitStack) -> list[ssl.SSLSocket]:
        """Keep-alive connections. For speed they resume one TLS session, and most requests are refused."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        connections, session, used_at = list[ssl.SSLSocket](), None, time.monotonic()
        for client in clients:
            secure = context.wrap_socket(self.connect(client), server_hostname=SLOW, session=session)
            connections.append(closing.enter_context(secure))
            session, asked = session or secure.session, [secure]
            if time.monotonic() > used_at + IDLE_S:
                asked, used_at = connections, time.monotonic()
            assert all(status(request, SLOW) in (204, 429) for request in asked)
        return connections

    def published(self, context: ssl.SSLContext) -> ssl.SSLSocket:
        """Connect like the nginx of another node."""
        return context.wrap_socket(self.connect(), server_hostname=f"p{self.shop}.first.plant.internal")

    def serves_nodes_and_ssh(self) -> bool:
        with open_tls(context_of(self.edge), "plant", Peer("first", self.first.address), TIMEOUT_S) as platform:
            assert platform.recv(100) == b"hello edge-1"
        with self.published(context_of(self.edge)) as secure:
            assert status(secure) == 204
        with self.connect() as ssh:
            ssh.sendall(b"SSH-2.0-y\r\n")
            return ssh.recv(100).startswith(b"SSH-2.0-x")


def status(connection: socket.socket, name: str = SHOP) -> int:
    """The response status, or 0 if the connection is closed."""
    try:
        connection.sendall(f"HEAD / HTTP/1.1\r\nHost: {name}\r\n\r\n".encode())
        return int(connection.recv(4096)[9:12] or 0)
    except ssl.SSLError, ConnectionError:
        return 0


def is_open(connection: socket.socket) -> bool:
    connection.setblocking(False)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, ssl.SSLWantReadError | BlockingIOError)
    return False


@contextmanager
def opened(folder: Path, **more: Publish) -> Iterator[Port]:
    plant, sshd = Authority(), free_port()
    first, edge = (
        plant.node(folder / name, name, f"127.0.0.1:{three_ports()}")._replace(address=f"127.0.0.1:{free_port()}")
        for name in ("first", "edge-1")
    )
    with ExitStack() as closing:
        server = closing.enter_context(ThreadingHTTPServer(("127.0.0.1", free_port()), Shop))
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        closing.callback(server.shutdown)
        closing.enter_context(running(Greeter(sshd, b"SSH-2.0-x\r\n")))
        closing.enter_context(running(Greeter(host_and_port(first.listen)[1], b"hello ", tls_of(first))))
        shop = server.server_port
        here = {"shop": Publish(shop, SHOP), "slow": Publish(shop, SLOW, SLOW_RATE), "free": Publish(shop, FREE, 0)}
        others = {"edge-1": Neighbour(edge.address, edge.serial, {})}
        number = closing.enter_context(node(first, here | more, others, f"127.0.0.1:{sshd}"))
        yield Port(number, shop, plant, first, edge)


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Port]:
    with opened(tmp_path_factory.mktemp("port")) as found:
        yield found


@pytest.mark.parametrize("for_nodes", [False, True])
def test_tls_1_2_is_the_minimum_version(port: Port, for_nodes: bool) -> None:
    def version(only: ssl.TLSVersion) -> str | None:
        context = context_of(port.edge)
        context.check_hostname = False
        context.set_ciphers("ALL:@SECLEVEL=0")
        context.minimum_version = context.maximum_version = only
        secure = port.published(context) if for_nodes else context.wrap_socket(port.connect(), server_hostname=SHOP)
        with secure:
            return secure.version()

    assert [version(ssl.TLSVersion.TLSv1_2), version(ssl.TLSVersion.TLSv1_3)] == ["TLSv1.2", "TLSv1.3"]
    with pytest.warns(DeprecationWarning), pytest.raises(ssl.SSLError, match="ALERT_PROTOCOL_VERSION"):
        version(ssl.TLSVersion.TLSv1_1)


def test_a_published_port_refuses_expired_foreign_and_missing_certificates(port: Port, tmp_path: Path) -> None:
    ours, foreign = port.plant.own["key"], certificates.authority("plant")["key"]
    clients = {
        "valid": signed_again(port.edge, ours, datetime(9000, 1, 1), tmp_path / "valid"),
        "expired": signed_again(port.edge, ours, datetime(2001, 1, 1), tmp_path / "expired"),
        "foreign": signed_again(port.edge, foreign, datetime(9000, 1, 1), tmp_path / "foreign"),
        "no member": context_of(port.plant.node(tmp_path / "home", "edge-1")),
        "none": client_context(port.plant.own["certificate"]),
    }
    served = []
    for kind, context in clients.items():
        with suppress(ssl.SSLError, ConnectionError), port.published(context) as secure:
            served += [kind] if status(secure) else []
    assert served == ["valid"]


def test_the_certificates_of_nodes_need_no_renewal(port: Port) -> None:
    for name in (Layout.NODE_AUTHORITY, Layout.NODE_CERTIFICATE):
        certificate = x509.load_pem_x509_certificate(Path(port.edge.home, name).read_bytes())
        assert (certificate.not_valid_before_utc.year, certificate.not_valid_after_utc.year) == (1970, 9999)


@pytest.mark.parametrize(
    "lengths",
    [
        "Content-Length: 0\r\nContent-Length: 60",
        "Content-Length: 0, 60",
        "Content-Length: 60\r\nTransfer-Encoding: chunked",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
        "Content-Length: 5\r\nTransfer-Encoding: xchunked",
        "Content-Length: 60\r\nTransfer-Encoding : chunked",
    ],
)
def test_a_request_with_an_ambiguous_length_reaches_no_service(port: Port, lengths: str) -> None:
    Shop.paths.clear()
    with port.browser() as secure:
        second = f"GET /second HTTP/1.1\r\nHost: {SHOP}\r\n\r\n"
        secure.sendall(f"POST /first HTTP/1.1\r\nHost: {SHOP}\r\n{lengths}\r\n\r\n0\r\n\r\n{second}".encode())
        answer = secure.recv(4096)
    assert answer[9:12] in (b"400", b"501") and b"Connection: close" in answer
    assert not Shop.paths


def test_requests_beyond_the_rate_limit_are_refused_for_their_address_and_name_only(port: Port) -> None:
    burst, began = BURST_S * SLOW_RATE, time.monotonic()
    with port.browser(1, SLOW) as hasty, port.browser(2, SLOW) as other:
        passed = 0
        while (last := status(hasty, SLOW)) == 204 and passed < 500:
            passed += 1
        assert last == 429 and burst <= passed <= burst + 2 + SLOW_RATE * (time.monotonic() - began)
        assert status(other, SLOW) == 204
        for name in (SHOP, FREE):
            with port.browser(1, name) as same:
                assert {status(same, name) for _ in range(5 * burst)} == {204}
        wait_for(lambda: status(hasty, SLOW) == 204, "the next request to pass")
    assert "limiting" not in Path(port.first.home, Layout.NGINX_FOLDER, "log").read_text()


def test_browsers_leave_room_for_nodes_and_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(front, "BROWSERS_MAX", 20)
    with opened(tmp_path) as port, ExitStack() as browsers:
        for client in range(20):
            assert status(browsers.enter_context(port.browser(client))) == 204
        with pytest.raises((ssl.SSLError, ConnectionError)):
            port.browser(20)
        assert port.serves_nodes_and_ssh()


@contextmanager
def from_another_node(folder: Path) -> Iterator[tuple[socket.socket, int, Port]]:
    """The listener of a service of `first`, the port at which programs of `edge` reach it, and port 443."""
    with socket.create_server(("127.0.0.1", free_port())) as service, ExitStack() as closing:
        service.settimeout(TIMEOUT_S)
        published, there = Publish(service.getsockname()[1]), free_port()
        port = closing.enter_context(opened(folder, database=published))
        others = {"first": Neighbour(port.first.address, port.first.serial, {"database": published})}
        own = Path(port.edge.home, Layout.NGINX_FOLDER)
        (own / "temporary").mkdir(parents=True)
        text = configuration(Ports(port.edge, {}, frozenset(), others, {}, module()))
        text = text.replace(f"listen 127.0.0.1:{published.port}", f"listen 127.0.0.1:{there}")  # one loopback for both
        closing.enter_context(nginx(own, text, host_and_port(front.internal_address(port.edge, front.NODES))[1]))
        yield service, there, port


def test_a_half_close_ends_a_node_connection_after_flushing(tmp_path: Path) -> None:
    """See docs/clusters/network.md. The service never closes, so departed clients would keep their slots."""
    request = b"x" * 50_000
    with (
        from_another_node(tmp_path) as (service, there, _),
        socket.create_connection(("127.0.0.1", there), TIMEOUT_S) as client,
        service.accept()[0] as served,
    ):
        served.settimeout(TIMEOUT_S)
        served.sendall(b"answer")
        assert client.recv(100) == b"answer"
        client.sendall(request)
        client.shutdown(socket.SHUT_WR)
        assert b"".join(iter(lambda: served.recv(65536), b"")) == request
        assert client.recv(100) == b""


def test_a_refused_client_that_stays_connected_holds_no_slot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(front, "CLIENT_CONNECTIONS_MAX", 5)
    with opened(tmp_path) as port, ExitStack() as refused:
        for _ in range(5):
            client = refused.enter_context(port.connect(1))
            with pytest.raises(ssl.SSLError):  # the copy is closed, not the client
                BROWSER.wrap_socket(client.dup(), server_hostname="unknown.example.com")
            assert client.recv(100) == b""
        assert status(refused.enter_context(port.browser(1))) == 204


@pytest.mark.slow
def test_one_address_cannot_take_all_connections(port: Port) -> None:
    with ExitStack() as many:
        port.browsers([3] * front.CLIENT_CONNECTIONS_MAX, many)
        with pytest.raises((ssl.SSLError, ConnectionError)):
            port.browser(3)
        assert status(many.enter_context(port.browser(4))) == 204 and port.serves_nodes_and_ssh()


@pytest.mark.slow
def test_the_programs_of_a_node_leave_room_for_its_platform(tmp_path: Path) -> None:
    """All come from one address, and the other node counts them together."""
    with from_another_node(tmp_path) as (database, there, port), ExitStack() as many:
        for number in range(NODE_CONNECTIONS_MAX + 1):
            program = many.enter_context(socket.create_connection(("127.0.0.1", there)))
            if number < NODE_CONNECTIONS_MAX:
                many.enter_context(database.accept()[0])
        wait_for(lambda: not is_open(program), "the refusal of the last one")
        assert port.serves_nodes_and_ssh()


@pytest.mark.slow
def test_thousands_of_slow_clients_block_no_others_and_are_disconnected(port: Port) -> None:
    """Each client trickles a partial request. The nightly run uses 10,000."""
    with ExitStack() as many:
        began = time.monotonic()
        slow = port.browsers((10 + number // 500 for number in range(CLIENTS)), many)
        for connection in slow:
            connection.sendall(b"GET / HTTP/1.1\r\nX-Slow: ")
        slow_since = time.monotonic()
        assert status(many.enter_context(port.browser(5))) == 204 and port.serves_nodes_and_ssh()
        served_s = time.monotonic() - slow_since
        assert all(is_open(connection) for connection in slow), "they were not there at the same time"

        def are_gone() -> bool:
            slow[:] = [connection for connection in slow if is_open(connection) and connection.send(b"x")]
            return not slow

        wait_for(are_gone, "the end of the slow clients", timeout_s=4 * BEGIN_S)
        ended_s = time.monotonic() - slow_since
        print(f"{CLIENTS} in {slow_since - began:.1f} s; others served in {served_s:.3f} s; gone after {ended_s:.1f} s")
