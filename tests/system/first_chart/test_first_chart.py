"""`hw init --from` against real servers, and `hw stage try` before the first `hw up`."""

import csv
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from asyncua import ua

from headworks.config import load
from support.cli import Site, site
from support.modbus import modbus_server
from support.mosquitto import mosquitto
from support.opcua import add_folder, add_variable, opcua_server
from support.ports import free_port
from support.snap7_server import snap7_server
from support.waiting import wait_for

REGISTERS = "Name;Register type;Address;Data type;Scale;Unit\nVoltage L1-N;holding;40079;uint16;0.1;V\n"


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as created:
        yield created


def readings(response: dict[str, list[dict[str, object]]]) -> dict[tuple[object, object], object]:
    return {(entry["device"], entry["field"]): entry["value"] for entry in response["readings"]}


def test_two_commands_lead_from_a_modbus_address_to_stored_readings(here: Site, tmp_path: Path) -> None:
    port = free_port()
    url = f"modbus://127.0.0.1:{port}/1"
    (tmp_path / "my meter.csv").write_text(REGISTERS)
    tags = f"{tmp_path}/my meter.csv?base=0"
    assert "add `--tags FILE`" in here.hw("init", "--from", url).err
    assert "cannot poll" in here.hw("init", "--from", url, "--tags", tags).err
    assert not list(here.folder.iterdir())
    with modbus_server(port):
        shown = here.hw("init", "--from", url, "--tags", tags).good().out
        assert shown.splitlines()[1].split() == ["device", "voltage_l1_n", "230.1", "V"]
        assert shown.endswith("next: hw up .\n")
        assert "already exists" in here.hw("init", "--from", url, "--tags", tags).err
        assert '"voltage_l1_n":230.1' in here.hw("stage", "try", "device").good().out
        assert "cannot reach the platform" in here.hw("stage", "try", "archive").err
        here.hw("up", ".", "--wait").good()
        (dashboard,) = load(here.folder).spec.dashboards
        field = dashboard.panels[-1].field
        query = f"select max({field}) as volts from history.{dashboard.panels[-1].topic}"
        wait_for(lambda: "230.1" in here.hw("query", query).out, "the first reading")
        here.hw("down").good()
        assert '"voltage_l1_n":230.1' in here.hw("stage", "try", "device").good().out


@pytest.mark.slow
def test_mqtt_topics_get_a_stage_for_each_kind_of_message(here: Site, tmp_path: Path) -> None:
    with mosquitto(tmp_path) as hub:
        assert "--wait 60" in here.hw("init", "--from", hub.url, "--wait", "0.1").err
        for topic, payload in {
            "tele/attic/SENSOR": b'{"Time":"2026-01-01T10:00:00","AM2301":{"Temperature":21.5}}',
            "tele/cellar/SENSOR": b'{"Time":"2026-01-01T10:00:00","AM2301":{"Temperature":9}}',
            "tele/attic/LWT": b"Online",
            "meter ${env:HOME}?/power": b"1200",
            "camera": b"\xff\xd8\0",
        }.items():
            hub.publish(topic, [payload], retain=True)
        done = here.hw("init", "--from", hub.url.replace("//", "//reader:s3%2Fcret@"), "--wait", "2", "--json").good()
        assert readings(done.json) == {
            ("tele/attic/SENSOR", "temperature"): 21.5,
            ("tele/cellar/SENSOR", "temperature"): 9,
            ("meter ${env:HOME}?/power", "value"): 1200,
            ("tele/attic/LWT", "value_text"): "Online",
        }
        assert "'camera'" in done.err and "sent less often" in done.err
        assert not any("cret@" in text for text in (done.out, done.err, (here.folder / "platform.yaml").read_text()))
        assert (here.home / "secrets/device-password").read_text() == "s3/cret"
        tried = here.hw("stage", "try", "power", "-n", "1", "--json").good().json["records"]
        assert [(item["key"], item["value"]) for item in tried] == [("meter ${env:HOME}?/power", {"value": 1200})]


@pytest.mark.slow
def test_opcua_variables_are_listed_with_their_units_up_to_the_limit(here: Site) -> None:
    port = free_port()
    with opcua_server(port) as server:
        tank = server.nodes.objects.add_object(2, "Tank 1")
        level = add_variable(tank, 'ns=2;s="DB 1"."Level"', "2:Level", 1.5)
        unit = ua.Variant.from_python(ua.EUInformation(DisplayName=ua.LocalizedText("m³")))
        level.add_property_with_id(ua.NodeId(99, 2), ua.QualifiedName("EngineeringUnits"), unit)
        add_variable(tank, "ns=2;s=formula", '2:=HYPERLINK("x")\n${run}', "text")
        bulk = add_folder(tank, "ns=2;s=bulk", "2:Bulk")
        for number in range(510):
            add_variable(bulk, f"ns=2;i={1000 + number}", "2:Same", float(number))
        done = here.hw("init", "--from", f"opc.tcp://127.0.0.1:{port}", "--json").good()
    assert "only the nearest 500 variables" in done.err
    assert readings(done.json)["Tank_1.Level", "value"] == 1.5
    rows = list(csv.DictReader((here.folder / "device.csv").read_text("utf-8-sig").splitlines()))
    assert len({row["name"] for row in rows}) == len(rows) == 500
    assert rows[0] == {"name": "Tank_1.Level", "node": 'nsu=urn:example:plant;s="DB 1"."Level"', "unit": "m³"}
    assert "=" not in json.dumps([row["name"] for row in rows])
    panel = load(here.folder).spec.dashboards[0].panels[0]
    assert (panel.field, panel.key, panel.unit) == ("value", "Tank_1.Level", "m³")


@pytest.mark.slow
def test_two_siemens_controllers_are_charted_and_combined_only_while_both_are_fresh(here: Site) -> None:
    first, second = free_port(), free_port()
    (here.folder / "tags.csv").write_text("name,address,type\nflow,DB1.DBW0,INT\n")

    def newest_loss() -> str:
        return "".join(here.hw("topic", "tail", "losses", "--raw").out.splitlines()[-1:])

    with snap7_server(first, {1: b"\0\x1e"}):
        done = here.hw("init", "--from", f"s7://127.0.0.1:{first}?slot=1", "--tags", "tags.csv", "--json").good()
        assert readings(done.json) == {("device", "flow"): 30}
        loss = "flow - latest('outflow', 'flow', '10s')"
        stages = f"""
  outflow: {{from: "s7://127.0.0.1:{second}?slot=1", tags: csv:tags.csv, to: readings}}
  balance: {{from: readings, to: losses, late: 2s, sql: "select {loss} as loss from records where key = 'device'"}}
console:"""
        rule = f'alerts: {{rules: {{leak: {{topic: readings, key: device, late: 2s, when: "{loss} > 5"}}}}}}\n'
        file = here.folder / "platform.yaml"
        file.write_text(file.read_text().replace("\nconsole:", stages) + rule)
        with snap7_server(second, {1: b"\0\x14"}):
            here.hw("up", ".", "--wait").good()
            wait_for(lambda: newest_loss() == '{"loss":10}', "the difference")
            wait_for(lambda: "flow - outflow.flow is 10, above 5" in here.hw("alert", "ls").out, "the alarm")
        wait_for(lambda: newest_loss() == '{"loss":null}', "the outage")
