"""A user-written replicated recipe on four nodes. The tests share the cluster and run in order."""

import json
import os
import shutil
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.config.recipes.definitions import read_definitions
from headworks.operations.services.replicated import health, wait
from support.cli import Site
from support.nodes import joined
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

Cluster = dict[str, Site]
IDLE = "services:\n  idle:\n    command: [sleep, infinity]\n"
CLIENT = "  client: {command: [sh, -c, 'echo \"at $DB\"; exec sleep infinity'], bind: [db]}\n"
# A member is in sync unless it started while the file `slow` existed, and its `lag` file has not been deleted since.
RECIPE = """\
ports: {port: 7000}
vars: {shared: "", setting: one}
service:
  command: [sh, -c, 'test -e $SHARED/slow && touch $SHARED/lag.$MEMBER_ID; echo $MEMBER_ID >> $SHARED/starts;
    echo "$PASSWORD" > $DATA/password; echo "$MEMBERS" > $DATA/members; echo up; exec sleep infinity']
  env: {SHARED: "${shared}", DATA: "${data_dir}", PASSWORD: "${admin_password}", SETTING: "${setting}"}
  ready: {log: up}
  data: true
accounts: [sh, -c, 'echo "$ACCOUNTS" > $DATA/accounts']
replication:
  lists: {servers: "{node}:{port}"}
  synced: [sh, -c, 'truncate -c -s +1 $SHARED/lag.$MEMBER_ID; test ! -e $SHARED/lag.$MEMBER_ID']
  join: [touch, "${data_dir}/joined"]
  leave: [sh, -c, 'echo "$FORMER_MEMBERS" > $DATA/left']
  recover: [sh, -c, 'echo "$MEMBERS" >> $DATA/recovered']
binding: {DB: "${username}@${servers}"}
"""
PORT = free_port()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with joined("abcd", IDLE) as nodes:
        for node in nodes.values():
            node.root.chmod(0o755)
            (node.folder / "db").mkdir()
            (node.folder / "db/recipe.yaml").write_text(RECIPE)
        shared(nodes).mkdir()
        shared(nodes).chmod(0o777)
        yield nodes


def shared(cluster: Cluster) -> Path:
    return cluster["a"].root / "shared"


def data(node: Site, name: str) -> str:
    return (node.home / "volumes/main/db" / name).read_text()


def apply(cluster: Cluster, on: str, nodes: str, setting: str = "one", more: str = "") -> Any:
    variables = {"shared": "${outer}", "port": PORT, "setting": setting}
    service = json.dumps({"use": "./db", "nodes": list(nodes), "vars": variables})
    cluster[on].write(f"vars: {{outer: {shared(cluster)}}}\n{IDLE}  db: {service}\n{more}")
    return cluster[on].hw("apply", str(cluster[on].folder), timeout_s=300)


def test_members_run_on_the_listed_nodes(cluster: Cluster) -> None:
    assert "not a server" in apply(cluster, "c", "abx").err
    assert "different nodes" in apply(cluster, "c", "aab").err
    assert not read_definitions(cluster["a"].home)
    apply(cluster, "c", "abc", more=CLIENT).good()
    assert len({(data(cluster[name], "password"), data(cluster[name], "members")) for name in "abc"}) == 1
    assert "main.client.c " in data(cluster["a"], "accounts")
    assert "db" not in cluster["d"].units()
    assert "nothing to change" in apply(cluster, "c", "abc", more=CLIENT).good().out
    assert "nothing to change" in cluster["a"].hw("apply", str(cluster["a"].folder)).good().out
    assert sorted((shared(cluster) / "starts").read_text().split()) == ["1", "2", "3"]


def test_any_node_can_bind(cluster: Cluster) -> None:
    node = cluster["d"]
    node.up(IDLE + CLIENT)
    servers = ",".join(f"{item.node}:{item.ports['port']}" for item in read_definitions(node.home)["db"].members)
    assert f"at main.client.d@{servers}" in node.hw("logs", "client").out
    app = node.root / "shop"
    app.mkdir()
    (app / "app.yaml").write_text(
        "app: shop\nservices:\n  api: {command: [sleep, infinity], bind: [db], node: b, upgrade: {healthy_for: 1s}}\n"
    )
    node.hw("deploy", str(app), timeout_s=300).good()
    assert all("shop.api " in data(cluster[name], "accounts") for name in "abc")
    assert "bound to" in node.hw("service", "rm", "db", "--yes").err
    node.hw("app", "rm", "shop", timeout_s=300).good()
    wait_for(lambda: "shop.api " not in data(cluster["a"], "accounts"))


@pytest.mark.parametrize("operation", ["update", "restart"])
def test_each_restart_waits_for_the_previous_member(cluster: Cluster, operation: str) -> None:
    directory, client = shared(cluster), Client(cluster["a"].home)
    (directory / "slow").touch()
    with ThreadPoolExecutor() as threads:
        if operation == "update":
            command = threads.submit(apply, cluster, "c", "abc", "two", CLIENT)
        else:
            command = threads.submit(cluster["a"].hw, "restart", "db", "--node", "every")
        for _ in "abc":
            (lag,) = wait_for(lambda: list(directory.glob("lag.*")))
            wait_for(lambda lag=lag: len(lag.read_text()) >= 2, "two failed checks")
            assert list(directory.glob("lag.*")) == [lag]
            assert len(health(client, "db").synced) <= 2
            assert operation == "restart" or not command.done()
            lag.unlink()
        command.result().good()
    (directory / "slow").unlink()
    wait(client, "db")


@pytest.mark.slow
def test_a_scheduled_backup_waits_for_the_local_member(cluster: Cluster, tmp_path: Path) -> None:
    node, lag = cluster["a"], shared(cluster) / "lag.1"
    node.up(f"{IDLE}backup: {{to: {tmp_path}/repository, every: 36500d, keep_for: 36500d, drill_every: 0s}}\n")
    lag.touch()
    node.hw("restart", "db", "--force").good()
    node.hw("run", "-d", "backup").good()
    wait_for(lambda: "waiting for db to catch up" in node.hw("logs", "backup").out)
    assert not node.hw("backup", "--list", "--json").json.get("backups")
    lag.unlink()
    node.until("backup", "done")
    node.up(IDLE)
    wait_for(lambda: all("backup" not in other.units() for other in cluster.values()))


def test_the_quorum_is_protected_and_reported(cluster: Cluster) -> None:
    first, second = cluster["a"], cluster["b"]
    assert "db has 3 of 3 members in sync" in first.hw("status").good().out
    assert "lose its quorum" in first.hw("stop", "db@a", "db@b").err
    first.hw("node", "drain", "c").good()
    assert "in addition to c" in first.hw("node", "drain", "b").err
    first.hw("node", "drain", "c", "--end").good()
    first.hw("stop", "db@c").good()
    for command in ("down", "stop db", "hold --all", "restart db", "node drain b", "node rm b"):
        refused = second.hw(*command.split())
        assert (refused.code, "--force" in refused.err) == (7, True), command
    status = second.hw("status", "--json")
    assert status.code == 3
    assert status.json["fault_tolerance"]["risks"][:2] == [
        "only a has the cluster store",
        "db has 2 of 3 members in sync (c is stopped) and needs 2",
    ]
    assert apply(cluster, "c", "abc", "two", CLIENT).code == 3
    second.hw("restart", "db", "--force").good()


def test_a_shutdown_is_not_blocked_and_members_start_without_the_store(cluster: Cluster) -> None:
    for name in "ab":
        os.kill(cluster[name].pid("boot"), signal.SIGTERM)
    wait_for(lambda: not any(pid_of(cluster[name].home) for name in "ab"))
    cluster["b"].hw("up", "--wait").good()
    wait_for(lambda: "db has no quorum, with 1 of 3" in cluster["d"].hw("status").out)
    cluster["a"].hw("up", "--wait").good()
    cluster["c"].hw("start", "db").good()
    wait_for(lambda: all(health(Client(node.home), "db").synced == set("abc") for node in cluster.values()))


def test_a_lost_member_is_replaced_without_the_declaring_node(cluster: Cluster) -> None:
    cluster["c"].hw("down").good()
    cluster["a"].hw("node", "rm", "c").good()
    assert "removes a healthy member" in apply(cluster, "b", "acd").err
    apply(cluster, "b", "abd").good()
    assert [line.split()[:2] for line in data(cluster["a"], "members").splitlines()] == [
        ["1", "a"],
        ["2", "b"],
        ["4", "d"],
    ]
    assert data(cluster["d"], "password") == data(cluster["a"], "password")
    assert data(cluster["d"], "joined") == ""
    assert data(cluster["b"], "left").startswith("3 c ")
    wait_for(lambda: ",d:" in cluster["d"].hw("logs", "client").out)


@pytest.mark.slow
def test_a_member_that_lost_its_data_needs_a_new_id(cluster: Cluster) -> None:
    node = cluster["d"]
    node.hw("stop", "db").good()
    shutil.rmtree(node.home / "volumes/main/db")
    assert node.hw("start", "db").code == 1
    cluster["a"].hw("service", "replace", "db", "d").good()
    assert "\n5 d " in data(node, "members")
    assert "nothing to change" in apply(cluster, "b", "abd").good().out
    assert "up to date" in node.hw("service", "upgrade", "db").good().out


@pytest.mark.slow
def test_a_minority_is_recovered_with_its_data_or_without(cluster: Cluster) -> None:
    first = cluster["a"]
    assert "3 of 3 members in sync" in first.hw("service", "recover", "db", "--yes").err
    for name in "bd":
        cluster[name].hw("down", "--force").good()
    assert "no reachable member on b" in first.hw("service", "recover", "db", "b", "--yes").err
    assert "even if they were acknowledged" in first.hw("service", "recover", "db").err
    assert len(read_definitions(first.home)["db"].members) == 3
    first.hw("service", "recover", "db", "--yes", timeout_s=300).good()
    for name in "bd":
        cluster[name].hw("up", "-d")
    wait_for(lambda: all(len(read_definitions(cluster[name].home)["db"].members) == 1 for name in "bd"))
    wait(Client(first.home), "db")
    first.hw("service", "upgrade", "db").good()
    assert data(first, "recovered").split()[:-1] == ["1", "a"]
    first.hw("stop", "db", "--force").good()
    first.hw("service", "recover", "db", "--empty", "--yes", timeout_s=300).good()
    assert not (first.home / "volumes/main/db/recovered").exists()
    assert "main.client.d " in data(first, "accounts")
    apply(cluster, "b", "abd").good()


def test_only_service_rm_deletes_data(cluster: Cluster) -> None:
    apply(cluster, "b", "ab").good()
    assert "db" not in cluster["d"].units()
    assert list(cluster["d"].home.glob("volumes/main/db.*/password"))
    for name in "bd":
        cluster[name].up(IDLE)
    assert cluster["b"].units()["db"]["pid"]
    assert "--yes" in cluster["a"].hw("service", "rm", "db").err
    cluster["a"].hw("service", "rm", "db", "--yes", timeout_s=300).good()
    for name in "abd":
        assert "db" not in cluster[name].units()
        assert not list(cluster[name].home.glob("volumes/main/db*"))
