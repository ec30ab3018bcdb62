"""An edge node without space for a release raises an alert, is skipped, and catches up later."""

import os
from pathlib import Path

import pytest

from support.cli import Site
from support.disks import mounted
from support.edge_nodes import deploy
from support.machines import machines
from support.waiting import wait_for

UNITS = "services:\n  agent: {command: [sleep, '1000'], ready: spawned, node: every, upgrade: {healthy_for: 100ms}}\n"


def running_release(node: Site) -> str:
    pid = node.units()["agent"]["pid"]
    return Path(f"/proc/{pid}/cwd").resolve().name if pid else ""


@pytest.mark.slow
def test_an_edge_node_with_a_full_disk_does_not_block_a_deployment() -> None:
    with (
        machines("first", "box", edges=["box"]) as (first, box),
        mounted(box.home / "modules", "size=24m,mode=700"),
    ):
        deploy(first, "field", UNITS).good()
        filler = box.home / "modules/.filler"
        filler.write_bytes(bytes(21_000_000))
        (first.root / "field/model.bin").write_bytes(os.urandom(8_000_000))

        done = deploy(first, "field", UNITS, "2").good()
        assert "box (release not prepared)" in " ".join((done.out + done.err).split())
        assert (running_release(first), running_release(box)) == ("2", "1")
        wait_for(lambda: "node box runs field 1 instead of 2" in first.hw("alert", "ls", "--json").out, "the alert")
        assert "the disk is full" in first.hw("status").out

        filler.unlink()
        wait_for(lambda: running_release(box) == "2", "the update", timeout_s=120)
        wait_for(lambda: first.hw("status").code == 0, "the recovery")
