"""A round of polls is one call of the driver, in which no device waits for another."""

import asyncio
from collections import Counter
from contextlib import closing

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.model.stage.specs import StageSpec
from headworks.stage.polling.lines import DeviceState
from support.modbus_fleet import modbus_fleet
from support.routes import source_at
from support.waiting import wait_for


def source_of(fleet):
    """Each device needs two requests."""
    rows = [{"name": f"d{number}", "host": f"127.0.0.1:{port}"} for number, port in enumerate(fleet.ports)]
    fields = (("near", "holding 0 int16"), ("far", "holding 500 int16"))
    spec = StageSpec("modbus://*?every=50ms&timeout=10s", ("out",), fields=fields, devices=pack(rows))
    return closing(source_at(spec.source, spec=spec))


def receive_rounds(source, key, count):
    """The number of records of each device, until one has so many."""
    keys = Counter()
    wait_for(lambda: keys.update(record.key for record in source.receive(0.1)) or keys[key] >= count)
    return keys


def test_connected_devices_need_no_tasks_and_do_not_wait_for_a_silent_one():
    tasks = []

    def create_task(loop, work, **options):
        tasks.append(work)
        return asyncio.Task(work, loop=loop, **options)

    with modbus_fleet(3) as fleet, source_of(fleet) as source:
        for key in (b"d0", b"d1", b"d2"):
            receive_rounds(source, key, 1)
        source._thread._loop.set_task_factory(create_task)
        fleet.silent.add((0, 1))
        receive_rounds(source, b"d1", 5)
        assert receive_rounds(source, b"d2", 5)[b"d0"] == 0
        assert not tasks and set(fleet.connections.values()) == {1}


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_a_bug_in_the_poller_ends_the_source_instead_of_its_line(monkeypatch):
    def has_crashed():
        try:
            source.receive(0.1)
        except RuntimeError as error:
            return "has crashed" in str(error)

    with modbus_fleet(1) as fleet, source_of(fleet) as source:
        receive_rounds(source, b"d0", 2)
        monkeypatch.setattr(DeviceState, "update", lambda *_: 1 / 0)
        wait_for(has_crashed)
