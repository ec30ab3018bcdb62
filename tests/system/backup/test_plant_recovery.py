"""The README's plant, with further targets beside platform.yaml, returns on an empty machine with every row."""

import os
import re
import shutil
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path

import msgspec
import pyarrow.parquet as pq
import pytest

from headworks.home import Layout
from headworks.signals.collection_log import CollectionLog
from support.cli import Site, site
from support.docs import ROOT, blocks
from support.modbus_fleet import Fleet, modbus_fleet
from support.ports import free_port
from support.waiting import wait_for

TABLES = '  tables: {from: readings, to: ["sqlite:plant.db?table=rows", "parquet:archive/"]}\n'


def plant_text(fleet: Fleet) -> str:
    hosts = ", ".join(f"pump-{number}=127.0.0.1:{port}" for number, port in enumerate(fleet.ports, 1))
    text, count = re.subn(r"hosts: \[.*\]", f"hosts: [{hosts}]", blocks(ROOT / "README.md")[0].text)
    text, destinations = re.subn(r"smtp://[\w.]+", f"smtp://127.0.0.1:{free_port()}", text)
    assert (count, destinations) == (1, 1)
    return text.replace("stages:\n", f"stages:\n{TABLES}")


def table_rows(folder: Path) -> int:
    with closing(sqlite3.connect(folder / "plant.db")) as database:
        has_table = database.execute("select 1 from sqlite_master where name = 'rows'").fetchall()
        return database.execute("select count(*) from rows").fetchone()[0] if has_table else 0


def archived_rows(directory: Path) -> list[tuple[str, int]]:
    tables = (pq.read_table(path, columns=["key", "time"]) for path in directory.rglob("*.parquet"))
    return sorted((row["key"], row["time"]) for table in tables for row in table.to_pylist())


def collect(here: Site, folder: Path) -> None:
    before = table_rows(folder)
    wait_for(lambda: table_rows(folder) >= before + 4, "further readings")


def flush_archives(here: Site, folder: Path, count: int) -> list[list[tuple[str, int]]]:
    """The rows of both archives, once each has at least `count`."""

    def archives() -> list[list[tuple[str, int]]]:
        claims = [claim for top in (folder, here.home) for claim in top.rglob(".*.claim")]
        for claim in claims:
            claim.with_suffix(".flush").touch()
        return [archived_rows(directory) for directory in {claim.parent for claim in claims}]

    wait_for(lambda: sum(len(rows) >= count for rows in archives()) == 2, "the files of both archives")
    return archives()


def assert_every_row(here: Site, folder: Path) -> None:
    """Each target has each record of the topic once."""
    here.hw("stop", "pumps").good()
    count = len(here.hw("topic", "tail", "readings", "--from", "earliest", "--json").good().json["records"])
    wait_for(lambda: table_rows(folder) >= count, "the last readings")
    rows, other_rows = flush_archives(here, folder, count)
    assert table_rows(folder) == len(rows) == len(set(rows)) == count
    assert other_rows == rows


@pytest.mark.parametrize("is_offsite", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_the_plant_of_the_readme_is_restored_with_every_row(*, is_offsite: bool) -> None:
    with modbus_fleet(2) as fleet, site() as here:
        offsite = f"backup: {{to: {here.root}/repository, every: 36500d, keep_for: 36500d, drill_every: 0}}\n"
        (here.folder / "platform.yaml").write_text(plant_text(fleet) + "\n" + offsite * is_offsite)
        for name in ("forecast.py", "notes.txt", "platform.schema.json"):
            (here.folder / name).touch()
        here.hw("up", str(here.folder), "--wait").good()
        collect(here, here.folder)
        flush_archives(here, here.folder, 4)
        collect(here, here.folder)
        saved_rows, file = table_rows(here.folder), here.root / "plant.backup"
        if is_offsite:
            backup = here.hw("backup", "--json").good()
            file.write_text(here.hw("backup", "--kit").good().out)
        else:
            backup = here.hw("backup", str(file), "--json").good()
            assert "contains the secrets" in backup.err and f"skipped: notes.txt in {here.folder} (" in backup.err
        assert backup.json["complete"] and not backup.json["saved_at"]
        here.hw("down").good()
        shutil.rmtree(here.home)
        shutil.rmtree(here.folder)
        here.folder.mkdir()

        folder = here.root / "elsewhere"
        here.hw("restore", str(file), "--into", str(folder), "--no-start").good()
        assert not os.listdir(here.folder) and table_rows(folder) >= saved_rows and archived_rows(folder / "archive")
        here.hw("up", str(folder), "--move", "--wait").good()
        collect(here, folder)
        assert_every_row(here, folder)

        here.hw("down")
        for path in folder.glob("plant.db*"):
            path.unlink()
        vanished = here.hw("backup", str(here.root / "later.backup"))
        assert vanished.code == 3 and "plant.db (a stage has written to it" in vanished.err, vanished.err


def test_a_backup_has_the_latest_spans_and_reports_its_gap() -> None:
    with modbus_fleet(1) as fleet, site() as here:
        source = f"modbus://127.0.0.1:{fleet.ports[0]}/1?every=200ms"
        here.up(f'stages: {{tank: {{from: "{source}", fields: {{m: holding 0 int16}}, to: a}}}}')
        (here.home / "readings.csv").touch()
        wait_for((here.home / Layout.COLLECTION_SPANS / "@own.json").exists, "the first save")
        here.hw("stop", "tank").good()
        here.hw("start", "tank").good()
        polls = fleet.requests.total()
        wait_for(lambda: fleet.requests.total() > polls + 15, "further readings")
        assert here.hw("backup", str(here.root / "first.tar")).code == 3
        with tarfile.open(here.root / "first.tar") as archive:
            log = msgspec.json.decode(
                archive.extractfile(f"{Layout.COLLECTION_SPANS}/@own.json").read(), type=CollectionLog
            )
        assert [len(source.spans) for source in log.sources.values()] == [2]

        here.hw("down").good()  # a platform examines its backups at startup, and then once a minute
        here.hw("up", "--wait").good()
        wait_for(lambda: "the last backup is incomplete: readings.csv" in here.hw("status").out, "the condition")
