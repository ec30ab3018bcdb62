"""`hw stage recompute` on a real platform: wrong `fields` are corrected from the raw payloads."""

import json
import sqlite3
import time
from contextlib import closing
from urllib.request import urlopen

from headworks.client import Client
from support.cli import site
from support.ports import free_port
from support.stages import values
from support.waiting import TIMEOUT_S, wait_for

PLATFORM = """
topics: {payloads: {}, readings: {}}
alerts: {rules: {high: {topic: readings, when: watts > 100}}}
stages:
  meters:
    from: webhook:/in
    listen: {http: "tcp://127.0.0.1:%d"}
    fields: {time: at, watts: %s}
    raw: payloads
    to: readings
  store: {from: readings, to: ["sqlite:plant.db?table=readings", "parquet:archive/"]}
"""


def test_wrong_fields_are_corrected_from_the_raw_payloads() -> None:
    port, start = free_port(), int(time.time()) - 3600
    payloads = [{"at": start, "volts": 1, "power": 20}, {"at": start + 1, "power": 30}]

    def execute(statement: str = "select watts from readings order by time") -> list[int]:
        with closing(sqlite3.connect(here.folder / "plant.db", timeout=TIMEOUT_S)) as database, database:
            return [value for (value,) in database.execute(statement)]

    with site() as here:
        here.up(PLATFORM % (port, "volts int"))
        wait_for(lambda: urlopen(f"http://127.0.0.1:{port}/in", json.dumps(payloads).encode(), TIMEOUT_S).read())
        wait_for(
            lambda: execute("select count(*) from sqlite_master where name = 'readings'") == [1] and execute() == [1],
            "the wrong row",
        )
        bootstrap = Client(here.home).platform()["bootstrap"]
        assert values(bootstrap, "payloads") == payloads
        here.hw("stage", "recompute", "store", "--from", "2h").good()  # it need not wait for the hourly file
        archived = here.hw("stage", "recompute", "store", "--from", "earliest", "--archive", "--json").good().json
        assert [target["rows_after"] for target in archived["targets"]] == [1, 1]

        command = ("stage", "recompute", "meters", "--from", "2h")
        here.write(corrected := PLATFORM % (port, "power int * 10"))
        assert "the applied version of meters was used" in here.hw(*command).good().out
        here.up(corrected)
        assert "alarms are not repeated" in here.hw(*command).good().out
        execute("create trigger guard before delete on readings begin select raise(abort, 'read only'); end")
        assert "read only" in here.hw(*command, "--yes").err
        assert execute() == [1]
        assert "the recompute of meters is unfinished" in here.hw(*command).err

        execute("drop trigger guard")
        here.hw("stage", "recompute", "--resume").good()
        assert execute() == [200, 300]
        assert "500" in here.hw("query", "select sum(watts) from store").good().out
        assert [value["watts"] for value in values(bootstrap, "readings")] == [1]
        again = here.hw("stage", "recompute", "store", "--from", "2h", "--yes").good().out
        assert "read the archive until" in again and execute() == [200, 300]
        assert "no recompute is unfinished" in here.hw("stage", "recompute", "--abort").err
