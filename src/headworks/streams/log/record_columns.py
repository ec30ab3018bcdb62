"""Records that are stored as rows or as columns, and converted only when a reader needs the other form. Pure.

A pass over a large batch mostly waits for memory. Code that handles whole batches therefore reads the columns, and no
`Record` is built unless someone iterates.

Read next: `records/frames.py`, which adds the columns that are derived from these.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat
from operator import itemgetter
from typing import Any, Self, overload

from headworks.streams.log.record_batch import Columns, Headers, Record

LOOKUP_COST = 8  # of building a single row, relative to building one among all
_FIELDS = range(len(Record._fields))


class RecordColumns(Sequence[Record]):
    """Several threads may read it, and none may change it or its columns. It equals a list of the same records."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self._rows: list[Record] | None = list(records)
        self._length = len(self._rows)
        self._lookups = 0  # of single records
        self._columns: list[list[Any] | None] = [None] * len(_FIELDS)
        self._derive: Callable[[int], list[Any]] | None = None  # a column, from those of other records

    @classmethod
    def of(cls, records: Sequence[Record]) -> Self:
        """The records themselves, if they have this type already."""
        if isinstance(records, cls):
            return records
        if isinstance(records, RecordColumns):
            return cls._derived(len(records), records._column)
        return cls(records)

    @classmethod
    def from_columns(cls, columns: Columns) -> Self:
        """Takes over the lists."""
        return cls._derived(len(columns.keys), columns.__getitem__)

    @classmethod
    def joined(cls, parts: Iterable[Sequence[Record]]) -> Self:
        """The records of all parts, in order."""
        filled = list(filter(None, parts))
        if len(filled) == 1:
            return cls.of(filled[0])
        if not any(isinstance(part, RecordColumns) and part._rows is None for part in filled):
            return cls(chain.from_iterable(filled))
        sources = list(map(RecordColumns.of, filled))
        return cls._derived(
            sum(map(len, sources)), lambda field: _concatenated(item._column(field) for item in sources)
        )

    @classmethod
    def _derived(cls, length: int, derive: Callable[[int], list[Any]]) -> Self:
        records = cls()
        records._rows, records._length, records._derive = None, length, derive
        return records

    def _column(self, field: int) -> list[Any]:
        if (column := self._columns[field]) is None:
            if self._derive is not None:
                column = self._derive(field)
            else:
                column = list(map(itemgetter(field), self))
            self._columns[field] = column
        return column

    @property
    def keys(self) -> list[bytes | None]:
        return self._column(0)

    @property
    def values(self) -> list[bytes | None]:
        return self._column(1)

    @property
    def headers(self) -> list[Headers]:
        return self._column(2)

    @property
    def timestamps_ms(self) -> list[int]:
        return self._column(3)

    @property
    def offsets(self) -> list[int]:
        return self._column(4)

    @property
    def columns(self) -> Columns:
        return Columns._make(map(self._column, _FIELDS))

    @property
    def has_same_headers(self) -> bool:
        """Whether all records have equal headers."""
        headers = self.headers
        return not headers or headers.count(headers[0]) == len(headers)

    @property
    def size_bytes(self) -> int:
        """Of the keys and values."""
        return sum(map(len, filter(None, self.keys))) + sum(map(len, filter(None, self.values)))

    def picked(self, indexes: Sequence[int]) -> Self:
        """The records at these indexes. The result keeps this object alive."""
        return self._derived(len(indexes), lambda field: picked(self._column(field), indexes))

    def numbered(self, first_offset: int) -> Self:
        """The same records with consecutive offsets."""
        columns = self.keys, self.values, self.headers, self.timestamps_ms
        offsets = range(first_offset, first_offset + len(self))
        return self._derived(len(self), lambda field: columns[field] if field < len(columns) else list(offsets))

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Record]:
        return iter(self._all_rows())

    def _all_rows(self) -> list[Record]:
        if self._rows is None:
            self._rows = list(map(tuple.__new__, repeat(Record), zip(*self.columns, strict=True)))
        return self._rows

    @overload
    def __getitem__(self, index: int) -> Record: ...
    @overload
    def __getitem__(self, index: slice) -> Self: ...

    def __getitem__(self, index: int | slice) -> Record | Self:
        if not isinstance(index, slice):
            self._lookups += 1
            if self._rows is None and self._lookups * LOOKUP_COST <= self._length:
                return Record._make([self._column(field)[index] for field in _FIELDS])
            return self._all_rows()[index]
        if (indexes := range(self._length)[index]) == range(self._length):
            return self
        if self._derive is None:
            return type(self)(self._all_rows()[index])
        return self._derived(len(indexes), lambda field: self._column(field)[index])

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, list | RecordColumns):
            return NotImplemented
        return self is other or (len(self) == len(other) and list(self) == list(other))

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return repr(list(self))


def picked[T](items: Sequence[T], indexes: Sequence[int]) -> list[T]:
    """The items at these indexes."""
    return list(itemgetter(*indexes)(items)) if len(indexes) > 1 else [items[index] for index in indexes]


def _concatenated(columns: Iterable[list[Any]]) -> list[Any]:
    whole = list[Any]()
    for column in columns:
        whole += column
    return whole
