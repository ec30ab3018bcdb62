"""Positions of stages on running platforms: several devices, `hw stage replay`, a restore, and changes of a cluster."""

import shutil
from pathlib import Path

import pytest

from support.cli import Site, site
from support.machines import machines
from support.node_topics import values
from support.ports import free_port
from support.postgresql import postgresql
from support.stage_targets import insert_labels, sqlite_labels
from support.waiting import wait_for

SALES = 'stages: {{sales: {{from: "sqlite:{}?table=sales&by=id", to: "sqlite:{}?table=sales"}}}}'
CHAIN = """stages:
  extract: {{from: "sqlite:{}?table=sales&by=id", to: mid}}
  load: {{from: mid, to: "sqlite:{}?table=sales"}}
"""
UPLINK = 'topics: {buffer: {}}\nstages: {uplink: {from: buffer, to: "shared:readings"}}'
APP = """
version: 2
app: shop
release: "1"
stages:
  orders: {{from: "{url}?table=orders&by=id", to: "sqlite:{target}?table=sales", node: any}}
  tills: {{from: "sqlite:${{home}}/till.db?table=sales&by=id", to: "sqlite:{target}?table=sales", node: every}}
"""


def wait_for_labels(path: Path, labels: str) -> None:
    wait_for(lambda: len(sqlite_labels(path, "sales")) >= len(labels), "the rows")
    assert "".join(sqlite_labels(path, "sales")) == labels


def wait_for_status(machine: Site, text: str) -> None:
    wait_for(lambda: text in " ".join(machine.hw("status").out.split()), text)


def test_two_platforms_fill_one_table_and_one_replays_its_source(tmp_path: Path) -> None:
    target = tmp_path / "central.db"
    with site() as first, site() as second:
        for machine, labels, expected in ((first, "ab", "ab"), (second, "cd", "abcd")):
            insert_labels(machine.folder / "till.db", labels)
            machine.up(SALES.format("till.db", target))
            wait_for_labels(target, expected)

        assert not second.hw("stage", "replay", "sales", "--json").good().json["done"]
        pid = second.units()["sales"]["pid"]
        for words in (("nothing",), ("sales", "--target", "other"), ("sales", "--from", "soon")):
            refused = second.hw("stage", "replay", *words, "--yes")
            assert refused.code and words[-1] in refused.err and "Traceback" not in refused.err
        assert second.units()["sales"]["pid"] == pid
        second.hw("stage", "replay", "sales", "--from", "2", "--yes").good()
        wait_for_labels(target, "abcdd")

        shutil.copy(first.folder / "till.db", first.folder / "moved.db")
        insert_labels(first.folder / "moved.db", "e")
        first.up(SALES.format("moved.db", target))
        wait_for_status(first, "it was stored for another database")
        first.hw("stage", "replay", "sales", "--from", "stored", "--yes").good()
        wait_for_labels(target, "abcdde")


def test_a_restored_chain_reports_its_duplicates(tmp_path: Path) -> None:
    source, target, backup = tmp_path / "till.db", tmp_path / "central.db", tmp_path / "backup.tar"
    with site() as machine:
        insert_labels(source, "a")
        machine.up(CHAIN.format(source, target))
        wait_for_labels(target, "a")
        machine.hw("backup", str(backup)).good()
        insert_labels(source, "b")
        wait_for_labels(target, "ab")
        machine.hw("down").good()
        shutil.rmtree(machine.home)
        machine.hw("restore", str(backup)).good()
        insert_labels(source, "c")
        machine.hw("up", str(machine.folder), "-d").good()
        wait_for_labels(target, "abbc")
        wait_for_status(machine, "mid was restored or cloned, and an upstream stage may repeat")
        assert machine.hw("stage", "replay", "load", "--json").good().json["positions"][0]["from"] >= 3


@pytest.mark.slow
def test_an_uplink_survives_a_restore_and_waits_while_its_node_has_no_cluster() -> None:
    with machines("first", "edge") as (first, edge):

        def expect(labels: str) -> None:
            wait_for(lambda: labels[-1] in values(first, "readings"), "the last record")
            assert "".join(values(first, "readings")) == labels

        edge.hw("node", "topics", "own").good()
        edge.up(UPLINK)
        edge.hw("topic", "produce", "buffer", *"ab").good()
        expect("ab")
        edge.hw("stop", "uplink").good()
        backup = edge.root / "backup.tar"
        edge.hw("backup", str(backup)).good()
        edge.hw("down").good()
        edge.hw("up", str(edge.folder), "-d").good()
        edge.hw("start", "uplink").good()
        edge.hw("topic", "produce", "buffer", *"cde").good()
        expect("abcde")

        edge.hw("down").good()
        shutil.rmtree(edge.home)
        edge.hw("restore", str(backup)).good()
        edge.hw("up", str(edge.folder), "-d").good()
        edge.hw("topic", "produce", "buffer", *"fghij").good()
        edge.hw("start", "uplink").good()
        expect("abcdefghij")

        edge.hw("node", "rm", "edge", "--force").good()
        edge.hw("restart", "uplink").good()
        edge.hw("topic", "produce", "buffer", "k").good()
        wait_for_status(edge, "this node has left its cluster")
        token = first.hw("node", "invite", "--json").good().json["word"]
        edge.hw("node", "join", token, "--node", "renamed", "--address", f"127.0.0.1:{free_port()}").good()
        expect("abcdefghijk")
        assert "readings" not in edge.hw("topic", "ls").good().out


@pytest.mark.slow
def test_a_moving_stage_keeps_its_position_and_each_node_has_one_for_its_own_table(tmp_path: Path) -> None:
    target = tmp_path / "central.db"
    with machines("first", "edge") as (first, edge), postgresql() as server:
        server.ask("create table orders (id serial primary key, label text); insert into orders (label) values ('a')")
        insert_labels(first.home / "till.db", "b")
        insert_labels(edge.home / "till.db", "c")
        (tmp_path / "app").mkdir()
        (tmp_path / "app/app.yaml").write_text(APP.format(url=server.url("postgres"), target=target))
        first.hw("deploy", str(tmp_path / "app")).good()
        wait_for_labels(target, "abc")
        node = next(unit["node"] for unit in first.hw("ps", "--json").json["units"] if unit["name"] == "orders")
        first.hw("node", "drain", node).good()
        other = edge if node == "first" else first
        wait_for((other.home / "runtime/units/shop/orders").exists, "the stage to move")
        server.ask("insert into orders (label) values ('d')")
        wait_for_labels(target, "abcd")
