"""Finds the table in a CSV file: its delimiter, column names and first data row. Read next: `columns.py`.

`csv.Sniffer` is not used because it guesses silently, and title rows and decimal commas mislead it.
"""

import csv
import io
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import IO, NamedTuple

from headworks.errors import Refused
from headworks.foundation.text_encoding import Undecodable, open_text

STRUCK = "\u0336"  # the combining stroke, which follows struck-through text of a workbook
DELIMITERS = ";\t|,"
SAMPLE_ROWS = 1000
LINE_CHARACTERS_MAX = 500_000
REPAIRED_CELLS_MAX = 200
_NUMBER_OR_TIME = re.compile(r"[-+]?[0-9][0-9.,:/TZ +-]*")
_BIDDING_ZONE = re.compile(r"BZN\|")  # ENTSO-E appends this title, which has no cells
TOTAL = re.compile(r"((grand )?totals?|sum|summe|gesamt):?", re.IGNORECASE)
_HEADER_HINT = "specify --header-line N, or --columns a,b,c if there is no header; also check --delimiter"


class CsvOptions(NamedTuple):
    """The command-line options that override detection."""

    encoding: str | None = None
    delimiter: str | None = None
    header_line: int | None = None
    data_line: int | None = None
    last_line: int | None = None
    columns: str | None = None
    decimal: str | None = None
    strings: tuple[str, ...] = ()
    nulls: tuple[str, ...] = ()
    key_column: str | None = None
    fields: tuple[str, ...] = ()
    sheet: str | None = None
    repeated_hour: str | None = None
    skipped_hour: str | None = None


class CsvRow(NamedTuple):
    """A non-blank row, with the number of its first line."""

    line: int
    cells: list[str]

    @property
    def width(self) -> int:
        """The number of cells, not counting trailing empty ones."""
        return max(index for index, cell in enumerate(self.cells, 1) if cell.strip())


class Sheet(NamedTuple):
    """The header's cells, and the rows below it. A workbook has no delimiter."""

    header: list[str]
    rows: list[CsvRow]
    delimiter: str
    preamble: list[CsvRow]  # the rows before `rows`, without the header
    name: str  # empty for CSV


class TableLayout(NamedTuple):
    """The position and shape of the table. Unnamed columns have an empty name.

    `last_line` is the user's choice, and `end_line` the detected end of the data.
    """

    delimiter: str
    names: list[str]
    data_line: int
    last_line: int | None
    title_rows: int
    end_line: int | None = None
    warning: str = ""

    def fits(self, row: CsvRow) -> bool:
        """Whether the row has a cell for every column, and only empty cells after them."""
        return len(row.cells) == len(self.names) or row.width <= len(self.names) < len(row.cells)

    def rows(self, file: IO[str]) -> Iterator[CsvRow]:
        """Yield the data rows. Raises Refused for one with missing or extra fields."""
        count, row = len(self.names), None
        for row in read_rows(file, self.delimiter, self.last_line or self.end_line):
            if row.line >= self.data_line:
                if not self.fits(row):
                    hint = f"repair the line, end before it with `--last-line {row.line - 1}`, or check --delimiter"
                    raise Refused(f"expected {count} fields on line {row.line}, found {len(row.cells)}", hint=hint)
                yield CsvRow(row.line, row.cells[:count])
        if row and row.line > self.data_line and not self.last_line and TOTAL.fullmatch(row.cells[0].strip()):
            hint = f"omit it with `--last-line {row.line - 1}`, or import it with `--last-line {row.line}`"
            raise Refused(f"line {row.line} looks like a totals row", hint=hint)


def open_csv(file: IO[bytes], options: CsvOptions) -> io.TextIOWrapper:
    """Open a seekable CSV file as text. Raises Refused."""
    file.seek(0)
    if file.read(4).startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise Refused("it is a workbook or a compressed file", hint="export the sheet as CSV, or unpack the file")
    return open_text(file, options.encoding)


def detect_layout(file: IO[str], options: CsvOptions, *, numbers_repeats: bool = False) -> TableLayout:
    """Return the only plausible layout, or raise Refused. With `numbers_repeats`, a second `kWh` becomes `kWh_2`."""
    layout = _detect(file, options)
    if (names := numbered(layout.names)) == layout.names:
        return layout
    repeated, new = next(pair for pair in zip(layout.names, names, strict=True) if pair[0] != pair[1])
    if numbers_repeats:
        return layout._replace(names=names, warning=f"the second column {repeated[:80]!r} is called {new[:80]!r}")
    header = [row.line for row in islice(read_rows(file, layout.delimiter, None, strict=False), layout.title_rows + 2)]
    line = options.header_line or max((line for line in header if line < layout.data_line), default=1)
    listed = shlex.quote(",".join(name.replace(",", "") for name in names)) if len(names) <= 30 else "a,b,c"
    hint = f"rename the columns with `--header-line {line} --columns {listed}`"
    raise Refused(f"the column name {repeated[:80]!r} occurs twice on line {line}", hint=hint)


def numbered(names: Sequence[str]) -> list[str]:
    """Give repeated names a number."""
    counts, unique = Counter[str](), list[str]()
    for name in names:
        counts[name] += 1
        unique.append(f"{name}_{counts[name]}" if name and counts[name] > 1 else name)
    return unique


def _detect(file: IO[str], options: CsvOptions) -> TableLayout:
    if re.match(r'"?TOA5"?,', next(_lines(file), "")) and not options.columns:  # by Campbell Scientific's loggers
        options = options._replace(header_line=options.header_line or 2, data_line=options.data_line or 5)
    declared = re.fullmatch(r'"?sep=(.)"?\r?\n?', next(_lines(file), ""))  # an Excel convention
    first_line = options.header_line or (options.columns and options.data_line) or (2 if declared else 1)

    def sample(delimiter: str) -> list[CsvRow]:
        rows = read_rows(file, delimiter, options.last_line, strict=False)
        return list(islice((row for row in rows if row.line >= first_line), SAMPLE_ROWS))

    if delimiter := (options.delimiter or "").replace("\\t", "\t") or (declared and declared[1]):
        if len(delimiter) != 1 or delimiter in '"\r\n':
            raise Refused(f"{delimiter!r} is not a valid delimiter", hint="use one character, or `\\t` for a tab")
        return _layout(delimiter, sample(delimiter), options)
    layouts, errors = [], []
    for candidate in DELIMITERS:
        if (rows := sample(candidate)) and _usual_length(rows) > 1:
            try:
                layout = _layout(candidate, rows, options)
                mismatches = sum(not layout.fits(row) for row in rows if row.line >= layout.data_line)
                layouts.append(((mismatches, layout.title_rows), layout))
            except Refused as error:
                errors.append(error)
    if not layouts:
        if errors:
            raise errors[0]
        return _single_column(sample(","), options)
    best, *others = [layout for rank, layout in layouts if rank == min(layouts)[0]]
    if others:
        message = f"the delimiter could be {best.delimiter!r} or {others[0].delimiter!r}"
        raise Refused(message, hint=f"choose one, as with `--delimiter {shlex.quote(best.delimiter)}`")
    return best


def _single_column(rows: list[CsvRow], options: CsvOptions) -> TableLayout:
    if any(re.search(r"[;\t|]|\S  +\S", row.cells[0]) for row in rows):
        raise Refused("no delimiter fits most lines", hint="specify --delimiter and --header-line")
    return _layout(",", rows, options)


def _layout(delimiter: str, rows: list[CsvRow], options: CsvOptions) -> TableLayout:
    if not rows:
        raise Refused(f"it has no line {options.header_line}" if options.header_line else "it is empty")
    index = 0 if options.header_line or options.columns else _find_header(rows)
    header = rows[index]
    cells = options.columns.split(",") if options.columns else header.cells[: header.width]
    names = [" ".join(cell.split()) for cell in cells]
    if names and _BIDDING_ZONE.match(names[-1]) and len(rows[-1].cells) == len(names) - 1:
        names.pop()
    if len(names) < rows[min(index + 1, len(rows) - 1)].width or len(names) > len(header.cells):
        raise Refused("the number of column names does not match the number of fields", hint=_HEADER_HINT)
    data_line = header.line + bool(options.header_line or not options.columns)
    return TableLayout(delimiter, names, max(options.data_line or 0, data_line), options.last_line, index)


def _find_header(rows: list[CsvRow]) -> int:
    """The header is the first row that spans the table. Rows above it are skipped only if they cannot be data."""
    length = _usual_length(rows)
    width = max(row.width for row in rows if len(row.cells) == length)
    index, header = next((index, row) for index, row in enumerate(rows) if row.width >= width)
    if _has_values(header):
        names = ",".join(f"column_{number}" for number in range(1, width + 1)) if width <= 30 else "a,b,c"
        start = f"--data-line {header.line} " if header.line > 1 else ""
        hint = (
            f"name the columns with `{start}--columns {names}`, "
            f"or confirm the header with `--header-line {header.line}`"
        )
        raise Refused(f"line {header.line} looks like data rather than a header", hint=hint)
    if index:
        is_set_apart = rows[index - 1].line < header.line - 1
        if not is_set_apart and not any(map(_has_values, rows[index + 1 : index + 5])):
            hint = f"choose one, as with `--header-line {header.line}`; also check --delimiter"
            raise Refused(f"the header could be on line {rows[0].line} or line {header.line}", hint=hint)
    return index


def _has_values(row: CsvRow) -> bool:
    return any(_NUMBER_OR_TIME.fullmatch(cell.strip()) for cell in row.cells)


def _usual_length(rows: list[CsvRow]) -> int:
    """Only the second half counts, because title rows can outnumber the rows of a short table."""
    return Counter(len(row.cells) for row in rows[len(rows) // 2 :]).most_common(1)[0][0]


def read_rows(file: IO[str], delimiter: str, last_line: int | None, *, strict: bool = True) -> Iterator[CsvRow]:
    """Yield the non-blank rows, whatever their lengths. Raises Refused."""
    csv.field_size_limit(LINE_CHARACTERS_MAX)
    lines = islice(_lines(file), last_line)
    reader, line = csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=strict), 1
    try:
        for cells in reader:
            if any(map(str.strip, cells)):
                yield CsvRow(line, cells)
            line = reader.line_num + 1
    except csv.Error as error:
        raise _invalid_csv(line, error) from None


def read_rows_with_stray_quotes(file: IO[str], delimiter: str, last_line: int | None) -> Iterator[CsvRow]:
    """Like `read_rows`, for a small file whose writer does not double the quotes in a cell, as in `"a "b" c"`."""
    csv.field_size_limit(LINE_CHARACTERS_MAX)
    lines = list(islice(_lines(file), last_line))
    start = 0
    while start < len(lines):
        remaining = map(lines.__getitem__, range(start, len(lines)))
        reader = csv.reader(remaining, delimiter=delimiter, skipinitialspace=True, strict=True)
        try:
            cells = next(reader)
            line_count = reader.line_num
        except csv.Error as error:
            cells = _split_at_outer_quotes(lines[start].rstrip("\r\n"), delimiter)
            line_count = 1
            if not cells:
                raise _invalid_csv(start + 1, error) from None
        if any(map(str.strip, cells)):
            yield CsvRow(start + 1, cells)
        start += line_count


def _split_at_outer_quotes(line: str, delimiter: str) -> list[str]:
    """Only a quote before a delimiter closes a cell. Returns no cells if a closing quote seems to be missing."""
    cells = []
    rest = line + delimiter
    while rest := rest.lstrip(" "):
        if rest.startswith('"'):
            cell, end, rest = rest[1:].partition(f'"{delimiter}')
            if not end or f'{delimiter}"' in cell or cell.endswith(delimiter):
                return []
        else:
            cell, _, rest = rest.partition(delimiter)
        cells.append(cell)
        if len(cells) > REPAIRED_CELLS_MAX:
            return []
    return cells


def _invalid_csv(line: int, error: csv.Error) -> Refused:
    return Refused(f"line {line} is not valid CSV ({error})", hint="check its quotes, and --delimiter")


def _lines(file: IO[str]) -> Iterator[str]:
    file.seek(0)
    for number, line in enumerate(iter(lambda: file.readline(LINE_CHARACTERS_MAX + 1), ""), 1):
        if len(line) > LINE_CHARACTERS_MAX:
            raise Refused(f"line {number} is longer than {LINE_CHARACTERS_MAX:,} characters")
        if "\0" in line:
            hint = "repair the file, or specify its encoding, as in `--encoding utf-16` or `--encoding utf-16-le`"
            raise Undecodable(f"line {number} contains a NUL character", hint=hint)
        yield line.removeprefix("\ufeff").removesuffix("\x1a")  # DOS programs end a file with Ctrl-Z
