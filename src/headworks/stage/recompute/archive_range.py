"""Replaces a time range of a Parquet directory.

Files with rows in the range are rewritten without them. They keep their name and metadata, from which the live stage
resumes. The new rows go to `PREFIX+recomputed-NUMBER.parquet`.

All files are prepared in the hidden directory `.PREFIX.staged`. Renaming that to `.PREFIX.committed` is the commit:
the files are then moved into place, after a crash by the next recompute.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Corrupt, Refused, Unavailable
from headworks.foundation import files
from headworks.stage.archives.parquet import BYTES_MAX, RECOMPUTED, RECORDS_MAX, RecordBuffer, file_prefix
from headworks.stage.archives.parquet_columns import TIME, Columns
from headworks.stage.positions.claims import TAG
from headworks.stage.positions.parquet_slots import ParquetSlots
from headworks.stage.recompute.messages import Replacement, StepRequest
from headworks.stage.recompute.ranges import NEVER_MS, TimeCounts, TimeRange
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class ArchiveRange:
    """`RangeTarget` for a directory. Files of other stages in it are left alone."""

    def __init__(self, route: Route) -> None:
        self._route, self._directory = route, Path(route.target.place)
        self._prefix = file_prefix(route.target_group)
        self._staged = self._directory / f".{self._prefix}.staged"
        self._committed = self._directory / f".{self._prefix}.committed"

    def open(self) -> str:
        slots = ParquetSlots(self._route)
        if not slots.open_existing():
            return "the directory does not exist"
        if any(slots.read(key).claim.first_key != self._route.target_group for key in slots.list_keys()):
            message = f"cannot replace rows of {self._route.target.shown}: another node has also written to it"
            raise Refused(message, hint="exclude it with --target")
        with translated_errors(self._directory):
            self._complete()
        return ""

    def oldest_ms(self) -> int:
        return min((span_of(path).start_ms for path in stage_files(self._directory, self._prefix)), default=NEVER_MS)

    def count(self, period: TimeRange) -> TimeCounts:
        start_ms, end_ms = period
        paths = overlapping(stage_files(self._directory, self._prefix), period)
        tables = (table for path in paths for table in row_groups(path, ["time"]))
        return TimeCounts(time_ms for table in tables for time_ms in times_of(table) if start_ms <= time_ms < end_ms)

    def replace(self, request: StepRequest, chunks: Iterable[list[Record]], check: Callable[[], None]) -> Replacement:
        paths = stage_files(self._directory, self._prefix)
        with translated_errors(self._directory):
            self._staged.mkdir()
            try:
                before = sum(self._stage_remainder(path, request.range) for path in overlapping(paths, request.range))
                after = self._stage_records(chunks, paths)
                check()
                self._staged.rename(self._committed)
                files.sync(self._directory)
            finally:
                self._complete()
        return Replacement(self._route.stage_name, self._route.target.shown, before, after)

    def _stage_remainder(self, path: Path, period: TimeRange) -> int:
        """Copy a file without the range, and return the number of omitted rows."""
        omitted, (start_ms, end_ms) = 0, period
        with (
            files.creating(self._staged / path.stem, mode=0o666) as file,
            pq.ParquetWriter(file, pq.read_schema(path), compression="zstd") as writer,
        ):
            for table in row_groups(path):
                is_kept = [not start_ms <= time_ms < end_ms for time_ms in times_of(table)]
                omitted += is_kept.count(False)
                if any(is_kept):
                    writer.write_table(table.filter(pa.array(is_kept)))
        return omitted

    def _stage_records(self, chunks: Iterable[list[Record]], paths: Sequence[Path]) -> int:
        """Write the new files, with at least the columns of the newest one. Returns the number of rows."""
        newest = max(paths, key=file_number, default=None)
        columns = Columns(pq.read_schema(newest) if newest else pa.schema([]))
        numbers, total = count(file_number(newest) + 1 if newest else 1), 0
        for buffer in _buffers(chunks):
            with files.creating(self._staged / f"{self._prefix}{RECOMPUTED}-{next(numbers):09}", mode=0o666) as file:
                buffer.write(file, columns, {})
            total += buffer.count
        return total

    def _complete(self) -> None:
        """Discard uncommitted files, and move committed ones into place. New rows appear before old ones vanish."""
        if self._staged.exists():
            shutil.rmtree(self._staged)
        if not self._committed.exists():
            return
        for path in sorted(self._committed.iterdir(), key=file_number, reverse=True):
            final = self._directory / f"{path.name}.parquet"
            path.replace(final)
            if RECOMPUTED in path.name and not pq.read_metadata(final).num_rows:
                final.unlink()
        files.sync(self._directory)
        self._committed.rmdir()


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
    """The files of a stage, including recomputed ones and those written after a restore."""
    pattern = re.compile(rf"{re.escape(prefix)}({TAG.pattern}|{re.escape(RECOMPUTED)})?-\d+\.parquet")
    with translated_errors(directory):
        return sorted(directory / name for name in os.listdir(directory) if pattern.fullmatch(name))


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
