"""Releases of a chain of stages fail their smoke test, and the table at its end still gets every reading once."""

import json
import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import urlopen

import psycopg
import pytest

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, KafkaClient
from support.cli import Site, site
from support.machines import machines, power_off
from support.ports import free_port
from support.postgresql import postgresql
from support.stages import produce, values
from support.waiting import TIMEOUT_S, wait_for

APP = """
version: 2
app: field
release: "{release}"
topics: {{readings: {{}}, clean: {{}}}}
stages:
  clean:
    from: {source}
    sql: {sql}
    to: {to}
    {node}
    upgrade:
      healthy_for: 100ms
      smoke: [{{exec: [sh, -c, "until [ -e {verdict} ]; do sleep 0.05; done; grep -q good {verdict}"], timeout: 5m}}]
  store:
    from: clean
    to: "{database}?table={table}"
    {store}
    upgrade: {{healthy_for: 100ms}}
"""
GOOD = "select n, level from records where quality = 'good'"
TYPO = GOOD.replace("'good'", "'Good'")
WRONG = "select n, level * 100 as level from records where n % 2 = 0"


def _groups(client: KafkaClient) -> list[str]:
    return [group for group in client.list_groups() if group.startswith("field.clean.to.")]


def run_printed_repair(node: Site, stage: str = "clean") -> str:
    """Wait for the incident of a stage, run its command, and return the status."""
    pattern = rf"`hw (stage repair field/{stage} [^`]+)`"

    def incident() -> re.Match[str] | None:
        return re.search(pattern, " ".join(node.hw("status").out.split()))

    match = wait_for(incident, "the incident")
    node.hw(*shlex.split(match[1])).good()
    return match.string


class Plant:
    """Produces numbered readings. Every fifth is bad."""

    def __init__(self, here: Site, database: str) -> None:
        self.here, self._database, self._count = here, database, 0
        self.source = here  # the node whose topic gets the readings
        self.settings = {"source": "readings", "to": "clean", "node": "", "store": "", "table": "readings"}

    def read(self, count: int) -> None:
        """Produce readings, and wait until the stage `clean` has consumed them."""
        bootstrap = Client(self.source.home).platform()["bootstrap"]
        numbers, self._count = range(self._count, self._count + count), self._count + count
        produce(bootstrap, "readings", [{"n": n, "level": n, "quality": "good" if n % 5 else "bad"} for n in numbers])
        with connect(bootstrap) as client:
            end = client.offsets([("readings", 0)], END)
            wait_for(lambda: end in client.offsets_of_groups(_groups(client)).values(), "the position of `clean`")

    @contextmanager
    def deploying(self, release: str, sql: str, verdict: str) -> Iterator[None]:
        """The smoke test of the release ends with the block."""
        here, verdict_file = self.here, self.here.root / f"verdict-{release}"
        (folder := here.root / "field").mkdir(exist_ok=True)
        text = APP.format(release=release, sql=sql, verdict=verdict_file, database=self._database, **self.settings)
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

    def history(self, stage: str = "clean") -> list[dict]:
        records = Client(self.source.home).call("GET", "/v1/releases/records", app="field", node="every")["records"]
        return [entry for entry in records if entry["stage"] == stage]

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

        with plant.deploying("v2", TYPO, "bad"):
            plant.read(10)
        plant.read(10)
        plant.await_every_reading_once()
        assert "incident" not in here.hw("status").out
        assert re.search(
            r"v2 +clean .* readings 0@10\.\.20 +clean +none, processed again", here.hw("releases", "field").out
        )

        with plant.deploying("v3", WRONG, "bad"):
            plant.read(10)
        plant.read(10)
        wait_for(lambda: (30, 3000) in plant.rows(), "the rows of the rejected release")
        assert "release v3 was rolled back after processing readings 0@30..40" in run_printed_repair(here)
        plant.await_every_reading_once()
        assert re.search(r"v3 +clean .* written, repaired", here.hw("releases", "field").out)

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


@pytest.mark.slow
def test_a_release_that_spoils_two_stages_and_adds_a_target() -> None:
    with site() as here, postgresql() as server:
        here.up()
        plant = Plant(here, server.url("postgres"))
        with plant.deploying("v1", GOOD, "good"):
            plant.read(10)
        plant.settings |= {"to": '[clean, "sqlite:${data_dir}/extra.db?table=extra"]'}
        plant.settings |= {"store": "sql: select n, level + 1 as level from records"}
        with plant.deploying("v2", WRONG, "bad"):
            wait_for(lambda: len(plant.history("store")) == 2, "the new run of `store`")
            plant.read(10)
            wait_for(lambda: (10, 1001) in plant.rows(), "the rows of the rejected release")
        plant.read(10)
        for stage in ("clean", "store"):  # the second must not bring back the wrong records of the topic
            run_printed_repair(here, stage)
            plant.await_every_reading_once()
        wait_for(lambda: "no restored stage writes there" in " ".join(here.hw("status").out.split()), "the incident")
        assert "cannot find records" in here.hw("stage", "repair", "field/clean", "--release", "1").err


@pytest.mark.slow
def test_an_edge_node_loses_power_during_a_release_that_drops_everything() -> None:
    with machines("server", "box", edges=["box"]) as (server, box), postgresql() as database:
        plant = Plant(server, database.url("postgres"))
        plant.source = box
        plant.settings |= {"to": "shared:clean", "node": "node: box"}
        with plant.deploying("v1", GOOD, "good"):
            plant.read(10)
        with plant.deploying("v2", TYPO, "bad"):
            plant.read(10)
            power_off(box)
            box.hw("up", "-d").good()
        plant.read(10)
        plant.await_every_reading_once()
        assert "incident" not in box.hw("status").out
        assert "[field v1]" in server.hw("topic", "tail", "clean").good().out

        with plant.deploying("v3", "select n, level from records where n = 0 or n = 31", "bad"):
            plant.read(10)
        run_printed_repair(box)
        wait_for(lambda: (39, 39) in plant.rows(), "the repaired rows")
        assert plant.rows() == sorted([(31, 31), *((n, n) for n in range(40) if n % 5)])  # it cannot read its target


@pytest.mark.slow
def test_a_stage_that_moves_during_a_rejected_release_is_repaired_on_its_new_node() -> None:
    with machines("one", "two", "three") as (one, two, three), postgresql() as database:
        plant = Plant(one, database.url("postgres"))
        plant.settings |= {"node": "node: [two, three]", "store": "node: {role: store}"}
        one.hw("node", "label", "one", "role=store").good()
        with plant.deploying("v1", GOOD, "good"):
            plant.read(10)
        first, second = (two, three) if plant.history()[-1]["node"] == "two" else (three, two)
        with plant.deploying("v2", TYPO, "bad"):
            plant.read(10)
            power_off(first)
            wait_for(lambda: plant.history()[-1]["state"] == "trial" and len(plant.history()) > 1, "the move")
        plant.read(10)
        plant.await_every_reading_once()

        with plant.deploying("v3", WRONG, "bad"):
            plant.read(10)
        plant.read(10)
        run_printed_repair(second)
        plant.await_every_reading_once()


@pytest.mark.slow
@pytest.mark.parametrize("table", ["readings", "readings&upsert=n"])
def test_a_live_source_is_repaired_from_its_raw_payloads(table: str) -> None:
    """A recompute cannot correct the second table, so the topic gets the missing results."""
    port = free_port()

    def post(*numbers: int) -> None:
        body = json.dumps([{"n": n, "level": n, "quality": "good"} for n in numbers]).encode()
        wait_for(lambda: urlopen(f"http://127.0.0.1:{port}/in", body, TIMEOUT_S).read())

    with site() as here, postgresql() as server:
        here.up()
        plant = Plant(here, server.url("postgres"))
        plant.settings |= {"source": "webhook:/in", "table": table}
        plant.settings["node"] = f'raw: readings\n    listen: {{http: "tcp://127.0.0.1:{port}"}}'
        with plant.deploying("v1", GOOD, "good"):
            post(1, 2)
        with plant.deploying("v2", TYPO, "bad"):
            post(3, 4)
        post(5)
        run_printed_repair(here)
        wait_for(lambda: plant.rows() == [(n, n) for n in range(1, 6)], "each row once")
        in_topic = {value["n"] for value in values(Client(here.home).platform()["bootstrap"], "clean")}
        assert in_topic == ({1, 2, 3, 4, 5} if "upsert" in table else {1, 2, 5})


@pytest.mark.slow
def test_a_rejected_release_that_moves_a_stage_gives_one_incident_that_any_server_can_repair() -> None:
    with machines("one", "two") as (one, two), postgresql() as database:
        plant = Plant(one, database.url("postgres"))
        plant.settings |= {"node": "node: two", "store": "node: two"}
        with plant.deploying("v1", GOOD, "good"):
            plant.read(10)
        plant.settings["node"] = "node: one"  # the rejected release is the first that this node runs
        with plant.deploying("v2", WRONG, "bad"):
            assert "clean" not in [
                unit["name"] for unit in Client(two.home).call("GET", "/v1/units")["units"] if unit["pid"]
            ]
            plant.read(10)
        plant.read(10)

        def incidents() -> list[str]:
            conditions = Client(one.home).call("GET", "/v1/platform", node="every")["conditions"]
            return [condition["text"] for condition in conditions if "stage:field" in condition["id"]]

        run_printed_repair(one, "clean@two")
        (incident,) = incidents()
        assert "readings 0@10..20" in incident
        plant.await_every_reading_once()
        history = [(entry["name"], entry["node"], entry["state"]) for entry in plant.history()]
        assert history == [("v1", "two", "kept"), ("v2", "one", "repaired"), ("v1", "two", "trial")]
        for node, name in ((two, "field/clean@two"), (one, "field/clean"), (two, "field/clean@one")):
            assert "already repaired" in node.hw("stage", "repair", name, "--release", "2", "--yes").good().out
        assert one.hw("stage", "repair", "field/clean@two", "--release", "9").code == 4
        assert one.hw("stage", "replay", "field/clean@two", "--from", "latest", "--json").good().json["done"] is False
        assert "would replace" in one.hw("stage", "recompute", "field/clean@two", "--from", "earliest").good().out
        one.hw("stage", "ack", "field/clean@two").good()
        assert incidents() == []

        def alerts(node: Site, nodes: str | None = None) -> list[str]:
            events = Client(node.home).call("GET", "/v1/events", kind="AlertRaised", node=nodes)["events"]
            return [event["text"] for event in events if "rollback:field" in event["about"]]

        wait_for(lambda: alerts(one) and alerts(two), "the alert on both nodes")
        assert alerts(one, "every") == alerts(two, "every") == alerts(one)
