"""Turns the latest records of a device into readings. Pure.

Unlike named values, they have passed through `fields` and `sql`, so topic, key and field also address their history.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import msgspec

from headworks.connector_api.registry import SOURCES
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.model.signals.device_values import NUMERIC
from headworks.model.signals.devices import DeviceState
from headworks.values.types import Quality, Scalar

READINGS_MAX, SHAPES_MAX, DEPTH_MAX, TEXT_CHARS_MAX = 1000, 32, 5, 200  # of one device
_METADATA = ("quality", "arrival_time", "source_time")


class DeviceReading(msgspec.Struct, frozen=True):
    """The latest value of one field. `quality` is that of its record, and `state` says whether it is still valid."""

    field: str
    value: Scalar
    unit: str
    at: float
    quality: Quality
    state: DeviceState = "good"


class _Rated(msgspec.Struct):
    quality: Quality = "good"


_decode_quality = msgspec.json.Decoder(_Rated).decode


def is_discrete(record: LatestRecord) -> bool:
    """Whether a record has only states, such as `true`, `1` or `"OPEN"`, and no measurement."""
    return all(value in (None, 0, 1) or _is_word(value) for _, value in _flattened(_fields(record.value)))


def _is_word(value: Scalar) -> bool:
    return isinstance(value, str) and not NUMERIC.fullmatch(value)


def quality_of(record: LatestRecord) -> Quality:
    """A record whose readings are all null is bad, whatever it declares."""
    if b"null" in record.value and {value for _, value in _flattened(_fields(record.value))} == {None}:
        return "bad"
    try:
        return _decode_quality(record.value).quality
    except (msgspec.DecodeError, ValueError, RecursionError):
        return "good"


def readings_of(record: LatestRecord, header: DeviceUpdate) -> Iterator[DeviceReading]:
    """If a bad record has nulls, only those readings are bad."""
    fields, quality = _fields(record.value), quality_of(record)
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
