"""Turns the latest records of a device into readings, and decides which of them are valid. Pure.

Unlike named values, they have passed through `fields` and `sql`, so topic, key and field also address their history.
The spellings of bad quality and the outage markers are in `model/signals/validity.py`.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from headworks.connector_api.registry import SOURCES
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.model.signals.device_values import NUMERIC
from headworks.model.signals.devices import DeviceState
from headworks.model.signals.validity import (
    INVALID_HEADER,
    QUALITY,
    QUALITY_NAMES,
    Quality,
    declared_quality,
    invalid_fields,
    is_diagnostic,
    is_outage_marker,
    quality_named,
    quality_of_values,
)
from headworks.values.types import Scalar

READINGS_MAX, SHAPES_MAX, DEPTH_MAX, TEXT_CHARS_MAX = 1000, 32, 5, 200  # of one device
_METADATA = frozenset({*QUALITY_NAMES, "arrival_time", "source_time", INVALID_HEADER})
_NUMBERS = frozenset({int, float})


class DeviceReading(msgspec.Struct, frozen=True):
    """The latest value of one field. `quality` is that of its record, and `state` says whether it is still valid."""

    field: str
    value: Scalar
    unit: str
    at: float
    quality: Quality
    state: DeviceState = "good"


def is_discrete(record: LatestRecord) -> bool:
    """Whether a record has only states, such as `true`, `1` or `"OPEN"`, and no measurement."""
    fields = _parsed(record.value).fields
    for value in fields.values():  # a shortcut for most measurements
        if type(value) in _NUMBERS and value not in (0, 1):
            return False
    return all(value in (None, 0, 1) or is_word(value) for _, value in _flattened(fields))


def is_word(value: Any) -> bool:
    """Whether a value is text other than a number."""
    return isinstance(value, str) and not NUMERIC.fullmatch(value)


def numeric_fields(value: bytes) -> frozenset[str]:
    """The fields of a record that are numbers."""
    fields = _parsed(value).fields
    if _NUMBERS.issuperset(map(type, fields.values())):
        return frozenset(fields)
    return frozenset(name for name, item in islice(_flattened(fields), READINGS_MAX) if type(item) in _NUMBERS)


def quality_of(value: bytes, numeric: Container[str] = (), labels: Container[str] = ()) -> Quality:
    """The quality of a record. `numeric` are the fields in which its device has sent numbers.

    Whatever it declares, a record is bad if it has text in a numeric field, or if it has no valid reading:

        {"level": null, "rssi": -65}          bad
        {"level": null, "celsius": 20}        bad if `level` is numeric and the device has sent that null
        {"level": null, "name": "tank-1"}     bad if `level` is numeric, or `name` is a label
        {"level": "E-17", "celsius": 20}      bad if `level` is numeric
    """
    fields, spelling, sent_nulls = _parsed(value)
    declared = quality_named(spelling)
    if declared == "bad" or _NUMBERS.issuperset(map(type, fields.values())):
        return declared
    values = dict(islice(_flattened(fields), READINGS_MAX))
    readings = {name: item for name, item in values.items() if not (name in labels or is_diagnostic(name))}
    if not readings:
        return "bad" if set(values.values()) == {None} else declared
    invalid = [name for name, item in readings.items() if _is_invalid(item, is_numeric=name in numeric)]
    failed = [readings[name] for name in invalid if name in numeric]
    has_failed = any(name in numeric and name in sent_nulls for name in invalid)
    if has_failed or len(invalid) == len(readings) or any(item is not None for item in failed):
        return "bad"
    return "bad" if failed and all(item is None or is_word(item) for item in readings.values()) else declared


def failed_fields(
    records: Sequence[LatestRecord], numeric: Container[str], labels: Container[str] = ()
) -> dict[str, tuple[Quality, LatestRecord]]:
    """The fields whose latest reading is bad or uncertain, each with its record. `records` are oldest first.

    After `{"celsius": "ERR"}` and `{"door": "open"}`, that is still `celsius`.
    """
    failed = dict[str, tuple[Quality, LatestRecord]]()
    for record in records:
        of_record = quality_of(record.value, numeric, labels)
        if of_record == "good" and not failed:
            continue
        fields, spelling, _ = _parsed(record.value)
        values = dict(islice(_flattened(fields), READINGS_MAX))
        of_values = quality_of_values({**values, QUALITY: spelling or ""})
        for name, value in values.items():
            quality = of_record if _is_invalid(value, is_numeric=name in numeric) else of_values
            if quality == "good":
                failed.pop(name, None)
            elif not (name in labels or is_diagnostic(name)):
                failed[name] = quality, record
    return failed


def readings_of(record: LatestRecord, header: DeviceUpdate, numeric: Container[str] = ()) -> Iterator[DeviceReading]:
    """`numeric` is as in `quality_of`."""
    fields, spelling, _ = _parsed(record.value)
    units = header.units
    if "value" in fields and isinstance(fields.get("unit"), str):
        units = units | {"value": fields.pop("unit")[:TEXT_CHARS_MAX]}
    if source := SOURCES.get(header.source):
        for name in source.hidden_fields(fields, quality_named(spelling)):
            del fields[name]
    values = dict(islice(_flattened(fields), READINGS_MAX))
    quality = quality_of_values({**values, QUALITY: spelling or ""})
    for name, value in values.items():
        unit = units.get(f"{record.key}.{name}") or units.get(name, "")
        if name == "value":
            unit = units.get(record.key, unit)
        is_invalid = _is_invalid(value, is_numeric=name in numeric)
        yield DeviceReading(name, value, unit, record.time_ms / 1000, "bad" if is_invalid else quality)


def _is_invalid(value: Scalar, *, is_numeric: bool) -> bool:
    return value is None or is_outage_marker(value) or (is_numeric and is_word(value))


class _Parsed(NamedTuple):
    """The fields without the metadata, the declared quality, and the nulls that `with_quality_field` has listed."""

    fields: dict[str, Any]
    quality: Any = None
    sent_nulls: Sequence[str] = ()


def _parsed(value: bytes) -> _Parsed:
    try:
        decoded = msgspec.json.decode(value)
    except msgspec.DecodeError, ValueError, RecursionError:
        decoded = value.decode(errors="replace")
    if not isinstance(decoded, dict):
        return _Parsed({"value": decoded})
    if _METADATA.isdisjoint(decoded):
        return _Parsed(decoded)
    quality = declared_quality(decoded)
    sent_nulls = invalid_fields(decoded[INVALID_HEADER]) if INVALID_HEADER in decoded else ()
    for name in _METADATA:
        if isinstance(decoded.get(name), str | None):
            decoded.pop(name, None)
    return _Parsed(decoded, quality, sent_nulls)


def _flattened(fields: Mapping[str, Any], prefix: str = "", depth: int = 1) -> Iterator[tuple[str, Scalar]]:
    for name, value in fields.items():
        path = f"{prefix}{name}"[:TEXT_CHARS_MAX]
        if not isinstance(value, dict | list):
            yield path, value[:TEXT_CHARS_MAX] if isinstance(value, str) else value
        elif depth < DEPTH_MAX:
            members = value if isinstance(value, dict) else {str(index): item for index, item in enumerate(value)}
            yield from _flattened(members, f"{path}.", depth + 1)
