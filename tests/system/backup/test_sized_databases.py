"""`data:` on volumes: a database with a size limit, and a named volume with hooks."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from support.cli import Site
from support.disks import fill
from support.recipes import IDLE, environment_of, service_site
from support.shipped_recipes import service_of
from support.volumes import allocation_pool, apply, listed
from support.waiting import wait_for

NOTES = """
app: shop
volumes: {notes: {}}
services:
  notes:
    command: [sh, -c, 'echo scratch > "${volume:notes}/scratch"; exec sleep 86400']
    ready: {exec: [test, -e, "${volume:notes}/scratch"]}
    upgrade: {healthy_for: 100ms}
    data: {volume: notes, dump: [cat, "${volume:notes}/text"], load: [tee, "${volume:notes}/text"]}
"""


@pytest.fixture
def pool() -> Iterator[Path]:
    yield from allocation_pool()


@pytest.fixture
def here() -> Iterator[Site]:
    with service_site() as site:
        yield site


def allocate(here: Site, pool: Path) -> None:
    here.hw("stop", "db").good()
    assert "created db.data" in apply(here, pool).good().out
    here.hw("start", "db").good()
    assert [(row["name"], row["state"]) for row in listed(here)] == [("main/db.data", "ready")]


def assert_reported_full(here: Site) -> bool:
    here.hw("health")  # measures now
    status = here.hw("status", "--strict")
    assert status.code == 3 and re.search(r"volume db.data is \d+ % full", status.out), status.out
    return True


@pytest.mark.slow
def test_a_sized_database_keeps_its_data_through_allocation_and_recovery(pool: Path, here: Site) -> None:
    directory, kit, archive = here.home / "volumes/main/db", here.root / "plant.kit", here.root / "plant.tar"
    db = service_of("postgresql", shared_buffers="16MB")

    def configuration(**settings: object) -> str:
        backup = f"backup: {{to: {here.root / 'repository'}, every: 100d, keep_for: 200d, drill_every: 0}}"
        return f"{backup}\nservices:\n  db: {json.dumps(db | settings)}\n  api: {{{IDLE}, bind: db}}\n"

    def query(statement: str) -> list[object]:
        here.until("db", "ready")
        with psycopg.connect(url) as connection:
            return [row[0] for row in connection.execute(statement)]

    here.up(configuration())
    url, pid = environment_of(here, "api")["DATABASE_URL"], here.units()["db"]["pid"]
    with psycopg.connect(url) as connection:
        connection.execute("create table orders as select 1 as n")
    here.up(configuration(data={"size": "200MB"}))
    assert here.units()["db"]["pid"] == pid and "size is not limited" in listed(here)[0]["reason"]
    assert "hw stop db" in apply(here, pool).err
    allocate(here, pool)
    assert shutil.disk_usage(directory).total < 200 * 10**6
    for number, target in enumerate(((), (), (str(archive),)), start=2):
        query(f"insert into orders values ({number}) returning n")
        assert here.hw("backup", *target, "--json").good().json["snapshots"] == ["main/db"]
    kit.write_text(here.hw("backup", "--kit").good().out)
    assert here.hw("backup", "--drill", "--json").good().json["started"] == ["main/db"]

    here.hw("stop", "db").good()  # whether a running server would crash depends on timing
    fill(directory / "filler")
    wait_for(lambda: assert_reported_full(here), "the condition")
    (directory / "filler").unlink()
    here.hw("start", "db").good()
    assert query("select count(*) from orders") == [4]

    here.up(configuration())
    here.hw("stop", "db").good()
    assert "it is used by db" in here.hw("volume", "rm", "db.data", "--yes", "--directory", str(pool)).err
    subprocess.run(["umount", directory.readlink().parent], check=True)
    assert here.hw("start", "db").code and "db.data is not mounted" in " ".join(here.hw("why", "db").out.split())
    assert here.hw("backup", str(here.root / "incomplete.tar")).code == 3

    for source, orders in ((kit, [1, 2, 3]), (archive, [1, 2, 3, 4])):
        here.hw("down", "--force").good()
        shutil.rmtree(here.home)
        here.write(configuration(data={"size": "200MB"}))
        here.hw("restore", str(source)).good()
        here.hw("up", "--wait").good()
        assert query("select n from orders order by n") == orders
    here.hw("stop", "db").good()
    assert "both" in apply(here, pool).err  # the old allocation is not overwritten
    shutil.rmtree(next(pool.glob("*/main.db.data/mount/data")))
    apply(here, pool).good()
    here.hw("start", "db").good()
    assert directory.is_symlink() and query("select count(*) from orders") == [4]


def test_the_hooks_of_a_deployed_app_apply_to_a_named_volume(here: Site) -> None:
    volume, archive, app = here.home / "volumes/shop/notes.volume", str(here.root / "plant.tar"), here.root / "shop"
    app.mkdir()
    (app / "app.yaml").write_text(NOTES)
    here.up()
    here.hw("deploy", str(app)).good()
    (volume / "text").write_text("precious")
    (volume / "cache").touch()
    assert here.hw("backup", archive, "--json").good().json["dumps"] == ["shop/notes"]
    here.hw("down").good()
    shutil.rmtree(here.home)
    here.hw("restore", archive).good()
    here.hw("up", "--wait").good()
    assert (volume / "text").read_text() == "precious" and not (volume / "cache").exists()
