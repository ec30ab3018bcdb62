"""Record SQL: what a SELECT makes of records, in an SQLite in memory.

    query = RecordQuery("select *, celsius * 1.8 + 32 as fahrenheit from records where quality = 'good'")
    query.apply(record)                            # no record, one or several

The table `records` has one row, the record. Its columns are `key`, `time` (seconds since 1970), `headers` (JSON), and
the fields of the value. A value that is no JSON object is the column `value`. A field that is called `key`, `time` or
`headers` is the column `value_key`, `value_time` or `value_headers`.

The result's columns of these names make the new record; `key`, `time` and `headers` stay as they are when the query
does not select them. `select *, price / 100 as price` replaces a field. What the query does not change keeps its exact
value: SQLite has neither true nor false nor lists, so a column of the same name and value is taken from the record.
`select *` passes a record on byte by byte.

One record at a time: so the result never depends on how many records arrived together. Read next: `record_fields.py`.
"""

from __future__ import annotations

import base64
import json
import re
import sqlite3
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from math import isfinite
from types import MappingProxyType
from typing import Any, NamedTuple

import msgspec

from headworks.errors import Refused
from headworks.model.escaping import encode_json
from headworks.model.wire_format import KEY_ID_HEADER, VALUE_ID_HEADER, without_schema_id
from headworks.streams.log.record_batch import Headers, Record
from headworks.streams.record_fields import text_of
from headworks.streams.sql_text import normalized, quoting_problem

OWN = ("key", "time", "headers")
ALONE = "value"  # the column of a value that is no JSON object
FIELDS_MAX = 900  # of a record, since SQLite takes so many values at a time
DEPTH_MAX = 200  # of lists and objects in each other; Python reads more than it can write again
QUERY_S_MAX = 10.0  # for one record
SHAPES_MAX = 500  # combinations of fields whose statements are kept
UNKNOWN_MAX = 100  # names in a query that a record does not have
SECONDS_MAX = 10**11  # the year 5138; a larger time is in milliseconds, microseconds or nanoseconds
_STEPS = 100_000  # of SQLite's machine, between two looks at the clock
_SECOND = re.compile(r"(.+):\d+", re.DOTALL)  # what SQLite calls a column whose name is taken
_UNKNOWN = re.compile(r"no such column: (?:\w+\.)?(.+)", re.DOTALL)
Types = Mapping[str, type[bool | int]]
_AS_IT_IS = frozenset({str, float, type(None)})  # types of fields that SQLite takes
_decode = msgspec.json.Decoder().decode


class Row(NamedTuple):
    """A record as SQLite gets it: by column, and by column the field and its value in the record."""

    columns: dict[str, Any]
    fields: dict[str, tuple[str, Any]]
    is_object: bool


class _Shape(NamedTuple):
    """What records with the same columns have in common: columns that only the query has, and the whole statement."""

    absent: tuple[str, ...]
    statement: str


class RecordQuery:
    """Not for several threads at once. `unknown`: names that the query asks for and no record has had so far.
    `types`: of fields that the query makes, if they are known: in a `bool` 0 and 1 become false and true, and in an
    `int` 2.0 becomes 2.
    """

    def __init__(self, sql: str, types: Types = MappingProxyType({})) -> None:
        self.sql = normalized(sql)
        self._types = types
        self.unknown: set[str] = set()
        self._seen: set[str] = set()  # columns that a record has had
        self._database = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self._database.set_progress_handler(self._is_late, _STEPS)
        self._until = 0.0
        self._shapes: dict[tuple[str, ...], _Shape] = {}  # by the columns of records

    def apply(self, record: Record) -> list[Record]:
        """The records that the query makes of this one. Refused when it fails."""
        row = row_of(record)
        names, values = tuple(row.columns), tuple(row.columns.values())
        if len(names) > FIELDS_MAX:
            raise Refused(f"cannot query a record with {len(names)} fields", hint=f"{FIELDS_MAX} are possible")
        columns, found = self._select(names, values)
        absent = self._shapes[names].absent
        made = []
        for one in found:
            result = by_column(columns, one, row.columns)
            if absent:  # a field that the record lacks stays away, also if the query names it
                result = {name: value for name, value in result.items() if value is not None or name not in absent}
            is_same = tuple(result) == names and tuple(result.values()) == values
            made.append(record if is_same else record_of(result, record, row, self._types))
        return made

    def _select(self, names: tuple[str, ...], values: tuple[Any, ...]) -> tuple[list[str], list[tuple[Any, ...]]]:
        self._until = time.monotonic() + QUERY_S_MAX
        try:
            absent, statement = self._shapes.get(names) or self._shape(names)
            cursor = self._database.execute(statement, (*values, *[None] * len(absent)) if absent else values)
            return [one[0] for one in cursor.description], cursor.fetchall()
        except (sqlite3.Error, OverflowError, ValueError) as error:
            told = f"it took longer than {QUERY_S_MAX:.0f} s" if str(error) == "interrupted" else str(error)
            raise Refused(f"cannot run the SQL: {told}", code="sql") from error

    def _shape(self, names: tuple[str, ...]) -> _Shape:
        """What to ask SQLite about records with these columns. Others that the query asks for are null."""
        absent: list[str] = []
        while len(absent) < UNKNOWN_MAX:
            unknown = unknown_column(self._database, self.sql, (*names, *absent))
            if unknown is None:
                break
            absent.append(unknown)
        if len(self._shapes) >= SHAPES_MAX:
            self._shapes.clear()
        shape = self._shapes[names] = _Shape(tuple(absent), _statement(self.sql, (*names, *absent)))
        self._seen.update(map(str.casefold, names))
        self.unknown = {name for name in {*self.unknown, *absent} if name.casefold() not in self._seen}
        return shape

    def _is_late(self) -> bool:
        return time.monotonic() > self._until


def query_problem(sql: str, fields: Collection[str] | None = None) -> tuple[str, str | None] | None:
    """Why SQLite refuses a query, and the unknown column if that is the reason; None when it is right. `fields`: those
    that a record can have; None: any.
    """
    if problem := quoting_problem(sql) if normalized(sql) else "there is no query":
        return problem, None
    database = sqlite3.connect(":memory:")
    sql, names = normalized(sql), [*OWN, *columns_of(fields or ())]
    try:
        while True:
            unknown = unknown_column(database, sql, names)
            if unknown is None:
                database.execute(f"explain {_statement(sql, names)}", (None,) * len(names)).close()
                return None
            if fields is not None or len(names) > UNKNOWN_MAX:
                return f"no such column: {unknown}", unknown
            names.append(unknown)
    except sqlite3.Error as error:
        return _own_words(database, sql, names) or str(error), None
    finally:
        database.close()


def _own_words(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str:
    """What SQLite says about the query without what we put around it; empty when it has nothing against that."""
    if sql[:4].casefold() == "with":
        return ""
    try:
        database.execute(f"explain {_table(names)} {sql}", (None,) * len(names)).close()
    except sqlite3.Error as error:
        return str(error)
    return "" if sql[:6].casefold() in ("select", "values") else "it is not a SELECT"


def unknown_column(database: sqlite3.Connection, sql: str, names: Sequence[str]) -> str | None:
    """A column that the query asks for and that is not among these; None when there is none."""
    try:
        database.execute(f"explain {_statement(sql, names)}", (None,) * len(names)).close()
    except sqlite3.OperationalError as error:
        if found := _UNKNOWN.fullmatch(str(error)):
            return found[1]
        raise
    return None


def _statement(sql: str, names: Sequence[str]) -> str:
    """The query may begin with a WITH of its own, and end with a comment."""
    return f"{_table(names)} select * from (\n{sql}\n)"


def _table(names: Sequence[str]) -> str:
    columns = ", ".join(f'"{name.replace(chr(34), chr(34) * 2)}"' for name in names)
    return f"with records({columns}) as (values({', '.join('?' * len(names))}))"


# --- from a record to a row


def row_of(record: Record) -> Row:
    """The record as SQLite gets it."""
    headers = encode_json({name: text_of(value) for name, value in record.headers}).decode() if record.headers else None
    own = {"key": _plain(record.key), "time": record.timestamp_ms / 1000, "headers": headers}
    data = None if record.value is None else without_schema_id(record.value)
    value = _object(data)
    if value is None:
        return Row({**own, ALONE: _plain(data)}, {}, False)
    columns = _columns(tuple(value))
    bound = [one if type(one) in _AS_IT_IS else _bound(one) for one in value.values()]
    own.update(zip(columns, bound, strict=True))
    return Row(own, dict(zip(columns, value.items(), strict=True)), True)


@lru_cache(maxsize=SHAPES_MAX)
def _columns(fields: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(columns_of(fields))


def columns_of(fields: Collection[str]) -> Iterator[str]:
    """The column of each field. SQLite does not tell `a` from `A`, so the second becomes `A_2`."""
    taken = set(OWN)
    for field in fields:
        column, number = f"value_{field}" if field.casefold() in OWN else field, 2
        while column.casefold() in taken:
            column, number = f"{field}_{number}", number + 1
        taken.add(column.casefold())
        yield column


def _object(value: bytes | None) -> dict[str, Any] | None:
    if value is None or value[:1] not in (b"{", b" ", b"\n", b"\t", b"\r", b"\xef"):
        return None
    try:
        try:
            found = _decode(value)
        except msgspec.DecodeError:  # Windows begins with a byte order mark, and Python writes NaN
            found = json.loads(value.decode("utf-8-sig"), parse_constant=_finite, parse_float=_finite)
            encode_json(found)  # halves of characters cannot be written again
    except (ValueError, RecursionError):
        return None
    may_be_deep = len(value) > 2 * DEPTH_MAX and value.count(b"{") + value.count(b"[") > DEPTH_MAX
    return found if isinstance(found, dict) and not (may_be_deep and _is_too_deep(found)) else None


def _is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(DEPTH_MAX):
        inner = (part for one in level for part in (one.values() if isinstance(one, dict) else one))
        if not (level := [part for part in inner if type(part) in (dict, list)]):
            return False
    return True


def _finite(text: str) -> float | None:
    number = float(text)
    return number if isfinite(number) else None


def _plain(data: bytes | None) -> str | bytes | None:
    """Text if it is some."""
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return data


def _bound(value: Any) -> Any:
    """A field as SQLite takes it: lists and objects as JSON, whole numbers beyond 64 bits as the nearest others."""
    if isinstance(value, dict | list):
        return encode_json(value).decode()
    if isinstance(value, bool):
        return int(value)
    return float(str(value)) if isinstance(value, int) and not -(2**63) <= value < 2**63 else value


# --- from a row to a record


def by_column(columns: Sequence[str], values: Sequence[Any], known: Mapping[str, Any]) -> dict[str, Any]:
    """A row of a result. Of two columns with one name it has the one that the query has made. `known`: the record's."""
    places = _renamed(tuple(columns), tuple(known))
    if not places:
        return dict(zip(columns, values, strict=True))
    result = dict[str, Any]()
    for at, (column, value) in enumerate(zip(columns, values, strict=True)):
        name = places.get(at, column)
        if name not in result or name not in known or value != known[name] or type(value) is not type(known[name]):
            result[name] = value
    return result


@lru_cache(maxsize=SHAPES_MAX)
def _renamed(columns: tuple[str, ...], known: tuple[str, ...]) -> dict[int, str]:
    """The places of columns that SQLite has renamed to `NAME:1` because of an earlier one, with the names they had."""
    found = dict[int, str]()
    for at, column in enumerate(columns):
        parts = _SECOND.fullmatch(column)
        if parts and parts[1] in columns[:at] and column not in known:
            found[at] = parts[1]
    return found


def record_of(result: Mapping[str, Any], record: Record, row: Row, types: Types = MappingProxyType({})) -> Record:
    """The record that a row of the result is. What it does not say stays as in `record`."""
    own, columns = row.columns, _own_columns(tuple(result))
    made = Record(record.key, record.value, record.headers, record.timestamp_ms)
    for name, column in columns.items():
        value = result[column]
        if value == own[name] and type(value) is type(own[name]):
            continue
        if name == "key":
            made = made._replace(key=_text(value))
        elif name == "time":
            made = made._replace(timestamp_ms=milliseconds(value))
        else:
            made = made._replace(headers=_headers(value))
    taken = columns.values()
    rest = {name: value for name, value in result.items() if name not in taken}
    return made._replace(value=_value_of(rest, record, row, types))


def _value_of(rest: Mapping[str, Any], record: Record, row: Row, types: Types) -> bytes | None:
    """The value that these columns are. If they change nothing, the id of its schema stays."""
    own = row.columns
    if not row.is_object and tuple(rest) == (ALONE,):
        return record.value if rest[ALONE] == own[ALONE] else _text(rest[ALONE])
    if record.value is None and all(one is None for one in rest.values()):  # a tombstone
        return None
    fields = dict[str, Any]()
    for column, value in rest.items():
        if column in row.fields and value == (was := own[column]) and type(value) is type(was):  # not changed
            field, known = row.fields[column]
            fields[field] = known
        else:
            field, made_of_it = _field(column, value, row)
            fields[field] = made_of_it if field not in types else _of_type(types[field], made_of_it)
    value = encode_json(fields)
    has_id = (record.value or b"")[:1] == b"\0" or VALUE_ID_HEADER in (own.get("headers") or "")
    return record.value if has_id and row.is_object and value == encode_json(dict(row.fields.values())) else value


def without_stale_schema_ids(made: Record, record: Record) -> Record:
    """What was made of a record, without the headers that name the schema of a key or value that has changed."""
    if made is record or not record.headers:
        return made
    changed = {KEY_ID_HEADER: made.key != record.key, VALUE_ID_HEADER: made.value != record.value}
    stale = [one for one in record.headers if changed.get(one[0])]
    return made._replace(headers=tuple(one for one in made.headers if one not in stale)) if stale else made


@lru_cache(maxsize=SHAPES_MAX)
def _own_columns(names: tuple[str, ...]) -> dict[str, str]:
    """Those of the result that are no fields of the value: `key`, `time` and `headers`, as the query spells them."""
    return {name.casefold(): name for name in names if name.casefold() in OWN}


def _field(column: str, value: Any, row: Row) -> tuple[str, Any]:
    """A field that the query has made. Texts of the record stay texts, even if they look like JSON."""
    name = column.removeprefix("value_") if column.casefold().removeprefix("value_") in OWN else column
    if isinstance(value, bytes):
        raise Refused(f"cannot write the column `{column}`: it is binary", hint="use hex() or cast(… as text)")
    if isinstance(value, str) and value[:1] in ("{", "["):
        if any(value == known for _, known in row.fields.values()):
            return name, value
        try:
            found = _decode(value)
            return name, value if len(value) > 2 * DEPTH_MAX and _is_too_deep(found) else found
        except (msgspec.DecodeError, RecursionError):
            pass
    return name, value


def _of_type(kind: type[bool | int], value: Any) -> Any:
    """A number as its field wants it, if it can be one."""
    is_number = isinstance(value, int | float) and (value in (0, 1) if kind is bool else value == value // 1)
    return kind(value) if is_number else value


def _text(value: Any) -> bytes | None:
    return value if value is None or isinstance(value, bytes) else str(value).encode()


def seconds_of(number: float) -> float:
    """A time since 1970, whether it is in seconds, milliseconds, microseconds or nanoseconds."""
    return number / next((per_s for per_s in (1, 10**3, 10**6) if abs(number) < SECONDS_MAX * per_s), 10**9)


def milliseconds(value: Any) -> int:
    """The time of a record, from a number or from a text in ISO 8601, which is in UTC unless it has a zone."""
    try:
        if isinstance(value, str):
            found = datetime.fromisoformat(value)
            seconds = found.replace(tzinfo=found.tzinfo or UTC).timestamp()
        else:
            seconds = seconds_of(value)
        if 0 <= seconds < SECONDS_MAX:
            return round(seconds * 1000)
    except (TypeError, ValueError, OverflowError):
        pass
    hint = "it is a time since 1970, or a text such as 2026-01-31T12:00:00Z"
    raise Refused(f"cannot use {value!r} as the `time` of a record", hint=hint)


def _headers(value: Any) -> Headers:
    found = {} if value is None else _object(value.encode()) if isinstance(value, str) else None
    if found is None:
        raise Refused(f"cannot use {value!r} as `headers`", hint="write json_object('name', 'value')")
    return tuple((name, None if one is None else _header(one)) for name, one in found.items())


def _header(value: Any) -> bytes:
    if isinstance(value, dict) and value.keys() == {"base64"}:  # as the column shows a header that is no text
        with suppress(TypeError, ValueError):
            return base64.b64decode(value["base64"], validate=True)
    return value.encode() if isinstance(value, str) else encode_json(value)
