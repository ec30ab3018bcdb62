"""Reads the columns that a query needs from the earlier records of a key. Read next: `state.py`."""

from collections.abc import Callable, Sequence
from typing import Any

from headworks.records.sql.rows import SHAPES_MAX, headers_column, plain_value, text_or_bytes
from headworks.records.sql.statements import ALONE, columns_of
from headworks.records.typed_records import decode_columns, decode_fields
from headworks.streams.log.record_batch import Record

_METADATA: dict[str, Callable[[Record], Any]] = {
    "key": lambda record: text_or_bytes(record.key),
    "time": lambda record: record.timestamp_ms / 1000,
    "headers": headers_column,
}


class EarlierRows:
    """The columns of `previous` or of `last_output`. `unknown` has those that no such record has had so far."""

    def __init__(self, columns: Sequence[str]) -> None:
        self._columns, self._missing = columns, {*columns} - {*_METADATA}
        self._fields = dict[tuple[str, ...], list[Any]]()  # by the fields of a record: the field of each column
        self.unknown = set[str]()

    def row(self, record: Record | None) -> list[Any]:
        """The values of one record."""
        if record is None or not self._columns:
            return [None] * len(self._columns)
        if (fields := decode_fields(record.value)) is None:
            fields = {ALONE: plain_value(record)}
        pairs = zip(self._columns, self._fields_of(tuple(fields)), strict=True)
        return [_METADATA[column](record) if column in _METADATA else fields.get(field) for column, field in pairs]

    def columns(self, records: Sequence[Record | None]) -> list[list[Any]]:
        """`row` for many records, by column."""
        present = [record for record in records if record is not None]
        if present and (sample := decode_fields(present[0].value)) and len({*map(str.casefold, sample)}) == len(sample):
            fields = self._fields_of(tuple(sample))
            names = [field for field in fields if field is not None]
            if (decoded := decode_columns([record.value for record in present], sample, names)) is not None:
                by_field, columns = dict(zip(names, decoded, strict=True)), []
                for column, field in zip(self._columns, fields, strict=True):
                    values = map(_METADATA[column], present) if column in _METADATA else iter(by_field.get(field, ()))
                    columns.append([record and next(values, None) for record in records])
                return columns
        return [list(column) for column in zip(*map(self.row, records), strict=True)]

    def _fields_of(self, names: tuple[str, ...]) -> list[Any]:
        if (fields := self._fields.get(names)) is None:
            if len(self._fields) >= SHAPES_MAX:
                self._fields.clear()
            by_column = dict(zip(map(str.casefold, columns_of(names)), names, strict=True))
            fields = self._fields[names] = [by_column.get(column) for column in self._columns]
            self.unknown = self._missing = self._missing - by_column.keys()
        return fields
