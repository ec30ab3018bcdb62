"""Reads an export as tables, with the line of each row. The cells are strings, except in a Parquet file.

Arrow parses regular CSV. From the first irregular chunk on, the row-wise parser takes over, with its error messages.
"""

import io
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import batched, islice
from typing import IO

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as arrow_csv
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.history.files.backup_listing import MAGIC
from headworks.tabular.columns import BadCell
from headworks.tabular.endings import line_ends
from headworks.tabular.exports import Export, open_export
from headworks.tabular.layout import LINE_CHARACTERS_MAX, TOTAL, CsvOptions, CsvRow, read_rows
from headworks.tabular.times import TimeReader

CHUNK_CHARACTERS, CHUNK_CELLS = 8 << 20, 400_000
COLUMNS_MAX = 20_000
SAMPLE_ROWS = 200
LINE, START = "\0line", "\0start"  # further columns, which no file can have: an interval's start is in milliseconds
VALUE = "value"  # the field of a signal whose name is only a key


class CsvCells:
    """`progress` is the fraction that has been read. `sample` has the first cells of each column."""

    int96_names, unit = frozenset[str](), "line"

    def __init__(self, export: Export) -> None:
        self._text, self._layout = export.text, export.layout
        self._size_bytes = self._text.seek(0, os.SEEK_END)
        self.delimiter, self.names, self.days = self._layout.delimiter, export.names, export.days
        self.preamble, self.warnings, self.nulls = export.preamble, export.warnings, export.nulls
        if line := export.unfinished_line:
            remedy = f"; `--last-line {line}` loads it" if export.has_all_cells else ""
            self.warnings.append(f"skipped line {line}, which looks unfinished{remedy}")
        rows = list(islice(self._rows(), min(SAMPLE_ROWS, CHUNK_CELLS // len(self.names) + 1)))
        self.sample = {
            name: [cells[index].strip() if index < len(cells) else "" for _, cells in rows]
            for index, name in enumerate(self.names)
            if not (self.days and self.days.start <= index < self.days.stop)
        }
        if self.days:
            self.sample[VALUE] = [""] * len(rows)

    @property
    def progress(self) -> float:
        """See the class."""
        return self._text.buffer.tell() / self._size_bytes  # type: ignore[attr-defined, no-any-return]

    def _rows(self) -> Iterator[CsvRow]:
        layout = self._layout
        rows = read_rows(self._text, layout.delimiter, layout.last_line or layout.end_line)
        return (row for row in rows if row.line >= layout.data_line)

    def intervals(
        self, date_column: str, times: TimeReader, options: CsvOptions, check_dates: Callable[[pa.Array], None]
    ) -> Iterator[pa.Table]:
        """For a file with `days`: one row for each interval, with the columns `VALUE` and `START`."""
        days = self.days
        assert days is not None
        others = [name for name in self.sample if name != VALUE]
        positions, date_at = list(map(self.names.index, others)), self.names.index(date_column)
        rows = self._layout.rows(self._text) if days.stop < len(self.names) else self._rows()
        for chunk in batched(rows, CHUNK_CELLS // len(self.names)):
            origins, starts_ms, values = list[int](), list[int](), list[str]()
            dates = [cells[date_at].strip() if date_at < len(cells) else "" for _, cells in chunk]
            try:
                check_dates(pa.array(dates))
                times.detect(dict.fromkeys(dates))
                for number, (day, (_, cells)) in enumerate(zip(dates, chunk, strict=True)):
                    stop = days.stop if days.stop < len(self.names) else max(days.stop, chunk[number].width)
                    instants_ms, texts = days.readings(day, cells[days.start : stop], times, options)
                    origins += [number] * len(texts)
                    starts_ms += instants_ms
                    values += texts
            except BadCell as error:
                line = chunk[dates.index(error.text, origins[-1] + 1 if origins else 0)].line
                raise error.at(line) from error
            columns = [[cells[at] if at < len(cells) else "" for _, cells in chunk] for at in positions]
            table = pa.table([*columns, [row.line for row in chunk]], [*others, LINE]).take(
                pa.array(origins, pa.int64())
            )
            yield table.append_column(VALUE, pa.array(values, pa.string())).append_column(START, [starts_ms])

    def __iter__(self) -> Iterator[pa.Table]:
        if (first := next(self._rows(), None)) is None:
            return
        line, last_line = first.line, self._layout.last_line or self._layout.end_line or 0
        self._text.seek(0)
        deque(islice(iter(self._text.readline, ""), line - 1), maxlen=0)
        while line <= last_line and (
            chunk := self._text.read(CHUNK_CHARACTERS) + self._text.readline(LINE_CHARACTERS_MAX)
        ):
            count = line_ends(chunk) + (chunk[-1] not in "\r\n")
            if line + count - 1 > last_line:
                count = last_line - line + 1
                chunk = "".join(islice(io.StringIO(chunk, newline=""), count))
            cells = self._parsed(chunk, max(len(first.cells), len(self.names)))
            if cells is None or len(lines := _line_numbers(chunk, line, count, len(cells))) != len(cells):
                yield from self._parsed_by_row(line)
                return
            yield cells.append_column(LINE, lines)
            line += count

    def _parsed(self, chunk: str, width: int) -> pa.Table | None:
        if "\0" in chunk or "\x1a" in chunk or "\ufeff" in chunk or chunk.count('"') % 2:
            return None
        names, data = list(map(str, range(width))), chunk.encode()
        with suppress(ValueError):
            cells = arrow_csv.read_csv(
                pa.py_buffer(data),
                arrow_csv.ReadOptions(use_threads=False, block_size=len(data) + 1, column_names=names),
                arrow_csv.ParseOptions(delimiter=self.delimiter),
                arrow_csv.ConvertOptions(column_types=dict.fromkeys(names, pa.string()), check_utf8=False),
            ).combine_chunks()
            if len(cells) and self._is_regular(cells, has_quotes='"' in chunk):
                return cells.select(range(len(self.names))).rename_columns(self.names)
        return None

    def _is_regular(self, cells: pa.Table, *, has_quotes: bool) -> bool:
        contents = [column.chunk(0).buffers()[2] for column in cells.columns]
        if self.delimiter == " " or any(contents[len(self.names) :]) or TOTAL.fullmatch(cells[0][-1].as_py().strip()):
            return False
        if any(pc.max(pc.binary_length(column)).as_py() >= LINE_CHARACTERS_MAX for column in cells.columns):
            return False
        return not (has_quotes and any(b'"' in content.to_pybytes() for content in contents))

    def _parsed_by_row(self, line: int) -> Iterator[pa.Table]:
        rows = self._layout._replace(data_line=line).rows(self._text)
        for chunk in batched(rows, CHUNK_CELLS // len(self.names)):
            columns = [pa.array(cells, pa.string()) for cells in zip(*(row.cells for row in chunk), strict=True)]
            yield pa.table([*columns, [row.line for row in chunk]], [*self.names, LINE])


def _line_numbers(chunk: str, first: int, count: int, rows: int) -> pa.Array:
    """Arrow skips empty lines."""
    if rows == count:
        return _counting(first, count)
    lines = enumerate(io.StringIO(chunk, newline=""), first)
    return pa.array([number for number, line in lines if line[0] not in "\r\n"], pa.int64())


def _counting(first: int, count: int) -> pa.Array:
    return pc.cumulative_sum(pa.repeat(1, count), start=first - 1)


class ParquetCells:
    """Like `CsvCells`, but the cells have types."""

    delimiter, unit, days, nulls = "", "row", None, ()

    def __init__(self, file: IO[bytes]) -> None:
        self._reader = pq.ParquetFile(file, pre_buffer=False, buffer_size=1 << 16)
        self.names: list[str] = self._reader.schema_arrow.names
        self.int96_names = frozenset(column.path for column in self._reader.schema if column.physical_type == "INT96")
        self.progress = 0.0
        self.sample = {name: list[str]() for name in self.names}
        self.preamble, self.warnings = list[str](), list[str]()

    def __iter__(self) -> Iterator[pa.Table]:
        row = 1
        for batch in self._reader.iter_batches(CHUNK_CELLS // len(self.names), use_threads=False):
            self.progress += len(batch) / max(1, self._reader.metadata.num_rows)
            yield pa.table([*map(_plain, batch.columns), _counting(row, len(batch))], [*self.names, LINE])
            row += len(batch)


def _plain(values: pa.Array) -> pa.Array:
    if pa.types.is_dictionary(values.type):
        values = values.dictionary_decode()
    if values.type == pa.float16():
        return values.cast(pa.float32())
    return values.cast(pa.string()) if str(values.type) in ("large_string", "string_view") else values


def open_cells(file: IO[bytes], options: CsvOptions, stack: ExitStack) -> CsvCells | ParquetCells:
    """The file must be seekable. Raises Refused, or for a damaged Parquet file ArrowException or OSError."""
    file.seek(0)
    start = file.read(len(MAGIC) + 1)
    is_parquet = start.startswith(MAGIC) and start[-1:] < b" "  # not a column that is titled PAR1
    cells: CsvCells | ParquetCells
    if is_parquet and start[-1:] not in b"\t\r\n":
        cells = ParquetCells(file)
    else:
        cells = CsvCells(open_export(file, options, stack, has_times=True, is_load=True))
    if not 0 < len(cells.names) <= COLUMNS_MAX:
        raise Refused(f"it must have between 1 and {COLUMNS_MAX:,} columns")
    if len(set(cells.names)) < len(cells.names):
        raise Refused("two columns have the same name", hint="name the columns with --header-line and --columns")
    return cells


def stripped(cells: pa.ChunkedArray | pa.Array) -> pa.Array:
    """Cells of any type as text."""
    cells = cells.combine_chunks() if isinstance(cells, pa.ChunkedArray) else cells
    return pc.utf8_trim_whitespace(cells.cast(pa.string())).fill_null("")


def cast_at_once(texts: pa.Array, target: pa.DataType) -> pa.Array:
    """Raises ArrowInvalid. Arrow builds a message for every cell that fails, so a sample goes first."""
    texts[:256].cast(target)
    return texts.cast(target)
