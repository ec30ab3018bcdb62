"""Published ports route a browser's request to a service on another node, and only nodes may connect directly."""

import asyncio
import http.client
import socket
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

import pytest

from headworks.home import Layout
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.specs import Publish
from headworks.model.state import Instance, Status
from headworks.nodes.published import Neighbour, Ports, configuration
from headworks.system.cluster.ports.nginx_control import NginxControl
from headworks.system.cluster.ports.published_ports import _is_ready, reachable, reporting_errors
from support.nginx import module, nginx, node, three_ports
from support.nodes import Authority
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

NAME = "shop.example.com"


class Shop(BaseHTTPRequestHandler):
    """Responds with the client address that the reverse proxy forwards."""

    def do_GET(self) -> None:
        text = f"{self.headers['X-Forwarded-For']} {self.headers['Host']}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def shop() -> Iterator[int]:
    """Run the shop, and yield its port."""
    with ThreadingHTTPServer(("127.0.0.1", free_port()), Shop) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


def ask(port: int) -> tuple[int, str]:
    """Request the shop from a node, as a browser would."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.connect()
    connection.sock = context.wrap_socket(connection.sock, server_hostname=NAME)
    connection.request("GET", "/", headers={"Host": NAME})
    answer = connection.getresponse()
    response = answer.status, answer.read().decode()
    connection.close()
    return response


def test_a_service_is_reachable_by_name_on_every_node(shop: int, tmp_path: Path) -> None:
    plant = Authority()
    made = {
        name: plant.node(tmp_path / name, name, f"127.0.0.1:{three_ports()}")._replace(
            address=f"127.0.0.1:{free_port()}"
        )
        for name in ("first", "edge-1")
    }
    first, edge = made["first"], made["edge-1"]
    web, other = Publish(shop, NAME), Publish(shop)  # both nodes of the test have the same 127.0.0.1
    at_edge = {"first": Neighbour(first.address, first.serial, {})}
    at_first = {"edge-1": Neighbour(edge.address, edge.serial, {"shop/web": web})}
    with node(first, {"main/other": other}, at_first) as port:
        with node(edge, {"shop/web": web}, at_edge) as beside:
            assert ask(beside) == ask(port) == (200, f"127.0.0.1 {NAME}")
        assert ask(port)[0] == 502, "the other node is down"
        with node(edge, {"shop/web": web}, {}) as beside:
            assert (ask(beside)[0], ask(port)[0]) == (200, 502), "a node that was removed reaches a port"


def test_a_port_conflict_does_not_stop_nginx(shop: int, tmp_path: Path) -> None:
    plant, free = Authority(), free_port()
    first = plant.node(tmp_path / "first", "first", f"127.0.0.1:{three_ports()}")
    folder = Path(first.home, Layout.NGINX_FOLDER)
    (folder / "temporary").mkdir(parents=True)
    taken = NginxControl(folder).taken_ports((shop, free))
    assert taken == {shop}
    others = {"edge-1": Neighbour(f"127.0.0.1:{free_port()}", "1A", {"a/web": Publish(shop), "a/db": Publish(free)})}
    with nginx(folder, configuration(Ports(first, {}, frozenset(), others, {}, module(), taken)), free):
        assert NginxControl(folder).taken_ports((shop, free)) == {shop}, "its own port is not taken"


def test_a_rejected_reload_is_reported_and_retried(tmp_path: Path) -> None:
    first = Authority().node(tmp_path / "first", "first", f"127.0.0.1:{three_ports()}")
    folder, ports = Path(first.home, Layout.NGINX_FOLDER), (free_port(), free_port())
    nodes = [{"edge-1": Neighbour(f"127.0.0.1:{free_port()}", "1A", {"a/db": Publish(port)})} for port in ports]
    old, new = (Ports(first, {}, frozenset(), others, {}, module()) for others in nodes)
    control = NginxControl(folder)
    assert not control.load(old), "nginx is not running"
    with nginx(folder, control.file.read_text(), ports[0]):
        wait_for(lambda: control.load(old), "the first configuration")
        with socket.create_server(("127.0.0.1", ports[1])):
            wait_for(lambda: control.load(new) or control.failure, "the result of the reload")
            assert control.failure.startswith(
                f"nginx cannot update the published ports: bind() to 127.0.0.1:{ports[1]}"
            )
            assert control.taken_ports(ports) == {ports[1]}
        wait_for(lambda: control.load(new), "the retry")
        assert not control.failure
        socket.create_connection(("127.0.0.1", ports[1])).close()


@pytest.mark.parametrize(("version", "directive"), [((1, 24), " http2;"), ((1, 26), "; http2 on;")])
def test_http2_is_enabled_in_the_syntax_of_the_version(
    version: tuple[int, int], directive: str, tmp_path: Path
) -> None:
    ports = Ports(
        Authority().node(tmp_path, "first"), {"a/web": Publish(80, NAME)}, frozenset(), {}, {}, version=version
    )
    assert configuration(ports).count(directive) == configuration(ports).count(" http2") == 2


def test_an_unresponsive_node_gets_few_requests_while_the_service_runs_locally(shop: int, tmp_path: Path) -> None:
    first = Authority().node(tmp_path / "first", "first", f"127.0.0.1:{three_ports()}")
    web, calls = {"shop/web": Publish(shop, NAME)}, list[object]()
    with TCPServer(("127.0.0.1", free_port()), lambda *_: calls.append(1)) as broken:  # type: ignore[arg-type]
        thread = threading.Thread(target=broken.serve_forever, args=(0.01,))
        thread.start()
        others = {"edge-1": Neighbour(f"127.0.0.1:{broken.server_address[1]}", "1A", web)}
        try:
            with node(first._replace(address=f"127.0.0.1:{free_port()}"), web, others) as port:
                assert {ask(port)[0] for _ in range(30)} == {200}
        finally:
            broken.shutdown()
            thread.join()
    assert 1 <= len(calls) <= 6, "one for each worker and period; a third of all without that"


@pytest.mark.parametrize(
    ("status", "is_served"), [(Status.BACKOFF, True), (Status.FAILED, False), (Status.DONE, False)]
)
def test_an_instance_that_has_ended_is_served_only_while_it_starts_again(status: Status, is_served: bool) -> None:
    instance = Instance("shop/web", "shop/web", up=True, status=status, failures=1)
    assert _is_ready(instance, was_ready=True) == is_served


def test_a_missed_heartbeat_removes_all_routes_except_those_to_quorum_members() -> None:
    member, shared = {"main/kafka:9093": Publish(9093, member=True)}, {"a/db:7000": Publish(7000, member=True)}
    by_node = {"late": {**member, **shared, "a/web": Publish(80)}, "up": shared}
    assert reachable(by_node, {"late"}) == {"late": member, "up": shared}
    assert reachable(by_node, set()) == by_node


def test_a_start_waits_until_nginx_has_released_its_port(tmp_path: Path) -> None:
    first, port = Authority().node(tmp_path / "first", "first", f"127.0.0.1:{three_ports()}"), free_port()
    served = {"a/db": Publish(port)}
    away = Ports(first, {}, frozenset(), {"edge-1": Neighbour(f"127.0.0.1:{free_port()}", "1A", served)}, {}, module())
    control = NginxControl(folder := Path(first.home, Layout.NGINX_FOLDER))
    control.load(away)
    with nginx(folder, control.file.read_text(), port):
        wait_for(lambda: control.load(away), "the first configuration")
        control.load(away._replace(here=served))
        control.await_release({port}, TIMEOUT_S)
        socket.create_server(("127.0.0.1", port)).close()


def test_a_bug_in_routing_is_a_condition() -> None:
    async def turn() -> None:
        raise KeyError("shop/api")

    conditions = ConditionRegistry()
    assert asyncio.run(reporting_errors(turn, conditions, "nginx")()), "it is retried"
    assert [(item.id, "shop/api" in item.text) for item in conditions.all()] == [("faults:nginx", True)]
