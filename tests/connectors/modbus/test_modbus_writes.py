"""Writes through a running source, compared with the log of a libmodbus server."""

import os
import select
import threading
import tty
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psutil
import pytest

from headworks.model.signals.writes import WriteResult
from support.libmodbus_server import CLAMPS, DISCONNECTS, FAILS, LOSES_RESPONSE, libmodbus_server
from support.polling import running_source
from support.waiting import wait_for

FIELDS = {
    "setpoint": "holding 10 int16 * 0.1 null=0x8000",
    "multiple": "holding 11 uint16 function=16",
    "flow": "holding 12 float32 CDAB",
    "recipe": "holding 20 string3",
    "pump": "coil 3",
    "bit": "holding 10 bit1",
    "absent": "holding 500 uint16",
    "lost": f"holding {LOSES_RESPONSE} uint16",
    "cut": f"holding {DISCONNECTS} uint16",
    "clamped": f"holding {CLAMPS} uint16",
    "failing": f"holding {FAILS} uint16",
}


@pytest.fixture
def server():
    with libmodbus_server(holding={10: 730}) as server:
        yield server


@pytest.fixture
def plc(server):
    with running_source(f"modbus://127.0.0.1:{server.port}/1?every=50ms&timeout=1s", **FIELDS) as source:
        yield source


def test_each_kind_of_field_is_written_once_on_the_stages_connection(server, plc):
    connections = psutil.Process(server.process.pid).net_connections()
    assert plc.write("setpoint", 74.5, expect=73) == WriteResult("confirmed", "", 73.0, 74.5)
    for field, value in {"multiple": 7, "flow": 230.1, "recipe": "cream", "pump": True}.items():
        result = plc.write(field, value)
        assert (result.outcome, result.after) == ("confirmed", value)
    assert plc.write("pump", False, expect=True, confirm=False) == WriteResult(
        "accepted", "the value was not read back", True
    )
    assert server.writes() == [
        (6, 10, [745]),
        (16, 11, [7]),
        (16, 12, [0x199A, 0x4366]),
        (16, 20, [0x6372, 0x6561, 0x6D00]),
        (5, 3, [1]),
        (5, 3, [0]),
    ]
    assert psutil.Process(server.process.pid).net_connections() == connections
    assert plc.next_values().items() >= {"setpoint": 74.5, "multiple": 7, "recipe": "cream"}.items()


def test_a_refused_write_sends_nothing(server, plc):
    refusals = {
        "the device has 73.0 instead of 72": plc.write("setpoint", 74, expect=72),
        "cannot hold 74.55 exactly": plc.write("setpoint", 74.55),
        "does not fit": plc.write("setpoint", 3276.8),
        "`null` code": plc.write("setpoint", -3276.8),
        "other bits": plc.write("bit", True),
        "illegal address": plc.write("absent", 1),
        "in time": plc.write("setpoint", 74, within_s=0),
        "no field `other`": plc.write("other", 1),
        "a device `other`": plc.write("setpoint", 74, device="other"),
    }
    plc.source.close()
    refusals["not running"] = plc.write("setpoint", 74)
    for reason, result in refusals.items():
        assert result.outcome == "refused" and reason in result.reason
    assert not server.writes()


@pytest.mark.parametrize("field", ["lost", "cut", "failing"])
def test_a_write_without_an_acknowledgement_is_unknown_and_never_repeated(server, plc, field):
    result = plc.write(field, 5)
    assert result.outcome == "unknown" and result.reason.endswith("so the value may have been written")
    assert plc.write("setpoint", 75).outcome == "confirmed"
    assert [write.address for write in server.writes()] == [int(FIELDS[field].split()[1]), 10]


def test_a_value_that_the_device_changes_is_only_accepted(server, plc):
    assert plc.write("clamped", 150) == WriteResult("accepted", "the device has 100 after the write", 0, 100)
    assert server.writes() == [(6, CLAMPS, [150])]


def test_of_concurrent_writers_that_expect_the_same_value_one_succeeds(server, plc):
    with ThreadPoolExecutor(8) as threads:
        results = list(threads.map(lambda value: plc.write("setpoint", value, expect=73), range(8)))
    (winner,) = [result for result in results if result.outcome != "refused"]
    assert server.writes() == [(6, 10, [10 * winner.after])]


def test_a_write_that_waits_for_a_frozen_device_is_never_sent(server, plc):
    process = psutil.Process(server.process.pid)
    process.suspend()
    assert plc.write("setpoint", 74, within_s=0.3).outcome == "refused"
    process.resume()
    assert plc.write("setpoint", 75).outcome == "confirmed"
    assert server.writes() == [(6, 10, [750])]


def test_a_write_that_a_frozen_stage_picks_up_late_is_never_sent(server, plc):
    thaw = threading.Event()
    plc.source._thread._loop.call_soon_threadsafe(thaw.wait)
    assert plc.write("setpoint", 74, within_s=0.2).outcome == "refused"
    thaw.set()
    assert plc.write("setpoint", 75).outcome == "confirmed"
    assert server.writes() == [(6, 10, [750])]


def test_a_pause_between_requests_cannot_carry_a_write_past_its_deadline(server):
    address = f"modbus://127.0.0.1:{server.port}/1?every=1h&delay=1s"
    with running_source(address, setpoint=FIELDS["setpoint"]) as plc:
        assert plc.write("setpoint", 74, within_s=1.5).outcome == "refused"
    assert not server.writes()


def test_a_disconnected_device_refuses_and_gets_nothing_when_it_returns(server, plc):
    server.process.kill()
    server.process.wait()
    result = plc.write("setpoint", 74)
    assert result.outcome == "refused" and result.reason.endswith("so nothing was sent")
    with libmodbus_server(server.port) as restarted:
        wait_for(lambda: plc.next_values()["setpoint"] == 0)
        assert not restarted.writes()


@contextmanager
def serial_cable():
    """Yields the paths of its two ends."""
    (left, first_end), (right, second_end) = os.openpty(), os.openpty()
    tty.setraw(first_end)
    tty.setraw(second_end)
    is_unplugged = threading.Event()

    def carry():
        while not is_unplugged.is_set():
            for side in select.select([left, right], [], [], 0.05)[0]:
                os.write(right if side == left else left, os.read(side, 4096))

    thread = threading.Thread(target=carry)
    thread.start()
    try:
        yield os.ttyname(first_end), os.ttyname(second_end)
    finally:
        is_unplugged.set()
        thread.join()
        for descriptor in (left, right, first_end, second_end):
            os.close(descriptor)


def test_writes_on_a_serial_line():
    with serial_cable() as (port, other_end), libmodbus_server(serial=other_end) as server:
        fields = {name: FIELDS[name] for name in ("setpoint", "flow", "pump", "lost")}
        with running_source(f"modbus:{port}?every=1h", **fields) as plc:
            results = [
                plc.write(*write) for write in (("setpoint", -1.5), ("flow", 230.1), ("lost", 5), ("pump", True))
            ]
        assert [result.outcome for result in results] == ["confirmed", "confirmed", "unknown", "confirmed"]
        assert server.writes() == [(6, 10, [0xFFF1]), (16, 12, [0x199A, 0x4366]), (6, LOSES_RESPONSE, [5]), (5, 3, [1])]
