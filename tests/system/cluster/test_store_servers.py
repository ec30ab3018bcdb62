"""Two nodes with an external store: inspection with the server's tools, failover, and restoring an old backup."""

import json
import re
import shutil
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from headworks.client import Client
from support.cli import HW, SLEEPER, Site, troubles
from support.etcd import etcd_cluster
from support.machines import machines, power_off
from support.postgresql import USER, Server, postgresql, program
from support.waiting import wait_for
from support.zookeeper import Ensemble, zookeeper

pytestmark = pytest.mark.slow

APP = """
version: 2
app: {app}
release: "{release}"
services:
  api:
    command: [sh, -c, ": {release}; exec sleep 86400"]
    node: any
    instances: 2
    ready: spawned
    upgrade:
      healthy_for: 100ms
      smoke: [{{exec: [sh, -c, "while test -e {gate}; do sleep 0.1; done"], timeout: 60s}}]
{more}
"""
WRITER = '  writer: {command: [sleep, "86400"], node: any, exclusive: true, lease: 30s, ready: spawned}'
PAGE = Path(__file__).parents[3] / "docs/clusters/external-store.md"
RESTORED = "is ignoring the cluster store and keeps its current units: the store was restored from a backup"


def deploy(machine: Site, app: str, release: str, more: str = "", *, waits: bool = True) -> None:
    """From an archive. Its test waits while there is a file `gate` in the root of the site."""
    file, archive = machine.root / "app.yaml", machine.root / f"{app}-{release}.tar.gz"
    file.write_text(APP.format(app=app, release=release, more=more, gate=machine.root / "gate"))
    with tarfile.open(archive, "w:gz") as packed:
        packed.add(file, "app.yaml")
    done = machine.hw("deploy", str(archive), *(() if waits else ("--timeout", "1")))
    assert done.code == (0 if waits else 124), done.err


def running(nodes: list[Site]) -> dict[str, int]:
    """The processes of apps, with their pids."""
    units = [unit for machine in nodes for unit in Client(machine.home).units()["units"] if unit["ready"]]
    return {f"{unit['app']}/{unit['name']}.{unit['instance']}".removesuffix(".None"): unit["pid"] for unit in units}


def folder_of(pid: int) -> str:
    return Path(f"/proc/{pid}/cwd").resolve().name


def releases(machine: Site) -> dict[str, str]:
    return {app["name"]: app["release"] for app in machine.hw("app", "ls", "--json").good().json["apps"]}


def follow(page: Path, begin: str, server: Server, typed: str = "", **variables: str) -> None:
    """Run the command with this prefix from a page, with `typed` as its stdin."""
    (line,) = [line for line in page.read_text().splitlines() if line.startswith(begin)]
    variables |= {"PGHOST": "127.0.0.1", "PGPORT": str(server.port), "PGUSER": USER}
    variables["PATH"] = f"{Path(program('psql')).parent}:{Path(HW).parent}:/usr/bin:/bin"
    done = subprocess.run(
        ["sh", "-c", line], env=variables, cwd=server.folder, input=typed.encode(), capture_output=True,
        check=False, start_new_session=True,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr


def test_the_guide_to_moving_the_store_to_postgresql_works() -> None:
    password = "p@ss/w %rd\n"
    with postgresql() as server, machines("first", "edge") as nodes:
        first, edge = nodes
        rules = f"host all {USER} 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
        (server.folder / "data/pg_hba.conf").write_text(rules)
        server.ask("SELECT pg_reload_conf()")
        deploy(first, "shop", "1.0")
        before = running(nodes)
        follow(PAGE, "createuser", server, 2 * password)
        follow(PAGE, "createdb", server)
        assert first.hw("status", "--json").json["home"] == str(first.home)
        follow(PAGE, "hw secret", server, password, HEADWORKS_HOME=str(first.home))
        text = PAGE.read_text().replace("db.example.com", f"127.0.0.1:{server.port}")
        (lines,), (told,) = (
            re.findall(r"```yaml\n(engines:\n  store: .postgresql.*?)```", text, re.DOTALL),
            re.findall(r"`(the cluster store is at .*?)`", text),
        )
        first.write(SLEEPER + lines)
        first.hw("apply", str(first.folder)).good()
        assert all(machine.hw("node", "ls").good().err.strip().endswith(told) for machine in nodes)
        first.write(SLEEPER)
        first.hw("apply", str(first.folder)).good()
        server.kill()
        edge.hw("store", "put", "/shared/user/a", "1").good()
        assert running(nodes) == before


def shown(server: Ensemble, path: str) -> set[str]:
    return {line.removeprefix(path) for line in server.run("ls", "-R", path).splitlines() if line.startswith(path)}


def test_zookeepers_own_client_shows_the_tree_of_an_app() -> None:
    with zookeeper() as server, machines("first", "edge") as (first, edge):
        first.hw("store", "move", server.url()).good()
        deploy(first, "shop", "0.1")
        _, platform = server.run("ls", "/headworks").splitlines()[-1].strip("[]").split(", ")  # after .store
        app = f"/headworks/{platform}/app/shop"

        def value(name: str) -> str:
            return server.run("get", f"{app}/{name}").splitlines()[-1]

        def processes() -> set[str]:
            return {name.removeprefix("/processes/") for name in shown(server, app) if "/processes/" in name}

        (first.root / "gate").touch()
        with ThreadPoolExecutor() as threads:
            deploying = threads.submit(deploy, first, "shop", "0.2")
            try:
                wait_for(lambda: (value("upgrade/from"), value("upgrade/to")) == ("0.1", "0.2"))
            finally:
                (first.root / "gate").unlink()
            deploying.result()
        wait_for(lambda: json.loads(value("version/0.2"))["current"])
        names = ("deploy/shop-0.1.tar.gz", "deploy/shop-0.2.tar.gz", "version/0.1", "version/0.2", "upgrade/queue")
        assert {f"/{name}" for name in names} < shown(server, app)
        assert value("upgrade/to") == ""
        (on_edge,) = [name for name in wait_for(processes) if name.endswith("@edge")]
        wait_for(lambda: json.loads(value(f"processes/{on_edge}"))["pid"] in running([edge]).values())
        power_off(edge)
        wait_for(lambda: processes() == {"api.1@first", "api.2@first"})


def test_the_next_leader_resumes_an_upgrade_and_a_cancel_rolls_back() -> None:
    with postgresql() as server, machines("first", "edge") as (first, edge):
        first.hw("store", "move", server.url("plant")).good()
        deploy(first, "shop", "1.0")
        is_first = first.hw("store", "get", "/shared/_cs/elect/leader").good().out == "first"
        leader, other = (first, edge) if is_first else (edge, first)

        def upgrade() -> list[str]:
            return [other.hw("store", "get", f"/shared/app/shop/upgrade/{key}").good().out for key in ("from", "to")]

        def folders(*nodes: Site) -> list[str]:
            return [folder_of(pid) for name, pid in running([*nodes]).items() if name.startswith("shop/")]

        (other.root / "gate").touch()
        deploy(other, "shop", "2.0", waits=False)
        wait_for(lambda: sorted(folders(first, edge)) == ["1.0", "2.0"] and upgrade() == ["1.0", "2.0"], "the middle")
        power_off(leader)
        (other.root / "gate").unlink()
        wait_for(lambda: folders(other) == ["2.0", "2.0"] and upgrade() == ["", ""], "the end of the upgrade")
        (other.root / "gate").touch()
        deploy(other, "shop", "3.0", waits=False)
        wait_for(lambda: "3.0" in folders(other) and upgrade() == ["2.0", "3.0"], "the next upgrade")
        other.hw("upgrade", "shop", "--cancel", "--detach").good()
        (other.root / "gate").unlink()
        wait_for(lambda: folders(other) == ["2.0", "2.0"] and upgrade() == ["", ""], "the return")


class Backed(NamedTuple):
    """The address of a store. `backup` takes a backup and returns a function that restores it."""

    address: str
    backup: Callable[[], Callable[[], object]]


@contextmanager
def in_postgresql() -> Iterator[Backed]:
    """With the commands of docs/clusters/external-store.md."""
    with postgresql() as server:

        def backup() -> Callable[[], None]:
            follow(PAGE, "pg_dump ", server)
            return lambda: follow(PAGE, '(echo "DROP SCHEMA', server)

        yield Backed(server.url("plant"), backup)


@contextmanager
def in_etcd() -> Iterator[Backed]:
    with etcd_cluster() as cluster:
        (member,), snapshot = cluster.members, cluster.folder / "snapshot"

        def backup() -> Callable[[], object]:
            member.run("snapshot", "save", str(snapshot))
            return lambda: (member.kill(), member.restore(snapshot), cluster.start())  # type: ignore[func-returns-value]

        yield Backed(cluster.address("plant"), backup)


@contextmanager
def in_zookeeper() -> Iterator[Backed]:
    with zookeeper() as server:
        copy = server.folder / "backup"

        def restore() -> None:
            server.kill(1)
            shutil.rmtree(server.data(1))
            copy.rename(server.data(1))
            server.start(1)

        def backup() -> Callable[[], None]:
            shutil.copytree(server.data(1), copy)
            return restore

        yield Backed(server.url(), backup)


@pytest.mark.parametrize("place", [in_postgresql, in_etcd, in_zookeeper])
def test_a_stale_copy_of_the_store_empties_no_node(place: Callable[[], AbstractContextManager[Backed]]) -> None:
    """Once an operator accepts the copy, the nodes revert to its state and accept new releases again."""
    with place() as store, machines("first", "edge") as nodes:
        first, edge = nodes
        first.hw("store", "move", store.address).good()
        deploy(first, "shop", "1.0")
        restore = store.backup()
        deploy(first, "shop", "2.0")
        deploy(edge, "mill", "1.0")
        before, systems = running(nodes), [machine.pid("system") for machine in nodes]
        assert {"shop/api.1", "shop/api.2", "mill/api.1", "mill/api.2"} <= before.keys()
        restore()
        for name in ("first", "edge"):
            wait_for(lambda name=name: f"{name} {RESTORED}" in first.hw("node", "ls").err)  # type: ignore[misc]
        edge.hw("store", "put", "/shared/user/a", "1").good()
        assert running(nodes) == before
        state = json.loads(edge.hw("store", "get", "/shared/app/shop/state").good().out)
        assert (state["current"], state.get("rollout")) == (1, None), "the leader has forgotten today, too"
        for name in ("first", "edge"):
            first.hw("node", "accept", name).good()
        wait_for(lambda: not any(name.startswith("mill/") for name in running(nodes)))
        wait_for(lambda: all(releases(machine).get("shop") == "1.0" for machine in nodes))
        wait_for(lambda: "is ignoring the cluster store" not in first.hw("node", "ls").err)
        first.hw("node", "drain", "edge", "--timeout", "40").good()
        assert [name for name in running(nodes) if not name.startswith("main/")] == ["shop/api.1", "shop/api.2"]
        assert {folder_of(pid) for name, pid in running(nodes).items() if name.startswith("shop/")} == {"1.0"}
        deploy(edge, "shop", "3.0")
        assert {folder_of(pid) for name, pid in running(nodes).items() if name.startswith("shop/")} == {"3.0"}
        assert [machine.pid("system") for machine in nodes] == systems


@pytest.mark.parametrize("is_lossless", [False, True])
def test_a_failover_of_postgresql_ends_no_process(is_lossless: bool) -> None:
    with postgresql() as old, postgresql(primary=old) as new, machines("first", "edge") as nodes:
        first, edge = nodes
        old.url("plant")
        old.ask("ALTER SYSTEM SET synchronous_standby_names = '*'")
        old.ask("SELECT pg_reload_conf()")
        first.hw("store", "move", f"postgresql://{USER}@127.0.0.1:{old.port},127.0.0.1:{new.port}/plant").good()
        if is_lossless:
            follow(PAGE, 'psql -c "UPDATE', old)
        deploy(first, "shop", "1.0", WRITER)
        before = running(nodes)
        assert "shop/writer" in before
        with old.paused():  # as without power: it refuses nothing
            new.promote()
            wait_for(lambda: edge.hw("store", "put", "/shared/user/a", "1").code == 0)
            assert wait_for(lambda: first.hw("store", "get", "/shared/user/a").out) == "1"
            wait_for(lambda: not any(troubles(machine, "nodes") for machine in nodes))
            assert running(nodes) == before
            deploy(edge, "shop", "2.0", WRITER)
            assert all(releases(machine)["shop"] == "2.0" for machine in nodes)
