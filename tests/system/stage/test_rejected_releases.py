"""Releases of a chain of stages fail their smoke test, and the table at its end still gets every reading once."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END
from support.cli import Site, site
from support.postgresql import postgresql
from support.stages import produce
from support.waiting import wait_for

APP = """
version: 2
app: field
release: "{release}"
topics: {{readings: {{}}, clean: {{}}}}
stages:
  clean:
    from: readings
    sql: {sql}
    to: clean
    upgrade:
      healthy_for: 100ms
      smoke: [{{exec: [sh, -c, "until [ -e {verdict} ]; do sleep 0.05; done; grep -q good {verdict}"], timeout: 5m}}]
  store: {{from: clean, to: "{database}?table=readings", upgrade: {{healthy_for: 100ms}}}}
"""
GOOD = "select n, level from records where quality = 'good'"


class Plant:
    """Produces numbered readings. Every fifth is bad."""

    def __init__(self, here: Site, database: str) -> None:
        self.here, self._database, self._count = here, database, 0

    def read(self, count: int) -> None:
        """Produce readings, and wait until the stage `clean` has consumed them."""
        bootstrap = Client(self.here.home).platform()["bootstrap"]
        numbers, self._count = range(self._count, self._count + count), self._count + count
        produce(bootstrap, "readings", [{"n": n, "level": n, "quality": "good" if n % 5 else "bad"} for n in numbers])
        with connect(bootstrap) as client:
            end = client.offsets([("readings", 0)], END)
            wait_for(lambda: client.offsets_and_lost("field.clean.to.clean")[0] == end, "the position of `clean`")

    @contextmanager
    def deploying(self, release: str, sql: str, verdict: str) -> Iterator[None]:
        """The smoke test of the release ends with the block."""
        here, verdict_file = self.here, self.here.root / f"verdict-{release}"
        (folder := here.root / "field").mkdir(exist_ok=True)
        text = APP.format(release=release, sql=sql, verdict=verdict_file, database=self._database)
        (folder / "app.yaml").write_text(text)
        with ThreadPoolExecutor() as pool:
            deployment = pool.submit(here.hw, "deploy", str(folder))
            try:
                wait_for(lambda: release in [entry["name"] for entry in self.history()], "the run of the release")
                yield
            finally:
                verdict_file.with_suffix(".new").write_text(verdict)
                verdict_file.with_suffix(".new").rename(verdict_file)
            assert deployment.result().code == (0 if verdict == "good" else 6), deployment.result()

    def history(self) -> list[dict]:
        records = Client(self.here.home).call("GET", "/v1/release-records", app="field")["records"]
        return [entry for entry in records if entry["stage"] == "clean"]

    def rows(self) -> list[tuple[int, int]]:
        with psycopg.connect(self._database) as connection:
            return connection.execute("select n, level from readings order by n").fetchall()

    def await_every_reading_once(self) -> None:
        expected = [(n, n) for n in range(self._count) if n % 5]
        wait_for(lambda: self.rows()[-1] == expected[-1], "the last row")
        assert self.rows() == expected


def test_a_rollback_loses_no_reading() -> None:
    with site() as here, postgresql() as server:
        here.up()
        plant = Plant(here, server.url("postgres"))
        with plant.deploying("v1", GOOD, "good"):
            plant.read(10)

        with plant.deploying("v2", GOOD.replace("'good'", "'Good'"), "bad"):
            plant.read(10)
        plant.read(10)
        plant.await_every_reading_once()
        assert "incident" not in here.hw("status").out
        assert re.search(
            r"v2 +clean .* readings 0@10\.\.20 +clean +none, processed again", here.hw("releases", "field").out
        )

        with plant.deploying("v3", "select n, level * 100 as level from records where n % 2 = 0", "bad"):
            plant.read(10)
        plant.read(10)
        status = " ".join(wait_for(lambda: "repair" in (out := here.hw("status").out) and out, "the incident").split())
        assert "release v3 was rolled back after processing readings 0@30..40" in status
        wait_for(lambda: (30, 3000) in plant.rows(), "the rows of the rejected release")
        (command,) = set(re.findall(r"`hw (stage repair [^`]+)`", status))
        here.hw(*shlex.split(command)).good()
        plant.await_every_reading_once()

        records = here.hw("topic", "tail", "clean", "--from", "earliest", "--json").good().json["records"]
        writers = {
            record["value"]["n"]: (record["release"]["name"], record["release"]["rejected"]) for record in records
        }
        assert writers == {
            **{n: ("v1", False) for n in (*range(30), *range(40, 50)) if n % 5},
            **dict.fromkeys(range(30, 40, 2), ("v3", True)),
        }
        assert "[field v3, rolled back]" in here.hw("topic", "tail", "clean", "-n", "20").good().out
        assert "releases" not in here.hw("topic", "lag", "--over", "0").good().out
