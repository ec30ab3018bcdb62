"""Live values by device: the latest readings of each key that a live source has stored in its topic.

Unlike named values, they have passed through `fields` and `sql`, so topic, key and field also address their history.
See `model/device_readings.py` for how they arrive, and docs/contributors/formats/unit-data.md for the snapshot.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from headworks.connectors.table import SOURCES
from headworks.foundation import files
from headworks.foundation.redact import Redactor
from headworks.model.device_readings import DeviceUpdate, LatestRecord, LatestRecords
from headworks.values.types import Quality, Scalar, matcher

SNAPSHOT_NAME = "devices.msgpack"
SNAPSHOT_INTERVAL_S = 600.0  # running stages resend what a crash loses
READINGS_MAX, SHAPES_MAX, DEPTH_MAX, TEXT_CHARS_MAX = 1000, 32, 5, 200  # of one device
_METADATA = ("quality", "arrival_time", "source_time")


class DeviceReading(msgspec.Struct, frozen=True):
    """The latest value of one field."""

    field: str
    value: Scalar
    unit: str
    at: float
    quality: Quality


class Device(msgspec.Struct, frozen=True):
    """One key of a live source's topic. `at` and `quality` are those of its latest record."""

    key: str
    topic: str
    stage: str
    source: str
    running: bool
    at: float
    quality: Quality
    readings: list[DeviceReading]
    node: str = ""


class DeviceFilter(NamedTuple):
    """Selects devices. `keys` are globs or literal keys; `search` is a part of a key, topic or stage."""

    search: str = ""
    topic: str = ""
    keys: Sequence[str] = ()
    only_bad: bool = False
    redactor: Redactor | None = None  # applied before matching and truncating, which would reveal parts of a secret


@dataclass
class _Stage:
    header: DeviceUpdate  # without records; `after` is the highest number received
    latest: LatestRecords = field(default_factory=LatestRecords)
    evicted: int = 0


class _Rated(msgspec.Struct):
    quality: Quality = "good"


_decode_quality = msgspec.json.Decoder(_Rated).decode


class DeviceTable:
    """The devices of this node, by stage. Use it only from the event loop's thread."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / SNAPSHOT_NAME
        self._stages: dict[str, _Stage] = {}
        self._is_changed = False
        self._saving = asyncio.Lock()

    async def load(self) -> None:
        """Read the snapshot. One that is missing or damaged counts as empty."""
        with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
            content = await asyncio.to_thread(self._path.read_bytes)
            for name, update in msgspec.msgpack.decode(content, type=dict[str, DeviceUpdate]).items():
                stage = self._stages[name] = _Stage(msgspec.structs.replace(update, records=[]))
                stage.latest.update(update.records)

    async def save(self) -> None:
        """Replace the snapshot if it is outdated. The next call retries after an error."""
        async with self._saving:
            if not self._is_changed:
                return
            self._is_changed = False
            snapshot = {
                name: msgspec.structs.replace(stage.header, records=list(stage.latest))
                for name, stage in self._stages.items()
            }
            try:
                await asyncio.to_thread(files.replace, self._path, msgspec.msgpack.encode(snapshot), durable=False)
            except OSError:
                self._is_changed = True

    def update(self, name: str, update: DeviceUpdate) -> int:
        """Apply a stage's update unless an earlier one is missing. Returns the highest number received."""
        stage = self._stages.get(name)
        number = stage.header.after if stage and stage.header.stream == update.stream else 0
        if update.after != number or not update.records:
            return number
        header = msgspec.structs.replace(update, after=update.records[-1].number, records=[])
        if stage is None or stage.header.topic != update.topic:
            stage = self._stages[name] = _Stage(header)
        stage.header = header
        stage.evicted += stage.latest.update(update.records)
        self._is_changed = True
        return header.after

    def prune(self, is_declared: Callable[[str], bool]) -> None:
        """Drop the devices of removed stages."""
        for name in [name for name in self._stages if not is_declared(name)]:
            del self._stages[name]
            self._is_changed = True

    def forget(self, key: str, topic: str = "") -> list[Device]:
        """Remove a device until its next record, and return it as each stage had it."""
        removed = []
        for name, stage in self._stages.items():
            records = [record for record in stage.latest if record.key == key]
            if records and topic in ("", stage.header.topic):
                removed.append(_device(name, stage.header, records, is_running=False))
                for record in records:
                    stage.latest.remove(record)
                self._is_changed = True
        return removed

    @property
    def evicted(self) -> int:
        """The number of records that the limits have displaced."""
        return sum(stage.evicted for stage in self._stages.values())

    def select(self, chosen: DeviceFilter, page: slice, running: Container[str]) -> tuple[list[Device], int]:
        """A page of the matching devices, sorted by key, and the number of all matches."""
        matches: dict[tuple[str, str, str], list[LatestRecord]] = {}
        search, is_match = chosen.search.casefold(), matcher(chosen.keys)
        for name, stage in self._stages.items():
            topic = stage.header.topic
            if chosen.topic not in ("", topic):
                continue
            is_stage_match = search in name.casefold() or search in topic.casefold()
            keys = [record.key for record in stage.latest]
            if chosen.redactor and chosen.redactor.has_known("\n".join(keys)):
                keys = list(map(chosen.redactor.known, keys))
            for key, record in zip(keys, stage.latest, strict=True):
                if (is_stage_match or search in key.casefold()) and (is_match(key) or key in chosen.keys):
                    matches.setdefault((key, topic, name), []).append(record)
        if chosen.only_bad:
            matches = {device: records for device, records in matches.items() if _quality(records[-1]) != "good"}
        devices = []
        for key, topic, name in sorted(matches)[page]:
            records = matches[key, topic, name][-SHAPES_MAX:]
            if chosen.redactor:
                hide = chosen.redactor.known_bytes
                records = [msgspec.structs.replace(record, key=key, value=hide(record.value)) for record in records]
            devices.append(_device(name, self._stages[name].header, records, is_running=name in running))
        return devices, len(matches)


def _device(stage: str, header: DeviceUpdate, records: list[LatestRecord], *, is_running: bool) -> Device:
    readings = {reading.field: reading for record in records for reading in _readings(record, header)}
    newest = records[-1]
    return Device(
        key=newest.key,
        topic=header.topic,
        stage=stage,
        source=header.source,
        running=is_running,
        at=newest.time_ms / 1000,
        quality=_quality(newest),
        readings=list(readings.values())[:READINGS_MAX],
    )


def _quality(record: LatestRecord) -> Quality:
    """A record whose readings are all null is bad, whatever it declares."""
    if b"null" in record.value and {value for _, value in _flattened(_fields(record.value))} == {None}:
        return "bad"
    try:
        return _decode_quality(record.value).quality
    except (msgspec.DecodeError, ValueError, RecursionError):
        return "good"


def _readings(record: LatestRecord, header: DeviceUpdate) -> Iterator[DeviceReading]:
    """If a bad record has nulls, only those readings are bad."""
    fields, quality = _fields(record.value), _quality(record)
    units = header.units
    if "value" in fields and isinstance(fields.get("unit"), str):
        units = units | {"value": fields.pop("unit")[:TEXT_CHARS_MAX]}
    if source := SOURCES.get(header.source):
        for name in source.hidden_fields(fields, quality):
            del fields[name]
    values = dict(islice(_flattened(fields), READINGS_MAX))
    if quality == "bad" and None in values.values():
        quality = "good"
    for name, value in values.items():
        unit = units.get(f"{record.key}.{name}") or units.get(name, "")
        if name == "value":
            unit = units.get(record.key, unit)
        yield DeviceReading(name, value, unit, record.time_ms / 1000, "bad" if value is None else quality)


def _fields(value: bytes) -> dict[str, Any]:
    try:
        decoded = msgspec.json.decode(value)
    except (msgspec.DecodeError, ValueError, RecursionError):
        decoded = value.decode(errors="replace")
    if not isinstance(decoded, dict):
        return {"value": decoded}
    return {name: item for name, item in decoded.items() if name not in _METADATA or not isinstance(item, str | None)}


def _flattened(fields: Mapping[str, Any], prefix: str = "", depth: int = 1) -> Iterator[tuple[str, Scalar]]:
    for name, value in fields.items():
        path = f"{prefix}{name}"[:TEXT_CHARS_MAX]
        if not isinstance(value, dict | list):
            yield path, value[:TEXT_CHARS_MAX] if isinstance(value, str) else value
        elif depth < DEPTH_MAX:
            members = value if isinstance(value, dict) else {str(index): item for index, item in enumerate(value)}
            yield from _flattened(members, f"{path}.", depth + 1)
