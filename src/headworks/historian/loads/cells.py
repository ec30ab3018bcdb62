"""Reads a CSV or Parquet file as tables. The cells of a CSV file are strings.

Arrow parses regular CSV. From the first irregular chunk on, the row-wise parser takes over, with its error messages.
"""

from __future__ import annotations

import io
import os
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import IO

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as arrow_csv
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.history.files.backup_listing import MAGIC
from headworks.tabular.decoding import FALLBACK, detect_encoding
from headworks.tabular.layout import LINE_CHARACTERS_MAX, TOTAL, CsvOptions, detect_layout, read_rows

CHUNK_CHARACTERS, CHUNK_CELLS = 8 << 20, 400_000
COLUMNS_MAX = 20_000


class CsvCells:
    """`progress` is the fraction that has been read."""

    int96_names = frozenset[str]()

    def __init__(self, file: IO[bytes], options: CsvOptions) -> None:
        self._file, self._size_bytes = file, file.seek(0, os.SEEK_END)
        encoding = detect_encoding(file, options.encoding)
        self._text = io.TextIOWrapper(file, encoding, newline="")
        self._layout = detect_layout(self._text, options)
        self.delimiter = self._layout.delimiter
        self.names = [name or f"column_{number}" for number, name in enumerate(self._layout.names, 1)]
        is_guessed = encoding == FALLBACK and not options.encoding
        self.warning = (
            f"it is not UTF-8, and was read as {FALLBACK}; override that with --encoding" if is_guessed else ""
        )

    @property
    def progress(self) -> float:
        """See the class."""
        return self._file.tell() / self._size_bytes

    def __iter__(self) -> Iterator[pa.Table]:
        layout = self._layout
        all_rows = read_rows(self._text, layout.delimiter, layout.last_line)
        if (first := next((row for row in all_rows if row.line >= layout.data_line), None)) is None:
            return
        line = first.line
        self._text.seek(0)
        deque(islice(iter(self._text.readline, ""), line - 1), maxlen=0)
        while chunk := self._text.read(CHUNK_CHARACTERS) + self._text.readline(LINE_CHARACTERS_MAX):
            following = line + chunk.count("\n") + (chunk.count("\r") - chunk.count("\r\n") if "\r" in chunk else 0)
            has_footer = layout.last_line is not None and following > layout.last_line
            if has_footer or (cells := self._parsed(chunk, max(len(first.cells), len(self.names)))) is None:
                yield from self._parsed_by_row(line)
                return
            yield cells
            line = following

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
        while chunk := [row.cells for row in islice(rows, CHUNK_CELLS // len(self.names))]:
            yield pa.table([pa.array(cells, pa.string()) for cells in zip(*chunk, strict=True)], self.names)


class ParquetCells:
    """Like `CsvCells`, but the cells have types."""

    delimiter = warning = ""

    def __init__(self, file: IO[bytes]) -> None:
        self._reader = pq.ParquetFile(file, pre_buffer=False, buffer_size=1 << 16)
        self.names: list[str] = self._reader.schema_arrow.names
        self.int96_names = frozenset(column.path for column in self._reader.schema if column.physical_type == "INT96")
        self.progress = 0.0

    def __iter__(self) -> Iterator[pa.Table]:
        for batch in self._reader.iter_batches(CHUNK_CELLS // len(self.names), use_threads=False):
            self.progress += len(batch) / max(1, self._reader.metadata.num_rows)
            yield pa.table(list(map(_plain, batch.columns)), self.names)


def _plain(values: pa.Array) -> pa.Array:
    if pa.types.is_dictionary(values.type):
        values = values.dictionary_decode()
    if values.type == pa.float16():
        return values.cast(pa.float32())
    return values.cast(pa.string()) if str(values.type) in ("large_string", "string_view") else values


def open_cells(file: IO[bytes], options: CsvOptions) -> CsvCells | ParquetCells:
    """The file must be seekable. Raises Refused, or for a damaged Parquet file ArrowException or OSError."""
    file.seek(0)
    start = file.read(len(MAGIC) + 1)
    is_parquet = start.startswith(MAGIC) and start[-1:] < b" "  # not a column that is titled PAR1
    cells = ParquetCells(file) if is_parquet and start[-1:] not in b"\t\r\n" else CsvCells(file, options)
    if not 0 < len(cells.names) <= COLUMNS_MAX:
        raise Refused(f"it must have between 1 and {COLUMNS_MAX:,} columns")
    if len(set(cells.names)) < len(cells.names):
        raise Refused("two columns have the same name", hint="name the columns with --header-line and --columns")
    return cells


def cast_at_once(texts: pa.Array, target: pa.DataType) -> pa.Array:
    """Raises ArrowInvalid. Arrow builds a message for every cell that fails, so a sample goes first."""
    texts[:256].cast(target)
    return texts.cast(target)
