"""`format=influx` against InfluxDB and VictoriaMetrics."""

import json
import random
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.cli import site
from support.node_bacnet import node_bacnet
from support.scripted_server import response, scripted
from support.stages import catch_up, consume, stages_by_hand, values
from support.time_series_servers import InfluxDb, VictoriaMetrics, influxdb, victoria_metrics
from support.waiting import wait_for

START_MS = 1_767_225_600_123
Send = Callable[[str, Sequence[Record]], Delivery]


@pytest.fixture(scope="module")
def influx(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InfluxDb]:
    with influxdb(tmp_path_factory.mktemp("influxdb")) as server:
        server.query("create database plant")
        yield server


@pytest.fixture(scope="module")
def victoria(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VictoriaMetrics]:
    with victoria_metrics(tmp_path_factory.mktemp("victoria")) as server:
        yield server


@pytest.fixture
def topic() -> str:
    return f"t{uuid.uuid4().hex[:8]}"


@pytest.fixture
def send(broker: Running, topic: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Send]:
    def deliver(url: str, records: Sequence[Record]) -> Delivery:
        with connect(broker.address) as client:
            client.create_topic(topic, 1, {})
            client.producer().append(topic, records)
        return catch_up(create(StageSpec(topic, (url,))))

    with stages_by_hand(broker.address, monkeypatch) as create:
        yield deliver


def records_of(readings: Sequence[dict[str, Any]], step_ms: int = 1, key: str = "press 1") -> list[Record]:
    return [
        Record(key.encode(), json.dumps(reading).encode(), (), START_MS + number * step_ms)
        for number, reading in enumerate(readings)
    ]


def test_influxdb_returns_equal_values(influx: InfluxDb, send: Send, topic: str) -> None:
    readings = [
        {"hall": "North, 2=b", "level": 20, "count": 2**63 - 1, "on": True, "note": 'C:\\ "°"\\', "a b": 1e-7},
        {"hall": "North, 2=b", "level": 20.5, "count": -(2**53) - 1, "on": False, "note": "", "a b": 0.1 + 0.2},
        {"level": None, "note": "bad"},
    ]
    send(f"{influx.url}/write?db=plant&precision=s#format=influx&tags=hall&integers=count", records_of(readings))
    del readings[2]["level"]
    expected = [{"time": (START_MS + n) * 10**6, "key": "press 1", **reading} for n, reading in enumerate(readings)]
    assert influx.query(f"select * from {topic}", "plant") == expected
    assert [row["tagKey"] for row in influx.query(f"show tag keys from {topic}", "plant")] == ["hall", "key"]


def test_victoria_metrics_returns_equal_values(victoria: VictoriaMetrics, send: Send, topic: str) -> None:
    readings = [{"hall": "a, b", "level": level, "on": level > 0, "quality": "good"} for level in (20, 20.5, -230.1)]
    send(f"{victoria.url}/api/v2/write?precision=ms#format=influx&tags=hall&omit=quality", records_of(readings))
    wait_for(lambda: len(victoria.export(f'{{__name__=~"{topic}.*"}}')) == 2)
    for name, expected in {"level": [20, 20.5, -230.1], "on": [1, 1, 0]}.items():
        metric = {"__name__": f"{topic}_{name}", "key": "press 1", "hall": "a, b"}
        timestamps = [START_MS, START_MS + 1, START_MS + 2]
        assert victoria.export(f"{topic}_{name}") == [{"metric": metric, "values": expected, "timestamps": timestamps}]


@pytest.mark.parametrize("server_name", ["influx", "victoria"])
def test_any_text_is_stored_unchanged_or_dead_lettered(
    request: pytest.FixtureRequest, broker: Running, send: Send, topic: str, server_name: str
) -> None:
    chance = random.Random(0)

    def text() -> str:
        return "".join(chance.choices("ab ,=\"\\\n\r#'é", [9, 9, *[3] * 5, 1, 1, 2, 2, 2], k=chance.randint(1, 4)))

    readings = [{"tag": text(), "note": text(), f"f{text()}": n + 0.5} for n in range(200)]
    server = request.getfixturevalue(server_name)
    delivery = send(f"{server.url}/write?db=plant#format=influx&tags=tag&omit=key", records_of(readings))
    assert ("stores strings as 0; add the field `note`" in delivery.warning) == (server_name == "victoria")
    dead = values(broker.address, f"{topic}.dlq")
    kept = [reading for reading in readings if reading not in dead]
    assert len(kept) > 50
    if server_name == "influx":
        rows = server.query(f"select * from {topic}", "plant")
        assert [{name: value for name, value in row.items() if name != "time"} for row in rows] == kept
        return

    def samples() -> set[tuple[str, str, float]]:
        exported = server.export(f'{{__name__=~"(?s){topic}_f.*"}}')
        return {(row["metric"]["tag"], row["metric"]["__name__"], value) for row in exported for value in row["values"]}

    wait_for(lambda: len(samples()) >= len(kept))
    assert samples() == {(row["tag"], f"{topic}_{[*row][2]}", [*row.values()][2]) for row in kept}


def test_rejected_points_block_no_others(influx: InfluxDb, broker: Running, send: Send, topic: str) -> None:
    conflicts = [{"level": f"text {n}"} for n in range(15)]
    readings = [{"level": 1}, *conflicts, {"level": 2}, {"level": 2**53 + 1}, {"level": 3}]
    send(f"{influx.url}/write?db=plant#format=influx", records_of(readings))
    assert [row["level"] for row in influx.query(f"select * from {topic}", "plant")] == [1, 2, 3]
    assert values(broker.address, f"{topic}.dlq") == [*conflicts, {"level": 2**53 + 1}]
    assert "field type conflict" in str(consume(broker.address, f"{topic}.dlq")[0][1].headers)


def test_a_missing_database_is_an_outage(influx: InfluxDb, broker: Running, send: Send, topic: str) -> None:
    with pytest.raises(Unavailable, match="HTTP 404"):
        send(f"{influx.url}/write?db=absent#format=influx", records_of([{"level": 1}]))
    assert not values(broker.address, f"{topic}.dlq")


@pytest.mark.parametrize(("option", "levels"), [("", [2]), ("&duplicates=keep", [0, 1, 2])])
def test_points_with_the_same_time_are_kept_or_reported(
    influx: InfluxDb, send: Send, topic: str, option: str, levels: list[int]
) -> None:
    records = records_of([{"level": n} for n in range(3)], step_ms=0)
    delivery = send(f"{influx.url}/write?db=plant#format=influx{option}", records)
    rows = influx.query(f"select * from {topic}", "plant")
    assert [(row["level"], row["time"] // 10**6) for row in rows] == [(level, START_MS) for level in levels]
    assert ("replace each other" in delivery.warning) == (not option)


def test_points_are_sent_in_batches_with_a_token(send: Send) -> None:
    with scripted(lambda _: response()) as (url, requests):
        target = f"{url}/api/v2/write?bucket=b#format=influx&header.Authorization=Token%20s3cret"
        send(target, records_of([{"level": n} for n in range(1000)]))
    (request,) = requests
    assert request.headers["Authorization"] == "Token s3cret" and request.body.count(b"\n") == 1000


def test_a_polled_device_reaches_influxdb_by_configuration(influx: InfluxDb, tmp_path: Path) -> None:
    with node_bacnet(tmp_path) as devices, site() as here:
        here.up(f"""
stages:
  ahu:
    from: bacnet://127.0.0.1:{devices.start()}
    fields: {{air: AI1, fan: BO1, broken: AI3}}
    to: building
  influx: {{from: building, to: "{influx.url}/write?db=plant#format=influx"}}
""")
        row, *_ = wait_for(lambda: influx.query("select * from building", "plant"))
    assert row == {"time": row["time"], "key": "ahu", "air": 21.3, "fan": True, "quality": "bad"}
