"""The wire format of Protocol Buffers, as far as Sparkplug needs it. Pure.

A message is a sequence of numbered fields. Its schema is not on the wire, so the caller names the kind of each field.
"""

import struct
from collections.abc import Mapping
from typing import Any

from headworks.connector_api.float32 import float32_text

# The kinds of fields. A repeated one yields a list.
INTEGER, DOUBLE, FLOAT, BYTES, TEXT, MESSAGES, TEXTS, INTEGERS = range(8)
_VARINT, _FIXED_64, _DELIMITED, _FIXED_32 = 0, 1, 2, 5
_WIRE_TYPES = {INTEGER: _VARINT, DOUBLE: _FIXED_64, FLOAT: _FIXED_32}
_UINT64 = (1 << 64) - 1
REPEATED_MAX = 50_000
Schema = Mapping[int, tuple[str, int]]  # by field number: its name and kind


class Malformed(ValueError):
    """The bytes are no valid message, or exceed a limit."""


def decode(data: bytes, schema: Schema) -> dict[str, Any]:
    """The fields that are present, by name. Unknown ones are skipped, and nested messages stay bytes."""
    fields, at = dict[str, Any](), 0
    while at < len(data):
        tag, at = _varint(data, at)
        raw, at = _field(data, at, tag & 7)
        if (field := schema.get(tag >> 3)) is None:
            continue
        name, kind = field
        if tag & 7 != _WIRE_TYPES.get(kind, _DELIMITED) and (kind, tag & 7) != (INTEGERS, _VARINT):
            raise Malformed(f"the field `{name}` has the wrong type")
        if kind < MESSAGES:
            fields[name] = _value(raw, kind)
            continue
        items = fields.setdefault(name, [])
        items += _packed(raw) if kind == INTEGERS and isinstance(raw, bytes) else [_value(raw, kind)]
        if len(items) > REPEATED_MAX:
            raise Malformed(f"the field `{name}` has more than {REPEATED_MAX:,} entries")
    return fields


def _field(data: bytes, at: int, wire_type: int) -> tuple[int | bytes, int]:
    if wire_type == _VARINT:
        return _varint(data, at)
    if wire_type == _DELIMITED:
        size, at = _varint(data, at)
    elif wire_type in (_FIXED_32, _FIXED_64):
        size = 4 if wire_type == _FIXED_32 else 8
    else:
        raise Malformed("it is not in the format of Protocol Buffers")
    if at + size > len(data):
        raise Malformed("it ends within a field")
    return data[at : at + size], at + size


def _varint(data: bytes, at: int) -> tuple[int, int]:
    if at < len(data) and data[at] < 0x80:
        return data[at], at + 1
    number = 0
    for index, byte in enumerate(data[at : at + 10]):
        number |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return number & _UINT64, at + index + 1
    raise Malformed("it has an unterminated integer")


def _packed(data: bytes) -> list[int]:
    numbers, at = list[int](), 0
    while at < len(data) and len(numbers) <= REPEATED_MAX:
        number, at = _varint(data, at)
        numbers.append(number)
    return numbers


def _value(raw: Any, kind: int) -> Any:
    if kind in (TEXT, TEXTS):
        return raw.decode(errors="replace")
    if kind == DOUBLE:
        return struct.unpack("<d", raw)[0]
    return shortest_float(struct.unpack("<f", raw)[0]) if kind == FLOAT else raw


def shortest_float(value: float) -> float:
    """A 32-bit float as its sender wrote it: 0.1 instead of 0.10000000149."""
    return float(float32_text(value)) if abs(value) < float("inf") else value


def encode_field(number: int, value: int | bytes) -> bytes:
    """An unsigned integer, a string or a nested message."""
    if isinstance(value, int):
        return _encode_varint(number << 3 | _VARINT) + _encode_varint(value)
    return _encode_varint(number << 3 | _DELIMITED) + _encode_varint(len(value)) + value


def _encode_varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])
