"""A device list on a platform: editing its file, missed input, the latest readings, and an app."""

import json
import tarfile
from typing import Any
from urllib.request import urlopen

import pytest

from headworks.home import Layout
from headworks.unit.calls import Endpoint, call_once
from support.cli import Site, site
from support.modbus_fleet import modbus_fleet
from support.ports import free_port
from support.waiting import wait_for
from support.workbooks import sheet_xml, workbook

STAGES = """
stages:
  meters:
    from: modbus://*/1?every=500ms&timeout=10s
    hosts: csv:meters.csv
    fields: {level: holding 0 uint16}
    units: {level: mm}
    to: readings
"""


def request(here: Site, path: str, method: str = "GET") -> bytes:
    return call_once(Endpoint(str(here.home / Layout.SYSTEM_SOCKET), ""), method, path)


def readings(here: Site) -> dict[str, Any]:
    devices = json.loads(request(here, "/v1/devices"))["devices"]
    return {
        item["key"]: {read["field"]: (read["value"], read["unit"]) for read in item["readings"]} for item in devices
    }


def sheet(ports: list[int]) -> str:
    return "Name;Host;Port;Hall\r\n" + "".join(f"m{n};127.0.0.1;{port};North\r\n" for n, port in enumerate(ports))


def test_a_list_is_polled_edited_and_monitored() -> None:
    with modbus_fleet(8) as fleet, site() as here:
        (here.folder / "meters.csv").write_text(sheet(fleet.ports))
        port = free_port()
        here.up(STAGES + f'  hook: {{from: "webhook:/in", listen: {{http: "tcp://127.0.0.1:{port}"}}, to: hooks}}\n')
        urlopen(f"http://127.0.0.1:{port}/in", b'{"door": true}').close()
        wait_for(lambda: len(readings(here)) == 9)
        assert readings(here)["m7"] == {"hall": ("North", ""), "level": (1007, "mm")}
        assert readings(here)[""] == {"door": (True, "")}
        assert '"hall":"North"' in here.hw("topic", "tail", "readings", "--raw").out
        (segment,) = here.home.rglob("readings-0/*.log")
        wait_for(lambda: b"\x1f\x8b\x08" in segment.read_bytes(), "a batch with gzip")

        (here.folder / "meters.csv").write_text(sheet(fleet.ports[:7]).replace("North", "South"))
        here.hw("apply").good()
        wait_for(lambda: readings(here)["m0"]["hall"] == ("South", ""))
        assert json.loads(request(here, "/v1/devices?key=m7", "DELETE"))["taken"] == 1
        assert "m7" not in readings(here)
        names = [value["name"] for value in here.hw("values", "ls", "--json").json["values"]]
        assert names == [f"m{n}.level" for n in range(7)]

        fleet.delays_s = dict.fromkeys(range(7), 1.2)
        wait_for(lambda: "meters has missed input (" in here.hw("status").good().out)
        wait_for(lambda: 'cause="skipped_polls"' in here.hw("metrics").out)


@pytest.mark.slow
def test_a_vendors_workbook_is_polled_and_backed_up() -> None:
    content = workbook(Map=sheet_xml("Register,Signal,Data type,Gain,Units\n400006,Tank level,U16,10,cm"))
    with modbus_fleet(1) as fleet, site() as here:
        (here.folder / "meters.csv").write_text(sheet(fleet.ports))
        (here.folder / "map.xlsx").write_bytes(content)
        here.up(STAGES + "    tags: xlsx:map.xlsx?map=gain:divisor\n")
        wait_for(lambda: readings(here)["m0"]["tank_level"] == (100.5, "cm"))
        here.hw("backup", str(here.folder / "backup.tar")).good()
        with tarfile.open(here.folder / "backup.tar") as archive:
            assert {"meters.csv", "map.xlsx"} <= {name.rpartition("/")[2] for name in archive.getnames()}


@pytest.mark.slow
def test_a_list_in_an_app_follows_deployments_and_rollbacks() -> None:
    with modbus_fleet(1) as fleet, site() as here:
        here.up()
        (app := here.folder / "plant").mkdir()
        (app / "app.yaml").write_text(f"version: 2\napp: plant\n{STAGES}".replace("csv", "xlsx"))
        for hall in ("North", "South"):
            cells = sheet(fleet.ports).replace("North", hall).replace(";", ",")
            (app / "meters.xlsx").write_bytes(workbook(Meters=sheet_xml(cells)))
            here.hw("deploy", str(app)).good()
            wait_for(lambda hall=hall: readings(here)["m0"]["hall"][0] == hall)
        here.hw("rollback", "plant").good()
        wait_for(lambda: readings(here)["m0"]["hall"][0] == "North")
        fleet.delays_s[0] = 6
        wait_for(lambda: "missed input" in here.hw("status").out)
        fleet.delays_s.clear()
        wait_for(lambda: here.hw("status", "--strict").code == 0)
