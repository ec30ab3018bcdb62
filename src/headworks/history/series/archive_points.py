"""Extracts the readings of signals from archived rows. Pure. Numbers never become Python objects."""

from array import array
from collections.abc import Iterator
from itertools import pairwise
from math import isnan, nan
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.invalid_rows import (
    ends_all_signals,
    has_invalid,
    has_quality,
    is_retained,
    is_uncertain,
    is_void,
    trace_columns,
)
from headworks.history.files.parquet_columns import odd_columns
from headworks.history.files.series_keys import origin_of, record_key, series_keys
from headworks.history.series.documents import MISSING, column_at, decode_nested
from headworks.history.series.points import FOREIGN, Content, Points, Rules, Signal, Wanted, points_of
from headworks.records.sql.statements import METADATA_COLUMNS

_NUMERIC = (pa.types.is_floating, pa.types.is_integer, pa.types.is_decimal, pa.types.is_boolean)


def is_numeric(column_type: pa.DataType) -> bool:
    """Whether a column has numbers or booleans."""
    return any(test(column_type) for test in _NUMERIC)


def column_of(schema: pa.Schema, field: str) -> tuple[str, str] | None:
    """The column that has a field, and the rest of the field's path within the column's JSON."""
    renamed = "value_" if field.partition(".")[0].lower() in METADATA_COLUMNS else ""
    path = renamed + field
    name = max(
        (name for name in schema.names if f"{path}.".lower().startswith(f"{name.lower()}.")), key=len, default=""
    )
    return (name, path[len(name) + 1 :]) if name else None


def needed_columns(schema: pa.Schema, fields: tuple[str, ...]) -> list[str]:
    """Those from which `table_points` reads these fields."""
    used = {found[0] for field in fields if (found := column_of(schema, field))}
    return sorted({"key", "time", *used, *trace_columns(schema, set(map(str.lower, used)))})


def with_keys(rows: pa.Table, wanted: Wanted) -> pa.Table:
    """The rows of the wanted keys. An empty key stands for none."""
    keys = rows["key"].fill_null("") if rows["key"].null_count else rows["key"]
    if len(wanted.keys) == 1:
        return rows.filter(pc.equal(keys, wanted.keys[0]))
    if wanted.keys:
        return rows.filter(pc.is_in(keys, pa.array(wanted.keys, pa.string())))
    return rows.filter(pc.starts_with(keys, wanted.prefix)) if wanted.prefix else rows


def signals_in(rows: pa.Table, field: str, rules: Rules) -> set[Signal]:
    """The signals that have a value. For a nested field, the others of its column are included."""
    if (found := column_of(rows.schema, field)) is None:
        return set()
    has_value = pc.or_(rows[found[0]].is_valid(), has_invalid(rows, {found[0].lower()}))
    names = series_keys(rows, per_node=rules.per_node).filter(has_value).unique().to_pylist()
    return {Signal(record_key(name), field, origin_of(name)) for name in names}


def table_points(rows: pa.Table, fields: tuple[str, ...], rules: Rules, *, is_sorted: bool) -> dict[Signal, Points]:
    """A retained MQTT message is no reading. If the table `is_sorted`, it is so by key and time."""
    if "headers" in rows.column_names:
        rows = rows.filter(pc.invert(is_retained(rows)))
    if not len(rows):
        return {}
    series = series_keys(rows, per_node=rules.per_node)
    if rules.per_node or not is_sorted or rows["key"].null_count:
        order = pc.sort_indices(pa.table([series, rows["time"]], ["a", "b"]), [("a", "ascending"), ("b", "ascending")])
        rows, series = rows.take(order), series.take(order)
    columns = _Columns(rows, series, rules)
    return {
        Signal(record_key(name), field, origin_of(name)): points
        for field in fields
        for name, points in columns.points(field)
    }


class _Columns:
    """Rows that are sorted by series and time."""

    def __init__(self, rows: pa.Table, series: pa.ChunkedArray, rules: Rules) -> None:
        self._rows, self._series, self._times = rows, series, rows["time"].cast(pa.int64())
        self._ends_all = self._is_void = has_quality(rows, "bad")
        self._has_bad = pc.any(self._ends_all).as_py()
        if self._has_bad:
            self._ends_all = ends_all_signals(rows)
            self._is_void = is_void(rows, pa.array(rules.null_marking_keys, pa.string()))

    def points(self, field: str) -> Iterator[tuple[str, Points]]:
        name, path = column_of(self._rows.schema, field) or ("", "")
        column = self._rows[name] if name else pa.nulls(len(self._rows), pa.float64())
        odd = [other for other, owner in odd_columns(self._rows.schema).items() if owner == name]
        odd = [other for other in odd if self._rows[other].null_count < len(column)]
        if not path and not odd and is_numeric(column.type):
            return self._numbers(name, column)
        values = column.to_pylist()
        for other in odd:
            pairs = zip(values, self._rows[other].to_pylist(), strict=True)
            values = [text if value is None else value for value, text in pairs]
        if path:
            values = [None if item is MISSING else item for item in column_at(list(map(decode_nested, values)), path)]
        return self._objects(name, values)

    def _numbers(self, name: str, column: pa.ChunkedArray) -> Iterator[tuple[str, Points]]:
        series, times, numbers = self._series, self._times, column.cast(pa.float64(), safe=False)
        is_usable, has_field = pc.is_finite(numbers), column.is_valid()
        uncertain = is_uncertain(self._rows, {name.lower()})
        if self._has_bad or not pc.all(is_usable).as_py():
            numbers = pc.if_else(pc.and_not(is_usable, self._is_void), numbers, nan)
        if numbers.null_count:
            has_field = pc.or_(has_field, has_invalid(self._rows, {name.lower()}))
            is_kept = pc.or_(has_field, self._ends_all)
            columns = series, times, has_field, uncertain
            series, times, has_field, uncertain = (item.filter(is_kept) for item in columns)
            numbers = numbers.filter(is_kept).fill_null(nan)
        times_ms, values = array_of("q", times), array_of("d", numbers)
        flags = _flags(uncertain)
        for key, start, end in stretches(series):
            own, content = values[start:end], Content.BOOLEAN if column.type == pa.bool_() else Content.NUMBER
            if all(map(isnan, own)):
                content = Content.INVALID if pc.any(has_field[start:end]).as_py() else Content.NOTHING
            yield key, Points(times_ms[start:end], own, None, content, flags[start:end])

    def _objects(self, name: str, values: list[Any]) -> Iterator[tuple[str, Points]]:
        masks = self._ends_all, self._is_void, has_invalid(self._rows, {name.lower()})
        judged = list(map(_judged, values, *(mask.to_pylist() for mask in masks)))
        times_ms = array_of("q", self._times)
        flags = _flags(is_uncertain(self._rows, {name.lower()}))
        for key, start, end in stretches(self._series):
            if rows := [row for row in range(start, end) if judged[row] is not None]:
                own = points_of(map(times_ms.__getitem__, rows), list(map(judged.__getitem__, rows)))
                yield key, own._replace(uncertain=flags and bytes(map(flags.__getitem__, rows)))


def _flags(mask: pa.Array | pa.ChunkedArray) -> bytes:
    """As in `Points.uncertain`."""
    return array_of("B", mask.fill_null(False).cast(pa.uint8())).tobytes() if pc.any(mask).as_py() else b""


def _judged(value: Any, ends_all: bool, is_void: bool, is_invalid: bool) -> Any:
    if value is not None:
        return nan if is_void else value
    if is_invalid:
        return nan
    return FOREIGN if ends_all else None


def stretches(series: pa.Array | pa.ChunkedArray) -> Iterator[tuple[str, int, int]]:
    """Each series with its first row and the row after its last."""
    if len(series) and series[0] == series[-1]:
        yield series[0].as_py(), 0, len(series)
    elif len(series):
        runs = pc.run_end_encode(series.combine_chunks() if isinstance(series, pa.ChunkedArray) else series)
        for name, bounds in zip(runs.values.to_pylist(), pairwise([0, *runs.run_ends.to_pylist()]), strict=True):
            yield name, *bounds


def array_of(code: str, column: pa.Array | pa.ChunkedArray) -> array[Any]:
    """Copy a column without nulls into an array with this type code."""
    result = array(code)
    for chunk in filter(len, column.chunks if isinstance(column, pa.ChunkedArray) else [column]):
        result.frombytes(chunk.buffers()[1].slice(chunk.offset * result.itemsize, len(chunk) * result.itemsize))
    return result
