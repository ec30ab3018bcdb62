"""Each connector's example.yaml runs against a real counterpart. Only the servers' addresses are replaced."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from importlib.resources import files
from pathlib import Path
from typing import Any

from support.broker_server import Running
from support.cli import Site, site
from support.modbus import modbus_server
from support.mosquitto import mosquitto
from support.opcua import add_variable, opcua_server
from support.ports import free_port
from support.postgresql import NO_SYNC, postgresql
from support.receivers import http_server
from support.waiting import TIMEOUT_S, wait_for

READING = {"id": 1, "level": 1.5}


@contextmanager
def example(name: str, addresses: Mapping[str, str]) -> Iterator[Site]:
    text = (files("headworks.connectors") / name / "example.yaml").read_text()
    assert all(address in text for address in addresses)
    if addresses:
        text = re.sub("|".join(map(re.escape, addresses)), lambda match: addresses[match[0]], text)
    with site() as here:
        (here.folder / "example.yaml").write_text(text)
        here.hw("up", str(here.folder / "example.yaml"), "-d").good()
        yield here


def produce(here: Site) -> None:
    here.hw("topic", "produce", "readings", json.dumps(READING)).good()


def first_record(here: Site, topic: str) -> dict[str, Any]:
    output = wait_for(lambda: here.hw("topic", "tail", topic, "--raw").out, f"a record in {topic}")
    return dict(json.loads(output.splitlines()[0]))


def test_the_modbus_example_polls_registers() -> None:
    with modbus_server(port := free_port()), example("modbus", {":5020": f":{port}"}) as here:
        assert first_record(here, "readings") == {"volts": 230.1, "celsius": -12.3, "quality": "good"}


def test_the_opcua_example_receives_a_variable() -> None:
    with opcua_server(port := free_port()) as server:
        add_variable(server.nodes.objects, "ns=2;s=Tank.Level", "Level", 1.5)
        with example("opcua", {":4840": f":{port}"}) as here:
            assert first_record(here, "readings")["value"] == 1.5


def test_the_mqtt_example_publishes_high_levels(tmp_path: Path) -> None:
    with mosquitto(tmp_path) as server, server.subscribed("alarms/#") as received:
        server.publish("plant/tank", [json.dumps(READING).encode()], retain=True)
        with example("mqtt", {":1883": f":{server.port}"}):
            assert wait_for(lambda: received)[0] == ("alarms/level", b'{"level":1.5}')


def test_the_http_example_forwards_received_and_polled_records() -> None:
    port = free_port()

    def is_accepted() -> bool:
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/readings", json.dumps(READING))
            return connection.getresponse().status == 200

    with http_server() as server:
        server.ping_reply = b'{"level": 2.5}'
        with example("http", {"http://127.0.0.1:8000": server.url, ":8417": f":{port}"}):
            wait_for(is_accepted)
            wait_for(lambda: {post.body["level"] for post in server.posts} == {1.5, 2.5})


def test_the_kafka_example_copies_in_both_directions(broker: Running) -> None:
    with example("kafka", {"127.0.0.1:9093": broker.address}) as here:
        produce(here)
        assert first_record(here, "copies") == READING


def test_the_parquet_example_can_be_queried() -> None:
    with example("parquet", {}) as here:
        produce(here)
        wait_for(lambda: list(here.home.rglob("history/*.parquet")))
        assert "1.5" in here.hw("query", "select level from archive").good().out


def test_the_sqlite_example_reads_its_rows_back() -> None:
    with example("sqlite", {}) as here:
        produce(here)
        assert first_record(here, "copies").items() >= READING.items()


def test_the_postgresql_example_captures_its_rows() -> None:
    with (
        postgresql((*NO_SYNC, "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=10GB")) as server,
        example("postgresql", {"postgresql://postgres@127.0.0.1:5432/plant": server.url("plant")}) as here,
    ):
        produce(here)
        wait_for(lambda: '"level":1.5' in here.hw("topic", "tail", "copies", "--raw").out)
        assert server.ask("select id, level from readings", "plant") == "1|1.5"
