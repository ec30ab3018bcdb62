"""Disaster recovery: every store is restored to the same instant, from an off-site repository or an archive."""

import json
import os
import shutil
import sys
from collections.abc import Iterator

import psycopg
import pytest

from support import orders
from support.cli import Site
from support.recipes import environment_of, service_site
from support.shipped_recipes import service_of

WRITER = """
import itertools, os, psycopg, time
servers = [psycopg.connect(os.environ[name + "_DATABASE_URL"], autocommit=True) for name in "AB"]
for n in itertools.count(1):
    for server in servers:
        server.execute("create table if not exists orders (n int)")
        server.execute("insert into orders values (%s)", [n])
    n == 1 and print("writing", flush=True)
    time.sleep(0.02)
"""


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


def test_all_stores_are_restored_to_a_consistent_point(here: Site) -> None:
    repository, kit, archive = here.root / "repository", here.root / "plant.kit", here.root / "plant.tar"
    settings = "every: 36500d, keep_for: 36500d, drill_every: 0, exclude: ./open"  # the restored shop stays closed
    here.up(f"backup: {{to: {repository}, {settings}}}" + orders.declare(here))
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


@pytest.mark.slow
def test_the_client_of_two_postgresql_servers_is_paused() -> None:
    """The second server sets its mark a second after the first, and must not be ahead of it."""
    with service_site() as here:
        slow = [
            "sh",
            "-c",
            'while read -r line; do [ "$line" != mark ] || sleep 1; echo "$line"; done | sh snapshot.sh',
        ]
        services = {name: service_of("postgresql", shared_buffers="16MB") for name in ("a", "b")}
        services["b"]["data"] = {"snapshot": {"command": slow}}
        bind = {name: {"prefix": f"{name.upper()}_"} for name in services}
        services["writer"] = {"command": [sys.executable, "-c", WRITER], "ready": {"log": "writing"}, "bind": bind}
        here.up(f"services: {json.dumps(services)}")
        urls = [environment_of(here, "writer")[f"{name}_DATABASE_URL"] for name in "AB"]
        here.hw("backup", str(here.root / "backup.tar")).good()
        here.hw("down").good()
        shutil.rmtree(here.home)
        here.hw("restore", str(here.root / "backup.tar")).good()
        services["writer"] |= {"command": ["sleep", "86400"], "ready": "spawned"}
        here.up(f"services: {json.dumps(services)}")
        first, second = map(orders.last_order, urls)
        assert second > 0 and first - second in (0, 1)
