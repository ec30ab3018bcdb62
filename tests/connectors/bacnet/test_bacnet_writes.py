"""Writes through a running source, compared with the log of devices that share no code with the driver."""

import asyncio
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from headworks.connectors.bacnet.runtime.link import Link
from headworks.connectors.bacnet.runtime.transport import calls, server
from headworks.model.signals.writes import WriteResult
from support.polling import running_source
from support.waiting import wait_for

NULL, UNSIGNED, SIGNED, REAL, DOUBLE, ENUMERATED = 0, 2, 3, 4, 5, 9
DAMPER = "AO:1 priority=10"


@pytest.fixture(autouse=True)
def _own_transport(monkeypatch):
    """Other tests on this machine must not take part in the elections."""
    monkeypatch.setattr(calls, "NAME", f"test-{uuid.uuid4()}")


def source(port, options="", **fields):
    return running_source(f"bacnet://127.0.0.1:{port}?every=1h&timeout=1s{options}", **(fields or {"damper": DAMPER}))


def test_each_object_gets_its_data_type_and_priority(devices):
    writes = [
        ("AO:1 priority=8 * 0.1", 4.25, ["1:1", REAL, 42.5, 8]),
        ("large-analog-value:1 priority=16", 0.1, ["46:1", DOUBLE, 0.1, 16]),
        ("BO:1 priority=9", False, ["4:1", ENUMERATED, 0, 9]),
        ("MSO:1 priority=9", 3, ["14:1", UNSIGNED, 3, 9]),
        *(("integer-value:1 priority=9", n, ["45:1", SIGNED, n, 9]) for n in (0, 127, 128, -128, -129, -(2**31))),
        *(("positive-integer-value:1 priority=9", n, ["48:1", UNSIGNED, n, 9]) for n in (0, 256, 2**32 - 1)),
    ]
    port = devices.start(station={"net": 5, "adr": [12]})
    with source(port, "&network=5&mac=12", **{f"f{n}": write[0] for n, write in enumerate(writes)}) as device:
        for number, (_, value, _) in enumerate(writes):
            result = device.write(f"f{number}", value)
            assert (result.outcome, result.after) == ("confirmed", value), result
    assert devices.writes(port) == [logged for _, _, logged in writes]


def test_a_release_returns_control_to_the_next_priority(devices):
    with source(port := devices.start(commands={12: 30})) as device:
        assert device.write("damper", 50, expect=30) == WriteResult("confirmed", "", 30, 50)
        assert device.write("damper", "release", expect=50) == WriteResult("confirmed", "", 50, 30)
    assert devices.writes(port) == [["1:1", REAL, 50, 10], ["1:1", NULL, None, 10]]


@pytest.mark.parametrize("value", [50, 100])
def test_an_overridden_value_is_only_accepted(devices, value):
    with source(devices.start(commands={8: 100})) as device:
        reason = "priority 8 overrides the value at priority 10"
        assert device.write("damper", value) == WriteResult("accepted", reason, 100, 100)
        assert device.write("damper", "release").outcome == "confirmed"


def test_the_release_of_an_object_without_priorities_is_only_accepted(devices):
    with source(devices.start(), mode="MSV:1 priority=16") as device:
        result = device.write("mode", "release")
    assert result.outcome == "accepted" and "no priorities" in result.reason


@pytest.mark.parametrize(("ending", "outcome"), [("deny", "refused"), ("abort", "unknown"), ("ignore", "unknown")])
def test_a_failed_write_is_not_repeated(devices, ending, outcome):
    with source(port := devices.start(write=ending)) as device:
        assert device.write("damper", 50).outcome == outcome
    assert len(devices.writes(port)) == 1


def test_a_refused_write_sends_nothing(devices):
    port = devices.start()
    with source(port, damper=DAMPER, plain="AO:1", air="AI:1 priority=8", count="piv:1 priority=8") as device:
        refusals = {
            "no priority": device.write("plain", 1),
            "only the present value": device.write("air", 1),
            "does not fit": device.write("count", -1),
            "32-bit float": device.write("damper", 0.123456789),
        }
    with source(port, "&device=7") as device:
        refusals["not device 7"] = device.write("damper", 1)
    for reason, result in refusals.items():
        assert result.outcome == "refused" and reason in result.reason
    assert not devices.writes(port)


def test_a_write_that_a_frozen_transport_picks_up_late_is_never_sent(devices, monkeypatch):
    write = Link.write

    async def freeze_and_write(link, request, station, timeout_s, deadline):
        (transport,) = server._transports.values()
        is_frozen = threading.Event()
        transport.loop.call_soon_threadsafe(lambda: (is_frozen.set(), time.sleep(max(0, deadline.remaining_s))))
        await asyncio.to_thread(is_frozen.wait)
        await write(link, request, station, timeout_s, deadline)

    monkeypatch.setattr(Link, "write", freeze_and_write)
    with source(port := devices.start()) as device:
        assert device.write("damper", 50, within_s=1).outcome == "refused"
    assert not devices.writes(port)


def test_a_write_is_not_repeated_when_its_transport_exits(devices):
    port = devices.start(write="ignore")
    with source(port, "&timeout=3s") as device, ThreadPoolExecutor() as threads:
        result = threads.submit(device.write, "damper", 50)
        wait_for(lambda: devices.writes(port))
        (transport,) = server._transports.values()
        transport.loop.call_soon_threadsafe(lambda: [client.cancel() for client in transport._clients])
        assert result.result().outcome == "unknown"
    assert len(devices.writes(port)) == 1
