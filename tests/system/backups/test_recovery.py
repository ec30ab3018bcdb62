"""Losing the machine: every store returns as of one instant, from an off-site repository or an archive."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator

import psycopg
import pytest

from support import orders
from support.cli import Site
from support.recipes import service_site

pytestmark = pytest.mark.long


@pytest.fixture
def here() -> Iterator[Site]:
    with service_site() as site:
        yield site
        orders.remove_sockets(site)


def lose_machine(here: Site) -> None:
    here.hw("down", "--force").good()
    shutil.rmtree(here.home)
    shutil.rmtree(here.folder)
    here.folder.mkdir()


def test_all_stores_return_to_the_same_order(here: Site) -> None:
    repository, kit, archive = here.root / "repository", here.root / "plant.kit", here.root / "plant.tar"
    here.up(f"backup: {{to: {repository}, every: 36500d, keep_for: 36500d, drill_every: 0}}" + orders.declare(here))
    url = orders.environment(here)["DATABASE_URL"]
    with psycopg.connect(url) as db:
        db.execute(orders.UNLOADABLE)
    orders.open_shop(here)
    backups, bounds = [], []
    for command in ((), (), (str(archive),), ()):
        before = orders.await_orders(here, 20)
        backups.append(here.hw("backup", *command, "--json").good().json)
        bounds.append(range(before - 1, orders.last_order(url) + 1))
        assert backups[-1]["snapshots"] == ["main/blobs", "main/queue", "main/db"] and not backups[-1]["saved_at"]
    assert backups[3]["added_bytes"] < backups[0]["added_bytes"] / 3
    assert "no current recovery kit" in here.hw("status").out
    kit.write_text(here.hw("backup", "--kit").good().out)
    drill = here.hw("backup", "--drill", "--json").good().json
    assert drill["started"] == ["main/blobs", "main/db", "main/queue"] and drill["snapshot"] == backups[3]["snapshot"]
    orders.await_orders(here, 5)
    assert "last off-site backup" in here.hw("status", "--strict").good().out
    secret = (here.home / "secrets/db.admin.password").read_bytes().strip()
    assert not any(secret in path.read_bytes() for path in repository.rglob("*") if path.is_file())

    for index, arguments in ((3, ()), (0, ("--at", backups[0]["snapshot"]))):
        lose_machine(here)
        here.hw("restore", str(kit), *arguments).good()
        assert sorted(os.listdir(here.folder)) == ["platform.yaml", "shop.py"]
        assert orders.assert_one_instant(here) in bounds[index]
        with psycopg.connect(url) as db:
            assert db.execute("select name from product where slug(name) = 'cafe'").fetchall() == [("Café",)]
        here.hw("status", "--strict").good()
    here.hw("backup").good()
    assert len(here.hw("restore", str(kit), "--list", "--json").good().json["backups"]) == 4

    here.hw("down").good()
    shutil.rmtree(here.home)
    here.hw("restore", str(archive)).good()
    here.hw("up", "--wait").good()
    assert orders.assert_one_instant(here) in bounds[2]
