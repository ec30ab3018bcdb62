"""Types travel from a topic's schema or an Avro schema through SQL and topics to Parquet files."""

import json
from collections.abc import Iterator
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for

PLATFORM = """
engines: {{streams: "embedded://{broker}"}}
topics:
  raw: {{schema: {{file: {directory}/raw.json}}}}
  scaled: {{schema: {{file: {directory}/scaled.json}}}}
  orders: {{}}
services:
  schemas: {{command: [hw, schema-registry, --listen, "{registry}"], ready: {{tcp: "{registry}"}}}}
stages:
  scale: {{from: raw, to: scaled, sql: "select wh / 1000 as kwh, day, 1 as ok from records"}}
  readings: {{from: scaled, to: "parquet:{directory}?every=1s"}}
  totals:
    from: orders
    window: 1s
    sql: select sum(price) as total from records
    to: "parquet:{directory}?every=1s"
    env: {{AVRO_REGISTRY_URL: "http://{registry}"}}
"""


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    addresses = {name: f"127.0.0.1:{free_port()}" for name in ("broker", "registry")}
    return {"directory": tmp_path_factory.mktemp("types"), **addresses}


@pytest.fixture(scope="module")
def platform(settings: dict[str, Any]) -> Iterator[Site]:
    raw = {"wh": {"type": "number"}, "day": {"type": "string", "format": "date"}}
    for name, properties in (("raw", raw), ("scaled", {"ok": {"type": "boolean"}})):
        (settings["directory"] / f"{name}.json").write_text(json.dumps({"type": "object", "properties": properties}))
    with site(in_process=True) as running:
        running.up(PLATFORM.format(**settings))
        yield running


def archived(directory: Path, stage: str, *columns: str) -> list[dict[str, Any]]:
    path = directory / f"{stage}-000000001.parquet"
    wait_for(path.exists, "the first file")
    return list(pq.read_table(path, columns=list(columns)).to_pylist())


def test_the_types_of_a_topic_schema_reach_the_end_of_a_chain(platform: Site, settings: dict[str, Any]) -> None:
    platform.hw("topic", "produce", "raw", '{"wh":900,"day":"2024-01-31"}').good()
    assert archived(settings["directory"], "readings", "kwh", "day") == [{"kwh": 0.9, "day": date(2024, 1, 31)}]
    assert '"kwh":0.9' in platform.hw("stage", "try", "scale").good().out
    assert '"ok":true' in platform.hw("stage", "try", "readings").good().out
    running_sum = platform.hw("stage", "try", "scale", "--sql", "select count(*) over () as n from records").good()
    assert "see only the current record" in running_sum.err


def test_avro_decimals_are_summed_exactly(platform: Site, settings: dict[str, Any]) -> None:
    price = {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}
    schema = json.dumps({"type": "record", "name": "order", "fields": [{"name": "price", "type": price}]})
    serialize = AvroSerializer(SchemaRegistryClient({"url": f"http://{settings['registry']}"}), schema)
    value = serialize({"price": Decimal("0.10")}, SerializationContext("orders", MessageField.VALUE))
    producer = Producer({"bootstrap.servers": settings["broker"], "linger.ms": 10_000})
    for _ in range(3):
        producer.produce("orders", value, "1", timestamp=1_700_000_000_000)
    assert producer.flush(60) == 0
    assert archived(settings["directory"], "totals", "total") == [{"total": Decimal("0.30")}]
    preview = platform.hw("stage", "try", "totals", "--sql", "select sum(price) as s from records where key != 0")
    assert '"s":0.30' in preview.good().out and "`key` is a string" in preview.err
