"""Replaces a period of an archive with the results of a recompute. It can be repeated, and so needs no undo.

The new rows go to `PREFIX+recomputed-NUMBER.parquet`. A file ends with its day, so that retention can delete it.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.errors import Corrupt, Unavailable
from headworks.foundation import files
from headworks.history.changes.recomputed_states import with_results, without_contradicted
from headworks.history.changes.staging import StagedChange
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_index import FileIndex
from headworks.history.files.file_names import DAY_MS, RECOMPUTED
from headworks.history.files.journal import read_journal
from headworks.history.files.last_states import stored_states
from headworks.history.files.origin import ORIGIN, stage_origin
from headworks.history.files.original_files import BYTES_MAX, RECORDS_MAX, RecordBuffer
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.row_groups import ANY_TIME, is_within, row_groups, within
from headworks.history.files.storage import DirectoryStorage, StoredFile
from headworks.home import Layout
from headworks.model.stage.specs import StageSpec
from headworks.streams.log.record_batch import Record


class RecomputedFiles:
    """The files of one stage. Methods raise Unavailable or Corrupt."""

    def __init__(self, storage: DirectoryStorage, stage: StageSpec) -> None:
        self._storage, self._stage, self._index = storage, stage, FileIndex(storage)
        self._rewrite = Rewrite(storage.directory, storage.prefix, home=_accessible_home())

    def oldest_ms(self, default: int) -> int:
        """The time of the oldest row."""
        with self._translated_errors(), self._storage.reading():
            return min((self._index.summary(file).oldest_ms for file in self._overlapping(ANY_TIME)), default=default)

    def times_ms(self, period: range) -> Iterator[int]:
        """The time of each row of a period."""
        with self._translated_errors(), self._storage.reading():
            for file in self._overlapping(period):
                for _, rows in row_groups(self._storage, file, ["time"], period):
                    yield from within(rows, period)["time"].cast(pa.int64()).to_pylist()

    def replace(self, period: range, records: Iterable[Record], check: Callable[[], None]) -> tuple[int, int]:
        """Returns the numbers of old and new rows. If `check` raises, nothing changes."""
        with self._translated_errors(), self._rewrite.exclusive():
            self._rewrite.complete()
            staged = StagedChange(self._storage, self._rewrite)
            replaced = list(self._overlapping(period))
            removed = sum(self._remove(staged, file, period) for file in replaced)
            added, paths = self._add(staged, records)
            self._update_states(staged, period, replaced, paths)
            check()
            lineage = staged.lineage(RECOMPUTED)
            lineage.recomputed = sorted({*lineage.recomputed, (period.start, period.stop)})
            self._mark_corrections(staged, period)
            staged.commit(period)
        return removed, added

    def _update_states(
        self, staged: StagedChange, period: range, replaced: Sequence[StoredFile], added: Sequence[Path]
    ) -> None:
        """The last expired readings are results of the stage too."""
        if (states := stored_states(self._storage, expired_before_ms(self._storage))) is None:
            return

        def new_rows() -> Iterator[pa.Table]:
            return (pq.read_table(path, use_threads=False) for path in added)

        tables = with_results(states, period, new_rows())
        if tables and not self._has_rows(range(states.before_ms, period.start)):
            old_rows = (within(rows, period) for file in replaced for _, rows in row_groups(self._storage, file))
            tables = without_contradicted(tables, period, old_rows, new_rows())
        if tables != states.tables:
            path = staged.directory / self._storage.states_path.name
            files.replace(path, states._replace(tables=tables).encoded(), durable=True, mode=0o666)

    def _has_rows(self, period: range) -> bool:
        groups = (row_groups(self._storage, file, ["time"], period) for file in self._overlapping(period))
        return any(len(within(rows, period)) for _, rows in chain.from_iterable(groups))

    def _mark_corrections(self, staged: StagedChange, period: range) -> None:
        """An undo must not add the rows that a correction has removed to the new results."""
        journal = read_journal(self._storage)
        overlapping = [
            correction
            for correction in journal.corrections
            if correction.removed and correction.start_ms < period.stop and period.start < correction.end_ms
        ]
        for correction in overlapping:
            overlap = max(period.start, correction.start_ms), min(period.stop, correction.end_ms)
            correction.recomputed = sorted({*correction.recomputed, overlap})
        if overlapping:
            journal.save(staged.directory, self._storage.prefix)

    def _overlapping(self, period: range) -> Iterator[StoredFile]:
        for file in self._storage.list_files():
            if file.name.partition:  # a copy of a bucket
                continue
            if not (summary := self._index.summary(file)).is_stage_output:
                message = f"cannot read {file.location}: it was not written by a stage"
                raise Corrupt(message, hint="restore it, or move it out of the directory")
            if summary.overlaps(period):
                yield file

    def _remove(self, staged: StagedChange, file: StoredFile, period: range) -> int:
        kept = (rows.filter(pc.invert(is_within(rows, period))) for _, rows in row_groups(self._storage, file))
        return self._index.summary(file).rows - staged.rewrite_file(file, self._index.schema(file), kept)

    def _add(self, staged: StagedChange, records: Iterable[Record]) -> tuple[int, list[Path]]:
        """Returns the number of rows, and their files. These have at least the columns of the newest one."""
        unmerged = (file for file in staged.listed if not file.name.day)
        newest = max(unmerged, key=lambda file: file.name.number, default=None)
        columns = Columns(self._index.schema(newest) if newest else pa.schema([]))
        total, paths = 0, list[Path]()
        for number, (buffer, newest_ms) in enumerate(_buffers(records), newest.name.number + 1 if newest else 1):
            name = f"{self._storage.prefix}{RECOMPUTED}-{number:09}"
            with files.creating(staged.directory / name, mode=0o666) as file:
                buffer.write(file, columns, {ORIGIN: stage_origin(self._stage)})
            staged.lineage(RECOMPUTED).merged[f"{name}.parquet"] = newest_ms
            total += buffer.count
            paths.append(staged.directory / name)
        return total, paths

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            reason = (error.strerror or str(error)).strip().lower()
            raise Unavailable(f"cannot use {self._storage.directory}: {reason}") from error


def _accessible_home() -> str:
    """A stage with its own `user` cannot take the lock of backups."""
    home = os.environ.get("HEADWORKS_HOME", "")
    return home if os.access(os.path.join(home, Layout.STORE_FOLDER), os.R_OK) else ""


def _buffers(records: Iterable[Record]) -> Iterator[tuple[RecordBuffer, int]]:
    """The records of each file, and their newest time."""
    buffer, newest_ms = RecordBuffer(), 0
    for record in records:
        is_full = buffer.count >= RECORDS_MAX or buffer.size_bytes >= BYTES_MAX
        if is_full or (buffer.count and record.timestamp_ms // DAY_MS > newest_ms // DAY_MS):
            yield buffer, newest_ms
            buffer, newest_ms = RecordBuffer(), 0
        buffer.add((record,))
        newest_ms = max(newest_ms, record.timestamp_ms)
    if buffer.count:
        yield buffer, newest_ms
