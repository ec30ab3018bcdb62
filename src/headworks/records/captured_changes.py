"""The headers by which a captured record describes its source. Pure.

    hw-change   a `CapturedChange` as JSON
    hw-table    the name of the table

A snapshot that replaces earlier rows starts with a truncate marker (`truncation.py`) whose operation is `begin`, and
ends with the record that has `last`. A capture with `tables=` sends an end marker for that, adds `hw-table`, and
prefixes its keys with the table. A capture with `table=` flags its last row instead, so its consumers get no extra
record.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Literal

import msgspec

from headworks.records.typed_records import CACHED_HEADERS_MAX, declared_types
from headworks.streams.log.record_batch import Headers, Record

CHANGE_HEADER, TABLE_HEADER = "hw-change", "hw-table"
INPUT_HEADER = "hw-change-input"  # exists only while a query runs; see `stage/capture/change_relay.py`
END_KEY = b"hw-snapshot-end"
Operation = Literal["begin", "snapshot", "end", "insert", "update", "delete", "truncate"]


class SourceColumns(msgspec.Struct, frozen=True):
    """The columns of a source table, and those that queries have used although it lacks them. Names are casefolded."""

    present: tuple[str, ...]
    missing: tuple[str, ...] = ()
    mentioned: tuple[str, ...] = ()  # the words of transforms whose columns cannot be resolved


class CapturedChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """`key` lists the columns of the source's primary key. It is empty once a transform has replaced the record key."""

    op: Operation
    key: tuple[str, ...] = ()
    last: bool = False
    columns: SourceColumns | None = None  # on the first marker of a snapshot that has passed a query
    non_key: tuple[str, ...] | None = None  # on some deletes; see `non_key_fields`


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def change_header(change: CapturedChange) -> Headers:
    """The header for a change."""
    return ((CHANGE_HEADER, msgspec.json.encode(change)),)


def change_of(record: Record) -> CapturedChange | None:
    """None unless the record has a valid header."""
    for name, value in record.headers:
        if name == CHANGE_HEADER:
            return _parse(value)
    return None


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def _parse(header: bytes | None) -> CapturedChange | None:
    try:
        return msgspec.json.decode(header or b"", type=CapturedChange)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None


def with_change(record: Record, change: CapturedChange | None) -> Record:
    """Replace or remove the header."""
    headers = tuple([header for header in record.headers if header[0] != CHANGE_HEADER])
    return record._replace(headers=headers + change_header(change) if change else headers)


def non_key_fields(tombstone: Record) -> tuple[str, ...]:
    """The fields of a deleted row that are known not to be copies of the source's key, casefolded."""
    if (change := change_of(tombstone)) is None:
        return ()
    if change.non_key is not None:
        return change.non_key
    return tuple([name.casefold() for name in declared_types(tombstone) if name not in change.key])


def deletion_of(row: Mapping[str, object], key: Sequence[str]) -> CapturedChange:
    """The change that deletes a row. A field that equals the key identifies the row just as well."""
    value = row.get(key[0]) if len(key) == 1 else None
    others = tuple([name.casefold() for name, other in row.items() if str(other) != str(value)])
    has_copy = value is not None and len(others) < len(row) - 1
    return CapturedChange("delete", tuple(key), non_key=others if has_copy else None)


def table_of(record: Record) -> str:
    """The table of a record from a capture with `tables=`; otherwise empty."""
    for name, value in record.headers:
        if name == TABLE_HEADER and value:
            return value.decode(errors="replace")
    return ""


def key_prefix(table: str) -> bytes:
    """Keeps the keys of different tables apart in a topic."""
    return f"{table}:".encode() if table else b""
