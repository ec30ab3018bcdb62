"""Decodes records into the values of each column of an archive.

Runs of similar records are decoded by column, and all others one by one, with the same result.

Read next: `parquet_columns.py`, which names the columns and chooses their types.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from headworks.model.records.field_types import FieldType, FieldTypes
from headworks.records.record_runs import RUN_RECORDS_MIN, runs_of
from headworks.records.sql.rows import headers_column, plain_value
from headworks.records.sql.statements import ALONE
from headworks.records.typed_records import declared_types, decode_columns, decode_fields, encode_exact
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

GAP_RECORDS_MIN = 128  # a shorter gap in a column is cheaper to fill with None
_Row = dict[str, Any]


class SparseColumn(NamedTuple):
    """The values of the records in `spans`. All other records lack the field."""

    values: list[Any]
    spans: list[range]


class _Run(NamedTuple):
    """Records that were decoded by column."""

    length: int
    columns: dict[str, list[Any]]


class ColumnValues:
    """`names_of` returns the column of each field. `declared` has every column with its latest declared type."""

    def __init__(self, records: Sequence[Record], names_of: Callable[[tuple[str, ...]], list[str]]) -> None:
        self.declared: dict[str, FieldType | None] = {}
        self._names_of = names_of
        self._parts: list[_Run | list[_Row]] = []
        self._types: FieldTypes | None = None  # of the current run, like the following attributes
        self._documents: list[tuple[str, FieldType]] = []
        self._has_decimals = False
        self._renamed: dict[tuple[str, ...], list[str]] = {}  # the columns of fields; empty if the names are the same
        for run in runs_of(records):
            self._add(run)
        self.declared["headers"] = None

    def column(self, name: str) -> list[Any]:
        """The value in each record, or None."""
        values: list[Any] = []
        for part in self._parts:
            values += _values_in(part, name)
        return values

    def sparse_column(self, name: str) -> SparseColumn:
        """`column` without its long gaps. In a topic with several sources, these make up most of each column."""
        values, spans = list[Any](), list[range]()
        end = 0
        for part in self._parts:
            start, end = end, end + (part.length if isinstance(part, _Run) else len(part))
            if isinstance(part, _Run) and name not in part.columns:
                continue
            if spans and start - spans[-1].stop < GAP_RECORDS_MIN:
                values += [None] * (start - spans[-1].stop)
                start = spans.pop().start
            values += _values_in(part, name)
            spans.append(range(start, end))
        return SparseColumn(values, spans)

    def _add(self, run: RecordColumns) -> None:
        first = run[0]
        self._declare(declared_types(first))
        headers = headers_column(first)
        if len(run) >= RUN_RECORDS_MIN and (columns := self._columns(run)) is not None:
            if headers:
                columns["headers"] = [headers] * len(run)
            self._parts.append(_Run(len(run), columns))
            return
        rows = [self._row(record, headers) for record in run]
        if self._parts and isinstance(previous := self._parts[-1], list):
            previous += rows
        else:
            self._parts.append(rows)

    def _declare(self, types: FieldTypes) -> None:
        if types is not self._types:
            self._types = types
            self._renamed = {}
            self._documents = [(name, known) for name, known in types.items() if known.kind == "json"]
            self._has_decimals = any(known.kind in ("json", "decimal") for known in types.values())
            self.declared.update(zip(self._names_of(tuple(types)), types.values(), strict=True))

    def _columns(self, run: RecordColumns) -> dict[str, list[Any]] | None:
        """None if the records differ in their fields, or if the order of their fields might affect the names."""
        if self._has_decimals or (sample := decode_fields(run.values[0])) is None:
            return None
        fields = tuple(sample)
        names = self._new_names(fields) or fields
        if any(name not in (field, f"value_{field}") for field, name in zip(fields, names, strict=True)):
            return None
        columns = decode_columns(run.values, sample, fields)
        return None if columns is None else dict(zip(names, columns, strict=True))

    def _row(self, record: Record, headers: str | None) -> _Row:
        if (row := decode_fields(record.value, decimals=self._has_decimals)) is None:
            row = {ALONE: plain_value(record)}
        for name, known in self._documents:
            if name in row and (row[name] is not None or known.null_is_json):
                row[name] = encode_exact(row[name]).decode()
        if names := self._new_names(tuple(row)):
            row = dict(zip(names, row.values(), strict=True))
        if headers:
            row["headers"] = headers
        return row

    def _new_names(self, fields: tuple[str, ...]) -> list[str]:
        """The columns of these fields, or an empty list if none is renamed."""
        if (names := self._renamed.get(fields)) is None:
            names = self._names_of(fields)
            self.declared |= {name: None for name in names if name not in self.declared}
            names = self._renamed[fields] = [] if tuple(names) == fields else names
        return names


def _values_in(part: _Run | list[_Row], name: str) -> list[Any]:
    if isinstance(part, _Run):
        return part.columns.get(name) or [None] * part.length
    return [row.get(name) for row in part]
