"""Turns records into points of InfluxDB line protocol. Pure. `stage/transforms/payloads.py` parses the format.

Servers acknowledge some lines that they drop or misread, and disagree about some escapes. Such a record is refused.
Numbers are floats unless the user lists them: a field's first point fixes its type, and JSON writes 20.0 as 20.
"""

import math
import re
from collections.abc import Iterator, Mapping
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from headworks.connectors.http.declaration import listed_names
from headworks.errors import Refused
from headworks.model.records.field_types import FLOAT64, FRACTIONAL, INT64, NON_FINITE, coerce, fits
from headworks.model.signals.device_values import example
from headworks.records.typed_records import declared_types, field_text
from headworks.stage.transforms.payloads import documents
from headworks.streams.log.record_batch import Record

KEY_TAG = "key"
NS_PER_MS = 1_000_000
TIME_MS_MAX = (1 << 63) // NS_PER_MS - 1  # the year 2262
FIELD_NAME_CHARS_MAX = 256
CACHED_NAMES_MAX = 4096
_UNPORTABLE = re.compile(r"[\x00-\x1f]|\\(?:[\\ ,=\"]|$)")  # InfluxDB 1 and 2 cannot escape a backslash


class InfluxPoint(NamedTuple):
    """All strings are escaped. `series` is the measurement with its tags."""

    series: str
    fields: Mapping[str, str]
    time_ns: int

    def line(self) -> bytes:
        """The point with its line break."""
        fields = ",".join([f"{name}={value}" for name, value in self.fields.items()])
        return f"{self.series} {fields} {self.time_ns}\n".encode()


class PointFormat:
    """The mapping that a target's options describe."""

    def __init__(self, options: Mapping[str, str]) -> None:
        self._measurement = options.get("measurement", "")
        self._tags = listed_names(options, "tags")
        self._integers = listed_names(options, "integers")
        self._omitted = listed_names(options, "omit")

    def point(self, record: Record, topic: str) -> InfluxPoint | None:
        """None for a tombstone, and for a record whose fields are all null. Raises Refused."""
        if record.value is None:
            return None
        if not 0 < record.timestamp_ms <= TIME_MS_MAX:
            raise Refused("the record's time is not between 1970 and 2262")
        (document,) = documents(record.value, "json")
        measurement = self._measurement
        if not measurement and isinstance(document.get("measurement"), str):  # as `format: influx` produces it
            measurement = document.pop("measurement")
        tags, values = self._split(record, document)
        if not values:
            raise Refused("the record has no fields besides its tags")
        fields = {
            _field_key(name): text for name, value in values.items() if (text := self._field_value(name, value, record))
        }
        series = _series(measurement or topic, tags)
        return InfluxPoint(series, fields, record.timestamp_ms * NS_PER_MS) if fields else None

    def _split(self, record: Record, document: Mapping[str, Any]) -> tuple[dict[str, str], dict[str, Any]]:
        """The tags, and the values of the fields."""
        key = "" if KEY_TAG in self._omitted else _key_text(record)
        tags, values = {KEY_TAG: key}, dict[str, Any]()
        for path, value in self._flattened(document, ""):
            if path == KEY_TAG and key and field_text(value) == key:
                continue
            name = f"{path}_" if path in ("time", KEY_TAG) else path  # InfluxDB silently drops a field `time`
            if name in tags or name in values:
                raise Refused(f"two fields would be named {example(name)}")
            if path in self._tags:
                tags[name] = "" if value is None else field_text(value)
            else:
                values[name] = value
        return tags, values

    def _flattened(self, members: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
        for name, value in members.items():
            if len(path := prefix + name) > FIELD_NAME_CHARS_MAX:
                raise Refused(f"the field name {example(path)} has more than {FIELD_NAME_CHARS_MAX} characters")
            if path in self._omitted:
                continue
            if isinstance(value, list):
                yield from self._flattened({str(index): item for index, item in enumerate(value)}, f"{path}.")
            elif isinstance(value, dict):
                yield from self._flattened(value, f"{path}.")
            else:
                yield path, value

    def _field_value(self, name: str, value: Any, record: Record) -> str:
        """Empty for null, NaN and infinity, which the format lacks."""
        if value is None or (isinstance(value, Decimal) and not value.is_finite()):
            return ""
        if value in NON_FINITE and (declared := declared_types(record).get(name)) and declared.kind in FRACTIONAL:
            return ""
        if name in self._integers:
            if not fits(value, INT64):
                raise Refused(f"the field {example(name)} is {example(value)}, which is not a 64-bit integer")
            return f"{coerce(value, INT64)}i"
        if isinstance(value, bool):
            return "true" if value else "false"
        return _string(name, value) if isinstance(value, str) else _float(name, value)


def _key_text(record: Record) -> str:
    try:
        return (record.key or b"").decode()
    except UnicodeDecodeError:
        raise Refused("the record's key is not UTF-8, so it cannot be a tag") from None


def _series(measurement: str, tags: Mapping[str, str]) -> str:
    if measurement.startswith("#"):
        raise Refused(f"the measurement {example(measurement)} would start a comment")
    pairs = [f"{_escaped(name)}={_escaped(value)}" for name, value in sorted(tags.items()) if value]
    return ",".join([_escaped(measurement, special=" ,"), *pairs])


def _escaped(text: str, special: str = " ,=") -> str:
    if not text or _UNPORTABLE.search(text):
        raise Refused(f"line protocol cannot express {example(text)} as a name or a tag")
    for character in special:
        text = text.replace(character, f"\\{character}")
    return text


@lru_cache(maxsize=CACHED_NAMES_MAX)
def _field_key(name: str) -> str:
    if '"' in name:  # VictoriaMetrics would store 0, and lose the following fields
        raise Refused(f"the field name {example(name)} has a quotation mark")
    return _escaped(name)


def _string(name: str, value: str) -> str:
    if "\n" in value:  # VictoriaMetrics would drop the point
        raise Refused(f"the field {example(name)} has a line break, which line protocol lacks; add it to `omit`")
    return '"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _float(name: str, value: int | Decimal) -> str:
    if isinstance(value, int) and not fits(value, FLOAT64):
        remedy = "add it to `integers`" if fits(value, INT64) else "add it to `omit`, or convert it in `sql`"
        raise Refused(f"the field {example(name)} is {example(value)}, which a float would round; {remedy}")
    if not math.isfinite(number := float(value)):
        raise Refused(f"the field {example(name)} is too large for a float")
    return repr(number)
