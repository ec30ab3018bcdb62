"""A window behind other stages on a real platform."""

import json
import random
import sqlite3
from contextlib import closing
from datetime import datetime
from pathlib import Path

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import site
from support.stages import consume
from support.waiting import wait_for

PLATFORM = """
stages:
  load: {from: "sqlite:DATABASE?table=sales&by=id", sql: "select id, at as time from records", to: raw}
  good: {from: raw, to: good}
  days: {from: good, window: 1d, zone: America/Los_Angeles, sql: "select count(*) as n from records", to: days}
"""


def test_unordered_history_is_counted_by_local_day_and_late_records_are_reported(tmp_path: Path) -> None:
    start_s = int(datetime.fromisoformat("2024-03-09T00:00-08:00").timestamp())
    minutes = random.Random(0).sample(range(48 * 60), 48 * 60)
    with closing(sqlite3.connect(tmp_path / "in.db")) as database, database:
        database.execute("create table sales(id integer primary key autoincrement, at integer)")
        database.executemany("insert into sales(at) values (?)", [(start_s + 60 * minute,) for minute in minutes])
    with site() as platform:
        platform.up(PLATFORM.replace("DATABASE", str(tmp_path / "in.db")))
        address = platform.hw("status", "--json").json["bootstrap"]
        wait_for(lambda: len(consume(address, "days")) == 2, "two days")
        days = {day.timestamp_ms // 1000: json.loads(day.value or b"")["n"] for _, day in consume(address, "days")}
        assert days == {start_s: 24 * 60, start_s + 86_400: 23 * 60}
        assert "barrier" not in platform.hw("topic", "lag").out
        with connect(address) as client:
            assert client.committed("main.load.to.raw.barrier-request")
            client.producer().append("raw", [Record(None, b"{}", (), start_s * 1000)])
        wait_for(lambda: consume(address, "good.dlq"), "the dead letter")
        platform.hw("restart", "days").good()
        wait_for(lambda: "dead-letter" in platform.hw("status").out, "the report")
        assert [letter.timestamp_ms for _, letter in consume(address, "good.dlq")] == [start_s * 1000]
