"""Without the cluster store, a node keeps running its release, warns that it may be stale, and changes nothing."""

from typing import Any

import pytest

from support.cli import Done, Site
from support.machines import machines
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: "{release}"
services:
  api:
    command: [sh, -c, "echo this is {release}; exec sleep 86400"]
    node: every
    ready: {{log: this is}}
    upgrade: {{healthy_for: 200ms}}
"""
REFUSED = "cannot change cluster apps"


def deploy(machine: Site, release: str) -> Done:
    folder = machine.root / "shop"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(APP.format(release=release))
    return machine.hw("deploy", str(folder))


def shop(machine: Site) -> Any:
    return machine.hw("versions", "--json").good().json["apps"][0]


def check_without_store(edge: Site) -> None:
    wait_for(lambda: shop(edge)["stale"], "the node to miss the store")
    assert "shop 1.0 may be stale: " in edge.hw("versions").good().out
    assert "shop 1.0 may be stale: " in edge.hw("app", "ls").good().out
    for done in (deploy(edge, "1.1"), edge.hw("upgrade", "shop", "1.0")):
        assert done.code == 69 and REFUSED in done.err, done.err
    assert (shop(edge)["release"], shop(edge)["others"]) == ("1.0", [])


@pytest.mark.slow
def test_a_node_keeps_its_current_release_during_a_store_outage() -> None:
    with machines("first", "edge") as (first, edge):
        deploy(first, "1.0").good()
        before = edge.until("api", "ready")["pid"]
        assert not shop(edge)["stale"]
        first.hw("down").good()
        check_without_store(edge)
        edge.hw("down").good()
        edge.hw("up", "-d").good()
        assert edge.until("api", "ready")["pid"] != before
        check_without_store(edge)

        edge.hw("down").good()
        first.hw("up", "-d").good()
        deploy(first, "1.2").good()
        edge.hw("up", "-d").good()
        wait_for(lambda: "this is 1.2" in edge.hw("logs", "shop/api@edge").out, "the node to get what it has missed")
        wait_for(lambda: not shop(edge)["stale"], "the node to hear from the store")
        assert (shop(edge)["release"], shop(edge)["others"]) == ("1.2", ["1.0"])
