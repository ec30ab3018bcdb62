"""`hw store host` and `hw store recover` with real servers."""

import asyncio
import os
import shutil
import socket
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.config.recipes.definitions import read_definitions, write_record
from headworks.errors import Denied, Unavailable
from headworks.store import open_cluster
from support import conda
from support.cli import HW, Site
from support.etcd import program
from support.machines import machines, power_off
from support.ports import free_ports
from support.waiting import wait_for

SLOW_S = 300.0
KEY = "/shared/user/step"
APP = """
version: 2
app: shop
services:
  writer: {command: [sleep, "86400"], node: any, exclusive: true, ready: spawned, upgrade: {healthy_for: 100ms}}
"""


@pytest.fixture(autouse=True)
def etcd_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{Path(program('etcd')).parent}")


def first_options(engine: str) -> tuple[str, ...]:
    """Reserve consecutive ports for three ensembles, and fill the offline package directory."""
    if engine == "zookeeper":
        conda.jars(engine)
    return "a", "b", "c", "--engine", engine, "--port", str(free_ports(28))


def host(node: Site, *arguments: str) -> str:
    return str(node.hw("store", "host", *arguments, "--json", timeout_s=SLOW_S).good().json["service"])


def advance(node: Site, before: str, after: str) -> None:
    """Check that the last write has survived, and that the store accepts another."""
    assert wait_for(lambda: node.hw("store", "get", KEY).out, "the store") == before
    wait_for(lambda: node.hw("store", "put", KEY, after).code == 0, "a write")


def ensembles(node: Site) -> list[str]:
    return sorted(path.name for path in node.home.glob("volumes/main/store-*"))


def respond_endlessly(server: socket.socket) -> None:
    with suppress(OSError), server.accept()[0] as connection:
        while connection.send(b" "):
            time.sleep(1)


def refusal(node: Site, *arguments: str) -> str:
    result = node.hw("store", *arguments)
    assert result.code
    return " ".join(result.err.split())


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["etcd", "zookeeper"])
def test_the_store_survives_lost_members(engine: str) -> None:
    with machines("a", "b", "c", "d") as (a, b, c, d):
        a.hw("store", "put", KEY, "embedded").good()
        (a.folder / "shop").mkdir()
        (a.folder / "shop/app.yaml").write_text(APP)
        a.hw("deploy", "shop").good()
        assert "3, 5 or 7" in refusal(a, "host", "a", "b")
        assert "3, 5 or 7" in refusal(a, "host", "a", "b", "b")
        assert "nowhere" in refusal(a, "host", "a", "b", "nowhere")
        assert "not hosted" in refusal(a, "recover", "--yes")
        assert host(a, *first_options(engine)) == host(d, "c", "b", "a") == "store-1"
        a.hw("apply").good()
        address = a.hw("node", "ls", "--json").json["store"]
        with pytest.raises(Denied if engine == "etcd" else Unavailable):
            asyncio.run(open_cluster(address, "/headworks/test"))
        assert "it is available" in refusal(b, "recover", "--yes")
        advance(d, "embedded", "hosted")

        for node in (a, b, c, d):
            power_off(node)
        for node in (d, c, b):  # the first node is lost for good
            node.hw("up", "-d")
        advance(b, "hosted", "cold start")
        wait_for(lambda: b.hw("node", "rm", "a").code == 0, "the removal of a")
        assert host(b, "b", "c", "d") == "store-2"
        assert ensembles(c) == ["store-2"]

        power_off(c)
        shutil.rmtree(c.home / "volumes/main/store-2")
        c.hw("up", "-d")
        advance(c, "cold start", "empty disk")
        assert host(b) == "store-3"
        advance(d, "empty disk", "repaired")

        power_off(b)
        power_off(c)
        assert "--yes" in refusal(d, "recover")
        d.hw("store", "recover", "--yes", timeout_s=SLOW_S).good()
        advance(d, "repaired", "recovered")
        d.until("writer", "ready")
        c.hw("up", "-d")
        advance(c, "recovered", "returned")
        wait_for(lambda: ensembles(c) == ensembles(d) == [], "the removal of the old members")


@pytest.mark.parametrize("engine", ["zookeeper", pytest.param("etcd", marks=pytest.mark.slow)])
def test_an_interrupted_command_resumes_and_one_backup_restores_the_store(engine: str) -> None:
    with machines("a", "b", "c") as (a, b, c):
        a.hw("store", "put", KEY, "embedded").good()
        command = [HW, "store", "host", *first_options(engine)]
        with subprocess.Popen(command, env=a.environment()) as interrupted:
            wait_for(lambda: read_definitions(b.home), "the declaration")
            interrupted.kill()
        assert host(b, "a", "b", "c", "--engine", engine) == "store-1"
        advance(b, "embedded", "saved")
        backup = str(b.root / "b.tar")
        report = b.hw("backup", backup, "--json").good().json
        assert report["dumps"] == ["main/store-1"]
        assert "shared store" not in [omission["name"] for omission in report["omitted"]]
        advance(b, "saved", "lost")
        for node in (a, b, c):
            power_off(node)
        shutil.rmtree(b.home)
        b.hw("restore", backup).good()
        with socket.create_server(("127.0.0.1", 0)) as mirror:  # the recovery must not wait for the programs
            threading.Thread(target=respond_endlessly, args=(mirror,), daemon=True).start()
            shutil.rmtree(b.home / "runtime/packages", ignore_errors=True)
            source = {"HEADWORKS_PACKAGES": f"http://127.0.0.1:{mirror.getsockname()[1]}"}
            write_record(b.home, "store-1.json", replace(read_definitions(b.home)["store-1"], download_env=source))
            b.hw("up", "-d", env={"HEADWORKS_PACKAGES": str(b.root / "missing")})
            b.hw("store", "recover", "--yes", timeout_s=SLOW_S).good()
        advance(b, "saved", "restored")
        assert ensembles(b) == []
        b.hw("node", "invite").good()


@pytest.mark.slow
def test_hosting_can_be_abandoned_and_undone() -> None:
    with machines("a", "b", "c") as (a, b, _):
        a.hw("store", "put", KEY, "embedded").good()
        options = first_options("etcd")
        with subprocess.Popen([HW, "store", "host", *options], env=a.environment()) as interrupted:
            wait_for(lambda: read_definitions(b.home), "the declaration")
            interrupted.kill()
        assert "removed store-1" in b.hw("store", "host", "--clean", timeout_s=SLOW_S).good().err
        assert host(a, *options) == "store-2"
        assert "removed" not in b.hw("store", "host", "--clean").good().err
        assert "hw store host" in " ".join(b.hw("service", "replace", "store-2", "a").err.split())
        assert host(b, "--rebuild") == "store-3"
        b.hw("store", "move", "embedded", timeout_s=SLOW_S).good()
        advance(a, "embedded", "moved back")
        assert ensembles(a) == []


@pytest.mark.slow
def test_a_declared_etcd_replaces_a_lost_member() -> None:
    with machines("a", "b", "c", "d") as (a, b, c, _):
        port = first_options("etcd")[-1]
        a.write(f"services: {{locks: {{use: etcd, nodes: [a, b, c], vars: {{port: {port}, peer: {port}}}}}}}")
        a.hw("apply", timeout_s=SLOW_S).good()
        power_off(c)
        b.hw("service", "replace", "locks", "c", "d", timeout_s=SLOW_S).good()
        power_off(a)
        wait_for(lambda: b.hw("service", "exec", "locks", "python", "member.py", "synced").code == 0, "the quorum")
