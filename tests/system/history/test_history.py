"""Queries and charts across a topic and its archive, while the archive is merged, expired and backed up."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from headworks.foundation.file_locks import backup_locks, locked
from headworks.historian.charts import __main__ as charts
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = """
topics: {readings: {partitions: 2, retention: forever}, bare: {}, meters: {}}
stages:
  archive: {from: readings, to: "parquet:archive/?every=0.2s&merge=daily&retention=30d"}
  keep: {from: meters, to: "parquet:meters/"}
  table: {from: meters, to: "sqlite:meters.db?table=t"}
"""
DAY_MS, NOW_MS = 86_400_000, round(time.time() * 1000)


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as running:
        running.up(PLATFORM)
        yield running


def send(here: Site, *ages_days: int, topic: str = "readings", partition: int = 0, **fields: Any) -> None:
    records = [
        Record(key, json.dumps({"age": age} | fields).encode(), (), NOW_MS - age * DAY_MS)
        for age in ages_days
        for key in (b"b", b"a")
    ]
    with connect(str(read(here.home))) as client:
        client.producer().append(topic, records, partition)


def column(here: Site, sql: str, *options: str) -> list[Any]:
    return [value for row in here.hw("query", sql, "--json", *options).good().json["rows"] for value in row.values()]


def request(topic: str = "readings") -> bytes:
    return json.dumps({"topic": topic, "history": True, "selection": {"fields": ["value.age"], "key": "a"}}).encode()


def chart(process: charts.Charts, topic: str = "readings") -> dict[str, Any]:
    while "pending" in (response := process.respond(request(topic))):
        pass
    return response


def test_history_has_each_record_once(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    directory, process = here.folder / "archive", charts.Charts(here.home, "UTC")

    def check(*ages: int) -> None:
        response = chart(process)
        assert not response["warning"] and response["count"] == len(ages)
        assert [bucket[1] for bucket in response["series"][0]["buckets"]] == list(ages)
        assert response["series"][0]["last"][1] == ages[-1]
        assert column(here, "select age from history.readings where key = 'a' order by time") == list(ages)

    wait_for((directory / ".archive.last").exists)
    assert column(here, "select count(*) from history.readings") == [0]
    with locked(directory, shared=True):
        send(here, 40, 9, 5)
        wait_for((directory / "archive-000000001.parquet").exists)
        send(here, 3, partition=1, note="new")
        wait_for((directory / "archive-000000002.parquet").exists)
        monkeypatch.setattr(charts, "SLICE_S", -1)
        assert "pending" in process.respond(request())  # this scan continues after its file has been merged
    wait_for(lambda: "deleted 1 expired" in here.hw("logs", "archive").out, "merging and retention")
    assert column(here, "select age from archive where key in ('a', 'c') order by time") == [9, 5, 3]
    check(40, 9, 5, 3)

    here.hw("stop", "archive").good()
    with connect(str(read(here.home))) as client:
        client.delete_records([("readings", 0)])
    send(here, 7, 1)
    send(here, 2, partition=1)
    check(9, 7, 5, 3, 2, 1)

    oldest = min(directory.glob("*.parquet"))
    oldest.write_bytes(bytes(50) + oldest.read_bytes()[50:])
    assert column(here, "select note from archive", "--from", "6d", "--until", "4d") == [None, None]
    assert here.hw("query", "from history.readings").code
    assert oldest.name in chart(process)["warning"]


def test_a_topic_without_an_archive_has_charts_but_no_history(here: Site) -> None:
    send(here, 1, topic="bare")
    assert chart(charts.Charts(here.home, "UTC"), "bare")["count"] == 1
    assert "cannot find an archive" in here.hw("query", "from history.bare").err


def test_a_backup_holds_the_lock_that_postpones_merging(here: Site) -> None:
    def is_held() -> bool:
        try:
            with locked(*backup_locks(here.home), pause=None):
                return False
        except BlockingIOError:
            return True

    with ThreadPoolExecutor() as pool:
        with locked(here.home):  # the backup waits here, as it does for another backup
            backup = pool.submit(here.hw, "backup", str(here.folder / "backup.tar.gz"))
            wait_for(is_held, "the backup's lock")
        backup.result().good()


def test_past_readings_are_loaded_corrected_and_restored(here: Site) -> None:
    def change(*arguments: str) -> dict[str, Any]:
        return here.hw("topic", *arguments, "--yes", "--json").good().json

    (export := here.folder / "export.csv").write_text("time;a;b\n2025-01-01 00:00;10,5;20\n")
    send(here, 1, topic="meters", kwh=100)
    load = ("load", "meters", str(export), "--signals", "{key}", "--field", "kwh=value")
    assert "would add 2 rows" in here.hw("topic", *load).good().out
    assert change(*load, "--note", "old logger")["added"] == 2
    scaled = change("correct", "meters", "--from", "earliest", "--key", "a", "--set", "kwh = kwh * 10")
    assert scaled["recompute"] == ["hw stage recompute table --from 2025-01-01T00:00:00Z"]
    assert column(here, "select kwh from history.meters order by time, key") == [105, 20, 1000, 100]
    change("correct", "meters", "--undo", "2")
    listing = here.hw("topic", "history", "meters").good().out
    assert all(text in listing for text in ("has 4 rows", "no known gaps", "old logger", "(undone by 3)"))
