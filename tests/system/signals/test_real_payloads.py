"""The messages of eleven devices and services reach PostgreSQL and Parquet with the right values and types."""

import hmac
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple

import psycopg
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from psycopg.rows import dict_row

from support.cli import Site, site
from support.device_messages import ARRIVAL, AT, DEVICES, LOCAL
from support.modbus import modbus_server
from support.mosquitto import mosquitto
from support.ports import free_port
from support.postgresql import postgresql
from support.secret_commands import set_secret
from support.waiting import TIMEOUT_S, wait_for

TIMESTAMPTZ = "timestamp with time zone"
POSTGRESQL_TYPES = {
    "double": "double precision", "string": "text", "bool": "boolean", "int16": "smallint", "int64": "bigint",
    "integer": "numeric", "decimal128(6, 2)": "numeric(6,2)", "timestamp[us, tz=UTC]": TIMESTAMPTZ,
}  # fmt: skip


class Plant(NamedTuple):
    here: Site
    database: str


class Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        pages, number = DEVICES["prices"].messages, int(self.path.partition("?page=")[2] or 0)
        self.send_response(200)
        if number + 1 < len(pages):
            self.send_header("Link", f'</prices?page={number + 1}>; rel="next"')
        self.end_headers()
        self.wfile.write(pages[number].encode())

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def paged_api() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Pages) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def post(port: int, target: str, body: bytes) -> None:
    """Only the weather station's body is a form, but other senders use that label too."""
    signature = hmac.new(b"shared-secret", body, "sha256").hexdigest()
    headers = {"X-Hub-Signature-256": f"sha256={signature}", "X-GitHub-Event": "workflow_run"}
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("POST", target, body, headers | {"Content-Type": "application/x-www-form-urlencoded"})
        response = connection.getresponse()
        assert response.status in (200, 204), response.read()


def platform(database: str, ports: dict[str, int], **servers: str) -> str:
    lines = [
        "zone: Asia/Kolkata",
        "topics: {campbell: {}, samples: {}}",
        "stages:",
        "  sample: {from: samples, to: copy}",
    ]
    for name, device in DEVICES.items():
        listen = f"listen: {{http: 'tcp://127.0.0.1:{ports[name]}'}}" if name in ports else ""
        keys = ", ".join(
            filter(None, [f"from: '{device.source.format(**servers)}'", f"to: {name}", listen, device.keys])
        )
        lines += [f"  {name}: {{{keys}}}"] if device.source else []
        lines.append(f"  store-{name}: {{from: {name}, to: ['{database}?table={name}', 'parquet:{name}/?every=1s']}}")
    return "\n".join(lines) + "\n"


@pytest.fixture(scope="module")
def plant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Plant]:
    ports = {name: free_port() for name, device in DEVICES.items() if device.source.startswith("webhook:")}
    with (
        postgresql() as server,
        mosquitto(tmp_path_factory.mktemp("hub")) as hub,
        modbus_server(modbus_port := free_port()),
        paged_api() as api,
        site() as here,
    ):
        database = server.url("plant")
        set_secret(here, "github", "shared-secret").good()
        here.up(platform(database, ports, mqtt=hub.url, api=api, modbus=f"modbus://127.0.0.1:{modbus_port}"))
        subscribers = [name for name, device in DEVICES.items() if device.source.startswith("{mqtt}")]
        wait_for(lambda: here.hw("logs", *subscribers).out.count("subscribed") >= len(subscribers))
        for name, device in DEVICES.items():
            for message in map(str.encode, device.messages):
                if name in subscribers:
                    hub.publish(device.route, [message])
                elif name in ports:
                    post(ports[name], device.route, message)
                elif not device.source:
                    (file := here.root / "mast.dat").write_bytes(message)
                    fields = [f"--field={entry}" for entry in device.keys.split(";")]
                    here.hw("topic", "produce", name, "--csv", str(file), *fields).good()
        yield Plant(here, database)


def check_rows(name: str, rows: list[dict[str, Any]]) -> None:
    """An arrival is at least ten minutes after `AT`. Its column exists only with a device time."""
    device, actual = DEVICES[name], []
    for row in rows:
        arrival = row.get("arrival_time", row["time"])
        assert AT + timedelta(minutes=9) < arrival < datetime.now(UTC) + timedelta(minutes=1)
        actual.append((row["key"], ARRIVAL if row["time"] == arrival else row["time"], *map(row.get, device.columns)))
    assert actual == device.rows


def other_columns(types: dict[str, str]) -> dict[str, str]:
    return {column: kind for column, kind in types.items() if column not in ("key", "time", "arrival_time", "headers")}


@pytest.mark.parametrize("name", DEVICES)
def test_real_payloads_reach_postgresql(plant: Plant, name: str) -> None:
    with psycopg.connect(plant.database, autocommit=True, row_factory=dict_row) as connection:
        wait_for(lambda: connection.execute("select to_regclass(%s) as t", [name]).fetchall()[0]["t"])
        select = f"select * from {name} order by ctid"
        wait_for(lambda: connection.execute(select).rowcount >= len(DEVICES[name].rows))
        check_rows(name, connection.execute(select).fetchall())
        query = "select attname, format_type(atttypid, atttypmod) from pg_attribute"
        query += " where attrelid = %s::regclass and attnum > 0"
        types = {row["attname"]: row["format_type"] for row in connection.execute(query, [name])}
    assert other_columns(types) == {column: POSTGRESQL_TYPES[kind] for column, kind in DEVICES[name].columns.items()}
    assert types["time"] == types.get("arrival_time", TIMESTAMPTZ) == TIMESTAMPTZ


@pytest.mark.parametrize("name", DEVICES)
def test_real_payloads_reach_parquet(plant: Plant, name: str) -> None:
    def read() -> list[pa.Table]:
        return [pq.read_table(file) for file in sorted(Path(plant.here.folder, name).glob("*.parquet"))]

    wait_for(lambda: sum(map(len, read())) >= len(DEVICES[name].rows))
    table = pa.concat_tables(read(), promote_options="default")
    check_rows(name, table.to_pylist())
    expected = {column: "int64" if kind == "integer" else kind for column, kind in DEVICES[name].columns.items()}
    assert other_columns({field.name: str(field.type) for field in table.schema}) == expected


def test_every_replaced_value_is_reported_and_nothing_else(plant: Plant) -> None:
    def warnings() -> dict[str, str]:
        conditions = json.loads(plant.here.hw("status", "--json").out)["conditions"]
        about_stages = [item for item in conditions if item["kind"] in ("stage-warning", "dead-letters", "incident")]
        return {item["id"].rpartition("/")[2].removeprefix("store-"): item["text"] for item in about_stages}

    def are_expected() -> bool:
        texts = warnings()
        assert texts.keys() == {name for name, device in DEVICES.items() if device.warnings}, texts
        assert all(part in texts[name] for name, device in DEVICES.items() for part in device.warnings), texts
        return True

    wait_for(are_expected, "exactly the expected warnings")


def test_a_preview_proposes_fields_and_uses_the_zone_of_the_stage(plant: Plant) -> None:
    plant.here.hw("topic", "produce", "samples", f'{{"Time":"{LOCAL}","AM2301":{{"Temperature":"nan"}}}}').good()
    assert ")\n  temperature: AM2301.Temperature float\n" in plant.here.hw("stage", "try", "sample").err
    for expression in ("value_time", "datetime(value_time, 'utc')"):
        sql = f"select {expression} as time, 1 as n from records"
        preview = plant.here.hw("stage", "try", "sample", "--json", "--sql", sql, env={"TZ": "America/Chicago"}).good()
        assert preview.json["records"][0]["time"] == AT.timestamp()
