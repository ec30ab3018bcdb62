"""A real platform loses no buffered import, reports a gap, and recomputes after a restore beside its newer archive."""

import json
import time

from headworks.historian.charts.__main__ import Charts
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import START
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.recomputes import execute
from support.waiting import wait_for

PLATFORM = """
topics: {readings: {retention: %s}}
stages:
  archive: {from: readings, to: "parquet:archive/"}
  store: {from: readings, to: "sqlite:plant.db?table=results", sql: select n * %d as n from records}
"""
OLD_MS = round(time.time() - 30 * 86_400) * 1000


def total(here: Site) -> int:
    return execute(f"sqlite:{here.folder}/plant.db", "select sum(n) from results")[0][0]


def send(here: Site, *numbers: int, expected: int) -> None:
    with connect(str(read(here.home))) as client:
        client.producer().append("readings", [Record(b"k", b'{"n":%d}' % n, (), OLD_MS + 1000 * n) for n in numbers])
    path = f"sqlite:{here.folder}/plant.db"
    wait_for(lambda: execute(path, "pragma table_info(results)") and total(here) == expected, "the rows")


def history(here: Site) -> tuple[int, list[str]]:
    response = here.hw("query", "select count(*) as n from history.readings", "--json").good().json
    return response["rows"][0]["n"], response["warnings"]


def test_an_import_is_archived_before_it_expires_and_a_later_gap_survives_a_restore() -> None:
    with site() as here:
        here.up(PLATFORM % ("400d", 1))
        send(here, 1, 2, expected=3)
        here.write(PLATFORM % ("{time: 1s, strict: true}", 1))
        here.hw("apply", "--yes").good()
        with connect(str(read(here.home))) as client:
            wait_for(lambda: any(client.offsets([("readings", 0)], START).values()), "the expiry")
        wait_for(lambda: list(here.folder.glob("archive/*.parquet")), "the buffered records")
        assert history(here) == (2, [])

        here.up(PLATFORM % ("400d", 1))
        here.hw("stop", "archive").good()
        send(here, 3, 4, expected=10)
        here.hw("topic", "empty", "readings", "--yes").good()
        backup = str(here.folder / "backup.tar.gz")
        here.hw("backup", backup, "--exclude", "./plant.db", "--exclude", "./archive").good()
        here.hw("restore", backup, "--replace").good()
        here.up(PLATFORM % ("400d", 1))
        _, (warning,) = history(here)
        assert "deleted 2 records" in warning
        request = {"topic": "readings", "history": True, "selection": {"fields": ["value.n"]}}
        charts = Charts(here.home, "UTC")
        assert wait_for(lambda: charts.respond(json.dumps(request).encode()).get("warning")) == warning
        assert "the input has a gap" in here.hw("stage", "recompute", "store", "--from", "40d", "--yes").err


def test_a_recompute_reads_the_archive_after_a_restore_and_a_correction() -> None:
    platform = PLATFORM.replace("archive/", "archive/?every=0.2s")
    with site() as here:
        here.up(platform % ("400d", 1))
        send(here, 1, expected=1)
        backup = str(here.folder / "backup.tar.gz")
        here.hw("backup", backup, "--exclude", "./plant.db", "--exclude", "./archive").good()
        send(here, 2, expected=3)
        wait_for(lambda: "3" in here.hw("query", "select sum(n) from archive").out, "the file")
        here.hw("restore", backup, "--replace").good()
        here.up(platform % ("400d", 10))
        send(here, 4, expected=43)
        wait_for(lambda: history(here) == (3, []), "the new writer")
        here.hw("stage", "recompute", "store", "--from", "earliest", "--yes").good()
        assert total(here) == 70
        here.hw("topic", "correct", "readings", "--from", "earliest", "--set", "n = n * 2", "--yes").good()
        here.hw("stage", "recompute", "store", "--from", "earliest", "--yes").good()
        assert total(here) == 140
