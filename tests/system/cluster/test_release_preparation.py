"""Each node checks a release against its own secrets and signers, and reports why it rejects one."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.client import Client
from headworks.model.cluster.assignments import FetchTask
from headworks.operations.listener import Listener
from headworks.operations.releases.deployment import releases_of
from headworks.operations.releases.fetching import fetch
from support.cli import Site
from support.machines import machines
from support.modbus_fleet import modbus_fleet
from support.platform_versions import earlier
from support.waiting import wait_for

SERVICE = "command: [sleep, '86400'], ready: spawned, upgrade: {healthy_for: 100ms}"
SECRET = "env: {PASSWORD: '${secret:db}'}"


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge") as cluster:
        secret = cluster[0].home / "secrets/db"
        secret.parent.mkdir(mode=0o700, exist_ok=True)
        secret.write_text("only on the first node")
        secret.chmod(0o600)
        yield cluster


def source(node: Site, app: str, **services: str) -> str:
    directory = node.root / app
    directory.mkdir()
    units = "".join(f"  {name}: {{{SERVICE}, {settings}}}\n" for name, settings in services.items())
    (directory / "app.yaml").write_text(f"app: {app}\nrelease: '1'\nservices:\n{units}")
    return str(directory)


@pytest.mark.slow
def test_a_node_needs_only_the_secrets_of_units_that_may_run_on_it(nodes: list[Site]) -> None:
    first, edge = nodes
    first.hw("deploy", source(first, "a", db=f"node: first, {SECRET}", local=SECRET, probe="node: edge")).good()
    edge.hw("deploy", source(edge, "b", store=f"node: first, {SECRET}", meter="node: edge")).good()
    assert {"db", "local", "store"} <= first.units().keys() and {"probe", "meter"} <= edge.units().keys()


def test_a_deployment_reports_the_secret_that_another_node_lacks(nodes: list[Site]) -> None:
    result = nodes[0].hw("deploy", source(nodes[0], "c", web=f"node: every, {SECRET}"))
    assert result.code and "edge" in result.err and "app.yaml:4: secret `db` does not exist" in result.err, result.err


def test_a_node_checks_the_signature_of_an_archive_from_another_node(nodes: list[Site], tmp_path: Path) -> None:
    first, edge = nodes
    archive = shutil.make_archive(str(tmp_path / "d-1"), "zip", source(edge, "d", gate="node: first"))
    for key in ("allowed", "unknown"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / key], check=True)
    (first.home / "modules").mkdir(exist_ok=True)
    (first.home / "modules/allowed_signers").write_text(f"ann@example.org {(tmp_path / 'allowed.pub').read_text()}")
    for problem, next_key in (("it is not signed", "unknown"), ("signature verification failed", "allowed")):
        result = edge.hw("deploy", archive)
        assert result.code and problem in result.err and not (first.home / "modules/d").exists(), result.err
        Path(f"{archive}.sig").unlink(missing_ok=True)
        subprocess.run(["ssh-keygen", "-q", "-Y", "sign", "-f", tmp_path / next_key, "-n", "file", archive], check=True)
    edge.hw("deploy", archive).good()
    assert first.units()["gate"]["ready"]


@pytest.mark.slow
def test_an_emptied_release_is_restored_from_its_kept_source(nodes: list[Site]) -> None:
    first, edge = nodes
    first.hw("deploy", source(first, "e", pump="node: edge")).good()
    edge.hw("down").good()
    app_file = edge.home / "modules/e/version/1/app.yaml"
    app_file.write_text("")
    edge.hw("up", "-d")
    wait_for(lambda: edge.units().get("pump", {}).get("ready"), "the service")
    assert "pump" in app_file.read_text()


def test_fetching_a_release_again_keeps_the_directory_of_its_running_units(nodes):
    first, edge = nodes
    first.hw("deploy", source(first, "f", valve="node: edge")).good()
    client = Client(edge.home)
    (release,) = releases_of(client, "f")
    addresses = {node["name"]: node["address"] for node in first.hw("node", "ls", "--json").json["nodes"]}
    task = FetchTask("f", release["number"], "1", release["digest"], "", "", 0, (("first", addresses["first"]),))
    fetch(Listener(print), client, task)
    assert Path(f"/proc/{edge.units()['valve']['pid']}/cwd/app.yaml").exists()


LISTED_APP = """
version: 2
app: plant
release: '1'
build: [[touch, built]]
stages:
  meters: {from: 'modbus://*/1?every=200ms', hosts: 'csv:hosts.csv', tags: 'csv:tags.csv', to: readings, node: edge}
"""


@pytest.mark.slow
def test_a_signed_release_keeps_lists_whose_encoding_was_detected(tmp_path: Path) -> None:
    """Version 0.6.0 deploys the release. This version fetches, rebuilds and tests it."""
    if not earlier(tmp_path / "old", "9fc39e59"):
        pytest.skip("needs a clone that is not shallow")
    with modbus_fleet(1) as fleet, machines("first", "edge") as (first, edge):
        (app := tmp_path / "plant").mkdir()
        (app / "app.yaml").write_text(LISTED_APP)
        (app / "hosts.csv").write_text(f"Name;Host;Port\nKühler;127.0.0.1;{fleet.ports[0]}\n", "windows-1252")
        (app / "tags.csv").write_text("Name;Table;Address;Type;Unit\nlevel;holding;0;uint16;m³\n", "utf-16")
        archive = shutil.make_archive(str(tmp_path / "plant-1"), "zip", app)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
        subprocess.run(["ssh-keygen", "-q", "-Y", "sign", "-f", tmp_path / "key", "-n", "file", archive], check=True)
        for node in (first, edge):
            (node.home / "modules").mkdir(exist_ok=True)
            (node.home / "modules/allowed_signers").write_text(f"ann@example.org {(tmp_path / 'key.pub').read_text()}")
        assert "hosts.csv: line 2 is not valid UTF-8" in first.hw("deploy", archive).err

        old_hw = [sys.executable, "-c", "from headworks.cli.entry_point import run; run()"]
        environment = first.environment(PYTHONPATH=str(tmp_path / "old/src"))
        subprocess.run([*old_hw, "deploy", archive], env=environment, cwd=first.folder, check=True)

        def readings() -> list[tuple[str, str, str]]:
            devices = Client(edge.home).call("GET", "/v1/devices")["devices"]
            return [(device["key"], item["field"], item["unit"]) for device in devices for item in device["readings"]]

        wait_for(lambda: readings() == [("Kühler", "level", "m³")], "a reading on the other node")
        for node in (first, edge):
            assert node.hw("app", "rebuild", "plant").good().out == "rebuilt plant 1\n"
        edge.hw("test", "--deployed", "plant").good()
