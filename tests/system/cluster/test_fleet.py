"""A server and two edge nodes: per-node settings, canaries, offline nodes and the fleet status."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.nodes.download import download
from headworks.nodes.identity import load
from support import platform_versions as versions
from support.cli import Done, Site
from support.machines import machines, power_off
from support.ports import free_port
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

APP = """
app: meter
release: 'RELEASE'
services:
  collect:
    command: [sh, -c, 'echo ${version} ${label:site} $TOKEN >> ${home}/starts; [ ${version} != bad ] && sleep 86400']
    node: {every: {role: edge}}
    env: {TOKEN: '${secret:token:-none}'}
    ready: spawned
    restart: never
    upgrade: {healthy_for: 1s}
"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with with_openssh(), machines("main", "north", "south", edges=["north", "south"]) as cluster:
        cluster[0].hw("node", "label", "north", "site=N").good()
        cluster[0].hw("node", "label", "south", "site=S", "canary=true").good()
        deploy(cluster[0], "1").good()
        yield cluster


def deploy(server: Site, release: str) -> Done:
    directory = server.root / "meter"
    directory.mkdir(exist_ok=True)
    (directory / "app.yaml").write_text(APP.replace("RELEASE", release))
    (directory / "payload").write_bytes(os.urandom(200_000))
    return server.hw("deploy", str(directory), "--json")


def starts(node: Site) -> list[str]:
    return (node.home / "starts").read_text().splitlines()


def status(server: Site, name: str) -> Any:
    return next(node for node in server.hw("node", "status", "--json").good().json["nodes"] if node["name"] == name)


def fetch_source(node: Site, release: str, path: Path) -> bytes:
    identity = load(node.home)
    assert identity is not None
    path.parent.mkdir(parents=True, exist_ok=True)
    download(identity, identity.first_peer, f"/v1/apps/meter/sources/{release}.tar.gz", path, resume=True)
    return path.read_bytes()


def test_each_edge_node_has_its_own_label_and_secret(nodes: list[Site]) -> None:
    main, north, south = nodes
    wait_for_tunnel(main, "north")
    assert "collect" not in main.units()
    main.hw("secret", "set", "token", "--node", "north", "--generate").good()
    token = (north.home / "secrets/token").read_text().strip()
    wait_for(lambda: starts(north) == ["1 N none", f"1 N {token}"], "the restart")
    assert starts(south) == ["1 S none"] and not (main.home / "secrets/token").exists()
    assert "it is used by" in main.hw("secret", "rm", "token", "--node", "north").err
    assert north.hw("secret", "set", "token", "--node", "main", "--generate").code
    assert "cannot find node" in main.hw("secret", "set", "token", "--node", "west", "--generate").err


def test_a_failing_canary_stops_the_rollout(nodes: list[Site]) -> None:
    main, north, south = nodes
    before = starts(north)
    assert deploy(main, "bad").code == 6
    assert starts(north) == before and starts(south)[-2:] == ["bad S none", "1 S none"]


@pytest.mark.slow
def test_a_refusal_on_an_edge_node_keeps_its_hint(nodes: list[Site]) -> None:
    server, file = nodes[0], nodes[0].root / "link/app.yaml"
    file.parent.mkdir()
    app = "app: link\ntopics: {a: {}}\nstages: {NAME: {from: a, to: b, node: south, upgrade: {healthy_for: 1s}}}"
    file.write_text(app.replace("NAME", "old"))
    server.hw("deploy", str(file.parent)).good()
    file.write_text(app.replace("NAME", "new"))
    refused = server.hw("deploy", str(file.parent))
    server.hw("app", "rm", "link").good()
    assert refused.code and "formerly: old" in refused.out + refused.err


def test_a_download_resumes_only_if_the_file_is_unchanged(nodes: list[Site], tmp_path: Path) -> None:
    main, north, _ = nodes
    path = tmp_path / "part"
    complete = fetch_source(north, "1", path)
    assert fetch_source(north, "1", path) == complete
    path.write_bytes(bytes(1000))
    assert fetch_source(north, "1", path) == bytes(999) + complete[999:]
    os.utime(main.home / "modules/meter/source/1.tar.gz")
    assert fetch_source(north, "1", path) == complete


def test_an_offline_node_is_pending_and_catches_up(nodes: list[Site]) -> None:
    main, north, _ = nodes
    before = starts(north)
    power_off(north)
    assert "deployed meter 2; pending on north (offline)" in deploy(main, "2").good().err
    assert status(main, "north")["state"] == "up"  # its heartbeat has not expired
    restarted = main.hw("restart", "meter/collect")
    assert restarted.code == 3 and "did not receive the request" in restarted.err
    deployed = deploy(main, "3").good().json
    assert deployed["pending"] == ["north"]
    assert "meter 1 (3 pending)" in main.hw("node", "status").good().out

    part = north.home / f"runtime/deployments/meter/download/{deployed['number']}/main"
    part.write_bytes(fetch_source(north, "3", part)[:100_000])
    north.hw("up", "-d")
    wait_for(lambda: status(main, "north")["apps"][0]["release"] == "3", "the node to catch up")
    assert {line.split()[0] for line in starts(north)[len(before) :]} <= {"1", "3"}
    assert "resuming the download" in (north.home / "runtime/deployments/meter/log").read_text()
    assert not part.parent.exists()


@pytest.mark.slow
def test_an_offline_node_keeps_its_backlog_and_is_not_updated(nodes: list[Site]) -> None:
    main, _, south = nodes
    stage = f"{{from: buffer, to: 'kafka://127.0.0.1:{free_port()}/readings', ready: spawned}}"
    south.up(f"topics: {{buffer: {{}}}}\nstages: {{uplink: {stage}}}")
    for number in "123":
        south.hw("topic", "produce", "buffer", number).good()
    wait_for(lambda: status(main, "south")["backlog"] == 3, "the backlog", timeout_s=180)
    south.hw("down").good()
    wait_for(lambda: status(main, "south")["state"] == "down", "the node to be down")
    last = status(main, "south")
    assert last["backlog"] == 3 and last["last_contact_at"] and last["version"]
    assert "a backlog of 3 undelivered records" in main.hw("node", "rm", "south").err
    assert "pending on south" in main.hw("app", "stop", "meter", "--json").good().out
    skipped = main.hw("self-update", "9.0.0", "--node", "south", "--json")
    assert (skipped.code, skipped.json["not_updated"]) == (3, ["south"])


@pytest.mark.slow
def test_an_edge_node_is_updated_through_its_tunnel(nodes: list[Site], tmp_path: Path) -> None:
    main = nodes[0]
    versions.present(tmp_path / "present")
    wheel = versions.build(tmp_path / "present", "9.0.0", tmp_path)
    main.hw("self-update", str(wheel), "--node", "north", "--healthy-for", "1", timeout_s=900).good()
    wait_for(lambda: status(main, "north")["version"] == "9.0.0", "the new version")
