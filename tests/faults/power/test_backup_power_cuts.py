"""A power cut during a backup leaves the repository, the archive and the running stores usable."""

from pathlib import Path

import pytest

from support import orders
from support.cli import HW
from support.power_cuts import COMMAND_S, Machine, machine
from support.sizes import size
from support.waiting import wait_for

CUTS = size("BACKUP_CUTS", 2, gate=1)


def start_backup(box: Machine, repository: Path, new_snapshots: int) -> None:
    """Return once a backup has written this many snapshots. restic runs at the lowest priority, so it may be slow."""
    log = box.root / "backup.log"
    goal = len(list(repository.glob("snapshots/*"))) + new_snapshots
    box.run("sh", "-c", f"{HW} backup >{log} 2>&1 &").good()

    def has_snapshots() -> bool:
        assert len(list(repository.glob("snapshots/*"))) >= goal, log.read_text()
        return True

    wait_for(has_snapshots, "a part of the backup", timeout_s=COMMAND_S)


@pytest.mark.timeout(1200)
def test_backups_continue_after_power_cuts_and_lose_nothing() -> None:
    with machine() as box:
        repository, kit = box.root / "repository", box.root / "kit"
        text = f"backup: {{to: {repository}, every: 36500d, keep_for: 36500d}}" + orders.declare(box)
        box.up(text)
        box.sync()
        kit.write_text(box.hw("backup", "--kit").good().out)
        orders.open_shop(box)
        orders.await_orders(box, 10)

        for new_snapshots in (1, 2)[:CUTS]:  # after the base copy; after the next one and the dump
            start_backup(box, repository, new_snapshots)
            box.power_cycle(journal=new_snapshots == 1)
            box.hw("up", "--wait").good()
            orders.await_orders(box, 10)
        orders.open_shop(box, False)
        box.hw("stop", "shop").good()
        box.hw("backup").good()
        expected = orders.read(box)
        box.power_cycle()
        box.run("rm", "-r", box.home).good()

        box.hw("restore", str(kit)).good()
        assert orders.read(box) == expected
        assert all(backup["complete"] for backup in box.hw("backup", "--list", "--json").good().json["backups"])
        box.power_cycle()
        box.hw("up", "--wait").good()
        assert orders.read(box) == expected
        orders.remove_sockets(box)
