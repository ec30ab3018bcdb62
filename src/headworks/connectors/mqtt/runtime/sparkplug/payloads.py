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

from headworks.connector_api.float32 import float32_text
from headworks.connectors.mqtt.runtime.sparkplug.messages import MESSAGES, Malformed, limited, parse, parse_each
from headworks.model.records.field_types import FLOAT64, fits

VALUES_MAX, DEPTH_MAX, INFLATED_BYTES_MAX = 20_000, 8, 8 << 20  # of one message
REBIRTH = "Node Control/Rebirth"
_COMPRESSED = b"SPBV1.0_COMPRESSED"  # the `uuid` with which Eclipse Tahu wraps a payload
_BOOLEAN, _DATE_TIME, _BOOLEAN_ARRAY, _STRING_ARRAY, _DATE_TIME_ARRAY = 11, 13, 32, 33, 34
_SIGNED_BITS, _UNSIGNED_BITS = {1: 8, 2: 16, 3: 32, 4: 64}, {5: 8, 6: 16, 7: 32, 8: 64}  # by data type
_ARRAY_CODES = dict(enumerate("bhiqBHIQfd", 22)) | {_DATE_TIME_ARRAY: "q"}  # for `struct`, by data type
_BINARY = (17, 18)
_UNIT_NAMES = (b"engUnit", b"unit", b"units")
_EPOCH = datetime.fromtimestamp(0, UTC)
Value = float | str | None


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
    payload = parse("Payload", data)
    if payload.uuid == _COMPRESSED:
        payload = parse("Payload", _inflated(payload.body))
    metrics, count = list[Metric](), 0
    outer = Leaf("", None, 0, _optional(payload, "time"), False, None, "")
    for entry in parse_each("Metric", payload.metrics):
        metric = Metric(_text(entry.name), _optional(entry, "alias"), [], [])
        for leaf in _leaves(entry, outer, metric.replaced, 0):
            metric.leaves.append(leaf)
            if (count := count + 1) > VALUES_MAX:
                raise Malformed(f"it has more than {VALUES_MAX:,} values")
        metrics.append(metric)
    return Payload(_optional(payload, "seq"), metrics, outer.time_ms)


def rebirth_request(now_ms: int) -> bytes:
    """The payload of the command that makes a node repeat its births."""
    metric = MESSAGES["Metric"](name=REBIRTH.encode(), time=now_ms, type=_BOOLEAN, boolean=True)
    return bytes(MESSAGES["Payload"](time=now_ms, metrics=[metric.SerializeToString()]).SerializeToString())


def _inflated(body: bytes) -> bytes:
    inflater = zlib.decompressobj(32 + zlib.MAX_WBITS)  # zlib or gzip
    try:
        data = inflater.decompress(body, INFLATED_BYTES_MAX)
    except zlib.error as error:
        raise Malformed("its compressed body is damaged") from error
    if not inflater.eof:
        raise Malformed(f"its compressed body is incomplete, or larger than {INFLATED_BYTES_MAX >> 20} MiB")
    return data


def _leaves(entry: Any, outer: Leaf, replaced: list[str], depth: int) -> Iterator[Leaf]:
    """The values of a metric.

    A member inherits the time and the quality of its template. A historical value inherits no current time.
    """
    quality, unit = _properties(entry.properties) if entry.HasField("properties") else (None, "")
    is_historical = outer.is_historical or entry.is_historical
    quality = outer.quality if quality is None else quality
    time_ms = _optional(entry, "time")
    if time_ms is None and is_historical == outer.is_historical:
        time_ms = outer.time_ms
    raw = None if entry.is_null else _raw(entry)
    leaf = Leaf(outer.path, raw, entry.type, time_ms, is_historical, quality, unit)
    kind = entry.WhichOneof("value")
    if not is_historical and kind != "template" and raw is None:
        replaced.append(leaf.path)
    if entry.is_null or kind not in ("template", "dataset"):
        yield leaf
    elif kind == "dataset":
        yield from _cells(entry.dataset, leaf)
    elif not entry.template.is_definition:
        yield from _members(entry.template, leaf, replaced, depth)


def _members(template: Any, outer: Leaf, replaced: list[str], depth: int) -> Iterator[Leaf]:
    """The values of the metrics and parameters in an instance of a template."""
    if depth == DEPTH_MAX:
        raise Malformed(f"its templates are nested more than {DEPTH_MAX} deep")
    for member in parse_each("Metric", template.metrics):
        yield from _leaves(member, outer._replace(path=_member_path(outer, member)), replaced, depth + 1)
    for parameter in parse_each("Parameter", template.parameters):
        leaf = outer._replace(
            path=_member_path(outer, parameter), raw=_raw(parameter), data_type=parameter.type, unit=""
        )
        if leaf.raw is None and not leaf.is_historical:
            replaced.append(leaf.path)
        yield leaf


def _member_path(template: Leaf, member: Any) -> str:
    if not member.name:
        raise Malformed("a member of a template has no name")
    return f"{template.path}.{_text(member.name)}"


def _optional(message: Any, name: str) -> int | None:
    return getattr(message, name) if message.HasField(name) else None


def _text(data: bytes) -> str:
    return data.decode(errors="replace")


def _raw(message: Any) -> Any:
    """The scalar value of a message, or None."""
    match message.WhichOneof("value"):
        case None | "template" | "dataset":
            return None
        case "text":
            return _text(message.text)
        case "float":
            return _shortest_float(message.float)
        case kind:
            return getattr(message, kind)


def _shortest_float(value: float) -> float:
    """A 32-bit float as its sender wrote it: 0.1 instead of 0.10000000149."""
    return float(float32_text(value)) if abs(value) < float("inf") else value


def _cells(dataset: Any, outer: Leaf) -> Iterator[Leaf]:
    columns = list(map(_text, limited(dataset.columns)))
    for number, row in enumerate(parse_each("Row", dataset.rows)):
        if not len(row.cells) == len(columns) == len(dataset.types):
            raise Malformed("a row of a dataset does not match its columns")
        for column, data_type, cell in zip(columns, dataset.types, parse_each("Cell", row.cells), strict=True):
            yield outer._replace(path=f"{outer.path}.{number}.{column}", raw=_raw(cell), data_type=data_type, unit="")


def _properties(properties: Any) -> tuple[int | None, str]:
    """The quality code and the unit. A quality that is no integer counts as bad."""
    encoded = dict(zip(limited(properties.names), properties.values, strict=False))
    quality, *units = (
        _raw(parse("Property", encoded[name])) if name in encoded else None for name in (b"Quality", *_UNIT_NAMES)
    )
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
    return list(map(_shortest_float, items)) if code == "f" else items


def _time_text(time_ms: int) -> str:
    try:
        return (_EPOCH + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds")
    except OverflowError as error:
        raise Malformed(f"the time {time_ms} is out of range") from error
