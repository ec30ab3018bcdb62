"""The named values of devices, from a source through its feed and its stream to the engine, in simulated time."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextvars import copy_context
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from headworks.foundation import files
from headworks.model.signals.device_readings import RECORD_BYTES_MAX, BatchedUpdate, SourceStatus, TopicMark
from headworks.model.signals.named_values import ValueNaming
from headworks.records.doubtful_readings import poll_headers
from headworks.signals import table
from headworks.signals.named_values import DeviceValues
from headworks.signals.search import DeviceFilter, select
from headworks.stage.run_context import RunContext, run_context
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.signals.named_values import LINGER_S, NamedValues
from headworks.streams.log.record_batch import Headers, Record
from headworks.unit.outbox import Outbox
from headworks.values import Reading, embedded

STAGE = "main/meters"


class Plant:
    """One polled stage and its system process."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now_s = 1000.0
        self.outbox = Outbox()
        self.feed = DeviceFeed("readings", "modbus", {}, lambda: self.now_s)
        self.feed.mark = TopicMark({0: 0}, 7)
        unit: Any = SimpleNamespace(talker=SimpleNamespace(put=lambda put: put(self.outbox)))
        context = copy_context()
        context.run(run_context.set, RunContext(unit))
        self.named = context.run(NamedValues, ValueNaming(frozenset({"line"})), lambda: self.now_s)
        self.is_late = False
        self.confirmed = 0
        self.wants_values = False

    async def start_system(self) -> None:
        self.engine = await embedded.open_values(self.directory)
        self.engine.is_stage = lambda writer: writer == STAGE
        self.table = table.DeviceTable(self.directory, lambda _: "", lambda: self.now_s)
        self.derived = DeviceValues(self.table, self.engine)
        await self.table.load()
        self.outbox.begin()

    async def poll(self, headers: Headers = (), **devices: dict[str, Any]) -> None:
        """One second with a round of polls, which the topic stores unless it `is_late`."""
        self.now_s += 1
        encoded = {key.encode(): msgspec.json.encode({"quality": "good"} | fields) for key, fields in devices.items()}
        headers = (("hw-types", b"{}"), *headers)
        records = [Record(key, value, headers, round(self.now_s * 1000)) for key, value in encoded.items()]
        self.named.add_polls(records, 1.0)
        if not self.is_late:
            self.feed.add(records)
        status = self.named.observe(SourceStatus(is_exhaustive=True), is_needed=self.wants_values or self.is_late)
        self.feed.observe(status)
        body = msgspec.msgpack.encode(self.feed.batched_after(self.confirmed))
        receipt = self.table.receipt(STAGE, *msgspec.msgpack.decode(body, type=BatchedUpdate))
        self.confirmed = receipt.number
        self.wants_values = receipt.wants_values
        while not self.outbox.is_empty:
            for message in map(json.loads, self.outbox.take()):
                await self.engine.set([Reading(*row) for row in message.get("values", ())], STAGE)

    async def values(self, *patterns: str) -> dict[str, Any]:
        return {value.name: value.value for value in await self.engine.list(patterns)}

    @property
    def streamed_count(self) -> int:
        return self.engine.statistics()["readings"]


def run(directory: Path, scenario: Callable[[Plant], Awaitable[None]]) -> None:
    async def body() -> None:
        plant = Plant(directory)
        await plant.start_system()
        await scenario(plant)
        await plant.engine.close()

    asyncio.run(body())


def test_values_are_derived_without_a_stream(tmp_path):
    async def scenario(plant):
        await plant.engine.set([Reading("b", 0), Reading("a.volts", "set before the stage existed")], "root")
        await plant.poll(a={"line": 2, "volts": 230.5, "on": True}, c={"volts": None, "quality": "bad"})
        assert [msgspec.structs.astuple(value)[:5] for value in await plant.engine.list(["a.*", "c.volts"])] == [
            ("a.on", True, 1001.0, "good", STAGE),
            ("a.volts", 230.5, 1001.0, "good", STAGE),
            ("c.volts", None, 1001.0, "bad", STAGE),
        ]
        assert [value.name for value in await plant.engine.list(after="a.on", limit=2)] == ["a.volts", "b"]
        assert "owns this value" in (await plant.engine.set([Reading("a.on", False)], "root")).refused["a.on"]
        await plant.poll(a={"line": 2, "amps": 3})
        plant.table.forget("c")
        assert await plant.values("*.on", "*.amps", "c.*") == {"a.amps": 3}
        assert plant.streamed_count == 2

    run(tmp_path, scenario)


def test_a_device_that_has_moved_has_the_values_of_its_new_stage(tmp_path):
    async def scenario(plant):
        await plant.poll(a={"volts": 1})
        plant.table.stages["main/former"] = plant.table.stages.pop(STAGE)
        plant.feed = DeviceFeed("readings", "modbus", {}, lambda: plant.now_s)
        plant.confirmed = 0
        await plant.poll(a={"volts": 2})
        assert [(value.value, value.by) for value in await plant.engine.list()] == [(2, STAGE)]

    run(tmp_path, scenario)


def test_a_list_of_devices_can_omit_their_further_readings(tmp_path):
    async def scenario(plant):
        await plant.poll(a={"x": 1, "y": 1, "z": 1}, b={"x": 1, "y": 1, "z": 1})
        await plant.poll(b={"u": 2, "v": 2, "x": 2})
        devices = select(plant.table, DeviceFilter(readings_max=2), slice(None)).devices
        listed = [{reading.field: reading.value for reading in device.readings} for device in devices]
        assert listed == [{"x": 1, "y": 1}, {"x": 2, "y": 1}]

    run(tmp_path, scenario)


def test_a_watcher_gets_each_reading_once_and_the_stream_ends_with_it(tmp_path):
    async def scenario(plant):
        await plant.poll(a={"volts": 0}, b={"volts": 0})
        unrelated = await plant.engine.watch(["mixer.*"])
        await plant.poll(a={"volts": 1})
        assert not plant.wants_values
        unrelated.close()
        watch = await plant.engine.watch(["*.volts"])
        await plant.poll(a={"volts": 2})
        await plant.poll()
        await plant.poll(a={"volts": 3})
        seen = [(value.name, value.value) for value in (await watch.next()).values]
        assert seen == [("a.volts", 1), ("b.volts", 0), ("a.volts", 2), ("a.volts", 3)]
        watch.close()
        for _ in range(round(LINGER_S) + 2):
            await plant.poll(a={"volts": 4})
        count = plant.streamed_count
        await plant.poll(a={"volts": 5})
        plant.outbox.begin()
        await plant.poll()
        assert (await plant.values("a.volts"), plant.streamed_count) == ({"a.volts": 5}, count)
        plant.derived.note_read(await plant.engine.get(["a.volts"]))
        await plant.poll()
        assert plant.wants_values

    run(tmp_path, scenario)


def test_values_stay_current_while_the_topic_is_unavailable(tmp_path):
    async def scenario(plant):
        await plant.poll(a={"volts": 1}, b={"volts": 1})
        plant.is_late = True
        await plant.poll(a={"volts": 2})
        assert await plant.values() == {"a.volts": 2, "b.volts": 1}
        plant.is_late = False
        for volts in range(3, 20):
            await plant.poll(a={"volts": volts})
            assert await plant.values() == {"a.volts": volts, "b.volts": 1}

    run(tmp_path, scenario)


def test_readings_that_the_table_cannot_represent_are_streamed(tmp_path):
    async def scenario(plant):
        await plant.poll(poll_headers("uncertain", [], ["amps"]), a={"amps": 1, "volts": 2, "quality": "uncertain"})
        assert [value.quality for value in await plant.engine.list()] == ["uncertain", "good"]
        plant.now_s += 2 * LINGER_S
        await plant.poll(b={"text": "x" * RECORD_BYTES_MAX, "volts": 3})
        assert await plant.values("b.volts") == {"b.volts": 3}

    run(tmp_path, scenario)


@pytest.mark.parametrize("are_in_records", [True, False])
def test_values_survive_a_restart(tmp_path, are_in_records):
    async def scenario(plant):
        plant.named.are_in_records = are_in_records
        await plant.poll(a={"volts": 1})
        await plant.engine.set([Reading("own", 2)], "root")
        await plant.table.save()
        await plant.engine.close()
        await plant.start_system()
        assert await plant.values() == {"a.volts": 1, "own": 2}

    run(tmp_path, scenario)


def test_a_read_after_a_crash_waits_for_the_stage_instead_of_returning_an_old_snapshot(tmp_path):
    async def scenario(plant):
        await plant.poll(a={"volts": 1})
        await plant.table.save()
        plant.now_s += 3600
        await plant.poll(a={"volts": 2})
        await plant.engine.close()
        await plant.start_system()
        assert await plant.values("other") == {}
        reading = asyncio.create_task(plant.values("a.volts"))
        for _ in range(2):  # the first update is rejected, because the snapshot lacks its predecessor
            await asyncio.sleep(0)
            await plant.poll()
        assert await reading == {"a.volts": 2}

    run(tmp_path, scenario)


def test_stored_values_of_an_earlier_version_count_until_the_stage_reports(tmp_path):
    stored = {"name": "a.volts", "value": 1, "at": 5.0, "quality": "good", "by": STAGE, "seq": 9}
    (tmp_path / embedded.COPY_NAME).write_text(json.dumps({"seq": 9, "values": [stored], "schema": "hw.values/1"}))

    async def scenario(plant):
        assert await plant.values() == {"a.volts": 1}
        await plant.poll(a={"volts": 2})
        assert await plant.values() == {"a.volts": 2}

    run(tmp_path, scenario)
    assert embedded.read(tmp_path / embedded.COPY_NAME).values == []


@pytest.mark.parametrize("is_streamed", [False, True])
def test_the_bytes_written_do_not_depend_on_the_number_of_signals(tmp_path, monkeypatch, is_streamed):
    """Every interval between snapshots passes after each round."""
    for name in ("SNAPSHOT_INTERVAL_S_MIN", "SNAPSHOT_INTERVAL_S_MAX", "URGENT_INTERVAL_S_MIN"):
        monkeypatch.setattr(table, name, 0.001)
    replace = files.replace
    written_bytes = dict[int, int]()

    def measured_replace(path, content, **options):
        written_bytes[signal_count] = written_bytes.get(signal_count, 0) + len(content)
        replace(path, content, **options)

    async def scenario(plant):
        plant.named.are_in_records = not is_streamed
        devices = {f"meter-{key}": {f"f{field}": 1.5 for field in range(10)} for key in range(signal_count // 10)}
        await plant.poll(**devices)
        await plant.table.save()
        written_bytes[signal_count] = 0
        saving = asyncio.create_task(plant.table.keep_saved())
        for _ in range(10):
            await plant.poll(**devices)
            await asyncio.to_thread(plant.engine._copies.flush)
            await asyncio.sleep(0.01)
        assert written_bytes[signal_count] == 0
        await plant.engine.set([Reading("own", 1, 1.0)], "root")
        await asyncio.to_thread(plant.engine._copies.flush)
        assert 0 < written_bytes[signal_count] < 200
        saving.cancel()

    monkeypatch.setattr(files, "replace", measured_replace)
    for signal_count in (10, 3000):
        run(tmp_path / str(signal_count), scenario)


def test_a_snapshot_bounds_the_records_that_a_restoration_reads(tmp_path, monkeypatch):
    monkeypatch.setattr(table, "UNSAVED_BYTES_MAX", 500)

    async def scenario(plant):
        await plant.poll(a={"text": "x" * 300})
        await plant.table.save()
        for is_due in (False, True):
            await plant.poll(a={"text": "y" * 300})
            assert plant.table.needs_snapshot.is_set() == is_due

    run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("key", "value", "text", "expected"),
    [
        ("run", 1, None, True),
        ("count", 1, None, 1),
        ("total", None, str(2**60 + 1), 2**60 + 1),
        ("lot", None, "7", "7"),
    ],
)
def test_a_change_keeps_its_type_and_its_arrival_time(key, value, text, expected):
    naming = ValueNaming(prefix="plc", booleans=frozenset({"run"}), integers=frozenset({"total"}))
    fields = {"value": value, "text": text, "quality": "uncertain", "arrival_time": "1970-01-01T00:00:01.500Z"}
    assert repr(naming.readings(key, json.dumps(fields).encode(), 0)) == repr(
        {f"plc.{key}": (expected, 1.5, "uncertain")}
    )
