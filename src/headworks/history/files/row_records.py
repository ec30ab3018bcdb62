"""Converts archived rows back to records.

Missing fields return as null, and values have their column's type. Odd values return to their own field.
"""

import base64
import json
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

import pyarrow as pa

from headworks.history.files.odd_values import join_odd_values
from headworks.history.files.parquet_columns import field_type_of, odd_columns
from headworks.model.records.field_types import TEXT, FieldType
from headworks.records.sql.statements import METADATA_COLUMNS
from headworks.records.typed_records import (
    CACHED_HEADERS_MAX,
    binary_field,
    decode_exact,
    encode_exact,
    types_header,
)
from headworks.streams.log.record_batch import Headers, Record

CONVERTED_ROWS = 2000  # at once
_INFERRED = ("boolean", "int64", "float64", "text")  # a field of another type must have declared it
_FIELD_NAMES = {f"value_{name}": name for name in METADATA_COLUMNS}


def records_of(table: pa.Table) -> Iterator[Record]:
    """The rows in order."""
    for start in range(0, len(table), CONVERTED_ROWS):
        yield from _records(table.slice(start, CONVERTED_ROWS))


def _records(table: pa.Table) -> list[Record]:
    columns, declared = dict[str, list[Any]](), dict[str, FieldType]()
    for field in table.schema:
        if field.name not in METADATA_COLUMNS:
            name, field_type = _FIELD_NAMES.get(field.name, field.name), field_type_of(field.type)
            columns[name] = _values(table[field.name].to_pylist(), field_type)
            if field_type.is_array or field_type.kind not in _INFERRED:
                declared[name] = field_type
    for companion, owner in odd_columns(table.schema).items():
        if (name := _FIELD_NAMES.get(owner, owner)) in columns:
            columns[name], columns[companion] = join_odd_values(columns[name], columns[companion])
    types, blanks = types_header(declared), [None] * len(table)
    headers = table["headers"].to_pylist() if "headers" in table.column_names else blanks
    rows = zip(
        table["key"].to_pylist(), table["time"].cast(pa.int64()).to_pylist(), headers, *columns.values(), strict=True
    )
    return [
        Record(
            None if key is None else key.encode(),
            encode_exact(dict(zip(columns, values, strict=True))),
            _headers(text) + types,
            time_ms,
        )
        for key, time_ms, text, *values in rows
    ]


def _values(values: list[Any], field_type: FieldType) -> list[Any]:
    if field_type == TEXT:
        return [_document(text) if text and text[0] in "{[" else text for text in values]
    return list(map(_binary, values)) if field_type.kind == "bytes" else values


def _binary(value: Any) -> Any:
    if isinstance(value, list):
        return list(map(_binary, value))
    return None if value is None else binary_field(value)


def _document(text: str) -> Any:
    """Objects and arrays are archived as compact JSON."""
    with suppress(ValueError, ArithmeticError, RecursionError):
        if encode_exact(document := decode_exact(text)).decode() == text:
            return document
    return text


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def _headers(text: str | None) -> Headers:
    headers = json.loads(text or "{}").items()
    return tuple((name, _header_bytes(value)) for name, value in headers)


def _header_bytes(value: str | dict[str, str] | None) -> bytes | None:
    if isinstance(value, dict):
        return base64.b64decode(value["base64"])
    return None if value is None else value.encode()
