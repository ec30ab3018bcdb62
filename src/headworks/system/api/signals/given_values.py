"""Parses the readings that clients and units send. Invalid ones are rejected by name, and the rest are accepted.

A batch is decoded in one pass, and reading by reading only if that fails. Called by `values.py` (an object keyed by
name) and `system/api/data/channel.py` (a list).
"""

from typing import Any

import msgspec

from headworks.model.report_limits import KINDS, NAME_MAX
from headworks.system.api.request_body import read_as
from headworks.values import Quality, Reading, Scalar


class Given(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A reading with an explicit time and quality, instead of a plain value."""

    value: Scalar
    at: float | None = None
    quality: Quality = "good"


_by_name = msgspec.json.Decoder(dict[str, Scalar | Given])
_one = msgspec.json.Decoder(Scalar | Given)
_reading = msgspec.json.Decoder(Reading)
Sorted = tuple[list[Reading], dict[str, str]]  # the valid readings, and the error for each invalid one


class _Loose(msgspec.Struct, frozen=True, tag="values"):
    """A `values` message whose readings are not decoded yet."""

    values: list[msgspec.Raw]


def parse_named(data: bytes) -> Sorted:
    """Parse `{"plc.level": 1.62, …}`. Raises Refused if the data is not an object."""
    try:
        return [_to_reading(name, value) for name, value in _by_name.decode(data).items()], {}
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raws = read_as(dict[str, msgspec.Raw], data)
    readings, refused = [], {}
    for name, raw in raws.items():
        try:
            readings.append(_to_reading(name, _one.decode(raw)))
        except (msgspec.DecodeError, RecursionError) as error:
            refused[name[:NAME_MAX]] = _readable_error(error)
    return readings, refused


def salvage_readings(text: str | bytes) -> Sorted | None:
    """Salvage the readings of a message that failed to decode. Returns None if it is not a `values` message."""
    try:
        raws = msgspec.json.decode(text, type=_Loose).values
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    readings, refused = [], {}
    for number, raw in enumerate(raws, 1):
        try:
            readings.append(_reading.decode(raw))
        except (msgspec.DecodeError, RecursionError) as error:
            refused[_name_in(raw) or f"reading {number}"] = _readable_error(error)
    return readings, refused


def _to_reading(name: str, value: Any) -> Reading:
    return Reading(name, value.value, value.at, value.quality) if isinstance(value, Given) else Reading(name, value)


def _name_in(raw: msgspec.Raw) -> str:
    try:
        first = msgspec.json.decode(raw, type=list[msgspec.Raw])[0]
        return msgspec.json.decode(first, type=str)[:NAME_MAX]
    except msgspec.DecodeError, RecursionError, IndexError:
        return ""


def _readable_error(error: Exception) -> str:
    """Replace msgspec's list of expected types with a readable message."""
    return KINDS if "`bool | " in str(error) else str(error)
