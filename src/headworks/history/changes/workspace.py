"""Shows an edit the stored rows one day at a time, and collects the rows that it removes and adds."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Corrupt
from headworks.history.changes.columns import ArchiveColumns
from headworks.history.changes.row_spool import RowSpool
from headworks.history.changes.states import StateEditor
from headworks.history.database import CHUNK_BYTES, FETCHED_CELLS, ROW_COLUMN, RowDatabase
from headworks.history.files.day_files import day_numbers
from headworks.history.files.external_sort import regrouped
from headworks.history.files.file_names import DAY_MAX, DAY_MS, day_of, day_period
from headworks.history.files.row_groups import ANY_KEY, row_groups, within
from headworks.history.files.storage import StoredFile
from headworks.history.snapshot import ArchiveSnapshot
from headworks.signals.moves import Move

SQL_TIME = range(-9 * 10**15, 9 * 10**15)  # DuckDB counts microseconds in 64 bits
_INDEX_BITS = 32  # `ROW_COLUMN` has a serial number of the row group, then the row's index in it
Progress = Callable[[str], object]


class Workspace:
    """`removed` and `added` are spooled by day, and the added rows of `sorted_days` are sorted by key and time.

    `skipped` counts the loaded or renamed rows that the history already has.
    """

    def __init__(self, snapshot: ArchiveSnapshot, scratch: Path, zone: str, progress: Progress) -> None:
        self.snapshot, self.scratch, self.progress = snapshot, scratch, progress
        self.files = own_files(snapshot)
        self._resources = ExitStack()
        self.database = self._resources.enter_context(closing(RowDatabase(scratch, zone)))
        self.columns = ArchiveColumns(self.database, schemas_of(snapshot, self.files))
        self.removed, self.added = self.new_spool(), self.new_spool()
        self.sorted_days = set[int]()
        self.skipped = 0
        self.filled = list[tuple[int, int]]()  # see `Correction`
        self.timings = snapshot.journal.timings  # as the change leaves them
        self.moves = list[Move]()
        self.states = StateEditor(snapshot.storage, self.database, self.columns)
        self.warnings = list[str]()
        self._removed_ids = self.new_spool()  # by the serial number of their group
        self._serials = defaultdict[StoredFile, dict[int, int]](dict)  # by the group's number in the file
        self._serial_count = 0
        self._files_by_day = defaultdict[int, list[StoredFile]](list)
        self._unassigned = self.files

    def new_spool(self) -> RowSpool:
        """A spool that is closed with the workspace."""
        return self._resources.enter_context(closing(RowSpool(self.scratch)))

    def spooled(self, spool: RowSpool, day: int, schema: pa.Schema) -> Iterator[pa.Table]:
        """The rows of a day in a schema, which may be much wider than theirs."""
        step = FETCHED_CELLS // len(schema)
        parts = (rows.slice(start, step) for rows in spool.read(day) for start in range(0, len(rows), step))
        return regrouped((self.columns.convert(part, schema) for part in parts), CHUNK_BYTES)

    def stored_days(self, period: range) -> list[int]:
        """The days on which a period may have rows. Call this before `read_day`."""
        outside = []
        for file in self._unassigned:
            if not self.snapshot.index.summary(file).overlaps(period):
                outside.append(file)
                continue
            for day in self._days_of(file):
                self._files_by_day[day].append(file)
        self._unassigned = outside
        return sorted(day for day in self._files_by_day if part_of(period, day))

    def _days_of(self, file: StoredFile) -> set[int]:
        if file.name.day:
            return {day_period(file.name.day).start // DAY_MS}
        groups = row_groups(self.snapshot.storage, file, ["time"])
        return {day for _, rows in groups for day in day_numbers(rows).unique().to_pylist()}

    def each(self, verb: str, days: Iterable[int]) -> Iterator[int]:
        """The days in order, with progress."""
        ordered = sorted(days)
        for count, day in enumerate(ordered, 1):
            self.progress(f"{verb} {day_of(day * DAY_MS)} (day {count:,} of {len(ordered):,})")
            yield day

    def read_day(
        self, day: int, schema: pa.Schema, period: range = SQL_TIME, key_prefixes: Sequence[str] = ANY_KEY
    ) -> int:
        """Fill the table `stored` with the rows that are not removed yet, and return their number."""
        with_id = schema.append(pa.field(ROW_COLUMN, pa.int64()))
        part = part_of(period, day)
        groups = (rows for file in self._files_by_day.get(day, ()) for rows in self._rows(file, part, key_prefixes))
        return self.database.fill("stored", with_id, (self.columns.convert(rows, with_id) for rows in groups))

    def _rows(self, file: StoredFile, period: range, key_prefixes: Sequence[str]) -> Iterator[pa.Table]:
        serials = self._serials[file]
        for number, rows in row_groups(self.snapshot.storage, file, None, period, key_prefixes):
            if number not in serials:
                serials[number] = self._serial_count
                self._serial_count += 1
            yield within(self._remaining(rows, serials[number]), period)

    def _remaining(self, group: pa.Table, serial: int) -> pa.Table:
        ids = pc.cumulative_sum(pa.repeat(pa.scalar(1, pa.int64()), len(group)), start=(serial << _INDEX_BITS) - 1)
        rows = group.append_column(ROW_COLUMN, ids)
        if removed := list(self._removed_ids.read(serial)):
            return rows.filter(pc.invert(pc.is_in(ids, pa.concat_tables(removed)[0].combine_chunks())))
        return rows

    def remove(self, sql: str) -> None:
        """Remove the rows that a query selects from `stored`, with all their columns."""
        for rows in self.database.tables(sql):
            self._removed_ids.distribute(rows.select([ROW_COLUMN]), pc.shift_right(rows[ROW_COLUMN], _INDEX_BITS))
            self.removed.add_by_day(rows.drop_columns(ROW_COLUMN))

    def add(self, tables: Iterable[pa.Table]) -> None:
        """Add rows."""
        for rows in tables:
            self.columns.admit(rows)
            self.added.add_by_day(rows)

    def removed_from(self, file: StoredFile) -> int:
        """The number of rows that a file loses."""
        return sum(self._removed_ids.counts[serial] for serial in self._serials[file].values())

    def kept_rows(self, file: StoredFile, schema: pa.Schema) -> Iterator[pa.Table]:
        """The other rows of a file, in their order."""
        for number, group in row_groups(self.snapshot.storage, file):
            serial = self._serials[file].get(number)
            rows = group if serial is None else self._remaining(group, serial).drop_columns(ROW_COLUMN)
            yield self.columns.convert_stored(rows, schema)

    def close(self) -> None:
        """Delete the temporary data."""
        self._resources.close()


def own_files(snapshot: ArchiveSnapshot) -> list[StoredFile]:
    """The files with the topic's history. Raises Corrupt if another program has rewritten one."""
    files = list(filter(snapshot.has_origin, snapshot.files))
    for file in files:
        if not snapshot.index.summary(file).is_stage_output:
            hint = "move the file out of the archive, and import it with `hw topic load`"
            raise Corrupt(f"{file.name.text} was not written by a stage", hint=hint)
    return files


def schemas_of(snapshot: ArchiveSnapshot, files: Iterable[StoredFile]) -> list[pa.Schema]:
    """The stage's current schema, and then each different one of these files."""
    examples = {snapshot.index.summary(file).schema: file for file in files}
    return [snapshot.head.schema, *map(snapshot.index.schema, examples.values())]


def part_of(period: range, day: int) -> range:
    """The part of a period on a day. The first and the last day also hold all earlier and later times."""
    start_ms = max(period.start, day * DAY_MS) if day else period.start
    end_ms = min(period.stop, (day + 1) * DAY_MS) if day < DAY_MAX else period.stop
    return range(start_ms, end_ms)
