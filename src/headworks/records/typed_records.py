"""Typed records: exact JSON decoding, and the header that declares the types of a record's fields.

    hw-types: {"id":"int32","amount":"decimal(5,2)","tags":"text[]"}

Each record carries its own types, so they survive topics, links between clusters, dead letters and changes of the
source table without a shared catalog. Fields that the header omits have inferred types.

Read next: `model/records/field_types.py`.
"""

import base64
import json
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from math import inf
from operator import attrgetter
from types import MappingProxyType
from typing import Any, NamedTuple

import msgspec

from headworks.model.records.field_types import FieldTypes, parse_type
from headworks.model.records.wire_format import without_schema_id
from headworks.streams.log.record_batch import Headers, Record

TYPES_HEADER = "hw-types"
NO_TYPES: FieldTypes = MappingProxyType({})
DEPTH_MAX = 200  # of nested arrays and objects; Python decodes more levels than it can encode
CACHED_HEADERS_MAX, CACHED_DECODERS_MAX = 500, 32
_SCALAR = str | int | float | bool | None
_C_LITERAL = re.compile(rb'"(?:[^"\\]|\\.)*+"?|(-?\b(?:nan|ovf)\b)|(-?)\b(inf(?:inity)?)\b', re.IGNORECASE | re.DOTALL)
DOUBLE_DIGITS = 15  # a double preserves any number with this many digits
FRACTION_COST_BYTES = 250  # searching so many takes as long as checking one fraction
_NUMERALS = bytes.maketrans(b"123456789.E", b"0000000000e")
_LONG_NUMBER, _TINY_NUMBER = b"0" * (DOUBLE_DIGITS + 1), b"e-000"  # after `_NUMERALS`


def types_header(types: FieldTypes) -> Headers:
    """The headers that declare these types. Compute them once for all records of a shape."""
    notations = {name: str(field_type) for name, field_type in types.items()}
    return ((TYPES_HEADER, encode_exact(notations)),) if types else ()


def raw_types(record: Record) -> bytes | None:
    """The unparsed header, which is a cheap cache key."""
    for name, value in record.headers:
        if name == TYPES_HEADER:
            return value
    return None


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def parse_types(header: bytes | None) -> FieldTypes:
    """The types in a header, by field. Malformed headers and unknown types are ignored."""
    try:
        notations = msgspec.json.decode(header or b"{}", type=dict[str, str])
    except msgspec.DecodeError, ValueError:
        return NO_TYPES
    return MappingProxyType({name: parsed for name, text in notations.items() if (parsed := parse_type(text))})


def declared_types(record: Record) -> FieldTypes:
    """The types that a record declares, by field."""
    return parse_types(raw_types(record))


def without_types(headers: Headers) -> Headers:
    """All other headers."""
    return tuple([header for header in headers if header[0] != TYPES_HEADER])


def without_stale_types(result: Record, source: Record) -> Record:
    """The output of a program or plugin. If it changed the value, the types that it copied may no longer apply."""
    if result is source or (header := raw_types(result)) is None or header != raw_types(source):
        return result
    return result if result.value == source.value else result._replace(headers=without_types(result.headers))


def _fraction(text: str) -> float | Decimal:
    number = float(text)
    if (len(text) <= DOUBLE_DIGITS + 1 and 1e-300 < abs(number) < 1e300) or repr(number) == text:
        return number
    exact = Decimal(text)
    return number if exact == Decimal(repr(number)) else exact


decode_exact = msgspec.json.Decoder(float_hook=_fraction).decode
_encode = msgspec.json.Encoder(decimal_format="number").encode
_decode_decimals = msgspec.json.Decoder(float_hook=Decimal).decode


def encode_exact(value: Any) -> bytes:
    """JSON with all digits of each Decimal."""
    try:
        return _encode(value)
    except ValueError:
        return _encode(with_infinities(value))


def with_infinities(value: Any, depth: int = 0) -> Any:
    """Spell infinities as `decode_fields` reads them. msgspec would write null for a float and reject a Decimal."""
    if isinstance(value, dict):
        return {name: with_infinities(child, depth + 1) for name, child in value.items()}
    if isinstance(value, (list, tuple)):
        return [with_infinities(child, depth + 2) for child in value]
    if isinstance(value, (float, Decimal)) and value in (inf, -inf):
        literal = "Infinity" if value > 0 else "-Infinity"
        return literal if depth > 1 else msgspec.Raw(literal)
    return value


def decode_fields(value: bytes | None, *, decimals: bool = False) -> dict[str, Any] | None:
    """The fields of a record's value; None unless it is a JSON object. A fraction is a float if that preserves its
    value, and a Decimal otherwise. With `decimals` it is always a Decimal, which also preserves trailing zeros.
    """
    if not value:
        return None
    try:
        try:
            fields = _decode_decimals(value) if decimals else decode_exact(value)
        except msgspec.DecodeError:
            if len(payload := without_schema_id(value)) < len(value):
                return decode_fields(payload, decimals=decimals)
            fields = _decode_lenient(value, decimals)
    except ValueError, ArithmeticError, RecursionError:
        return None
    if type(fields) is not dict:
        return None
    may_be_deep = len(value) > 2 * DEPTH_MAX and value.count(b"{") + value.count(b"[") > DEPTH_MAX
    return None if may_be_deep and is_too_deep(fields) else fields


def decode_columns(values: Sequence[Any], sample: Mapping[str, Any], names: Sequence[str]) -> list[list[Any]] | None:
    """The named fields of all values, as `decode_fields` returns them, but several times faster. None unless each value
    is standard JSON with exactly the fields of `sample`.
    """
    exact = frozenset([*names, *(name for name, value in sample.items() if type(value) in (dict, list))])
    fractions = sum(type(sample[name]) is float for name in exact)
    is_promising = bool(values) and _is_worth_searching(values[0] or b"", fractions)
    is_short = is_promising and _has_short_fractions(b"".join(filter(None, values)))
    return _decoded_columns(values, _StructShape(tuple(sample), exact, has_short_fractions=is_short), names)


def _is_worth_searching(first: bytes, fractions: int) -> bool:
    """Whether it is cheaper to search all values for long numbers than to check each fraction."""
    return len(first) < FRACTION_COST_BYTES * fractions and _has_short_fractions(first)


def _has_short_fractions(data: bytes) -> bool:
    """Whether a double holds each number exactly. One that is too large fails to decode."""
    numerals = data.translate(_NUMERALS)
    return _LONG_NUMBER not in numerals and _TINY_NUMBER not in numerals


def decode_sparse_columns(values: Sequence[Any], fields: Sequence[str], names: Sequence[str]) -> list[list[Any]] | None:
    """Like `decode_columns`, for many values that each have any subset of `fields`. A missing field is None."""
    try:
        data = b"".join(values)
    except TypeError:  # a tombstone
        return None
    if len(fields) * len(values) > len(data):  # each missing field takes memory too
        return None
    shape = _StructShape(
        tuple(fields), frozenset(names), is_sparse=True, has_short_fractions=_has_short_fractions(data)
    )
    return _decoded_columns(values, shape, names)


class _StructShape(NamedTuple):
    """The fields that are not `exact` are validated, but their fractions skip `_fraction`.

    `has_short_fractions`: no number is tiny or has over `DOUBLE_DIGITS` digits, so `_fraction` equals `float`.
    """

    fields: tuple[str, ...]
    exact: frozenset[str]
    is_sparse: bool = False
    has_short_fractions: bool = False


def _decoded_columns(values: Sequence[Any], shape: _StructShape, names: Sequence[str]) -> list[list[Any]] | None:
    try:
        if max(map(len, values)) > 2 * DEPTH_MAX and any(v.count(b"{") + v.count(b"[") > DEPTH_MAX for v in values):
            return None
        rows = list(map(_struct_decoder(shape), values))
    except msgspec.DecodeError, TypeError, ValueError, ArithmeticError, RecursionError:
        return None
    return [list(map(attrgetter(f"field_{shape.fields.index(name)}"), rows)) for name in names]


@lru_cache(maxsize=CACHED_DECODERS_MAX)
def _struct_decoder(shape: _StructShape) -> Callable[[bytes], Any]:
    names = {f"field_{index}": name for index, name in enumerate(shape.fields)}
    inexact, default = (_SCALAR | list[Any] | dict[str, Any], None) if shape.is_sparse else (_SCALAR, msgspec.NODEFAULT)
    types: list[Any] = [(field, Any if name in shape.exact else inexact, default) for field, name in names.items()]
    row = msgspec.defstruct("Row", types, rename=names, forbid_unknown_fields=True, gc=False)
    return msgspec.json.Decoder(row, float_hook=None if shape.has_short_fractions else _fraction).decode


def repaired_json(value: bytes, quote: bytes = b"") -> bytes:
    """JSON without the byte order mark of Windows, the terminator of a C string, or the `nan` and `inf` of `printf`."""
    value = value.removeprefix(BOM_UTF8).rstrip(b"\0 \t\r\n")
    return _C_LITERAL.sub(
        lambda match: b"null" if match[1] else quote + match[2] + b"Infinity" + quote if match[3] else match[0], value
    )


def _decode_lenient(value: bytes, decimals: bool) -> Any:
    """NaN is null. An infinite field is a Decimal, but a nested infinity is a string, because databases require its
    document to be valid JSON.
    """
    text, parse_float = repaired_json(value).decode(), Decimal if decimals else _fraction
    fields = json.loads(text, parse_constant=str, parse_float=parse_float)
    encode_exact(fields)  # rejects lone surrogates
    if type(fields) is dict and "Infinity" in text:
        literals = json.loads(text, parse_constant=Decimal).items()
        fields |= {name: number for name, number in literals if type(number) is Decimal and number.is_infinite()}
    return fields


def is_too_deep(container: Any) -> bool:
    """Whether an array or object has more than `DEPTH_MAX` levels."""
    level = [container]
    for _ in range(DEPTH_MAX):
        children = (child for parent in level for child in (parent.values() if isinstance(parent, dict) else parent))
        if not (level := [child for child in children if type(child) in (dict, list)]):
            return False
    return True


def binary_field(data: bytes) -> dict[str, str]:
    """Bytes as a JSON value."""
    return {"base64": base64.b64encode(data).decode()}


def field_text(value: Any) -> str:
    """A value for a text column: a string as it is, anything else as JSON."""
    if isinstance(value, str):
        return value
    return encode_exact(binary_field(value) if isinstance(value, bytes) else value).decode()
