"""Merges the oldest original files of a writer into files for each UTC day, sorted by key and time.

Every row goes to the day of its own timestamp, so late records need no special case. The files that a day already has
are rewritten only if that costs little compared with its new rows; otherwise the day gets another file. No value is
ever converted: files are not merged with each other if they differ in the type of a column, or in their origin.

A busy day gets a file for each finished hour. These are joined when the day is over, without being sorted again.

The stage runs this module as a process, which only prepares files, and commits them (`rewrite.py`).
"""

import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby
from operator import itemgetter
from pathlib import Path

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.errors import Corrupt, Error, Unavailable
from headworks.foundation.disk_space import disk_space
from headworks.history.files.arrow_calls import exit_with_parent
from headworks.history.files.day_files import (
    ORDER,
    by_key_and_time,
    day_numbers,
    rewrite_budget,
    sorted_blocks,
    write_day,
)
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.external_sort import FAN_IN, merged_runs, sorted_tables
from headworks.history.files.file_index import FileIndex
from headworks.history.files.file_names import DAY_MS, day_of, day_period
from headworks.history.files.lineage import lineage_path, read_lineage
from headworks.history.files.parquet_columns import united_schema, with_columns
from headworks.history.files.recoverable_files import RecoverableFiles
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.row_groups import row_groups
from headworks.history.files.storage import DirectoryStorage, StoredFile
from headworks.native.programs import lower_priority

SPACE_RATIO = 4  # temporary and new files, relative to the input
_DAY = "headworks.sort.day"


class Merge:
    """Prepares the replacement of some original files of one writer."""

    def __init__(self, storage: DirectoryStorage, originals: Sequence[StoredFile]) -> None:
        self._storage, self._originals = storage, originals
        self._index, writer = FileIndex(storage), originals[0].name.writer
        self._origin = self._index.summary(originals[0]).origin
        self._prefix = storage.prefix + writer
        self._staged = Rewrite(storage.directory, storage.prefix).staged
        self._merged = [file for file in storage.list_files() if file.name.day and file.name.writer == writer]
        recoverable = [name for name in RecoverableFiles(storage).names() if name.day and name.writer == writer]
        self._names = [*(file.name for file in self._merged), *recoverable]  # these may return
        self._lineage = read_lineage(lineage_path(storage.directory, self._prefix))
        self._expired_before_ms = expired_before_ms(storage)

    def prepare(self) -> list[str]:
        """Write the new files, and return the names of those that they supersede."""
        rewritten = self._rewritten()
        inputs = [*rewritten, *self._originals]
        needed_bytes = SPACE_RATIO * sum(file.size_bytes for file in inputs)
        if not disk_space(self._storage.directory).has_room_for_cache(needed_bytes):
            raise Unavailable("the disk has too little free space")
        self._continue_lineage(rewritten)
        schema = united_schema(map(self._index.schema, inputs))
        tables = (with_columns(table, schema) for table in self._tables(self._originals))
        dated = (table.append_column(_DAY, day_numbers(table)) for table in tables)
        written = 0
        for day, parts in groupby(_by_day(sorted_tables(dated, (_DAY, *ORDER), self._staged)), itemgetter(0)):
            runs = [self._run(file, schema) for file in rewritten if file.name.day == day_of(day * DAY_MS)]
            runs.append(map(itemgetter(1), parts))
            merged = merged_runs(runs, ORDER) if len(runs) <= FAN_IN else by_key_and_time(chain(*runs), self._staged)
            written += self._write_day(day, merged)
        if written != (expected := sum(self._index.summary(file).rows for file in inputs)):
            raise Corrupt(f"the merged files have {written:,} rows instead of {expected:,}")
        self._lineage.save(lineage_path(self._staged, self._prefix), self._expired_before_ms)
        return [file.name.text for file in inputs]

    def _tables(self, inputs: Sequence[StoredFile], columns: list[str] | None = None) -> Iterator[pa.Table]:
        return (table for file in inputs for _, table in row_groups(self._storage, file, columns))

    def _run(self, file: StoredFile, schema: pa.Schema) -> Iterator[pa.Table]:
        return (with_columns(block, schema) for block in sorted_blocks(self._storage, file))

    def _rewritten(self) -> list[StoredFile]:
        """The latest files of each day with new rows. Skipping none keeps rows of equal key and time in order."""
        new_rows = Counter[str]()
        for table in self._tables(self._originals, ["time"]):
            for entry in day_numbers(table).value_counts().to_pylist():
                new_rows[day_of(entry["values"] * DAY_MS)] += entry["counts"]
        today = day_of(round(time.time() * 1000))
        budgets = {day: rewrite_budget(0 if day == today else rows) for day, rows in new_rows.items()}
        chosen, schema = list[StoredFile](), united_schema(map(self._index.schema, self._originals))
        for file in reversed(self._merged):
            if (day := file.name.day) in budgets and self._index.summary(file).origin == self._origin:
                if day >= today or not self._is_hourly(file):
                    budgets[day] -= self._index.summary(file).rows
                if budgets[day] < 0 or (wider := united_schema([schema, self._index.schema(file)])) is None:
                    del budgets[day]
                else:
                    chosen.insert(0, file)
                    schema = wider
        return chosen

    def _is_hourly(self, file: StoredFile) -> bool:
        """Whether a merged file was written before its day was over."""
        last_ms = day_period(file.name.day)[-1]
        return self._lineage.merged.get(file.name.text, last_ms) < last_ms

    def _continue_lineage(self, rewritten: Sequence[StoredFile]) -> None:
        self._lineage.note_missing({name.text for name in self._names})
        for file in rewritten:
            self._lineage.merged.pop(file.name.text, None)
        for file in self._originals:
            newest_ms = min(self._index.summary(file).newest_ms, file.modified_ns // 10**6)
            try:
                self._lineage.add(
                    file.name.number, pq.read_metadata(file.location), newest_ms, is_oldest=file == self._originals[0]
                )
            except (KeyError, ValueError) as error:
                raise Corrupt(f"{file.name.text} was not written by a stage", hint="move the file away") from error

    def _write_day(self, day: int, tables: Iterable[pa.Table]) -> int:
        """Returns the number of rows that can be read back."""
        date = day_of(day * DAY_MS)
        used = max((name.number for name in self._names if name.day == date), default=0)
        first = max(used + 1, self._originals[0].name.number)  # nor the name of a file that was moved away
        stem = self._staged / f"{self._prefix}+{date}"
        paths = write_day(stem, first, tables, self._origin, stores_decimals=self._storage.stores_decimals)
        self._lineage.add_merged(paths, day)
        return sum(pq.read_metadata(path).num_rows for path in paths)


def _by_day(tables: Iterable[pa.Table]) -> Iterator[tuple[int, pa.Table]]:
    for table in tables:
        rows = table.drop_columns(_DAY)
        runs, start = pc.run_end_encode(table[_DAY].combine_chunks()), 0
        for day, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
            yield day, rows[start:end]
            start = end


def main() -> None:
    """Arguments: DIRECTORY PREFIX [--decimals]. Reads the original files as a line of JSON, and prints the result."""
    originals = msgspec.json.decode(sys.stdin.buffer.readline(), type=list[StoredFile])
    lower_priority()
    exit_with_parent()
    storage = DirectoryStorage(Path(sys.argv[1]), sys.argv[2], stores_decimals="--decimals" in sys.argv[3:])
    try:
        superseded = Merge(storage, originals).prepare()
    except (Error, OSError) as error:
        sys.exit(" ".join(str(error).split()))
    sys.stdout.buffer.write(msgspec.json.encode(superseded))


if __name__ == "__main__":
    main()
