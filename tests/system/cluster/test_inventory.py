"""Inventory, capabilities and the download that cloud-init user data performs, on real nodes."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
import yaml

from headworks.exit_codes import Exit
from headworks.nodes import bootstrap, invitation
from headworks.nodes.setup_files import CHUNK_BYTES
from support.cli import SLEEPER, Site, site
from support.machines import machines
from support.nodes import frozen
from support.ports import free_port
from support.waiting import wait_for


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge") as sites:
        yield sites


def test_a_single_machine_has_an_inventory() -> None:
    with site() as here:
        here.up(SLEEPER)
        (node,) = here.hw("node", "show", "--json").good().json["nodes"]
        assert (node["kernel"], node["memory_bytes"]) == (os.uname().release, psutil.virtual_memory().total)
        assert not node["warnings"]
        text = here.hw("node", "show", node["name"]).good().out
        assert node["os"] in text and "limits.memory" in text
        assert "cannot find node" in here.hw("node", "show", "missing").err
        inventory = yaml.safe_load(here.hw("node", "ls", "--ansible").good().out)
        assert inventory["headworks_nodes"]["hosts"]["localhost"]["ansible_connection"] == "local"


def test_the_ansible_inventory_groups_nodes_by_label(nodes: list[Site]) -> None:
    nodes[0].hw("node", "label", "edge", "site=north-1").good()
    text = nodes[0].hw("node", "ls", "--ansible").good().out
    groups = {name: group["hosts"] for name, group in yaml.load(text, yaml.BaseLoader).items()}
    assert groups["headworks_nodes"]["edge"] == {"ansible_host": "127.0.0.1", "headworks_labels": {"site": "north-1"}}
    assert (list(groups["label_site_north_1"]), list(groups["headworks_first"])) == (["edge"], ["first"])
    assert '!unsafe "north-1"' in text


def test_placement_agrees_with_the_reported_capabilities(nodes: list[Site]) -> None:
    first = nodes[0]
    (app := first.root / "shop").mkdir()
    (app / "app.yaml").write_text("app: shop\nservices:\n  api: {command: [sleep, 1d], node: edge, limits: {pids: 9}}")
    (edge,) = first.hw("node", "show", "edge", "--json").good().json["nodes"]
    is_capable = edge["capabilities"]["limits.pids"]["available"]
    assert first.hw("deploy", str(app)).code == (Exit.OK if is_capable else Exit.NO_PLACE)
    assert ("edge does not support limits.pids" in first.hw("why", "shop/api").out) != is_capable


def test_user_data_downloads_only_the_pinned_setup_files(nodes: list[Site], tmp_path: Path) -> None:
    """The setup directory's script only records its input; tests/vm runs the real boot.sh."""
    first, setup, received = nodes[0], tmp_path / "setup", tmp_path / "received"
    invite = ("node", "invite", "--cloud-init", "--setup", str(setup))
    assert "pass --setup" in first.hw(*invite[:3]).err
    assert "cannot set up a machine" in first.hw(*invite).err
    (setup / "wheels").mkdir(parents=True)
    (wheel := setup / "wheels/headworks.whl").write_bytes(os.urandom(2 * CHUNK_BYTES + 1))
    (setup / "boot.sh").write_text(f'cp -r "$(dirname "$0")" {received}; echo "$@"; cat')
    (setup / "notes").write_text("not a setup file")
    user_data = first.hw(*invite).good().out
    assert user_data.startswith("#cloud-config\n") and len(user_data) < 8000
    for entry in yaml.safe_load(user_data)["write_files"]:
        (tmp_path / Path(entry["path"]).name).write_text(entry["content"])
    parameters = json.loads((tmp_path / "invitation.json").read_text())

    def run_bootstrap() -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-IS", "bootstrap.py", "invitation.json", "--node", "new"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    result = run_bootstrap()
    assert result.stdout == f"--join - --node new\n{parameters['join_token']}\n", result.stderr
    assert (received / "wheels/headworks.whl").read_bytes() == wheel.read_bytes()
    unreachable_first = {**parameters, "addresses": [("127.0.0.1", free_port()), *parameters["addresses"]]}
    assert bootstrap.fetch(unreachable_first, "boot.sh") == (setup / "boot.sh").read_bytes()

    ordinary = invitation.read(first.hw("node", "invite", "-o", "name").good().out).token.hex()
    for token, path, status in (("00", "", 403), (ordinary, "", 403), (parameters["token"], "notes", 404)):
        assert bootstrap.request(parameters, json.dumps({"token": token, "path": path}))[0] == status
    wheel.write_bytes(b"another version")
    result = run_bootstrap()
    assert result.returncode and not result.stdout and "changed after the user data was generated" in result.stderr


def test_an_incomplete_inventory_is_a_failure(nodes: list[Site]) -> None:
    show = ("node", "show", "every", "-o", "name")
    wait_for(lambda: nodes[0].hw(*show).good().out.split() == ["edge", "first"], "both nodes")
    with frozen(nodes[1]):
        result = nodes[0].hw(*show)
    assert (result.code, result.out) == (Exit.UNREACHABLE, "first\n") and "edge" in result.err
