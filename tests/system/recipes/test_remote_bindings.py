"""A binding between two nodes with separate network namespaces, through real nginx to a real PostgreSQL."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from headworks.nodes import nginx as front
from headworks.nodes.identity import load
from support.cli import Site
from support.debian_programs import unpacked
from support.nginx import module, wrapper_in
from support.recipes import IDLE, LOGIN, QUICK, database, deploy, environment_of, service_site
from support.waiting import wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")


def inside(pid: int) -> tuple[str, ...]:
    return "nsenter", "--net", f"--target={pid}"


def start(stack: ExitStack, *command: str) -> subprocess.Popen[bytes]:
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    stack.callback(process.terminate)
    return process


@pytest.fixture
def nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Site]]:
    monkeypatch.setenv("PATH", wrapper_in(tmp_path))
    with ExitStack() as stack:
        holders = [start(stack, "unshare", "--net", "sh", "-c", "echo; exec sleep 86400") for _ in range(2)]
        assert all(holder.stdout.readline() for holder in holders)
        link = f"ip link add eth0 type veth peer name eth0 netns {holders[1].pid}"
        subprocess.run([*inside(holders[0].pid), *link.split()], check=True)
        sites = [stack.enter_context(service_site()) for _ in holders]
        for index, name in enumerate(("server", "client")):
            node, enter, host = sites[index], inside(holders[index].pid), f"10.77.0.{index + 1}"
            setup = f"ip link set lo up; ip address add {host}/24 dev eth0; ip link set eth0 up"
            subprocess.run([*enter, "sh", "-ec", setup], check=True)
            node.hw = partial(node.hw, before=enter)
            options = "--node", name, "--address", f"{host}:443", "--listen", "127.0.0.1:7443"
            if name == "server":
                node.up(database(5432))
                token = node.hw("node", "invite", "--json", *options).good().json["word"]
            else:
                node.hw("node", "join", token, *options).good()
            settings = front.MachineSettings([f"{host}:443"], "", str(node.root), module())
            (file := node.root / "nginx.conf").write_text(front.configuration(load(node.home), settings))
            program = str(unpacked("nginx") / "usr/sbin/nginx")
            start(stack, *enter, program, "-e", "stderr", "-c", str(file), "-g", "daemon off; user root;")
        yield sites


def test_a_unit_on_another_node_waits_for_its_account_and_loses_it(nodes: list[Site]) -> None:
    server, client = nodes
    assert "not a provisioned service on this node" in deploy(client, "shop", f"services: {{web: {{{LOGIN}}}}}").err
    deploy(server, "shop", f"services: {{web: {{{LOGIN}, {QUICK}, node: client}}}}").good()
    initial_url = environment_of(client, "web")["DATABASE_URL"]
    server.hw("secret", "rotate", "db.admin.password").good()
    server.hw("secret", "rotate", "db.shop.web.password").good()
    url = environment_of(client, "web")["DATABASE_URL"]
    assert url != initial_url
    assert not (client.home / "secrets/db.admin.password").exists()
    server.hw("plan", "--detailed-exitcode").good()

    server.hw("stop", "db").good()
    client.hw("down").good()
    client.hw("up", "-d").good()
    wait_for(lambda: "needs its account on main/db@server" in client.units()["web"]["reason"], "the reason")
    server.hw("start", "db").good()
    client.until("web", "ready")

    server.write("")
    assert "shop/web is still bound" in server.hw("apply").err
    deploy(server, "shop", f"services: {{web: {{{IDLE}, {QUICK}, node: client}}}}").good()
    login = partial(subprocess.run, [*inside(server.pid("boot")), "psql", "-Xwl", url], capture_output=True)
    assert b"password authentication failed" in login().stderr


@pytest.mark.slow
def test_a_movable_unit_keeps_its_binding(nodes: list[Site]) -> None:
    server, client = nodes
    movable = f"{LOGIN}, {QUICK}, node: any"
    assert (
        "not part of the app" in deploy(server, "shop", f"services: {{web: {{{movable}, depends_on: [main/db]}}}}").err
    )
    deploy(server, "shop", f"services: {{web: {{{movable}}}}}").good()
    server.hw("node", "drain", "server").good()
    client.until("web", "ready")


@pytest.mark.slow
def test_a_bound_unit_starts_on_a_node_that_boots_offline(nodes: list[Site]) -> None:
    server, client = nodes
    deploy(server, "shop", f"services: {{web: {{{IDLE}, {QUICK}, bind: [db], node: client}}}}").good()
    client.hw("down").good()
    server.hw("down").good()
    client.hw("up", "-d").good()
    client.until("web", "ready")


PEERS_RECIPE = """\
ports: {port: 8000}
service:
  command: [/usr/bin/python3, -m, http.server, -b, 127.0.0.1, "${port}"]
  ready: {tcp: "${port}"}
replication:
  lists: {peers: "{port}"}
  synced: [curl, -fsS, --fail-early, "http://127.0.0.1:{${peers}}/"]
"""


@pytest.mark.slow
def test_replicated_members_reach_each_other_through_port_443(nodes: list[Site]) -> None:
    _, client = nodes
    (client.folder / "peers").mkdir()
    (client.folder / "peers/recipe.yaml").write_text(PEERS_RECIPE)
    client.up("services: {peers: {use: ./peers, nodes: [server, client]}}")
    status = client.hw("status").out
    assert "peers has 2 of 2 members in sync" in status
    assert "only one copy: db on server" in status
