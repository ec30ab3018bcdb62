"""Decodes records into columns that do not depend on a query, so that many queries can share the work.

Read next: `RecordQuery.scan` in `sql/record_query.py`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, compress
from operator import itemgetter
from typing import Any, NamedTuple

from headworks.records.record_runs import RUN_RECORDS_MIN, runs_of
from headworks.records.sql.statements import depends_on_order
from headworks.records.typed_records import decode_columns, decode_fields, raw_types
from headworks.streams.log.record_batch import Record

_Names = tuple[str, ...] | None  # of the fields of a JSON object
_Shape = tuple[bytes | None, _Names]
_Part = list[Sequence[Any]]  # rows, each with the index, the record and its fields; or `_Columns`


class _Columns(list[Sequence[Any]]):
    """The indexes, the records, and the values of each field."""


class RecordGroup(NamedTuple):
    """Records with the same fields and declared types, and their indexes in the batch.

    `fields` has the values of each field; it is None for records that are not JSON objects.
    """

    header: bytes | None
    indexes: Sequence[int]
    records: Sequence[Record]
    fields: Mapping[str, Sequence[Any]] | None
    mask: Sequence[int] | None = None  # selects from `fields`

    def column(self, name: str) -> list[Any]:
        """The value of a field in each record."""
        assert self.fields is not None
        return list(self.fields[name] if self.mask is None else compress(self.fields[name], self.mask))

    def restricted(self, is_selected: Sequence[int]) -> RecordGroup:
        """The part that a mask over the whole batch selects."""
        mask = list(map(is_selected.__getitem__, self.indexes))
        if all(mask):
            return self
        if not any(mask):
            return RecordGroup(self.header, (), (), None)
        indexes, records = list(compress(self.indexes, mask)), list(compress(self.records, mask))
        return RecordGroup(self.header, indexes, records, self.fields, mask)

    def split_by_types(self, names: Sequence[str]) -> list[RecordGroup]:
        """The parts in which each of these fields has values of a single type."""
        assert self.fields is not None
        members = defaultdict[tuple[type, ...], list[int]](list)
        for number, types in enumerate(zip(*(map(type, self.column(name)) for name in names), strict=True)):
            members[types].append(number)
        if len(members) < 2:
            return [self]
        columns = {name: self.column(name) for name in self.fields}
        return [
            RecordGroup(
                self.header,
                _picked(self.indexes, numbers),
                _picked(self.records, numbers),
                {name: _picked(values, numbers) for name, values in columns.items()},
            )
            for numbers in members.values()
        ]


def _picked(items: Sequence[Any], numbers: Sequence[int]) -> list[Any]:
    return list(map(items.__getitem__, numbers))


def has_exact_fractions(header: bytes | None) -> bool:
    """Whether a types header declares a field whose trailing zeros matter."""
    return header is not None and (b'"decimal' in header or b'"json' in header)


def grouped(records: Sequence[Record]) -> list[RecordGroup]:
    """Decode and group all records except tombstones. A group may ignore a harmless difference in field order."""
    parts = defaultdict[_Shape, list[_Part]](list)
    start = 0
    for run in runs_of(records):
        header = raw_types(run[0])
        if len(run) >= RUN_RECORDS_MIN and (fields := _columns_of_run(run, header)) is not None:
            parts[header, tuple(fields)].append(_Columns([range(start, start + len(run)), run, *fields.values()]))
        else:
            for names, row in _rows(run, start, has_exact_fractions(header)):
                members = parts[header, names]
                if not members or type(members[-1]) is _Columns:
                    members.append([])
                members[-1].append(row)
        start += len(run)
    return [_group(*shape, members) for shape, members in parts.items()]


def _columns_of_run(run: Sequence[Record], header: bytes | None) -> dict[str, list[Any]] | None:
    if has_exact_fractions(header) or (sample := decode_fields(run[0].value)) is None or depends_on_order(sample):
        return None
    columns = decode_columns(list(map(itemgetter(1), run)), sample, tuple(sample))
    return None if columns is None else dict(zip(sample, columns, strict=True))


def _rows(run: Sequence[Record], start: int, is_exact: bool) -> Iterator[tuple[_Names, tuple[Any, ...]]]:
    for index, record in enumerate(run, start):
        if (fields := decode_fields(record.value, decimals=is_exact)) is not None:
            yield tuple(fields), (index, record, *fields.values())
        elif record.value is not None:
            yield None, (index, record)


def _group(header: bytes | None, names: _Names, parts: Sequence[_Part]) -> RecordGroup:
    by_column = [part if type(part) is _Columns else list(zip(*part, strict=True)) for part in parts]
    joined = by_column[0] if len(parts) == 1 else [list(chain(*pieces)) for pieces in zip(*by_column, strict=True)]
    indexes, records, *columns = joined
    return RecordGroup(header, indexes, records, None if names is None else dict(zip(names, columns, strict=True)))
