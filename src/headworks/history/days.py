"""Divides a history into UTC days, and sorts each in bounded memory. See `ArchiveSnapshot.days`."""

import heapq
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa

from headworks.history.files.day_files import day_numbers
from headworks.history.files.external_sort import sorted_tables
from headworks.history.files.file_index import TIME_MAX, TIME_MIN, FileIndex
from headworks.history.files.file_names import DAY_MAX, DAY_MS
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.row_groups import row_groups, within
from headworks.history.files.row_records import records_of
from headworks.history.files.storage import Storage, StoredFile
from headworks.history.record_sort import sorted_records
from headworks.streams.log.record_batch import Record

_time_of = attrgetter("timestamp_ms")


class Day(NamedTuple):
    """The part of a day within the requested period. Read it before advancing to the next day.

    `files` are grouped by their columns. Without `unarchived` records, equal files mean equal rows.
    """

    number: int  # counted from 1970
    period: range  # in which the files are read
    files: list[list[StoredFile]]
    unarchived: Iterator[Record] | None  # sorted by time
    storage: Storage
    scratch: Path | None

    def tables(self, by: Sequence[str]) -> list[Iterator[pa.Table]]:
        """The archived rows, as one sorted stream for each group of files. No value is converted."""
        return [self._sorted(files, by) for files in self.files]

    def records(self) -> Iterable[Record]:
        """All rows as records, sorted by time."""
        archived = [chain.from_iterable(map(records_of, tables)) for tables in self.tables(["time"])]
        return heapq.merge(*archived, self.unarchived or (), key=_time_of)

    def _sorted(self, files: Sequence[StoredFile], by: Sequence[str]) -> Iterator[pa.Table]:
        groups = (group for file in files for _, group in row_groups(self.storage, file, period=self.period))
        sortable = (_with_time(within(group, self.period), pa.int64()) for group in groups)
        return (_with_time(table, TIME) for table in sorted_tables(sortable, by, self.scratch))


def days_of(
    storage: Storage,
    index: FileIndex,
    files: Iterable[StoredFile],
    unarchived: Iterable[Record],
    period: range,
    *,
    archived: range,
    scratch: Path | None,
) -> Iterator[Day]:
    """The days that may have rows, in order."""
    by_day = defaultdict[int, dict[int, list[StoredFile]]](dict)
    for file in files:
        for number in _days_in(storage, index, file, archived):
            by_day[number].setdefault(index.summary(file).schema, []).append(file)

    def day(number: int, records: Iterator[Record] | None = None) -> Day:
        start_ms = number * DAY_MS if number else TIME_MIN
        end_ms = (number + 1) * DAY_MS if number < DAY_MAX else TIME_MAX
        part = range(max(start_ms, archived.start), min(end_ms, archived.stop))
        return Day(number, part, list(by_day[number].values()), records, storage, scratch)

    remaining = deque(sorted(by_day))
    recent = sorted_records((record for record in unarchived if record.timestamp_ms in period), _time_of, scratch)
    for number, records in groupby(recent, lambda record: _day_number(record.timestamp_ms)):
        while remaining and remaining[0] <= number:
            if (earlier := remaining.popleft()) < number:
                yield day(earlier)
        yield day(number, records)
    yield from map(day, remaining)


def _days_in(storage: Storage, index: FileIndex, file: StoredFile, period: range) -> set[int]:
    """A late record or a wrong clock can stretch an original file over years."""
    summary = index.summary(file)
    if not summary.overlaps(period):
        return set()
    if (first := _day_number(summary.oldest_ms)) == _day_number(summary.newest_ms):
        return {first}
    groups = row_groups(storage, file, ["time"], period)
    return {number for _, group in groups for number in day_numbers(within(group, period)).unique().to_pylist()}


def _day_number(time_ms: int) -> int:
    return min(max(time_ms // DAY_MS, 0), DAY_MAX)


def _with_time(table: pa.Table, time_type: pa.DataType) -> pa.Table:
    return table.set_column(1, "time", table["time"].cast(time_type))
