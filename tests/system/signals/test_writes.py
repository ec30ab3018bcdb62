"""Writes to a device through the command, the API and tasks, compared with the log of an independent server."""

import json
import time
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest

from headworks.client import Client
from headworks.errors import Denied, Refused
from headworks.home import Layout
from headworks.signals.write_access import LATE_S_MAX
from support.cli import Site, site
from support.console import call
from support.grants import add_key, call_as
from support.libmodbus_server import LibmodbusServer, libmodbus_server
from support.node_opcua import node_opcua
from support.opcua import NAMESPACE
from support.waiting import wait_for
from support.writes import SETPOINT, audited, stage_on, wait_until_writable

type Plant = tuple[Site, LibmodbusServer]
TASKS = """
tasks:
  setback:
    command: [hw, values, write, pasteur, setpoint, "72.5"]
    trigger: {every: 5s}
"""
REQUEST = {"device": "pasteur", "field": "setpoint"}


@pytest.fixture(scope="module")
def running() -> Iterator[Plant]:
    with libmodbus_server(holding={SETPOINT: 730}) as device, site() as here:
        here.up(stage_on(device.port))
        yield here, device


@pytest.fixture
def plant(running: Plant) -> Plant:
    here, device = running
    wait_until_writable(here)
    device.log.write_text("")
    return running


def written(device: LibmodbusServer) -> list[int]:
    return [write.values[0] for write in device.writes()]


def post(here: Site, body: str, key: str = "") -> tuple[int, dict]:
    status, response = Client(here.home, read_s=60).exchange(
        "POST", "/v1/writes", body.encode(), headers={"Idempotency-Key": key}
    )
    return status, json.loads(response)


def test_a_write_is_confirmed_audited_and_marked(plant: Plant) -> None:
    here, device = plant
    here.hw("values", "write", "pasteur", "setpoint", "73").good()
    done = here.hw("values", "write", "pasteur", "setpoint", "74.5", "--expect", "73", "--note", "cream").good()
    assert done.out == "confirmed: pasteur setpoint 73.0 → 74.5 °C\n"
    assert written(device) == [730, 745]
    (line,) = (line for line in here.hw("events", "--changes").out.splitlines() if "cream" in line)
    assert line.endswith("done  values write pasteur setpoint: 73.0 → 74.5 °C, confirmed (cream)")
    query = "select key, field, value_before, value, outcome from platform.writes where note = 'cream'"
    (row,) = here.hw("query", query, "--json").good().json["rows"]
    assert list(row.values()) == ["pasteur", "setpoint", 73.0, 74.5, "confirmed"]

    def marks(key: str) -> list[dict]:
        devices = json.dumps([{"topic": "readings", "key": key}])
        return Client(here.home).call("GET", "/v1/annotations", devices=devices)["writes"]

    assert marks("pasteur")[0]["note"] == "cream" and not marks("other")
    assert "refused" not in {mark["outcome"] for mark in marks("pasteur")}


@pytest.mark.parametrize(
    ("words", "status", "text", "values"),
    [
        ("pasteur setpoint 78.1", 2, "permits only 72 to 78", []),
        ("pasteur setpoint 74.55", 2, "refused: ", []),
        ("pasteur setpoint 74.500000000000000001", 2, "would be rounded", []),
        ("pasteur setpoint 74,5", 2, "decimal point", []),
        ("pasteur setpoint 74 --expect 1", 2, "instead of 1", []),
        ("pasteur flow 1", 2, "`writable`, only clamped", []),
        ("oven setpoint 74", 2, "no such device", []),
        ("pasteur@edge setpoint 74", 2, "node named edge", []),
        ("pasteur freezer -18.5", 0, "confirmed: ", [65536 - 185]),
        ("pasteur clamped 150", 3, "accepted: ", [150]),
        ("pasteur silent 7", 124, "unknown: ", [7]),
    ],
)
def test_each_outcome_has_its_exit_status(plant: Plant, words: str, status: int, text: str, values: list[int]) -> None:
    here, device = plant
    done = here.hw("values", "write", *words.split())
    assert (done.code, written(device)) == (status, values)
    assert text in done.out + done.err


def test_a_refused_flag_is_not_listed_as_a_number(plant: Plant) -> None:
    here, _ = plant
    assert here.hw("values", "write", "pasteur", "setpoint", "true", "--note", "flag").code == 2
    query = "select value, text, outcome from platform.writes where note = 'flag'"
    assert here.hw("query", query, "--json").good().json["rows"] == [
        {"value": None, "text": "true", "outcome": "refused"}
    ]


def test_a_deadline_in_milliseconds_is_refused(plant: Plant) -> None:
    here, device = plant
    status, _ = post(here, json.dumps({**REQUEST, "value": 75, "not_after": time.time() * 1000}))
    assert (status, written(device)) == (400, [])


def test_only_controllers_and_administrators_may_write(plant: Plant) -> None:
    here, device = plant
    with pytest.raises(Denied):
        call_as(here, add_key(here, "olga", "operator"), "POST", "/v1/writes", {**REQUEST, "value": 75})
    assert "olga  REFUSED  values write" in here.hw("events", "--changes").out
    client = Client(here.home, read_s=60)
    token = client.call("POST", "/v1/access", {"name": "mes", "role": "controller", "token": True})["token"]
    host = urlsplit(client.call("POST", "/v1/console")["url"]).netloc
    response = call(host, "POST", "/api/v1/writes", {**REQUEST, "value": 76}, authorization=f"Bearer {token}").json
    assert (response["outcome"], response["by"], written(device)) == ("confirmed", "mes (console)", [760])


def test_rounded_and_expired_requests_are_not_sent(plant: Plant) -> None:
    here, device = plant
    status, error = post(here, '{"device": "pasteur", "field": "setpoint", "value": 74.000000000000000001}')
    assert status == 400 and "would be rounded" in error["message"]
    _, response = post(here, json.dumps({**REQUEST, "value": 74, "not_after": time.time() - 1}))
    assert response["outcome"] == "refused" and "deadline" in response["reason"]
    with pytest.raises(Refused):
        Client(here.home).write("pasteur", "setpoint", float("nan"))
    assert not written(device)


def test_the_first_outcome_and_the_daily_limit_survive_a_restart(plant: Plant) -> None:
    here, device = plant
    body = json.dumps({"device": "pasteur", "field": "speed", "value": 1})
    first = post(here, body, "order-1")
    assert first[1]["outcome"] == "confirmed" and post(here, body, "order-1") == first
    here.hw("values", "write", "pasteur", "speed", "2").good()
    here.hw("down").good()
    assert Client(here.home).write("pasteur", "speed", 1)["outcome"] == "refused"
    here.hw("up", "--wait").good()
    wait_until_writable(here)
    assert post(here, body, "order-1") == first
    assert post(here, body.replace("1}", "2}"), "order-1")[1]["code"] == "key_reused"
    assert "`per_day` limit of 2" in here.hw("values", "write", "pasteur", "speed", "1").out
    assert written(device) == [1, 2]


@pytest.mark.slow
def test_a_scheduled_task_writes_unless_its_run_is_late(plant: Plant) -> None:
    here, device = plant
    here.write(stage_on(device.port) + TASKS)
    here.hw("apply").good()
    first = wait_for(lambda: next(write for write in audited(here) if write["by"] == "unit main/setback"))
    here.hw("pause", "setback").good()
    wait_for(lambda: time.time() > first["at"] + LATE_S_MAX + 1, timeout_s=2 * LATE_S_MAX)
    assert set(on_time := written(device)) == {725}
    late = here.hw("run", "setback", "--again", "main/setback#1")
    assert late.code == 1 and "after its scheduled time" in late.out and written(device) == on_time
    here.write(stage_on(device.port))
    here.hw("apply").good()


def test_nothing_is_sent_without_an_audit_entry(plant: Plant) -> None:
    here, device = plant
    directory = here.home / Layout.PENDING_CHANGES
    directory.rmdir()
    directory.touch()
    try:
        response = Client(here.home).write("pasteur", "setpoint", 77)
    finally:
        directory.unlink()
    assert response["outcome"] == "refused" and "audit entry cannot be stored" in response["reason"]
    assert not written(device)


def test_new_limits_apply_without_a_restart(plant: Plant) -> None:
    here, device = plant
    run = here.units()["pasteur"]["run"]
    here.write(stage_on(device.port).replace("max: 78", "max: 80"))
    assert "widens what can be written" in here.hw("plan").out
    here.hw("apply").good()
    here.hw("values", "write", "pasteur", "setpoint", "80").good()
    here.write(stage_on(device.port))
    here.hw("apply").good()
    assert here.hw("values", "write", "pasteur", "setpoint", "79").code == 2
    assert (here.units()["pasteur"]["run"], written(device)) == (run, [800])


def test_the_live_value_of_a_stage_cannot_be_set(plant: Plant) -> None:
    here, _ = plant
    wait_for(lambda: here.hw("values", "get", "pasteur.flow").out == "0\n", "the live value")
    done = here.hw("values", "set", "pasteur.flow", "75")
    assert done.code == 2 and "hw values write" in done.err
    assert here.hw("values", "get", "pasteur.flow").out == "0\n"
    for value in ("1", "2"):
        here.hw("values", "set", "lab.fat", value).good()


@pytest.mark.slow
def test_opc_ua_variables_are_addressed_as_their_readings(tmp_path) -> None:
    with node_opcua(tmp_path, writable=True) as port, site() as here:
        source = f"opc.tcp://127.0.0.1:{port}?namespace={NAMESPACE}"
        settings = "fields: {speed: s=Int16, run: s=Boolean}, writable: {speed: {min: 0, max: 9}}, to: readings"
        stages = {"changes": source, "rows": f"{source}&sample=1s"}
        here.up("stages:\n" + "".join(f'  {name}: {{from: "{url}", {settings}}}\n' for name, url in stages.items()))
        client = Client(here.home)
        wait_for(lambda: client.write("speed", "value", 5)["outcome"] == "confirmed")
        wait_for(lambda: client.write("rows", "speed", 6, expect=5)["outcome"] == "confirmed")
        assert client.write("run", "value", 1)["outcome"] == client.write("run", "speed", 1)["outcome"] == "refused"
        assert [json.loads(line)[2] for line in (tmp_path / "writes.log").read_text().splitlines()] == [5, 6]


@pytest.mark.slow
def test_a_slowly_polled_reading_follows_a_write() -> None:
    with libmodbus_server(holding={SETPOINT: 730}) as device, site() as here:
        here.up(stage_on(device.port).replace("/1\n", "/1?every=1h\n"))
        wait_until_writable(here)
        for value in ("74.5", "75.5"):
            here.hw("values", "write", "pasteur", "setpoint", value).good()
            wait_for(lambda value=value: f"setpoint {value}" in here.hw("values", "devices").out, "the reading")
