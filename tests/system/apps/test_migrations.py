"""Migrations, rollback targets, pruning and rollback alerts through the command line, on one node and on two."""

import os
import signal
from collections.abc import Iterator

import pytest

from headworks.host.releases.folders import AppFolder, ReleaseFolder
from support.cli import Done, Site, site
from support.machines import machines
from support.sizes import slow_except
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: {release}
keep: 3
tasks:
  migrate: {{command: [sh, -c, "echo migrate {release} >> {log}; exit {code}"], upgrade: {{sequence: 1}}{node}}}
services:
  web:
    command: [sleep, "86400"]
    env: {{RELEASE: {release}}}
    ready: spawned
    depends_on: {{migrate: succeeded}}
    upgrade: {{healthy_for: 0s}}
  worker:
    command: [sh, -c, "echo worker {release} >> {log}; echo up; exec sleep 86400"]
    ready: {{log: up}}
    upgrade: {{healthy_for: 0s}}
"""


@pytest.fixture(scope="module", params=slow_except(["single", "cluster"], "single"))
def nodes(request: pytest.FixtureRequest) -> Iterator[list[Site]]:
    if request.param == "cluster":
        with machines("first", "edge") as cluster:
            yield cluster
    else:
        with site() as single:
            single.up()
            yield [single]


def deploy(nodes: list[Site], release: str, code: int = 0) -> Done:
    source, node = nodes[0].root / "shop", ", node: edge" if len(nodes) > 1 else ""
    source.mkdir(exist_ok=True)
    (source / "app.yaml").write_text(APP.format(release=release, log=nodes[0].root / "log", code=code, node=node))
    return nodes[0].hw("deploy", str(source))


def on_disk(node: Site) -> set[str]:
    return {path.name for path in (node.home / "modules/shop/version").iterdir()}


def test_the_current_release_survives_a_failed_migration_and_a_restart(nodes: list[Site]) -> None:
    first = nodes[0]
    deploy(nodes, "good").good()
    assert deploy(nodes, "bad", code=1).code == 6
    assert (first.root / "log").read_text().splitlines() == ["migrate good", "worker good", "migrate bad"]
    wait_for(lambda: "shop bad failed and was rolled back to good" in first.hw("alert", "ls", "--json").out)
    assert "its deployment did not succeed" in first.hw("rollback", "shop", "bad").err
    pid = first.until("web", "ready")["pid"]
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: first.units()["web"]["pid"] not in (None, pid))
    for node in reversed(nodes):
        node.hw("down").good()
    for node in nodes:
        node.hw("up", "-d")
        first.until("web", "ready")
    wait_for(lambda: first.hw("status").code == 0)


def test_rollback_and_pruning_follow_the_activation_order(nodes: list[Site]) -> None:
    first = nodes[0]
    for release in ("r1", "r2", "r3"):
        deploy(nodes, release).good()
    first.hw("rollback", "shop", "r1").good()
    deploy(nodes, "r4").good()
    wait_for(lambda: all(on_disk(node) == {"r1", "r3", "r4"} for node in nodes))
    (row,) = [line for line in first.hw("releases", "shop").out.splitlines() if " r2 " in line]
    assert "deleted" in row and "released" not in row
    first.hw("rollback", "shop").good()
    assert first.hw("versions", "--json").json["apps"][0]["release"] == "r1"


def test_a_release_that_is_being_built_is_not_pruned(nodes: list[Site]) -> None:
    app = AppFolder(nodes[0].home, "shop")
    building = ReleaseFolder.create(nodes[0].home)
    app.create()
    building.move_to(app, "building", tuple)
    (app.versions / "interrupted").mkdir()
    deploy(nodes, "r5").good()
    wait_for(lambda: "interrupted" not in on_disk(nodes[0]))
    assert "building" in on_disk(nodes[0])
    building.discard()


def test_a_rollback_across_a_renamed_migration_starts_only_its_target(nodes: list[Site]) -> None:
    first = nodes[0]
    deploy(nodes, "original").good()
    app, log = first.root / "shop/app.yaml", first.root / "log"
    app.write_text(app.read_text().replace("migrate:", "schema:").replace("original", "renamed"))
    first.hw("deploy", str(app.parent)).good()
    log.unlink()
    first.hw("rollback", "shop").good()
    assert log.read_text() == "worker original\n"
    first.until("web", "ready")
