"""Published ports on real nodes with real nginx: failed starts, restarts, and an unavailable cluster store."""

import socket
from pathlib import Path

import psutil
import pytest

from headworks.home import Layout
from headworks.nodes import nginx as front
from headworks.nodes.identity import host_and_port, load
from headworks.system.cluster.ports.nginx_control import NginxControl
from support.cli import Site
from support.fronted_nodes import behind_nginx
from support.machines import power_off
from support.nginx import wrapper_in
from support.ports import free_port
from support.processes import end
from support.waiting import wait_for


@pytest.fixture(autouse=True)
def nginx_on_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", wrapper_in(tmp_path))


def publishing(port: int) -> str:
    """A service that leaves its port free for another node's nginx, since all nodes share the loopback."""
    return f'services: {{db: {{command: [sleep, "86400"], ready: spawned, publish: {port}}}}}\n'


def listens(node: Site, port: int) -> bool:
    pid = NginxControl(node.home / Layout.NGINX_FOLDER).pid()
    return pid is not None and any(entry.laddr.port == port for entry in psutil.Process(pid).net_connections("tcp"))


@pytest.mark.slow
def test_a_failing_nginx_is_reported_and_a_running_one_is_adopted() -> None:
    with behind_nginx("first") as (node,):
        address = host_and_port(front.internal_address(load(node.home), front.BROWSERS))
        with socket.create_server(address):
            node.write(publishing(free_port()) + "alerts: {after: 1s}\n")
            node.hw("apply", str(node.folder)).good()
            (fault,) = wait_for(lambda: node.hw("status", "--json").json["faults"], "the fault")
            assert fault["text"].startswith(f"nginx cannot serve the published ports: bind() to 127.0.0.1:{address[1]}")
            assert node.hw("status").code == 3
            assert "bind()" in node.hw("why", "db").out
            wait_for(lambda: "bind()" in node.hw("alert", "ls").out, "the alert")
        wait_for(lambda: node.hw("status").code == 0, "recovery")

        control, port = NginxControl(node.home / Layout.NGINX_FOLDER), free_port()
        master, system = control.pid(), node.pid("system")
        end([psutil.Process(system)])
        wait_for(lambda: node.pid("system") != system, "a new system process")
        workers = set(psutil.Process(master).children())
        node.up(publishing(port))
        wait_for(lambda: set(psutil.Process(master).children()) - workers, "a reload of the same nginx")
        node.up()
        wait_for(lambda: not psutil.pid_exists(master), "nginx to stop when nothing is published")


@pytest.mark.slow
def test_routes_survive_a_cold_start_and_follow_changes_without_the_store() -> None:
    old, new = free_port(), free_port()
    with behind_nginx("first", "server", "client") as (first, server, client):
        client.up()
        server.up(publishing(old))
        wait_for(lambda: str(old) in (client.home / Layout.NGINX_FOLDER / "services.json").read_text(), "the route")
        for node in (first, client, server):
            power_off(node)
        client.hw("up", "-d").good()
        wait_for(lambda: listens(client, old), "the saved route")
        server.write(publishing(new))
        server.hw("up", str(server.folder), "-d").good()
        wait_for(lambda: listens(client, new) and not listens(client, old), "the route that the server reports")
        first.hw("up", "-d").good()
        server.up()
        wait_for(lambda: not listens(client, new), "the removal of the route")


def test_peer_ports_are_published_before_the_service_is_ready() -> None:
    main, second, peer = free_port(), free_port(), free_port()
    with behind_nginx("server", "client") as (server, client):
        text = publishing(main).replace(str(main), f"{{port: {main}, more: [{second}], peers: [{peer}]}}")
        server.write(text.replace("spawned", "{exec: [test, -e, quorum], within: 1h}"))
        server.hw("apply").good()
        wait_for(lambda: listens(client, peer), "the peer port")
        assert not listens(client, main) and not listens(client, second)
        (server.folder / "quorum").touch()
        wait_for(lambda: listens(client, main) and listens(client, second), "the other ports")
