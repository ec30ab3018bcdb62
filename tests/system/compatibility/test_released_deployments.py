"""Apps with smoke tests keep running when 0.5.0 and this version share a home or a cluster."""

from pathlib import Path
from typing import Any

import pytest

from support.cli import HW, SLEEPER, Site, site
from support.differential import RELEASES
from support.edge_nodes import deploy
from support.ports import free_port
from support.released_site import released_site
from support.waiting import wait_for

pytestmark = pytest.mark.slow


def services(smoke: str, **placements: str) -> str:
    upgrade = f"upgrade: {{healthy_for: 100ms, smoke: [{{exec: ['{smoke}'], failures: 1}}]}}"
    settings = f"command: [sleep, '1000'], ready: spawned, env: {{SMOKE: '{smoke}'}}, {upgrade}"
    return "services:\n" + "".join(f"  {name}: {{{settings}, {node}}}\n" for name, node in placements.items())


def shop(here: Site) -> dict[str, Any]:
    return next(app for app in here.hw("app", "ls", "--json").good().json["apps"] if app["name"] == "shop")


def restart_with(here: Site, program: tuple[str, ...]) -> None:
    here.hw("down").good()
    here.program = program
    here.hw("up", "-d").good()


def test_a_home_with_an_untested_release_can_be_opened_by_both_versions(tmp_path: Path) -> None:
    with released_site("0.5.0", RELEASES["0.5.0"], tmp_path) as here:
        released = here.program
        here.up()
        deploy(here, "shop", services("true", ems="")).good()

        restart_with(here, (HW,))
        here.until("ems", "ready")
        assert (shop(here)["release"], shop(here)["untested"]) == ("1", [])
        here.hw("hold", "shop/ems").good()
        deploy(here, "shop", services("false", ems=""), "2").good()
        assert shop(here)["untested"] == ["ems"]

        restart_with(here, released)
        assert shop(here)["release"] == "2" and "untested" not in shop(here)
        assert here.units()["ems"]["pid"] is None

        restart_with(here, (HW,))
        assert shop(here)["untested"] == ["ems"]
        here.hw("unhold", "shop/ems")
        wait_for(lambda: (shop(here)["release"], shop(here)["upgrade"]) == ("1", None), "the rollback")


@pytest.mark.parametrize("leader", ["old", "new"])
def test_a_cluster_with_a_node_of_the_previous_version(tmp_path: Path, leader: str) -> None:
    with released_site("0.5.0", RELEASES["0.5.0"], tmp_path) as old, site() as new:
        first, second = (old, new) if leader == "old" else (new, old)
        options = {
            node: ("--node", name, "--address", f"127.0.0.1:{free_port()}")
            for node, name in ((old, "old"), (new, "new"))
        }
        first.up(SLEEPER)
        token = first.hw("node", "invite", "--json", *options[first]).good().json["word"]
        second.hw("node", "join", token, *options[second]).good()
        placements = {"agent": "node: every", "ems": "node: any"}
        deploy(first, "shop", services("true", **placements)).good()
        assert deploy(new, "shop", services("false", **placements), "2").code == 6

        for name, node, other in (("new", new, old), ("old", old, new)):
            first.hw("node", "drain", name).good()
            wait_for(lambda node=node: "ems" not in node.units(), "the move")
            other.until("ems", "ready")
            first.hw("node", "drain", name, "--end").good()
        wait_for(lambda: not shop(new)["untested"], "the smoke test")
        assert shop(old)["release"] == shop(new)["release"] == "1"
        assert "ignores" not in first.hw("status").out
