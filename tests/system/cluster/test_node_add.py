"""`hw node add` with a real ssh, and its server on the loopback."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.nodes import invitation, joining
from support.cli import HW, Done, Site, site
from support.edge_nodes import request
from support.machines import machines
from support.ports import free_port
from support.ssh_server import ssh_server
from support.waiting import wait_for

# Replaces the real script, which would set up this machine.
BOOT_SH = """here=$(dirname "$0")
{{ echo "$here"; echo "$*"; cat; cat "$here/wheels/a.whl"; }} > {told}
exit {code}
"""


@pytest.fixture(scope="module")
def ssh() -> Iterator[list[str]]:
    with ssh_server() as command:
        yield command


@pytest.fixture(scope="module")
def first() -> Iterator[Site]:
    with machines("first") as (made,):
        yield made


def add(first: Site, ssh: list[str], *options: str) -> Done:
    return first.hw("node", "add", ssh[-1], "--ssh", shlex.join(ssh[:-1]), *options)


def noting(ssh: list[str], file: Path) -> list[str]:
    """An ssh wrapper that logs its command line, including the remote command."""
    program = file.with_suffix(".sh")
    program.write_text(f'#!/bin/sh\necho "$*" >> {file}\nexec {ssh[0]} "$@"\n')
    program.chmod(0o755)
    return [str(program), *ssh[1:]]


def test_a_machine_joins(first: Site, ssh: list[str]) -> None:
    with site() as edge:
        hw = shlex.join(["env", "-i", *(f"{name}={value}" for name, value in edge.environment().items()), str(HW)])
        options = "--hw", hw, "--node", "edge", "--address", f"127.0.0.1:{free_port()}", "--label", "site=far north"
        assert "edge joined the cluster" in add(first, ssh, *options).good().err

        def listed() -> dict[str, object]:
            return {
                node["name"]: (node["state"], node["labels"]) for node in first.hw("node", "ls", "--json").json["nodes"]
            }

        wait_for(lambda: listed().get("edge") == ("up", {"site": "far north"}), "the new node")
        again = add(first, ssh, *options)
        assert again.code and f"cannot add {ssh[-1]}: joining the cluster failed" in again.err


def test_an_edge_node_joins_over_ssh_or_with_user_data(first: Site, ssh: list[str], tmp_path: Path) -> None:
    with site() as box:
        hw = shlex.join(["env", "-i", *(f"{name}={value}" for name, value in box.environment().items()), str(HW)])
        options = "--edge", "--hw", hw, "--node", "box", "--address", f"127.0.0.1:{free_port()}", "--json"
        nodes = add(first, ssh, *options).good().json["nodes"]
        assert [node["name"] for node in nodes if node["edge"]] == ["box"]
    (tmp_path / "wheels").mkdir()
    for name in ("boot.sh", "wheels/a.whl"):
        (tmp_path / name).write_text("content")
    response = first.hw("node", "invite", "--edge", "--cloud-init", "--setup", str(tmp_path), "--json").good().json
    token = invitation.read(response["word"])
    assert joining.request_join(token, joining.authority_of(token), name="vm", check=True)["edge"]
    assert request(first, first, "POST", "/v1/nodes/setup", {"token": token.token.hex()})[0] == 200


def test_obstacles_to_adding_a_node_are_reported(first: Site, ssh: list[str], tmp_path: Path) -> None:
    assert "Headworks was not found on the remote machine" in add(first, ssh, "--hw", str(tmp_path / "hw")).err
    assert "ssh failed" in add(first, [*ssh[:-1], "-oPubkeyAuthentication=no", "-oBatchMode=yes", ssh[-1]]).err
    assert "cannot set up a machine from" in add(first, ssh, "--setup", str(tmp_path)).err
    assert "cannot start" in add(first, [str(tmp_path / "ssh"), ssh[-1]]).err


@pytest.mark.parametrize("code", [0, 1])
def test_the_join_token_appears_in_no_command_line(first: Site, ssh: list[str], tmp_path: Path, code: int) -> None:
    if not ssh[-1].startswith("root@"):
        pytest.skip("it would call sudo")
    log_file = tmp_path / "told"
    (tmp_path / "wheels").mkdir()
    (tmp_path / "wheels/a.whl").write_text("a wheel\n")
    (tmp_path / "boot.sh").write_text(BOOT_SH.format(told=log_file, code=code))
    done = add(
        first, noting(ssh, tmp_path / "commands"), "--setup", str(tmp_path), "--label", "a=b", "--address", "127.0.0.1"
    )
    assert done.code == code, done.err
    folder, arguments, word, wheel = log_file.read_text().splitlines()
    assert (arguments, wheel) == ("--join - --address 127.0.0.1 --label a=b", "a wheel")
    assert len(word) > 60 and word not in (tmp_path / "commands").read_text()
    assert not Path(folder).exists()
