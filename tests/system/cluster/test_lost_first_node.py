"""Recovery from a lost first node, with the commands of the manual."""

import shlex
from collections.abc import Mapping

import pytest

from headworks.client import Client
from headworks.nodes import former_membership
from support.cli import Site, site
from support.machines import machines, power_off
from support.recovery_steps import follow_manual
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: "{release}"
services:
  web:
    command: [sh, -c, "{command}"]
    node: {node}
    ready: {{alive: 500ms}}
    upgrade: {{healthy_for: 100ms, smoke: [{{exec: [sh, -c, "{smoke}"]}}]}}
"""


def write_app(machine: Site, release: str, node: str = "every", smoke: str = "true") -> Site:
    (machine.folder / "shop").mkdir(exist_ok=True)
    text = APP.format(release=release, command=f"exec sleep 8640{release}", node=node, smoke=smoke)
    (machine.folder / "shop/app.yaml").write_text(text)
    return machine


def recover(procedure: str, sites: Mapping[str, Site]) -> None:
    def run(name: str, command: str) -> str:
        program, *arguments = shlex.split(command)
        assert program == "hw"
        return sites[name].hw(*arguments).good().out

    follow_manual(procedure, run)


def members(machine: Site) -> dict[str, tuple[object, ...]]:
    nodes = Client(machine.home).call("GET", "/v1/nodes")["nodes"]
    return {node["name"]: (node["state"], node["address"], node["labels"]) for node in nodes}


def web_pid(machine: Site) -> int:
    return int(machine.until("web", "ready")["pid"])


def runs_release(machine: Site, release: str) -> bool:
    with open(f"/proc/{web_pid(machine)}/cmdline") as file:
        return f"8640{release}" in file.read()


@pytest.mark.slow
def test_without_a_backup_the_survivors_keep_their_settings_and_processes() -> None:
    with machines("main", "east", "west") as (main, east, west):
        main.hw("node", "label", "west", "site=north").good()
        write_app(main, "1").hw("deploy", "shop").good()
        survivors = {name: member for name, member in members(main).items() if name != "main"}
        pids = web_pid(east), web_pid(west)
        power_off(main)

        recover("no-backup", {"east": write_app(east, "1"), "west": west})

        assert members(west) == survivors
        assert (web_pid(east), web_pid(west)) == pids
        write_app(west, "2").hw("deploy", "shop").good()
        assert runs_release(east, "2") and runs_release(west, "2")
        east.hw("rollback", "shop").good()
        assert runs_release(east, "1") and runs_release(west, "1")


def test_with_a_backup_the_survivors_reconnect_and_get_the_latest_release() -> None:
    with machines("main", "east") as (main, edge), site() as replacement:
        write_app(main, "1").hw("deploy", "shop").good()
        main.hw("store", "put", "/shared/user/speed", "20").good()
        main.hw("backup", str(replacement.folder / "plant.tar.gz")).good()
        write_app(main, "2").hw("deploy", "shop").good()
        before, pid = members(main), web_pid(edge)
        power_off(main)

        recover("backup", {"main": replacement})

        wait_for(lambda: members(replacement) == before == members(edge), "both nodes to reconnect")
        wait_for(lambda: "hw node accept east" in replacement.hw("node", "ls").err, "the outdated backup to be named")
        assert edge.hw("store", "get", "/shared/user/speed").good().out == "20" and web_pid(edge) == pid
        recover("outdated-backup", {"main": write_app(replacement, "3"), "east": edge})
        assert runs_release(replacement, "3") and runs_release(edge, "3")


@pytest.mark.slow
def test_an_orphaned_app_survives_a_failed_adoption_and_stops_once_it_runs_elsewhere() -> None:
    """The new first node never had the app, so its own release numbers would collide with those of the orphan."""
    with machines("main", "edge") as (main, edge), machines("spare") as (spare,):
        write_app(main, "1").hw("deploy", "shop").good()
        edge.hw("node", "rm", "edge").good()
        edge.hw("node", "join", spare.hw("node", "invite", "--json").good().json["word"]).good()

        failed = write_app(spare, "2", smoke="false", node="edge").hw("deploy", "shop")
        assert failed.code == 6, failed
        assert runs_release(edge, "1") and "shop" in former_membership.load(edge.home).orphans

        failed = write_app(edge, "3", smoke=f"pwd | grep -q {edge.home}").hw("deploy", "shop")
        assert failed.code == 6 and "spare" in failed.out + failed.err, failed
        assert runs_release(edge, "1")

        write_app(spare, "4", node="spare").hw("deploy", "shop").good()
        wait_for(lambda: "web" not in edge.units(), "the orphan to stop")


@pytest.mark.slow
def test_a_refused_deployment_leaves_an_unrelated_app_of_the_same_name_running() -> None:
    local = 'version: 2\napp: shop\nservices: {web: {command: [sleep, "999"], upgrade: {healthy_for: 100ms}}}'
    with machines("main", "edge") as (main, edge):
        for machine in (main, edge):
            (machine.folder / "shop").mkdir()
            (machine.folder / "shop/app.yaml").write_text(local)
            machine.hw("deploy", "shop").good()
        pids = web_pid(main), web_pid(edge)
        refused = write_app(main, "1").hw("deploy", "shop")
        assert refused.code == 6 and "hw app rm shop" in refused.out + refused.err, refused
        assert (web_pid(main), web_pid(edge)) == pids


@pytest.mark.slow
def test_an_adoption_can_move_an_exclusive_service() -> None:
    def write_exclusive(machine: Site, release: str, node: str) -> Site:
        with (write_app(machine, release, f"[{node}, unused]").folder / "shop/app.yaml").open("a") as file:
            file.write("    exclusive: true\n")
        return machine

    with machines("main", "edge") as (main, edge), machines("spare") as (spare,):
        write_exclusive(main, "1", "edge").hw("deploy", "shop").good()
        edge.hw("node", "rm", "edge").good()
        edge.hw("node", "join", spare.hw("node", "invite", "--json").good().json["word"]).good()
        assert runs_release(edge, "1")
        write_exclusive(spare, "2", "spare").hw("deploy", "shop", "--timeout", "60").good()
        assert spare.units()["web"]["ready"] and not edge.units().get("web", {}).get("pid")
