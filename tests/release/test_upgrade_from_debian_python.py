"""Servers on which boot.sh has installed 0.6.0 for Python 3.11 reach this code by the changelog's steps."""

import shutil
from pathlib import Path

import pytest

from support.boot_sh import join, nodes, pair
from support.debian_machines import Machine, plain_machine, remove_python
from support.release_artifacts import (
    DEBIAN_PYTHON,
    LAST_ON_DEBIAN_PYTHON,
    Build,
    check_load,
    pids,
    released_kit,
    upload,
    write_app,
    write_load,
)
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import locked_wheels

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def kit(cache: Path) -> Path:
    return released_kit(LAST_ON_DEBIAN_PYTHON, cache)


def python_of(machine: Machine, process: str) -> str:
    """The name of the interpreter of `boot` or `system`."""
    pid = (machine.root / "var/lib/headworks/runtime" / process / "pid").read_text().split()[0]
    return Path(machine.run(f"readlink /proc/{pid}/exe").strip()).name


def all_pids(machine: Machine) -> list[str]:
    """Of boot, the service and the stage's worker."""
    return [*pids(machine.run), machine.run("pgrep -of '[-]m headworks.stage.worker'")]


def start_released(machine: Machine, kit: Path) -> list[str]:
    shutil.copytree(kit, machine.root / "opt/kit")
    write_load(machine.root / "srv/load")
    machine.run("PATH=/usr/sbin:/usr/bin /opt/kit/boot.sh /srv/load --standalone")
    check_load(machine.run, "0.6.0")
    assert python_of(machine, "system") == "python3.11"
    return all_pids(machine)


def check_switch(machine: Machine, before: list[str]) -> None:
    assert python_of(machine, "system") == "python3.15"
    check_load(machine.run, "after the switch")
    assert all_pids(machine) == before
    machine.run("hw restart counter copy")
    check_load(machine.run, "after restarting the units")
    machine.run("systemctl restart headworks")
    check_load(machine.run, "after restarting the service")
    assert python_of(machine, "system") == "python3.15"


@pytest.mark.parametrize("command", ["sh {} --server --update-only", "hw self-update {} --healthy-for 2"])
def test_a_server_moves_to_the_bundle(command: str, kit: Path, current: Build, tmp_path: Path) -> None:
    with plain_machine(tmp_path) as machine:
        remove_python(machine)
        before = start_released(machine, kit)
        write_app(machine.root / "srv/shop", DEBIAN_PYTHON)
        machine.run("hw deploy /srv/shop && hw run shop/write")
        print(machine.run(command.format(upload(machine, current.bundle))))
        machine.run("hw run shop/write")
        check_switch(machine, before)
        machine.run("hw rollback headworks")
        assert python_of(machine, "system") == "python3.11"
        check_load(machine.run, "after a rollback")


def test_a_fleet_moves_to_the_bundle(kit: Path, current: Build, tmp_path: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        for machine in (first, second):
            remove_python(machine)
        join(first, second)
        write_load(first.root / "etc/headworks")
        first.run("hw up /etc/headworks --wait")
        before = all_pids(first)
        print(first.run(f"hw self-update {upload(first, current.bundle)} --node every --healthy-for 2"))
        assert python_of(first, "system") == python_of(second, "system") == "python3.15"
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"}, "both nodes")
        check_load(first.run, "after the switch")
        assert all_pids(first) == before


def test_boot_sh_replaces_the_python_of_a_server(kit: Path, tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    locked_wheels(tmp_path / "wheels", ["."])
    with plain_machine(tmp_path / "disk") as machine:
        before = start_released(machine, kit)
        new = machine.root / "opt/new"
        (new / "wheels").mkdir(parents=True)
        shutil.copy(ROOT / "boot.sh", new)
        assert "Headworks was not changed" in machine.run("/opt/new/boot.sh --update-only", code=1)
        check_load(machine.run, "after a failed installation")
        shutil.copytree(tmp_path / "wheels", new / "wheels", dirs_exist_ok=True)
        machine.run("/opt/new/boot.sh --update-only")
        check_switch(machine, before)
