"""Finds the table in a CSV file: its delimiter, column names and first data row. Read next: `headers.py`.

`csv.Sniffer` is not used because it guesses silently, and title rows and decimal commas mislead it.
"""

import csv
import io
import re
import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import IO, NamedTuple

from headworks.errors import Refused
from headworks.foundation.text_encoding import Undecodable, open_text
from headworks.tabular.headers import find_header, matching_title, usual_length, width_of

STRUCK = "\u0336"  # the combining stroke, which follows struck-through text of a workbook
DELIMITERS = ";\t|,"
SAMPLE_ROWS = 1000
LINE_CHARACTERS_MAX = 500_000
REPAIRED_CELLS_MAX = 200
_BIDDING_ZONE = re.compile(r"BZN\|")  # ENTSO-E appends this title, which has no cells
TOTAL = re.compile(r"((grand )?totals?|sum|summe|gesamt):?", re.IGNORECASE)
_HEADER_HINT = (
    "specify --header-line N, or --columns a,b,c if there is no header; also check --delimiter. "
    "If the file mixes several kinds of lines, copy those of one kind into a file of their own"
)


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

    def with_titles(self, titles: Collection[str]) -> CsvOptions:
        """Spell the columns as the file does."""
        key_column = self.key_column and matching_title(self.key_column, titles)
        return self._replace(
            key_column=key_column, strings=tuple(matching_title(name, titles) for name in self.strings)
        )


class CsvRow(NamedTuple):
    """A non-blank row, with the number of its first line."""

    line: int
    cells: list[str]

    @property
    def width(self) -> int:
        """The number of cells, not counting trailing empty ones."""
        return width_of(self.cells)


class Sheet(NamedTuple):
    """The header's cells, and the rows below it. A workbook has no delimiter."""

    header: list[str]
    rows: list[CsvRow]
    delimiter: str
    preamble: list[CsvRow]  # the rows before `rows`, without the header
    name: str  # empty for CSV


class TableLayout(NamedTuple):
    """The position and shape of the table. Unnamed columns have an empty name.

    `last_line` is the user's choice, and `end_line` the detected end of the data. `title_rows` counts the rows above
    the header, and `label_rows` those that were skipped below it, such as units.
    """

    delimiter: str
    names: list[str]
    data_line: int
    last_line: int | None
    title_rows: int
    end_line: int | None = None
    warning: str = ""
    label_rows: int = 0
    header_line: int = 0

    def fits(self, row: CsvRow) -> bool:
        """Whether the row has a cell for every column, and only empty cells after them."""
        return len(row.cells) == len(self.names) or row.width <= len(self.names) < len(row.cells)

    def rows(self, file: IO[str]) -> Iterator[CsvRow]:
        """Yield the data rows. Raises Refused for one with missing or extra fields."""
        count, row = len(self.names), None
        for row in read_rows(file, self.delimiter, self.last_line or self.end_line):
            if row.line >= self.data_line:
                if not self.fits(row):
                    message = f"expected {count} fields on line {row.line}, found {len(row.cells)}"
                    raise Refused(message, hint=self._misfit_hint(row))
                yield CsvRow(row.line, row.cells[:count])
        if row and row.line > self.data_line and not self.last_line and TOTAL.fullmatch(row.cells[0].strip()):
            hint = f"omit it with `--last-line {row.line - 1}`, or import it with `--last-line {row.line}`"
            raise Refused(f"line {row.line} looks like a totals row", hint=hint)

    def _misfit_hint(self, row: CsvRow) -> str:
        if row.line > self.data_line or len(row.cells) > len(self.names):
            return f"repair the line, end before it with `--last-line {row.line - 1}`, or check --delimiter"
        listed = shlex.quote(",".join(name.replace(",", "") for name in self.names[: len(row.cells)]))
        return f"if the rows omit the last columns, use `--data-line {row.line} --columns {listed}`"


def open_csv(file: IO[bytes], options: CsvOptions) -> io.TextIOWrapper:
    """Open a seekable CSV file as text. Raises Refused."""
    file.seek(0)
    if file.read(4).startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise Refused("it is a workbook or a compressed file", hint="export the sheet as CSV, or unpack the file")
    return open_text(file, options.encoding)


def detect_layout(
    file: IO[str], options: CsvOptions, *, numbers_repeats: bool = False, has_times: bool = False
) -> TableLayout:
    """Return the only plausible layout, or raise Refused. With `numbers_repeats`, a second `kWh` becomes `kWh_2`.

    If the table `has_times`, no row without one is data.
    """
    layout = _detect(file, options, has_times)
    if (names := numbered(layout.names)) == layout.names:
        return layout
    repeated, new = next(pair for pair in zip(layout.names, names, strict=True) if pair[0] != pair[1])
    if numbers_repeats:
        return layout._replace(names=names, warning=f"the second column {repeated[:80]!r} is called {new[:80]!r}")
    line = layout.header_line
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


def _detect(file: IO[str], options: CsvOptions, has_times: bool) -> TableLayout:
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
        return _layout(delimiter, sample(delimiter), options, has_times)
    layouts, errors = [], []
    splits_evenly = dict[int, Refused]()  # the errors of such delimiters, by the number of cells
    start = "".join(islice(islice(_lines(file), options.last_line), first_line - 1, first_line - 1 + SAMPLE_ROWS))
    for candidate in DELIMITERS:
        if candidate in start and (rows := sample(candidate)) and usual_length(rows) > 1:
            try:
                layout = _layout(candidate, rows, options, has_times)
                mismatches = sum(not layout.fits(row) for row in rows if row.line >= layout.data_line)
                layouts.append(((mismatches, layout.title_rows), layout))
            except Refused as error:
                errors.append(error)
                if len({len(row.cells) for row in rows}) == 1:
                    splits_evenly[len(rows[0].cells)] = error
    if not layouts:
        if errors:
            raise errors[0]
        return _single_column(sample(","), options, has_times)
    best, *others = [layout for rank, layout in layouts if rank == min(layouts)[0]]
    if len(best.names) < max(splits_evenly, default=0):  # `best` has split a table without a header at decimal commas
        raise splits_evenly[max(splits_evenly)]
    if others:
        message = f"the delimiter could be {best.delimiter!r} or {others[0].delimiter!r}"
        raise Refused(message, hint=f"choose one, as with `--delimiter {shlex.quote(best.delimiter)}`")
    return best


def _single_column(rows: list[CsvRow], options: CsvOptions, has_times: bool) -> TableLayout:
    if any(re.search(r"[;\t|]|\S  +\S", row.cells[0]) for row in rows):
        raise Refused("no delimiter fits most lines", hint="specify --delimiter and --header-line")
    return _layout(",", rows, options, has_times)


def _layout(delimiter: str, rows: list[CsvRow], options: CsvOptions, has_times: bool) -> TableLayout:
    if not rows:
        raise Refused(f"it has no line {options.header_line}" if options.header_line else "it is empty")
    if options.columns and not options.header_line:
        index = data_index = 0
    else:
        index, data_index = find_header(rows, is_first=bool(options.header_line), has_times=has_times)
    header = rows[index]
    cells = options.columns.split(",") if options.columns else header.cells[: header.width]
    names = [" ".join(cell.split()) for cell in cells]
    if names and _BIDDING_ZONE.match(names[-1]) and len(rows[-1].cells) == len(names) - 1:
        names.pop()
    below = rows[min(index + 1, len(rows) - 1)]
    if len(names) < below.width or len(names) > len(header.cells):
        row = below if len(names) < below.width else header
        message = f"there are {len(names)} column names, but line {row.line} has {len(row.cells)} fields"
        raise Refused(message, hint=_HEADER_HINT)
    label_rows = 0 if options.data_line else max(0, data_index - index - 1)
    data_line = rows[data_index].line if label_rows else header.line + (data_index > index)
    data_line = max(options.data_line or 0, data_line)
    return TableLayout(
        delimiter, names, data_line, options.last_line, index, label_rows=label_rows, header_line=header.line
    )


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
