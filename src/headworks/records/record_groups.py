"""Decodes records into columns that do not depend on a query, so that many queries can share the work.

Read next: `RecordQuery.scan` in `sql/record_query.py`.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, compress, count
from typing import Any, NamedTuple

from headworks.records.record_runs import RUN_RECORDS_MIN, runs_of
from headworks.records.sql.statements import depends_on_order
from headworks.records.typed_records import decode_columns, decode_fields, raw_types
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns, picked

_Names = tuple[str, ...] | None  # of the fields of a JSON object
_Shape = tuple[bytes | None, _Names]
Fields = Mapping[str, Sequence[Any]]


class _LazyFields(Fields):
    """Computes the values of a field when they are first needed."""

    def __init__(self, names: Iterable[str], compute: Callable[[str], Sequence[Any]]) -> None:
        self._columns = dict[str, Sequence[Any] | None].fromkeys(names)
        self._compute = compute

    def __getitem__(self, name: str) -> Sequence[Any]:
        if (column := self._columns[name]) is None:
            column = self._columns[name] = self._compute(name)
        return column

    def __iter__(self) -> Iterator[str]:
        return iter(self._columns)

    def __len__(self) -> int:
        return len(self._columns)


class RecordGroup(NamedTuple):
    """Records with the same fields and declared types, and their ascending indexes in the batch.

    `fields` has the values of each field; it is None for records that are not JSON objects.
    """

    header: bytes | None
    indexes: Sequence[int]
    records: RecordColumns
    fields: Fields | None

    def column(self, name: str) -> list[Any]:
        """The value of a field in each record."""
        assert self.fields is not None
        return list(self.fields[name])

    def members(self, numbers: Sequence[int], indexes: Sequence[int] | None = None) -> RecordGroup:
        """The records at these positions in the group. They have new `indexes` if they form another batch."""
        whole = self.fields
        fields = None if whole is None else _LazyFields(whole, lambda name: picked(whole[name], numbers))
        indexes = picked(self.indexes, numbers) if indexes is None else indexes
        return RecordGroup(self.header, indexes, self.records.picked(numbers), fields)

    def restricted(self, is_selected: Sequence[int]) -> RecordGroup:
        """The part that a mask over the whole batch selects."""
        mask = picked(is_selected, self.indexes)
        return self if all(mask) else self.members(list(compress(count(), mask)))

    def split_by_types(self, names: Sequence[str]) -> list[RecordGroup]:
        """The parts in which each of these fields has values of a single type."""
        members = defaultdict[tuple[type, ...], list[int]](list)
        for number, types in enumerate(zip(*(map(type, self.column(name)) for name in names), strict=True)):
            members[types].append(number)
        return [self] if len(members) < 2 else list(map(self.members, members.values()))


class GroupLocations:
    """Finds the records of a batch in its groups."""

    def __init__(self, groups: Sequence[RecordGroup], length: int) -> None:
        self._groups = groups
        self._owners: list[int | None] = [None] * length  # None for a tombstone
        self._numbers = [0] * length
        for owner, group in enumerate(groups):
            if isinstance(indexes := group.indexes, range):
                self._owners[indexes.start : indexes.stop] = [owner] * len(indexes)
                self._numbers[indexes.start : indexes.stop] = range(len(indexes))
                continue
            for number, index in enumerate(indexes):
                self._owners[index] = owner
                self._numbers[index] = number

    def groups_of(self, indexes: Sequence[int]) -> list[RecordGroup]:
        """The groups of a batch that has only the records at these ascending indexes."""
        owners, numbers = picked(self._owners, indexes), picked(self._numbers, indexes)
        if owners and (owner := owners[0]) is not None and owners.count(owner) == len(owners):
            return [self._groups[owner].members(numbers, range(len(numbers)))]
        by_owner = defaultdict[int, list[int]](list)
        for index, owner in enumerate(owners):
            if owner is not None:
                by_owner[owner].append(index)
        return [self._groups[owner].members(picked(numbers, own), own) for owner, own in by_owner.items()]


class _Run(NamedTuple):
    """Records that were decoded by column."""

    indexes: range
    fields: Fields


_Rows = list[tuple[Any, ...]]  # each with the index and the fields of a record


def has_exact_fractions(header: bytes | None) -> bool:
    """Whether a types header declares a field whose trailing zeros matter."""
    return header is not None and (b'"decimal' in header or b'"json' in header)


def grouped(records: Sequence[Record]) -> list[RecordGroup]:
    """Decode and group all records except tombstones. A group may ignore a harmless difference in field order."""
    whole, parts = RecordColumns.of(records), defaultdict[_Shape, list[_Run | _Rows]](list)
    start = 0
    for run in runs_of(whole):
        header = raw_types(run[0])
        if len(run) >= RUN_RECORDS_MIN and (fields := _fields_of_run(run.values, header)) is not None:
            parts[header, tuple(fields)].append(_Run(range(start, start + len(run)), fields))
        else:
            for names, row in _rows(run.values, start, has_exact_fractions(header)):
                members = parts[header, names]
                if members and isinstance(rows := members[-1], list):
                    rows.append(row)
                else:
                    members.append([row])
        start += len(run)
    return [_group(whole, *shape, members) for shape, members in parts.items()]


def _fields_of_run(values: Sequence[bytes | None], header: bytes | None) -> Fields | None:
    """Strings are decoded again on demand. Few queries need them, and keeping them costs as much as the decoding."""
    if has_exact_fractions(header) or (sample := decode_fields(values[0])) is None or depends_on_order(sample):
        return None
    eager = [name for name, value in sample.items() if not isinstance(value, str)]
    if (decoded := decode_columns(values, sample, eager)) is None:
        return None
    columns = dict(zip(eager, decoded, strict=True))

    def column(name: str) -> Sequence[Any]:
        if name not in columns:
            names = tuple(sample)
            everything = decode_columns(values, sample, names) or _by_row(values, names)
            columns.update(zip(names, everything, strict=True))
        return columns[name]

    return _LazyFields(sample, column)


def _by_row(values: Sequence[bytes | None], names: Sequence[str]) -> list[list[Any]]:
    rows = [decode_fields(value) or {} for value in values]
    return [[row.get(name) for row in rows] for name in names]


def _rows(values: Sequence[bytes | None], start: int, is_exact: bool) -> Iterator[tuple[_Names, tuple[Any, ...]]]:
    for index, value in enumerate(values, start):
        if (fields := decode_fields(value, decimals=is_exact)) is not None:
            yield tuple(fields), (index, *fields.values())
        elif value is not None:
            yield None, (index,)


def _group(whole: RecordColumns, header: bytes | None, names: _Names, parts: Sequence[_Run | _Rows]) -> RecordGroup:
    part_indexes, part_fields = list[Sequence[int]](), list[Fields]()
    for part in parts:
        if isinstance(part, _Run):
            part_indexes.append(part.indexes)
            part_fields.append(part.fields)
        else:
            own_indexes, *columns = zip(*part, strict=True)
            part_indexes.append(own_indexes)
            part_fields.append(dict(zip(names or (), columns, strict=True)))
    fields = None
    if names is not None:
        fields = _LazyFields(names, lambda name: list(chain.from_iterable(own[name] for own in part_fields)))
    span = range(part_indexes[0][0], part_indexes[-1][-1] + 1)
    if len(span) == sum(map(len, part_indexes)):
        return RecordGroup(header, span, whole[span.start : span.stop], fields)
    indexes = list(chain.from_iterable(part_indexes))
    return RecordGroup(header, indexes, whole.picked(indexes), fields)
