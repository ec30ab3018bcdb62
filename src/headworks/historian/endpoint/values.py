"""PostgreSQL's types: encodes results from DuckDB's text form, and decodes parameters into it. Pure."""

import re
import struct
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

from headworks.errors import Refused
from headworks.historian.endpoint.protocol import Fields, decoded, unsupported


class PgType(NamedTuple):
    """`size` is -1 if it varies. Parameters are cast to the first of `duckdb_types`."""

    oid: int
    name: str
    sql_name: str
    size: int
    array_oid: int
    duckdb_types: tuple[str, ...] = ()


class Constant(NamedTuple):
    """A parameter. Without a type, its context determines one, as for a quoted literal."""

    value: str | list[str | None] | None
    duckdb_type: str = ""


TEXT = PgType(25, "text", "text", -1, 1009)
TYPES = (
    TEXT,
    PgType(16, "bool", "boolean", 1, 1000, ("boolean",)),
    PgType(19, "name", "name", 64, 1003),
    PgType(20, "int8", "bigint", 8, 1016, ("bigint", "uinteger")),
    PgType(21, "int2", "smallint", 2, 1005, ("smallint", "tinyint", "utinyint")),
    PgType(23, "int4", "integer", 4, 1007, ("integer", "usmallint")),
    PgType(26, "oid", "oid", 4, 1028, ("int8",)),
    PgType(114, "json", "json", -1, 199, ("json", "list", "array", "struct", "map")),
    PgType(700, "float4", "real", 4, 1021, ("float",)),
    PgType(701, "float8", "double precision", 8, 1022, ("double",)),
    PgType(705, "unknown", "unknown", -2, 0),
    PgType(1042, "bpchar", "character", -1, 1014),
    PgType(1043, "varchar", "character varying", -1, 1015),
    PgType(1082, "date", "date", 4, 1182, ("date",)),
    PgType(1083, "time", "time without time zone", 8, 1183, ("time",)),
    PgType(1114, "timestamp", "timestamp without time zone", 8, 1115, ("timestamp", "timestamp_s", "timestamp_ms")),
    PgType(1184, "timestamptz", "timestamp with time zone", 8, 1185, ("timestamptz", "timestamp with time zone")),
    PgType(1186, "interval", "interval", 16, 1187, ("interval",)),
    PgType(1700, "numeric", "numeric", -1, 1231, ("decimal", "hugeint", "uhugeint", "ubigint")),
    PgType(2950, "uuid", "uuid", 16, 2951, ("uuid",)),
)
BY_OID = {kind.oid: kind for kind in TYPES}
_BY_ARRAY_OID = {kind.array_oid: kind for kind in TYPES if kind.array_oid}
_BY_DUCKDB_TYPE = {name: kind for kind in TYPES for name in kind.duckdb_types}
_INTEGERS = {"int2": "!h", "int4": "!i", "int8": "!q", "oid": "!I"}
_FLOATS = {"float4": "!f", "float8": "!d"}
_SPELLINGS = {"true": "t", "false": "f", "inf": "Infinity", "-inf": "-Infinity", "nan": "NaN", "-nan": "NaN"}
_EPOCH = datetime(2000, 1, 1)
_MICROSECOND = timedelta(microseconds=1)
_NEGATIVE = 0x4000  # the sign of a binary numeric, whose digits have the base 10,000
_INTERVAL = re.compile(
    r"(?:(-?\d+) years? ?)?(?:(-?\d+) months? ?)?(?:(-?\d+) days? ?)?(?:(-?)(\d+):(\d\d):([\d.]+))?", re.ASCII
)
_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*+)"|([^,\s][^,]*)', re.DOTALL)


def type_of(duckdb_type: str) -> PgType:
    """The type of a column. Nested values are JSON, as in `hw query`, and any unknown type is text."""
    name = duckdb_type.lower()
    return _BY_DUCKDB_TYPE.get("list" if name.endswith("]") else name.partition("(")[0], TEXT)


def encoder(kind: PgType, *, is_binary: bool) -> Callable[[str], bytes]:
    """The function raises ValueError for a value that the binary format cannot hold."""
    if not is_binary:
        if kind.name == "bool" or kind.name in _FLOATS:
            return lambda text: _SPELLINGS.get(text, text).encode()
        return _interval_text if kind.name == "interval" else str.encode
    if kind.name in _INTEGERS:
        return lambda text: struct.pack(_INTEGERS[kind.name], int(text))
    if kind.name in _FLOATS:
        return lambda text: struct.pack(_FLOATS[kind.name], float(text))
    return _BINARY_ENCODERS.get(kind.name, str.encode)


def _timestamp(text: str) -> bytes:
    moment = datetime.fromisoformat(text)
    return struct.pack("!q", (moment - _EPOCH.replace(tzinfo=moment.tzinfo and UTC)) // _MICROSECOND)


def _interval_text(text: str) -> bytes:
    return re.sub(r"month(s?)", r"mon\1", text).encode()


def _interval(text: str) -> bytes:
    if (match := _INTERVAL.fullmatch(text)) is None:
        raise ValueError(text)
    years, months, days, sign, hours, minutes, seconds = match.groups("0")
    microseconds = int((int(hours) * 3600 + int(minutes) * 60 + Decimal(seconds)) * 10**6)
    return struct.pack("!qii", -microseconds if sign == "-" else microseconds, int(days), int(years) * 12 + int(months))


def _numeric(text: str) -> bytes:
    whole, _, fraction = text.removeprefix("-").partition(".")
    whole = "0" * (-len(whole) % 4) + whole
    padded = whole + fraction + "0" * (-len(fraction) % 4)
    digits = [int(padded[start : start + 4]) for start in range(0, len(padded), 4)]
    sign = _NEGATIVE if text.startswith("-") else 0
    return struct.pack(f"!hhHh{len(digits)}h", len(digits), len(whole) // 4 - 1, sign, len(fraction), *digits)


_BINARY_ENCODERS: dict[str, Callable[[str], bytes]] = {
    "bool": lambda text: bytes([text == "true"]),
    "date": lambda text: struct.pack("!i", (date.fromisoformat(text) - _EPOCH.date()).days),
    "time": lambda text: _timestamp(datetime.combine(_EPOCH, time.fromisoformat(text)).isoformat()),
    "timestamp": _timestamp,
    "timestamptz": _timestamp,
    "interval": _interval,
    "numeric": _numeric,
    "uuid": lambda text: UUID(text).bytes,
}


def parameter(data: bytes | None, oid: int, *, is_binary: bool = False) -> Constant:
    """Decode a parameter whose type the client has declared, or left open with the OID 0."""
    kind = _BY_ARRAY_OID.get(oid) or BY_OID.get(oid or TEXT.oid)
    if kind is None:
        raise unsupported(f"cannot use a parameter of the type with the OID {oid}", "send it as a string")
    duckdb_type = next(iter(kind.duckdb_types), "")
    if data is None:
        return Constant(None, "" if oid in _BY_ARRAY_OID else duckdb_type)
    try:
        if oid in _BY_ARRAY_OID:
            return Constant(_binary_array(data, kind) if is_binary else array_elements(decoded(data)), duckdb_type)
        return Constant(_binary_text(data, kind) if is_binary else decoded(data), duckdb_type)
    except ValueError, ArithmeticError, struct.error:
        raise Refused(f"cannot read a parameter as {kind.sql_name}", sqlstate="22P02") from None


def array_elements(text: str) -> list[str | None]:
    """The elements of a one-dimensional array such as `{a,"b c",NULL}`. Raises ValueError."""
    if not (text.startswith("{") and text.endswith("}")) or text.startswith("{{"):
        raise ValueError(text)
    return [
        None if bare.strip().upper() == "NULL" else bare.strip() or re.sub(r"(?s)\\(.)", r"\1", quoted)
        for quoted, bare in _ELEMENT.findall(text[1:-1])
    ]


def _binary_array(data: bytes, kind: PgType) -> list[str | None]:
    fields = Fields(data)
    dimensions, _, _ = struct.unpack("!III", fields.take(12))
    if dimensions > 1:
        raise ValueError(dimensions)
    count, _ = struct.unpack("!II", fields.take(8)) if dimensions else (0, 0)
    elements = (fields.value() for _ in range(count))
    return [None if element is None else _binary_text(element, kind) for element in elements]


def _binary_text(data: bytes, kind: PgType) -> str:
    if layout := (_INTEGERS | _FLOATS).get(kind.name):
        return repr(struct.unpack(layout, data)[0])
    return _BINARY_DECODERS.get(kind.name, decoded)(data)


def _moment(data: bytes) -> datetime:
    microseconds: int = struct.unpack("!q", data)[0]
    return _EPOCH + microseconds * _MICROSECOND


def _numeric_text(data: bytes) -> str:
    count, weight, sign, scale = struct.unpack("!HhHH", data[:8])
    if sign not in (0, _NEGATIVE) or max(count, abs(weight), scale // 4) > 100:
        raise ValueError(sign)
    digits = "".join(f"{digit:04}" for digit in struct.unpack(f"!{count}H", data[8:]))
    magnitude = Decimal(f"0{digits}e{4 * (weight + 1 - count)}")
    return f"{'-' if sign else ''}{magnitude:.{scale}f}"


_BINARY_DECODERS: dict[str, Callable[[bytes], str]] = {
    "bool": lambda data: str(struct.unpack("?", data)[0]),
    "date": lambda data: str(_EPOCH.date() + timedelta(struct.unpack("!i", data)[0])),
    "time": lambda data: str(_moment(data).time()),
    "timestamp": lambda data: str(_moment(data)),
    "timestamptz": lambda data: f"{_moment(data)}+00",
    "interval": lambda data: "{2} months {1} days {0} microseconds".format(*struct.unpack("!qii", data)),
    "numeric": _numeric_text,
    "uuid": lambda data: str(UUID(bytes=data)),
}
