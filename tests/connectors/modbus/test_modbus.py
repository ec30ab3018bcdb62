"""Modbus stages against a pymodbus server."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from support.cli import Site, site
from support.modbus import HOLDING, modbus_server
from support.polling import SteppedSource
from support.ports import free_port
from support.waiting import wait_for

FIELDS = (
    "{volts: holding 0 float32, level: holding 2 int16 * 0.01, id: input 10 uint16, pump: coil 3, door: discrete 3}"
)
VALUES = {"volts": 230.1, "level": -1.23, "id": 2, "pump": True, "door": False}
GOOD, BAD = {**VALUES, "quality": "good"}, {**dict.fromkeys(VALUES), "quality": "bad"}


def latest(here: Site, topic: str) -> Any:
    return json.loads(here.hw("topic", "tail", topic, "--raw", "-n", "1").out or "{}")


def await_reading(here: Site, expected: dict[str, Any]) -> None:
    def live_value() -> list[tuple[float | None, str]]:
        values = here.hw("values", "ls", "meter.volts", "--json").json["values"]
        return [(value["value"], value["quality"]) for value in values]

    wait_for(lambda: latest(here, "readings") == expected)
    wait_for(lambda: live_value() == [(expected["volts"], expected["quality"])])


def device(address: str, **fields: str) -> closing[SteppedSource]:
    return closing(SteppedSource(address, **fields))


@pytest.mark.parametrize("framing", ["socket", "rtu"])
def test_outages_yield_bad_readings_until_the_device_recovers(framing: str) -> None:
    with site() as here:
        port = free_port() if framing == "socket" else here.folder / "tty"
        address = f"modbus://127.0.0.1:{port}/2?" if framing == "socket" else f"modbus:{port}?unit=2&"
        here.up(f"""
stages:
  meter: {{from: "{address}order=CDAB&timeout=3s", fields: {FIELDS}, to: readings}}
  partial:
    from: "{address}timeout=3s"
    fields: {{id: input 10 uint16, nan: holding 3 float32 CDAB, unmapped: holding 99 int16}}
    to: partial
""")
        await_reading(here, BAD)
        wait_for(lambda: "cannot poll" in here.hw("status").out)
        assert "cannot poll" in here.hw("stage", "try", "meter").err
        with modbus_server(port, framing) as server:
            await_reading(here, GOOD)
            wait_for(lambda: latest(here, "partial") == {"id": 2, "nan": None, "unmapped": None, "quality": "bad"})
            assert "illegal address (exception 2) for unmapped" in here.hw("logs", "partial").out
            preview = here.hw("stage", "try", "meter", "--json").good()
            assert [(record["key"], record["value"]) for record in preview.json["records"]] == [("meter", GOOD)]
            assert "199A 4366" in preview.err and "[230.1]" in preview.err and "4366 FF85" in preview.err
            server.send_signal(signal.SIGSTOP)
            await_reading(here, BAD)
        with modbus_server(port, framing):
            await_reading(here, GOOD)
            wait_for(lambda: "cannot poll" not in str(here.hw("status", "--json").json["stage_warnings"]))
        assert "Traceback" not in here.hw("logs", "meter").out


def test_polls_continue_between_commits_and_a_stop_commits_them() -> None:
    with site() as here, modbus_server(port := free_port()):
        source = f"modbus://127.0.0.1:{port}/2?order=CDAB&every=50ms"
        here.up(f'commit_interval: 1h\nstages:\n  meter: {{from: "{source}", fields: {FIELDS}, to: readings}}\n')

        def stored() -> int:
            return len(here.hw("topic", "tail", "readings", "--raw", "-n", "10000").out.splitlines())

        await_reading(here, GOOD)
        polls = set[str]()
        wait_for(lambda: (polls.add(here.hw("values", "ls", "meter.volts", "--json").out), len(polls) > 3)[1])
        assert stored() == 1
        here.hw("stop", "meter").good()
        wait_for(lambda: stored() > 3)


@pytest.mark.parametrize("framing", ["ascii", "rtu"])
def test_devices_share_a_serial_line(tmp_path: Path, framing: str) -> None:
    def poll(unit: int) -> None:
        address = f"modbus:{tmp_path}/tty?timeout=10s&framing={framing}&unit={unit}"
        with device(address, id="input 10 uint16", raw="holding 2 uint16") as meter:
            for _ in range(20):
                assert meter.values() == [{"id": unit, "raw": HOLDING[2], "quality": "good"}]

    with modbus_server(tmp_path / "tty", framing), ThreadPoolExecutor() as pool:
        list(pool.map(poll, (1, 2, 1)))


def test_a_closed_idle_connection_costs_no_reading() -> None:
    port = free_port()
    with device(f"modbus://127.0.0.1:{port}?framing=rtu&timeout=10s", raw="holding 2 uint16") as meter:
        for _ in range(2):
            with modbus_server(port, "rtu"):
                assert meter.values() == [{"raw": HOLDING[2], "quality": "good"}]


def test_a_regular_file_is_not_written(tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text("data")
    with device(f"modbus:{file}", pump="coil 0") as meter, pytest.raises(Unavailable):
        meter.sample()
    assert file.read_text() == "data"
