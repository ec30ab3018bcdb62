"""The latest readings by device, from a stage's feed to the table of the system process."""

import asyncio
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from headworks.foundation.redact import MARK, Redactor
from headworks.model.signals import device_readings
from headworks.model.signals.device_readings import (
    BatchedUpdate,
    DeviceUpdate,
    LatestBatch,
    LatestRecord,
    LatestRecords,
    SourceStatus,
)
from headworks.model.specs import PlatformSpec
from headworks.records.event_order import RETAINED
from headworks.signals.limits import LASTS_S, device_limit_conditions
from headworks.signals.search import Device, DeviceFilter, select
from headworks.signals.table import DeviceTable
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.signals.topic_tail import shape_of
from headworks.streams.log.record_batch import Record
from headworks.system.api.forwarding.node_responses import Marks
from headworks.system.api.signals.devices import Devices
from headworks.unit.calls import Endpoint
from support.config import loaded_from


def filled(directory: Path, *pairs: tuple[str, bytes], source: str = "mqtt") -> tuple[DeviceFeed, DeviceTable]:
    feed, table = DeviceFeed("readings", source, {"celsius": "°C"}), DeviceTable(directory, lambda _: "")
    feed.add([Record(key.encode(), value, (), 1000 * n) for n, (key, value) in enumerate(pairs, 1)])
    table.update("main/in", feed.update_after(0))
    return feed, table


def devices(table: DeviceTable, **chosen: Any) -> list[Device]:
    return select(table, DeviceFilter(**chosen), slice(None)).devices


def keys(table: DeviceTable, **chosen: Any) -> list[str]:
    return [device.key for device in devices(table, **chosen)]


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"21.5", [("value", 21.5, "", "good")]),
        (b"ON\xff", [("value", "ON\ufffd", "", "good")]),
        (b'{"a": {"b": [true]}, "quality": 3}', [("a.b.0", True, "", "uncertain"), ("quality", 3, "", "uncertain")]),
        (b'{"celsius": 2, "x": null, "quality": "bad"}', [("celsius", 2, "°C", "good"), ("x", None, "", "bad")]),
        (b'{"value":2,"text":null,"status":"Good","unit":"bar"}', [("value", 2, "bar", "good")]),
        (b'{"x": 2, "quality": "uncertain"}', [("x", 2, "", "uncertain")]),
        pytest.param(b'{"a":' * 10_000, [("value", '{"a":' * 40, "", "good")], id="deep"),
    ],
)
def test_payloads_become_readings(tmp_path: Path, value: bytes, expected: list[Any]) -> None:
    (device,) = devices(filled(tmp_path, ("pump", value), source="opc.tcp")[1])
    assert [(item.field, item.value, item.unit, item.quality) for item in device.readings] == expected


def test_fields_from_different_messages_keep_their_own_times(tmp_path: Path) -> None:
    (device,) = devices(filled(tmp_path, ("pump", b'{"a":1}'), ("pump", b'{"a":2,"b":2}'), ("pump", b'{"a":3}'))[1])
    assert [(item.field, item.value, item.at) for item in device.readings] == [("a", 3, 3), ("b", 2, 2)]


def test_a_renamed_stage_keeps_its_devices(tmp_path: Path) -> None:
    def spec_with(stage: str) -> PlatformSpec:
        return loaded_from(tmp_path, f"platform: p\nstages:\n  {stage}, from: 'mqtt://hub/#', to: readings}}").spec

    _, table = filled(tmp_path, ("switch", b"true"))
    for stage in ("in: {device_interval: changes", "second: {formerly: in", "third: {formerly: in"):
        table.configure(spec_with(stage))
        assert [(device.stage, device.key) for device in devices(table)] == [(f"main/{stage.split(':')[0]}", "switch")]
    table.configure(spec_with("other: {device_interval: changes"))
    assert not devices(table)


def test_devices_are_filtered_and_paginated_across_nodes(tmp_path: Path) -> None:
    _, table = filled(tmp_path, ("b[1]", b"1"), ("Pump", b'{"quality":"bad"}'), ("a", b"1"))
    assert keys(table, search="pU") == keys(table, only_bad=True) == keys(table, keys=["P*"]) == ["Pump"]
    assert keys(table, keys=["b[1]"]) == ["b[1]"] and not keys(table, topic="other")
    assert keys(table, search="readings") == ["Pump", "a", "b[1]"]
    part, query = Devices(devices(table), 3, 0, 0.0), {"offset": "1", "limit": "2"}
    merged = Devices.joined({"hub": part, "edge": part}, "hub", query)
    assert [(device.key, device.node) for device in merged.devices] == [("Pump", "edge"), ("a", "")]
    assert merged.total == 6 and Devices.part_of(query) == {"offset": 0, "limit": 3}


def test_a_crash_loses_no_device_and_revives_no_retired_one(tmp_path: Path) -> None:
    feed, table = filled(tmp_path, ("kept", b"1"), ("retired", b"1"))
    assert not table.forget("kept", "other") and table.forget("retired")
    asyncio.run(table.save())
    feed.add([Record(b"unsaved", b"1")])
    confirmed = table.update("main/in", feed.update_after(2))
    feed.add([Record(b"later", b"1")])
    asyncio.run((table := DeviceTable(tmp_path, lambda _: "")).load())
    for _ in range(2):
        confirmed = table.update("main/in", feed.update_after(confirmed))
    assert keys(table) == ["kept", "later", "unsaved"]
    restarted = DeviceFeed("readings", "mqtt", {})
    restarted.add([Record(b"new", b"1")])
    assert table.update("main/in", restarted.update_after(0)) == 1 and len(keys(table)) == 4
    table.configure(PlatformSpec("empty", {}))
    assert not keys(table)


@pytest.mark.parametrize(("limit", "size"), [("RECORDS_MAX", 2), ("BYTES_MAX", 4)])
def test_the_least_recent_devices_are_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, size: int
) -> None:
    monkeypatch.setattr(f"headworks.model.signals.device_readings.{limit}", size)
    feed, table = filled(tmp_path, ("a", b"1"), ("b", b"1"), ("a", b"2"))
    feed.add([Record(b"c", b"1")])
    table.update("main/in", feed.update_after(3))
    assert (keys(table), table.evicted) == (["a", "c"], 1)


@pytest.mark.parametrize("shapes", [[5], [5, 5, 5, 6, 7]])
def test_a_batch_updates_the_latest_records_like_single_ones(shapes: list[int]) -> None:
    chance, latest, expected = Random(0), LatestRecords(), list[LatestRecord]()
    for number in range(500):
        batch = [
            LatestRecord(key, chance.choice(shapes), b"x" * chance.randrange(9), 0, number, is_retained=is_retained)
            for key in chance.choices("abcdefgh", k=chance.randrange(5))
            for is_retained in [chance.random() < 0.1]
        ]
        latest.update(batch)
        for record in batch:
            same = [old for old in expected if (old.key, old.shape) == (record.key, record.shape)]
            if not record.is_retained or all(old.is_retained for old in same):
                expected = [*(old for old in expected if old not in same), record]
        if expected and chance.random() < 0.3:
            latest.remove(expected.pop(chance.randrange(len(expected))))
        assert list(latest) == expected
        assert latest.size_bytes == sum(len(record.key) + len(record.value) for record in expected)
        retained_first = sorted(expected, key=lambda record: not record.is_retained)
        assert {key: latest.of_key(key) for key in latest.by_key} == {
            record.key: [other for other in retained_first if other.key == record.key] for record in expected
        }


def test_a_feed_takes_the_last_reading_of_each_kind_from_a_batch() -> None:
    chance = Random(0)
    odd_values = [None, b"", b"7", b"\xff", b'{"a":null,"quality":"bad"}', b"1" * 70_000]
    for _ in range(200):
        values = [b'{"a":1}', b'{"a":"x"}', b'{"b":2.5}', *chance.sample(odd_values, chance.randrange(3))]
        names = [b"a", b"b", b"c", *chance.sample([None, b"\xff", b"k" * 1001], chance.randrange(2))]
        records = [
            Record(chance.choice(names), chance.choice(values), (RETAINED,) * (chance.random() < 0.2), time_ms)
            for time_ms in range(chance.randrange(7))
        ]
        batched, singly = (DeviceFeed("readings", "mqtt", {}, lambda: 1.0) for _ in range(2))
        batched.add(records)
        for record in records:
            singly.add([record])
        latest = batched.update_after(0).records
        assert [item.number for item in latest] == [item.number for item in singly.update_after(0).records]
        for item in latest:
            key, value, headers, time_ms, _ = records[item.number - 1]
            assert value and len(value) < 100 and len(item.key) < 100
            fields = (key or b"").decode(errors="replace"), shape_of(key, value), value, time_ms, item.number, 1.0
            assert item == LatestRecord(*fields, is_retained=bool(headers))


class EagerRecords(LatestRecords):
    def update_packed(self, batches: Any) -> int:
        return self.update(device_readings.newest_records(batches))


@pytest.mark.parametrize("seed", range(24))
def test_batches_give_the_same_table_as_records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    chance, now_s, is_subscription = Random(seed), 1000.0, seed % 2 == 0
    if seed % 3 == 0:
        monkeypatch.setattr(device_readings, *chance.choice([("RECORDS_MAX", 7), ("BYTES_MAX", 70)]))
    feeds = [DeviceFeed("readings", "mqtt", {}, lambda: now_s) for _ in range(2)]
    tables = [DeviceTable(tmp_path, lambda _: "", lambda: now_s) for _ in range(2)]
    feeds[1]._latest, feeds[1]._template = EagerRecords(), feeds[0]._template
    for feed in feeds:
        feed.has_fixed_fields = seed % 4 == 0
        feed.observe(SourceStatus(is_exhaustive=is_subscription, reports_changes=is_subscription))
    confirmed, snapshot, batch_count = 0, tables[0].snapshot(), 0
    for step in range(200):
        now_s += 3 if chance.random() < 0.98 else 20
        keys = chance.sample("abcdef", 6) if seed % 8 < 4 else chance.choices("abcdefgh"[: 2 + step // 20], k=4)
        records = [
            Record(key.encode(), value, (RETAINED,) * (chance.random() < 0.005), round(now_s * 1000))
            for key in keys
            for field in [b"b" if key in "ab" and chance.random() < 0.3 else b"a"]
            for value in [b'{"%b":%d}' % (field, chance.randrange(200)) if chance.random() < 0.99 else None]
        ]
        for feed in feeds:
            feed.add(records)
        if chance.random() < 0.8:
            update, batches = msgspec.msgpack.decode(
                msgspec.msgpack.encode(feeds[0].batched_after(confirmed)), type=BatchedUpdate
            )
            batch_count += len(batches)
            number = tables[0].update("main/in", update, batches)
            assert number == tables[1].update("main/in", feeds[1].update_after(confirmed))
            confirmed = number if chance.random() < 0.95 else confirmed  # or the response is lost
        if (event := chance.random()) < 0.1:
            snapshot = tables[0].snapshot()
            assert snapshot == tables[1].snapshot()
            assert select(tables[0], DeviceFilter(), slice(None)) == select(tables[1], DeviceFilter(), slice(None))
        elif event < 0.12:
            assert tables[0].forget("a") == tables[1].forget("a")
        elif event < 0.13:
            for table in tables:
                table.restore(snapshot)
        assert tables[0].keys_of("readings") == tables[1].keys_of("readings")
        assert tables[0].evicted == tables[1].evicted
    assert batch_count > 20 or seed % 3 == 0


def test_batches_are_bounded_and_a_damaged_one_removes_only_its_keys() -> None:
    def batch(*keys: str) -> LatestBatch:
        packed = msgspec.msgpack.encode(([b"1"] * len(keys), [0] * len(keys), [1] * len(keys), []))
        return LatestBatch(list(keys), 5, 1, 0.0, 0.0, packed)

    latest, names = LatestRecords(), [f"k{number}" for number in range(50)]
    for first in range(len(names)):
        latest.update_packed([batch(*names[first:])])
        assert sum(size for _, size in latest._batches.sizes) <= 3 * len(names)
    latest.update_packed([msgspec.structs.replace(batch(*names[1:]), packed=b"\xc1")])
    assert [record.key for record in latest] == list(latest.by_key) == ["k0"]


def test_a_feed_sends_records_to_a_system_process_that_lost_its_batches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s, forms = 0.0, list[str]()
    feed, table = DeviceFeed("readings", "mqtt", {}, lambda: now_s), DeviceTable(tmp_path, lambda _: "")

    def respond(_endpoint: Endpoint, _method: str, _path: str, body: bytes, _timeout_s: float) -> bytes:
        decoded = msgspec.msgpack.decode(body, type=DeviceUpdate | BatchedUpdate)
        forms.append("batches" if isinstance(decoded, tuple) else "records")
        update, batches = decoded if isinstance(decoded, tuple) else (decoded, [])
        return msgspec.json.encode(table.receipt("main/in", update, batches))

    monkeypatch.setenv("HEADWORKS_SOCKET", "unused")
    monkeypatch.setenv("HEADWORKS_TOKEN", "unused")
    monkeypatch.setattr("headworks.stage.signals.feed.call_once", respond)
    for number in range(6):
        if number == 2:
            table = DeviceTable(tmp_path, lambda _: "")
        now_s += 1
        feed.add([Record(b"k%d" % number, b"1")])
        feed.send()
    assert forms == ["batches", "batches", "batches", "records", "batches", "batches"]
    assert len(keys(table)) == 6


@pytest.mark.parametrize("place", ["stage", "table"])
@pytest.mark.parametrize(("limit", "size", "named"), [("RECORDS_MAX", 2, "120,000"), ("BYTES_MAX", 4, "32 MiB")])
def test_an_eviction_is_a_condition_that_survives_restarts_and_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str, limit: str, size: int, named: str
) -> None:
    monkeypatch.setattr(f"headworks.model.signals.device_readings.{limit}", size)
    feed, table = filled(tmp_path, ("a", b"1"), ("b", b"1"))
    assert not list(device_limit_conditions(table))
    if place == "stage":
        feed, table = filled(tmp_path, ("a", b"1"), ("b", b"1"), ("c", b"1"))
    else:
        (feed := DeviceFeed("readings", "mqtt", {})).add([Record(b"c", b"1")])
        table.update("main/in", feed.update_after(0))
    assert table.evicted == (place == "table")
    (restarted := DeviceTable(tmp_path, lambda _: "")).restore(table.snapshot())
    restarted.update("main/in", DeviceFeed("readings", "mqtt", {}).update_after(0))
    (condition,) = device_limit_conditions(restarted)
    assert condition.id == "stage-limit:main/in" and named in condition.text and "several stages" in condition.fix
    restarted.clock = lambda: table.clock() + LASTS_S
    assert not list(device_limit_conditions(restarted))


@pytest.mark.parametrize(
    ("key", "value", "count"),
    [("a", b"1" * 70_000, 1), ("a" * 1001, b"1", 1), ("a", b"", 0)],
    ids=["value", "key", "empty"],
)
def test_an_oversized_record_is_a_condition(tmp_path: Path, key: str, value: bytes, count: int) -> None:
    _, table = filled(tmp_path, (key, value), ("b", b"1"))
    assert keys(table) == ["b"] and ["64 KiB" in item.text for item in device_limit_conditions(table)] == [True] * count


def test_secrets_are_removed_before_searching_and_truncating(tmp_path: Path) -> None:
    _, table = filled(tmp_path, ("in/hunter22", b'"%shunter22"' % (b"x" * 195)))
    redactor = Redactor(["hunter22"])
    assert keys(table, search="hunt") and not keys(table, search="hunt", redactor=redactor)
    assert keys(table, redactor=redactor) == [f"in/{MARK}"] and "hunt" not in str(devices(table, redactor=redactor))


def test_keys_and_units_reach_other_nodes_unchanged(tmp_path: Path) -> None:
    listed = msgspec.to_builtins(devices(filled(tmp_path, ("plant/pump", b'{"value":1,"unit":"l/s"}'))[1]))
    assert Marks("edge", ["plant"]).marked(listed) == listed


def test_a_device_with_only_nulls_is_bad(tmp_path: Path) -> None:
    _, table = filled(tmp_path, ("a", b'{"x":null}'), ("b", b"null"), ("c", b'{"x":null,"y":0}'), ("d", b'"nullify"'))
    assert [device.quality for device in devices(table)] == ["bad", "bad", "good", "good"]
    assert keys(table, only_bad=True) == ["a", "b"]
