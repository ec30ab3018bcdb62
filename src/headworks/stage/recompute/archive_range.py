"""Replaces a time range of a Parquet directory.

Files with rows in the range are rewritten without them. They keep their name and metadata, from which the live stage
resumes. The new rows go to `PREFIX+recomputed-NUMBER.parquet`.

Read next: `history/files/rewrite.py`, which commits the files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from pkgutil import resolve_name

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.connectors.claims import SlotStore
from headworks.connectors.table import TARGETS
from headworks.errors import Corrupt, Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.file_locks import locked
from headworks.history.files.column_sums import column_sums
from headworks.history.files.day_files import merged_writer
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_names import RECOMPUTED, FileName, stage_names
from headworks.history.files.lineage import lineage_path, read_lineage
from headworks.history.files.origin import ORIGIN, stage_origin
from headworks.history.files.original_files import BYTES_MAX, RECORDS_MAX, RecordBuffer, file_prefix
from headworks.history.files.parquet_columns import TIME, Columns
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.storage import DirectoryStorage
from headworks.stage.recompute.messages import Replacement, StepRequest
from headworks.stage.recompute.ranges import NEVER_MS, TimeCounts, TimeRange
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class ArchiveRange:
    """`RangeTarget` for a directory. Files of other stages in it are left alone."""

    def __init__(self, route: Route) -> None:
        self._route, self._directory = route, Path(route.target.place)
        self._prefix = file_prefix(route.target_group)
        self._rewrite = Rewrite(self._directory, self._prefix)
        self._staged = self._rewrite.staged

    def open(self) -> str:
        slots: SlotStore = resolve_name(TARGETS[self._route.target.kind].scheme.slots)(self._route)
        if not slots.open_existing():
            return "the directory does not exist"
        if any(slots.read(key).claim.first_key != self._route.target_group for key in slots.list_keys()):
            message = f"cannot replace rows of {self._route.target.shown}: another node has also written to it"
            raise Refused(message, hint="exclude it with --target")
        with translated_errors(self._directory), self._rewrite.exclusive():
            self._rewrite.complete()
        return ""

    def oldest_ms(self) -> int:
        with reading(self._directory):
            paths = stage_files(self._directory, self._prefix)
            return min((span_of(path).start_ms for path in paths), default=NEVER_MS)

    def count(self, period: TimeRange) -> TimeCounts:
        with reading(self._directory):
            paths = overlapping(stage_files(self._directory, self._prefix), period)
            times_ms = (at for path in paths for table in row_groups(path, ["time"]) for at in times_of(table))
            return TimeCounts(time_ms for time_ms in times_ms if period.start_ms <= time_ms < period.end_ms)

    def sums(self, period: TimeRange) -> dict[str, float]:
        return column_sums(DirectoryStorage(self._directory, self._prefix), range(*period))

    def replace(self, request: StepRequest, chunks: Iterable[list[Record]], check: Callable[[], None]) -> Replacement:
        with translated_errors(self._directory), self._rewrite.exclusive():
            self._rewrite.complete()
            self._staged.mkdir()
            paths = stage_files(self._directory, self._prefix)
            affected = overlapping(paths, request.range)
            before = sum(self._stage_remainder(path, request.range) for path in affected)
            after = self._stage_records(chunks, paths)
            check()
            emptied = [path.name for path in affected if not pq.read_metadata(self._staged / path.stem).num_rows]
            deleted = [name for name in stage_names(self._prefix, emptied) if not name.is_original]
            self._stage_lineages(request.range, paths, deleted)
            self._rewrite.commit([name.text for name in deleted])
        return Replacement(self._route.stage_name, self._route.target.shown, before, after)

    def _stage_lineages(self, period: TimeRange, paths: Sequence[Path], deleted: Sequence[FileName]) -> None:
        """Record the new and the deleted files, so that queries notice any others that vanish."""
        deleted_names = {name.text for name in deleted}
        expired_ms = expired_before_ms(DirectoryStorage(self._directory, self._prefix))
        for writer in {RECOMPUTED, *(name.writer for name in deleted)}:
            lineage = read_lineage(lineage_path(self._directory, self._prefix + writer))
            lineage.note_missing({path.name for path in paths} - deleted_names)
            if writer == RECOMPUTED:
                lineage.recomputed = sorted({*lineage.recomputed, (period.start_ms, period.end_ms)})
                for name in stage_names(self._prefix, (f"{path.name}.parquet" for path in self._staged.iterdir())):
                    if name.writer == RECOMPUTED and name.text not in deleted_names:
                        lineage.merged[name.text] = span_of(self._staged / Path(name.text).stem).end_ms - 1
            for text in deleted_names:
                lineage.missing.pop(text, None)
            lineage.save(lineage_path(self._staged, self._prefix + writer), expired_ms)

    def _is_merged(self, path: Path) -> bool:
        return any(name.day for name in stage_names(self._prefix, [path.name]))

    def _stage_remainder(self, path: Path, period: TimeRange) -> int:
        """Copy a file without the range, and return the number of omitted rows."""
        omitted, (start_ms, end_ms) = 0, period
        create_writer = merged_writer if self._is_merged(path) else partial(pq.ParquetWriter, compression="zstd")
        with (
            files.creating(self._staged / path.stem, mode=0o666) as file,
            create_writer(file, pq.read_schema(path)) as writer,
        ):
            for table in row_groups(path):
                is_kept = [not start_ms <= time_ms < end_ms for time_ms in times_of(table)]
                omitted += is_kept.count(False)
                if any(is_kept):
                    writer.write_table(table.filter(pa.array(is_kept)))
        return omitted

    def _stage_records(self, chunks: Iterable[list[Record]], paths: Sequence[Path]) -> int:
        """Write the new files, with at least the columns of the newest one. Returns the number of rows."""
        newest = max((path for path in paths if not self._is_merged(path)), key=file_number, default=None)
        columns = Columns(pq.read_schema(newest) if newest else pa.schema([]))
        numbers, total = count(file_number(newest) + 1 if newest else 1), 0
        for buffer in _buffers(chunks):
            with files.creating(self._staged / f"{self._prefix}{RECOMPUTED}-{next(numbers):09}", mode=0o666) as file:
                buffer.write(file, columns, {ORIGIN: stage_origin(self._route.spec)})
            total += buffer.count
        return total


def _buffers(chunks: Iterable[list[Record]]) -> Iterator[RecordBuffer]:
    buffer = RecordBuffer()
    for records in chunks:
        buffer.add(records)
        if buffer.count >= RECORDS_MAX or buffer.size_bytes >= BYTES_MAX:
            yield buffer
            buffer = RecordBuffer()
    if buffer.count:
        yield buffer


def stage_files(directory: Path, prefix: str) -> list[Path]:
    """The files of a stage, including merged and recomputed ones, and those written after a restore."""
    with translated_errors(directory):
        return [directory / name.text for name in stage_names(prefix, os.listdir(directory))]


@contextmanager
def reading(directory: Path) -> Iterator[None]:
    """Postpone merges and deletions."""
    with translated_errors(directory), locked(directory, shared=True):
        yield


def file_number(path: Path) -> int:
    """The sequence number in a file's name."""
    return int(path.name.removesuffix(".parquet").rpartition("-")[2])


def span_of(path: Path) -> TimeRange:
    """The shortest range with all rows of a file. Without rows, it overlaps nothing."""
    with translated_errors(path):
        metadata = pq.read_metadata(path)
        if metadata.schema.to_arrow_schema().field(1) != pa.field("time", TIME):
            raise ValueError("its second column is not the records' time")
        groups = [group for group in map(metadata.row_group, range(metadata.num_row_groups)) if group.num_rows]
        statistics = [group.column(1).statistics for group in groups]
        if not all(statistics):
            raise ValueError("it has no statistics")
        times_ms = [time_ms for column in statistics for time_ms in (column.min_raw, column.max_raw)]
    return TimeRange(min(times_ms, default=NEVER_MS), max(times_ms, default=-1) + 1)


def overlapping(paths: Sequence[Path], period: TimeRange) -> list[Path]:
    """The files that may have rows in a range."""
    return [path for path in paths if span_of(path).overlaps(period)]


def row_groups(path: Path, columns: list[str] | None = None) -> Iterator[pa.Table]:
    """Read a file in parts."""
    with translated_errors(path), pq.ParquetFile(path) as file:
        for number in range(file.num_row_groups):
            yield file.read_row_group(number, columns, use_threads=False)


def times_of(table: pa.Table) -> list[int]:
    """The timestamps of the rows, in milliseconds."""
    return [time_ms for chunk in table["time"].chunks for time_ms in chunk.view(pa.int64()).to_pylist()]


@contextmanager
def translated_errors(path: Path) -> Iterator[None]:
    """Raise the errors of `headworks.errors` for a file or directory that cannot be used."""
    try:
        yield
    except OSError as error:
        raise Unavailable(f"cannot use {path}: {(error.strerror or str(error)).strip().lower()}") from error
    except (ValueError, LookupError, pa.ArrowException) as error:
        message = f"cannot read {path}: it is corrupt or was not written by a stage ({error})"
        raise Corrupt(message, hint="restore it, or move it out of the directory") from error
