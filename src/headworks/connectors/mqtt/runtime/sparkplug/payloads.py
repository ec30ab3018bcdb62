"""Decodes the payloads of Sparkplug B (specification 3.0, chapter 6), and encodes the request for a rebirth. Pure.

A data message may omit the names and types of its metrics, so values stay raw until `value_of` gets the type.
"""

import struct
import zlib
from base64 import b64encode
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import msgspec

from headworks.connectors.mqtt.runtime.sparkplug import wire
from headworks.connectors.mqtt.runtime.sparkplug.wire import BYTES, INTEGER, MESSAGES, TEXT, TEXTS, Malformed
from headworks.model.records.field_types import FLOAT64, fits

VALUES_MAX, DEPTH_MAX, INFLATED_BYTES_MAX = 20_000, 8, 8 << 20  # of one message
REBIRTH = "Node Control/Rebirth"
_COMPRESSED = "SPBV1.0_COMPRESSED"  # the `uuid` with which Eclipse Tahu wraps a payload
_BOOLEAN, _DATE_TIME, _BOOLEAN_ARRAY, _STRING_ARRAY, _DATE_TIME_ARRAY = 11, 13, 32, 33, 34
_SIGNED_BITS, _UNSIGNED_BITS = {1: 8, 2: 16, 3: 32, 4: 64}, {5: 8, 6: 16, 7: 32, 8: 64}  # by data type
_ARRAY_CODES = dict(enumerate("bhiqBHIQfd", 22)) | {_DATE_TIME_ARRAY: "q"}  # for `struct`, by data type
_BINARY = (17, 18)
_UNIT_NAMES = ("engUnit", "unit", "units")
_EPOCH = datetime.fromtimestamp(0, UTC)
Value = float | str | None


def _scalars(first: int) -> wire.Schema:
    """Each kind of message has the same alternatives for its value, under consecutive numbers."""
    kinds = INTEGER, INTEGER, wire.FLOAT, wire.DOUBLE, INTEGER, TEXT
    return {first + index: ("boolean" if index == 4 else "value", kind) for index, kind in enumerate(kinds)}


_PAYLOAD = {1: ("time", INTEGER), 2: ("metrics", MESSAGES), 3: ("seq", INTEGER), 4: ("uuid", TEXT), 5: ("body", BYTES)}
_METRIC = {
    1: ("name", TEXT),
    2: ("alias", INTEGER),
    3: ("time", INTEGER),
    4: ("type", INTEGER),
    5: ("is_historical", INTEGER),
    7: ("is_null", INTEGER),
    9: ("properties", BYTES),
    **_scalars(10),
    16: ("value", BYTES),
    17: ("dataset", BYTES),
    18: ("template", BYTES),
}
_PROPERTIES = {1: ("names", TEXTS), 2: ("values", MESSAGES)}
_PROPERTY = _scalars(3)
_TEMPLATE = {2: ("metrics", MESSAGES), 3: ("parameters", MESSAGES), 5: ("is_definition", INTEGER)}
_PARAMETER = {1: ("name", TEXT), 2: ("type", INTEGER), **_scalars(3)}
_DATASET = {2: ("columns", TEXTS), 3: ("types", wire.INTEGERS), 4: ("rows", MESSAGES)}
_ROW = {1: ("cells", MESSAGES)}
_CELL = _scalars(1)


class Leaf(NamedTuple):
    """One value of a metric. `path` is empty, or names a member or a cell, such as `.Motor.Speed` or `.0.Weight`."""

    path: str
    raw: int | float | str | bytes | None
    data_type: int  # 0 if it is omitted
    time_ms: int | None
    is_historical: bool
    quality: int | None
    unit: str


class Metric(NamedTuple):
    """`replaced` has the paths of its datasets and nulls. Earlier values below them end unless `leaves` has them."""

    name: str
    alias: int | None
    leaves: list[Leaf]
    replaced: list[str]


class Payload(NamedTuple):
    """A message. Template definitions are omitted."""

    sequence: int | None
    metrics: list[Metric]
    time_ms: int | None = None

    @property
    def has_history(self) -> bool:
        """If so, some nodes give it the time of a value instead of that of its sending."""
        return any(leaf.is_historical for metric in self.metrics for leaf in metric.leaves)


def decode_payload(data: bytes) -> Payload:
    """Raises Malformed."""
    fields = wire.decode(data, _PAYLOAD)
    if fields.get("uuid") == _COMPRESSED:
        fields = wire.decode(_inflated(fields.get("body", b"")), _PAYLOAD)
    metrics, count = list[Metric](), 0
    outer = Leaf("", None, 0, fields.get("time"), False, None, "")
    for encoded in fields.get("metrics", ()):
        entry = wire.decode(encoded, _METRIC)
        metric = Metric(entry.get("name", ""), entry.get("alias"), [], [])
        for leaf in _leaves(entry, outer, metric.replaced, 0):
            metric.leaves.append(leaf)
            if (count := count + 1) > VALUES_MAX:
                raise Malformed(f"it has more than {VALUES_MAX:,} values")
        metrics.append(metric)
    return Payload(fields.get("seq"), metrics, fields.get("time"))


def rebirth_request(now_ms: int) -> bytes:
    """The payload of the command that makes a node repeat its births."""
    metric = (1, REBIRTH.encode()), (3, now_ms), (4, _BOOLEAN), (14, 1)
    return wire.encode_field(1, now_ms) + wire.encode_field(2, b"".join(wire.encode_field(*item) for item in metric))


def _inflated(body: bytes) -> bytes:
    inflater = zlib.decompressobj(32 + zlib.MAX_WBITS)  # zlib or gzip
    try:
        data = inflater.decompress(body, INFLATED_BYTES_MAX)
    except zlib.error as error:
        raise Malformed("its compressed body is damaged") from error
    if not inflater.eof:
        raise Malformed(f"its compressed body is incomplete, or larger than {INFLATED_BYTES_MAX >> 20} MiB")
    return data


def _leaves(entry: dict[str, Any], outer: Leaf, replaced: list[str], depth: int) -> Iterator[Leaf]:
    """A member inherits the time and the quality of its template. A historical value inherits no current time."""
    quality, unit = _properties(entry["properties"]) if "properties" in entry else (None, "")
    is_historical = outer.is_historical or bool(entry.get("is_historical"))
    quality = outer.quality if quality is None else quality
    time_ms = entry.get("time", outer.time_ms if is_historical == outer.is_historical else None)
    leaf = Leaf(outer.path, _raw(entry), entry.get("type", 0), time_ms, is_historical, quality, unit)
    if not is_historical and "template" not in entry and leaf.raw is None:
        replaced.append(leaf.path)
    if entry.get("is_null") or entry.keys().isdisjoint(("template", "dataset")):
        yield leaf
    elif "dataset" in entry:
        yield from _cells(wire.decode(entry["dataset"], _DATASET), leaf)
    elif not (template := wire.decode(entry["template"], _TEMPLATE)).get("is_definition"):
        if depth == DEPTH_MAX:
            raise Malformed(f"its templates are nested more than {DEPTH_MAX} deep")
        for name, schema in (("metrics", _METRIC), ("parameters", _PARAMETER)):
            for member in (wire.decode(encoded, schema) for encoded in template.get(name, ())):
                if not member.get("name"):
                    raise Malformed("a member of a template has no name")
                yield from _leaves(member, leaf._replace(path=f"{leaf.path}.{member['name']}"), replaced, depth + 1)


def _raw(entry: dict[str, Any]) -> Any:
    if entry.get("is_null"):
        return None
    return bool(entry["boolean"]) if "boolean" in entry else entry.get("value")


def _cells(dataset: dict[str, Any], outer: Leaf) -> Iterator[Leaf]:
    columns, types = dataset.get("columns", ()), dataset.get("types", ())
    for number, row in enumerate(dataset.get("rows", ())):
        cells = wire.decode(row, _ROW).get("cells", ())
        if not len(cells) == len(columns) == len(types):
            raise Malformed("a row of a dataset does not match its columns")
        for column, data_type, cell in zip(columns, types, cells, strict=True):
            path = f"{outer.path}.{number}.{column}"
            yield outer._replace(path=path, raw=_raw(wire.decode(cell, _CELL)), data_type=data_type, unit="")


def _properties(data: bytes) -> tuple[int | None, str]:
    """The quality code and the unit. A quality that is no integer counts as bad."""
    fields = wire.decode(data, _PROPERTIES)
    encoded = dict(zip(fields.get("names", ()), fields.get("values", ()), strict=False))
    quality, *units = (_raw(wire.decode(encoded.get(name, b""), _PROPERTY)) for name in ("Quality", *_UNIT_NAMES))
    code = quality if quality is None or isinstance(quality, int) else 0
    return code, next((unit for unit in units if isinstance(unit, str)), "")


def needs_type(raw: object) -> bool:
    """Whether only its type shows the sign of a value, or its elements."""
    return type(raw) in (int, bytes)


def value_of(raw: Any, data_type: int) -> Value:
    """A number, with booleans as 0 and 1, or else text. Raises Malformed if the type does not fit."""
    if isinstance(raw, bytes):
        is_binary = data_type in _BINARY
        return b64encode(raw).decode() if is_binary else msgspec.json.encode(_array(raw, data_type)).decode()
    if type(raw) is not int:
        return int(raw) if isinstance(raw, bool) else raw
    if data_type == _DATE_TIME:
        return _time_text(raw)
    if not (bits := _SIGNED_BITS.get(data_type) or _UNSIGNED_BITS.get(data_type)):
        raise Malformed(f"an integer has the data type {data_type}")
    number = raw & (1 << bits) - 1  # senders extend the sign to 32 bits, to 64, or not at all
    if data_type in _SIGNED_BITS and number >> bits - 1:
        number -= 1 << bits
    if raw >> bits and raw not in (number % (1 << 32), number % (1 << 64)):
        raise Malformed(f"{raw} is out of range for the data type {data_type}")
    return number if bits < 64 or fits(number, FLOAT64) else str(number)


def _array(data: bytes, data_type: int) -> list[Any]:
    if len(data) > 8 * VALUES_MAX:
        raise Malformed(f"an array has more than {8 * VALUES_MAX:,} bytes")
    if data_type == _STRING_ARRAY:
        return data.decode(errors="replace").removesuffix("\0").split("\0") if data else []
    if data_type == _BOOLEAN_ARRAY:
        count, bits = int.from_bytes(data[:4], "little"), data[4:]
        if count > 8 * len(bits):
            raise Malformed("an array of booleans is too short")
        return [bool(bits[index // 8] << index % 8 & 0x80) for index in range(count)]
    if not (code := _ARRAY_CODES.get(data_type)) or len(data) % struct.calcsize(f"<{code}"):
        raise Malformed(f"{len(data)} bytes do not fit the data type {data_type}")
    items = [item for (item,) in struct.iter_unpack(f"<{code}", data)]
    if data_type == _DATE_TIME_ARRAY:
        return list(map(_time_text, items))
    return list(map(wire.shortest_float, items)) if code == "f" else items


def _time_text(time_ms: int) -> str:
    try:
        return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds")
    except OverflowError as error:
        raise Malformed(f"the time {time_ms} is out of range") from error
