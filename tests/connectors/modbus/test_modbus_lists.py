"""One Modbus stage with many hosts, some of them dead, slow or broken."""

import json
import random
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any

import pytest

from headworks.connector_api.lists.device_lists import Row, pack
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from support.modbus import modbus_server
from support.modbus_fleet import modbus_fleet
from support.ports import free_port
from support.routes import source_at
from support.waiting import wait_for


class Poller:
    def __init__(self, rows: Sequence[Row], options: str, **fields: str) -> None:
        address, fields = f"modbus://*/1?{options}", fields or {"level": "holding 0 uint16"}
        devices = pack([{"name": f"d{n}", "host": "127.0.0.1", **row} for n, row in enumerate(rows)])
        self.source = source_at(address, spec=StageSpec(address, ("out",), fields=(*fields.items(),), devices=devices))
        self.rows = defaultdict[str, list[Any]](list)
        self.close = self.source.close

    def until(self, condition: Callable[[], object]) -> None:
        def is_met() -> object:
            for record in self.source.receive(0.05):
                self.rows[record.key.decode()].append(json.loads(record.value))
            return condition()

        wait_for(is_met)


def at_ports(ports: Sequence[int]) -> list[Row]:
    return [{"port": str(port)} for port in ports]


def test_a_hundred_silent_devices_delay_none_of_the_others() -> None:
    with modbus_fleet(300) as fleet, closing(Poller(at_ports(fleet.ports), "every=200ms&timeout=10s")) as poller:
        fleet.silent = {(device, 1) for device in range(100)}
        poller.until(lambda: all(len(poller.rows[f"d{device}"]) >= 3 for device in range(100, 300)))
        assert not poller.rows["d0"], "the others did not wait for the first timeout"
        assert all(poller.rows[f"d{n}"][-1] == {"level": 1000 + n, "quality": "good"} for n in range(100, 300))
        assert set(fleet.connections.values()) == {1}


def test_dead_devices_are_reported_until_they_recover() -> None:
    with modbus_fleet(2) as fleet:
        fleet.silent = {(1, 1)}
        with closing(Poller(at_ports([*fleet.ports, free_port()]), "every=50ms&timeout=500ms")) as poller:
            expected = (
                "cannot poll 2 of 3 devices: d1 (no valid response from unit 1 within 0.5s), d2 (Connection refused)"
            )
            poller.until(lambda: poller.source.warning == expected and poller.rows["d1"])
            assert poller.rows["d1"][0] == poller.rows["d2"][0] == {"level": None, "quality": "bad"}
            fleet.silent.clear()
            poller.until(lambda: poller.rows["d1"][-1]["level"] == 1001 and "1 of 3" in poller.source.warning)


def test_a_dead_gateway_is_never_blamed_on_its_devices() -> None:
    with modbus_fleet(1) as fleet:
        rows = [{"port": str(fleet.ports[0]), "unit_id": str(unit)} for unit in (1, 2, 3)]
        blamed = set[str]()

        def causes() -> set[str]:
            faults = poller.source.status().faults
            current = {fault.gateway or key for key, fault in faults.items() if fault.is_confirmed}
            blamed.update(current)
            return current

        with closing(Poller(rows, "every=50ms&timeout=1s")) as poller:
            gateway = f"127.0.0.1:{fleet.ports[0]}"
            fleet.garbage[0] = bytes(10_000)
            poller.until(lambda: causes() == {gateway})
            fleet.garbage.clear()
            poller.until(lambda: not causes() and not poller.source.status().faults)
            assert blamed == {gateway}
            fleet.silent = {(0, 2)}
            poller.until(lambda: causes() == {"d1"})


def test_a_slow_device_is_listed_in_the_missed_input_report(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.stage.missed_input.SKIPPED_S_MIN", 0.3)
    monkeypatch.setattr("headworks.stage.missed_input.CLEAR_S", 1.0)
    with modbus_fleet(2) as fleet, closing(Poller(at_ports(fleet.ports), "every=100ms")) as poller:
        fleet.delays_s[1] = 0.35
        poller.until(lambda: "most recently for d1" in poller.source.missed.warning)
        fleet.delays_s.clear()
        poller.until(lambda: not poller.source.missed.warning)
        assert poller.source.missed.totals["skipped_polls"] >= 3


def test_the_timeouts_of_a_dead_unit_raise_no_warning_of_missed_input(monkeypatch: pytest.MonkeyPatch) -> None:
    with modbus_fleet(1) as fleet:
        fleet.silent = {(0, 1)}
        rows = [{"port": str(fleet.ports[0]), "unit_id": unit} for unit in "12"]
        monkeypatch.setattr("headworks.stage.missed_input.SKIPPED_S_MIN", 1.5)
        with closing(Poller(rows, "every=200ms&timeout=1s")) as poller:
            poller.until(lambda: poller.source.missed.totals.get("skipped_polls", 0) >= 10)
            assert not poller.source.missed.warning
            assert "d0" in poller.source.status().faults


def test_a_dead_unit_behind_a_gateway_is_retried_less_often() -> None:
    with modbus_fleet(1) as fleet:
        fleet.silent = {(0, 1)}
        rows = [{"port": str(fleet.ports[0]), "unit_id": unit} for unit in "12"]
        with closing(Poller(rows, "every=20ms&timeout=300ms")) as poller:
            poller.until(lambda: len(poller.rows["d0"]) >= 20 and poller.rows["d1"][-1]["level"] == 2000)
            assert fleet.requests[0, 1] < fleet.requests[0, 2] / 2
            fleet.silent.clear()
            poller.until(lambda: poller.rows["d0"][-1]["level"] == 1000)


def test_a_poll_that_is_lost_to_dying_neighbours_is_counted_without_a_second_alert(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("headworks.stage.missed_input.SKIPPED_S_MIN", 1.0)
    with modbus_fleet(1) as fleet:
        rows = [{"port": str(fleet.ports[0]), "unit_id": unit} for unit in "123"]
        with closing(Poller(rows, "every=5s")) as poller:
            poller.until(lambda: poller.rows["d2"])
            fleet.silent = {(0, 1), (0, 2)}
            poller.until(lambda: poller.source.missed.totals.get("skipped_polls"))
            assert not poller.source.missed.warning


def test_malformed_responses_fail_only_their_devices() -> None:
    rng = random.Random(0)
    with modbus_fleet(130) as fleet:
        for device in range(1, 129):  # each function code, with a body that is never one register
            body = bytes([1, device]) + rng.randbytes(rng.choice([0, 1, 9]))
            fleet.garbage[device] = len(body).to_bytes(4) + body
        fleet.garbage[129] = rng.randbytes(5000)
        with closing(Poller(at_ports(fleet.ports), "every=200ms&timeout=1s")) as poller:
            poller.until(lambda: len(poller.rows) == 130 and poller.rows["d0"][-1]["level"] == 1000)
            assert {poller.rows[f"d{device}"][0]["quality"] for device in fleet.garbage} == {"bad"}


@pytest.mark.parametrize("framing", ["socket", "rtu", "ascii"])
def test_all_modbus_tables_are_read_from_a_real_server(framing: str) -> None:
    fields = {"volts": "holding 0 float32 CDAB", "id": "input 10 uint16", "pump": "coil 3", "door": "discrete 3"}
    with modbus_server(port := free_port(), framing):
        row = {"host": f"localhost:{port}", "unit_id": "2", "hall": 7}
        poller = Poller([row], "" if framing == "socket" else f"framing={framing}", **fields, none="holding 99 int16")
        (record,), table, _ = poller.source.sample()
    expected = {"hall": 7, "volts": 230.1, "id": 2, "pump": True, "door": False, "none": None, "quality": "bad"}
    assert json.loads(record.value) == expected
    assert table[1] == ["d0", f"localhost:{port} unit_id=2", "volts", "holding 0 float32 CDAB", "230.1", ""]
    assert table[-1] == ["", "", "none", "holding 99 int16", "null", "illegal address (exception 2)"]


def test_the_polls_between_two_runs_are_counted() -> None:
    with modbus_fleet(2) as fleet, closing(Poller(at_ports(fleet.ports), "every=1h")) as poller:
        source, stopped_at = poller.source, time.time() - 4.5 * 3600
        positions = source.resume({0: Position(7, f"at={stopped_at * 1000:.0f}")})
        (batch,) = wait_for(lambda: source.read(positions, 0.1))
        assert source.missed.warning == "readings missed while the stage was not running, at least: 6"
        assert int(batch.following.note.removeprefix("at=")) / 1000 > stopped_at + 4 * 3600
