"""Stages on Windows, against real servers on the Linux side."""

import json
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pyarrow.parquet as pq

from support.modbus import modbus_server
from support.mosquitto import mosquitto
from support.opcua import NAMESPACE, add_variable, opcua_server
from support.ports import free_port
from support.postgresql import postgresql
from support.waiting import wait_for
from support.windows_site import WindowsSite


def apply(windows: WindowsSite, **sections: Any) -> None:
    windows.write("platform.yaml", json.dumps({"platform": "plant", **sections}, ensure_ascii=False))
    windows.hw("up", ".", "--wait")


def await_text(windows: WindowsSite, topic: str, text: str) -> None:
    try:
        wait_for(lambda: text in windows.hw("topic", "tail", topic).stdout, f"{text} in {topic}")
    except AssertionError:
        print(windows.hw("logs", check=False).stdout)
        raise


def test_modbus_and_opc_ua_devices_are_read(windows: WindowsSite) -> None:
    modbus_port, opcua_port = free_port(), free_port()
    stages = {
        "meter": {"from": f"modbus://127.0.0.1:{modbus_port}/1", "fields": {"watts": "holding 2 int16"}, "to": "watts"},
        "plc": {
            "from": f"opc.tcp://127.0.0.1:{opcua_port}?namespace={NAMESPACE}",
            "fields": {"level": "s=Level"},
            "to": "levels",
        },
        "serial": {"from": "modbus:COM77?unit=1", "fields": {"watts": "holding 2 int16"}, "to": "watts"},
    }
    with modbus_server(modbus_port), opcua_server(opcua_port) as server:
        add_variable(server.nodes.objects, "ns=2;s=Level", "2:Level", 1.625)
        apply(windows, stages=stages)
        await_text(windows, "watts", "-123")
        await_text(windows, "levels", "1.625")
        wait_for(lambda: "could not open port 'COM77'" in windows.hw("logs", "serial").stdout, "the missing port")


def test_a_record_passes_through_mqtt_a_lookup_a_program_and_the_databases(
    windows: WindowsSite, tmp_path: Path
) -> None:
    directory = windows.wine.windows_path(windows.project)
    url = directory.replace("\\", "/")
    windows.python("import psycopg, pyarrow.parquet")  # compiling them could exceed the readiness timeout of a stage
    windows.write("sites.csv", "meter,site\nm1,Süd\n")
    windows.write("mark.py", "import sys; print(sys.stdin.read().replace('Süd', 'Süd 水'))")
    with mosquitto(tmp_path) as broker, postgresql() as database, broker.subscribed("out") as messages:
        table = f"{database.url('plant')}?table=readings"
        database.ask("create table readings (id bigint primary key, site text, key text, time float8)", "plant")
        broker.publish("in", [b'{"id": 1, "meter": "m1"}'], retain=True)
        stages = {
            "receive": {"from": f"mqtt://127.0.0.1:{broker.port}/in", "to": "raw"},
            "join": {
                "from": "raw",
                "lookup": {"sites": rf"csv:{directory}\sites.csv"},
                "sql": "select id, site from records join sites on sites.meter = records.meter",
                "to": "joined",
            },
            "mark": {
                "from": "joined",
                "command": ["python", "mark.py"],
                "to": rf"sqlite:{directory}\plant.db?table=readings",
            },
            "read": {"from": f"sqlite:///{url}/plant.db?table=readings&by=id", "to": "rows"},
            "store": {"from": "rows", "to": [table, rf"parquet:{directory}\archive?every=1s"]},
            "poll": {"from": f"{table}&by=id", "to": "polled"},
            "publish": {"from": "polled", "to": f"mqtt://127.0.0.1:{broker.port}/out"},
        }
        apply(windows, stages=stages)
        await_text(windows, "polled", "Süd 水")
        assert json.loads(wait_for(lambda: messages)[0][1])["site"] == "Süd 水"
        wait_for(lambda: pq.read_table(windows.project / "archive")["site"].to_pylist() == ["Süd 水"], "the archive")


def test_the_schema_registry_stores_a_schema(windows: WindowsSite) -> None:
    port = free_port()
    registry = {"command": ["hw", "schema-registry", "--listen", f"127.0.0.1:{port}"], "ready": {"tcp": port}}
    apply(windows, topics={"raw": {}}, services={"registry": registry})
    body = json.dumps({"schema": '"string"'}).encode()
    request = Request(
        f"http://127.0.0.1:{port}/subjects/raw-value/versions", body, {"Content-Type": "application/json"}
    )
    with urlopen(request) as response:
        assert json.load(response)["id"] == 1


def test_the_records_of_a_webhook_are_recomputed_through_two_stages(windows: WindowsSite) -> None:
    port = free_port()
    stages = {
        "hook": {"from": "webhook:/orders", "listen": {"http": f"tcp://127.0.0.1:{port}"}, "to": "orders"},
        "price": {"from": "orders", "sql": "select count * 2 as price from records", "to": "prices"},
        "keep": {"from": "prices", "to": "parquet:prices?every=1s"},
    }

    def prices() -> list[int]:
        return pq.read_table(windows.project / "prices")["price"].to_pylist()

    apply(windows, stages=stages)
    request = Request(f"http://127.0.0.1:{port}/orders", b'{"count": 7}', {"Content-Type": "application/json"})
    wait_for(lambda: urlopen(request), "the webhook").close()
    wait_for(lambda: prices() == [14], "the archive")
    stages["price"]["sql"] = "select count * 3 as price from records"
    apply(windows, stages=stages)
    recompute = "stage", "recompute", "price", "--from", "earliest", "--yes"
    wait_for(lambda: windows.hw(*recompute) and prices() == [21], "the corrected archive")
