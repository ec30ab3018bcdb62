"""Finds the invalid and the uncertain readings among archived rows. Pure. Read first: `model/signals/validity.py`.

A column cannot tell a null from a missing field, so an invalid value leaves another trace: the record's quality, the
header that lists invalid fields, or the column of odd values. The rules are those of `rating_of` in
`records/doubtful_readings.py`.
"""

from collections.abc import Collection
from contextlib import suppress
from functools import reduce

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.parquet_columns import odd_columns
from headworks.model.signals.validity import (
    INVALID_HEADER,
    QUALITY,
    QUALITY_HEADER,
    RATED_HEADER,
    SCOPE_HEADER,
    UNCERTAIN_HEADER,
    Quality,
    invalid_fields,
    quality_named,
)
from headworks.records.event_order import RETAINED, WRONG_CLOCK


def trace_columns(schema: pa.Schema, fields: Collection[str]) -> set[str]:
    """The columns that show whether these fields, in lower case, are valid."""
    odd = {name for name, owner in odd_columns(schema).items() if owner.lower() in fields}
    return odd | {name for name in schema.names if name.lower() == QUALITY or name == "headers"}


def has_quality(rows: pa.Table, quality: Quality) -> pa.Array:
    """Whether each row has this quality, in any spelling."""
    is_inherited = has_header(rows, QUALITY_HEADER, quality)
    if (column := _quality_column(rows)) is None:
        return is_inherited
    spellings = [text for text in column.unique().to_pylist() if quality_named(text) == quality]
    return pc.or_(_is_one_of(column, spellings), is_inherited)


def ends_all_signals(rows: pa.Table) -> pa.Array:
    """Whether each row is bad, and also invalidates the fields that it lacks, as a last will does."""
    is_bad = has_quality(rows, "bad")
    return pc.and_not(is_bad, has_header(rows, SCOPE_HEADER)) if pc.any(is_bad).as_py() else is_bad


def is_void(rows: pa.Table, null_marking_keys: pa.Array) -> pa.Array:
    """Whether bad quality invalidates even the values that a row has. See `CollectingSource.marks_nulls`."""
    is_bad = _applies_to_values(rows, "bad")
    if not (len(null_marking_keys) and pc.any(is_bad).as_py()):
        return is_bad
    if (column := _quality_column(rows)) is None:
        return is_bad
    is_poll = pc.and_(pc.is_in(rows["key"], null_marking_keys), _is_one_of(column, ["bad"]))
    return pc.or_(pc.and_not(is_bad, is_poll), has_header(rows, QUALITY_HEADER, "bad"))


def is_uncertain(rows: pa.Table, fields: Collection[str]) -> pa.Array:
    """Whether one of these fields, in lower case, has an uncertain value, or the row an uncertain time."""
    has_uncertain_value = pc.or_(_applies_to_values(rows, "uncertain"), _lists_any(rows, UNCERTAIN_HEADER, fields))
    return pc.or_(has_uncertain_value, has_header(rows, WRONG_CLOCK[0]))


def _applies_to_values(rows: pa.Table, quality: Quality) -> pa.Array:
    """`has_quality`, unless the headers have replaced that of the row."""
    mask = has_quality(rows, quality)
    if not (pc.any(mask).as_py() and pc.any(has_header(rows, RATED_HEADER)).as_py()):
        return mask
    if (column := _quality_column(rows)) is None:
        return mask
    rated = pc.extract_regex(rows["headers"], f'{header_member(RATED_HEADER)}"(?P<quality>[^"]*)"')
    is_replaced = pc.equal(pc.struct_field(rated, "quality"), column).fill_null(False)
    return pc.or_(pc.and_not(mask, is_replaced), has_header(rows, QUALITY_HEADER, quality))


def has_invalid(rows: pa.Table, fields: Collection[str]) -> pa.Array:
    """Whether one of these fields, in lower case, is null in place of a text or an outage marker."""
    masks = [
        pc.and_(rows[name].is_valid(), rows[owner].is_null())
        for name, owner in odd_columns(rows.schema).items()
        if owner.lower() in fields and owner in rows.column_names
    ]
    return reduce(pc.or_, masks, _lists_any(rows, INVALID_HEADER, fields))


def _lists_any(rows: pa.Table, header: str, fields: Collection[str]) -> pa.Array:
    if "headers" not in rows.column_names or rows["headers"].type != pa.string():
        return pa.repeat(False, len(rows))
    headers = rows["headers"]
    marked = headers.filter(pc.match_substring(headers, header)).unique().to_pylist()
    return _is_one_of(headers, [text for text in marked if not _listed_in(text, header).isdisjoint(fields)])


def is_retained(rows: pa.Table) -> pa.Array:
    """Whether each row is a retained MQTT message. Its age is unknown, so it neither is a reading nor ends one."""
    return has_header(rows, RETAINED[0])


def has_header(rows: pa.Table, name: str, value: str | None = None) -> pa.Array:
    """Whether each row's record had this header, with any value or the given one."""
    if "headers" not in rows.column_names or rows["headers"].type != pa.string():
        return pa.repeat(False, len(rows))
    return pc.match_substring(rows["headers"], header_member(name, value)).fill_null(False)


def header_member(name: str, value: str | None = None) -> str:
    """The text by which the column `headers` shows a header."""
    return f'"{name}":' if value is None else f'"{name}":"{value}"'


def _quality_column(rows: pa.Table) -> pa.ChunkedArray | None:
    """The field `quality` as text."""
    for field in rows.schema:
        if field.name.lower() == QUALITY and not pa.types.is_nested(field.type):
            with suppress(pa.ArrowException):
                return rows[field.name].cast(pa.string())
    return None


def _is_one_of(column: pa.ChunkedArray, texts: list[str]) -> pa.Array:
    return pc.is_in(column, pa.array(texts, pa.string())) if texts else pa.repeat(False, len(column))


def _listed_in(headers: str, header: str) -> set[str]:
    with suppress(ValueError, KeyError, TypeError):
        return {name.lower() for name in invalid_fields(msgspec.json.decode(headers)[header])}
    return set()
