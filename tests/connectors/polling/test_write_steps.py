"""The steps that all drivers share, with devices in memory that misbehave at each of them."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from headworks.connector_api.polling.devices import PolledDevice
from headworks.connector_api.polling.fields import PolledField, split_definition
from headworks.drivers import Bad, Device, Driver, Point
from headworks.model.signals.writes import WriteResult
from headworks.stage.polling.source import PolledSource
from headworks.stage.signals import write_attempt
from headworks.stage.signals.background_source import BackgroundSource
from support.polling import DEVICE, RunningSource
from support.routes import route
from support.waiting import wait_for

ADDRESS = "modbus://127.0.0.1/1?every=1h"  # only for the options


class MemoryDriver(Driver):
    """Each read takes the next of `results`, and the last one remains."""

    can_write = True

    def __init__(self, *results):
        self.results = list(results)
        self.calls = []

    def point(self, address, options):
        return Point(address, int, magnitude=1 << 63)

    async def connect(self, device):
        return self

    async def read(self, device, points):
        self.calls.append(f"read {device.name}")
        result = self.results.pop(0) if len(self.results) > 1 else self.results[0]
        if isinstance(result, Exception):
            raise result
        return dict.fromkeys(points, result)

    async def write(self, device, point, value, deadline):
        self.calls.append(f"write {value}")
        return await self.respond()

    async def respond(self):
        pass

    async def close(self):
        pass


@contextmanager
def running(driver, names=(DEVICE,)):
    _, *scaling = split_definition("level * 0.1")
    fields = {"level": PolledField(driver.point("level", {}), *scaling)}
    devices = [PolledDevice(Device(name, "gateway", 1, "", {}, 60), fields, {}) for name in names]
    with closing(PolledSource(route(source=ADDRESS), driver, devices)) as source:
        source.receive(0)
        wait_for(lambda: driver.calls)
        yield RunningSource(source)


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ([10, 10, 10, 20], WriteResult("confirmed", "", 1, 2)),
        ([10, None], WriteResult("accepted", "the device has no value after the write", 1)),
        (
            [10, Bad("a\nfault")],
            WriteResult("accepted", "the field cannot be read (a\\nfault), so the value was not read back", 1),
        ),
        ([10, EOFError()], WriteResult("accepted", "the connection was closed, so the value was not read back", 1)),
        ([None], WriteResult("refused", "the device has no value instead of 1")),
        ([Bad("a fault")], WriteResult("refused", "the field cannot be read (a fault)")),
        ([EOFError()], WriteResult("refused", "the connection was closed, so nothing was sent")),
    ],
)
def test_the_reads_decide_the_outcome(results, expected):
    with running(driver := MemoryDriver(0, *results)) as plc:
        assert plc.write("level", 2, expect=1) == expected
    assert driver.calls.count("write 20") == (expected.outcome != "refused")


def test_a_neighbouring_integer_with_the_same_reading_is_not_confirmed():
    with running(MemoryDriver(10**18 + 1)) as plc:
        assert plc.write("level", 1e17).outcome == "accepted"


@pytest.mark.parametrize("error", [KeyError("bug"), SystemExit(), asyncio.CancelledError(), ConnectionResetError()])
def test_an_exception_of_the_driver_is_unknown_and_leaves_the_source_running(error):
    async def fail():
        raise error

    with running(driver := MemoryDriver(10)) as plc:
        driver.respond = fail
        assert plc.write("level", 2).outcome == "unknown"
        del driver.respond
        assert plc.write("level", 1).outcome == "confirmed"
    assert driver.calls.count("write 20") == 1


def test_a_stage_that_stops_during_a_write_reports_it_as_unknown():
    with running(driver := MemoryDriver(10)) as plc, ThreadPoolExecutor() as threads:
        driver.respond = asyncio.Event().wait
        result = threads.submit(plc.write, "level", 2, within_s=600)
        wait_for(lambda: "write 20" in driver.calls)
        plc.source.close()
        assert result.result() == WriteResult("unknown", "the stage has stopped, so the value may have been written", 1)


def test_the_requester_does_not_wait_for_a_driver_that_blocks_the_loop(monkeypatch):
    monkeypatch.setattr(write_attempt, "FINISH_S", 0.1)
    thaw = threading.Event()

    async def block():
        thaw.wait()

    with running(driver := MemoryDriver(10)) as plc:
        driver.respond = block
        result = plc.write("level", 2, within_s=1)
        thaw.set()
    assert result.outcome == "unknown"


def test_a_write_takes_its_turn_after_the_current_device_and_not_after_the_round():
    class SlowDriver(MemoryDriver):
        async def read(self, device, points):
            results = await super().read(device, points)
            while len(self.calls) == 1 and not line_has_waiters():
                await asyncio.sleep(0.01)
            return results

    def line_has_waiters():
        return sources and sources[0]._lines[0]._turn._waiters

    sources = []
    with running(driver := SlowDriver(10), ["a", "b", "c"]) as plc:
        sources.append(plc.source)
        assert plc.write("level", 1, device="c").outcome == "confirmed"
        wait_for(lambda: len(driver.calls) >= 6)  # an extra round follows
    assert driver.calls[:6] == ["read a", "read c", "write 10", "read c", "read b", "read c"]


def test_sources_and_drivers_refuse_by_default():
    class ReadingDriver(MemoryDriver):
        can_write = Driver.can_write

    class IdleSource(BackgroundSource):
        async def collect(self):
            await asyncio.Event().wait()

        def current_warning(self):
            return ""

    with running(ReadingDriver(10)) as plc:
        assert plc.write("level", 1) == WriteResult("refused", "this driver cannot write")
    with closing(IdleSource(route(source=ADDRESS))) as source:
        source.receive(0)
        result = RunningSource(source).write("level", 1)
    assert result.outcome == "refused" and "cannot write" in result.reason
