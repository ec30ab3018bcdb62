"""Opens the export of a logger or historian as one table, for `hw topic load` and `hw topic produce --csv`.

A workbook, or InfluxDB's several tables, are first rewritten as plain CSV in which each row keeps its line number.
Read next: `endings.py`, `columns.py`, `times.py`.
"""

import csv
import io
import shlex
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack
from datetime import UTC
from itertools import islice, takewhile
from typing import IO, NamedTuple

from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.tabular.columns import IDENTIFIER, possible_numbers
from headworks.tabular.dates import DATE_AND_TIME
from headworks.tabular.day_rows import DayColumns, day_columns
from headworks.tabular.endings import data_extent, line_ends
from headworks.tabular.influx import is_influx, joined_tables
from headworks.tabular.layout import (
    DELIMITERS,
    CsvOptions,
    CsvRow,
    TableLayout,
    detect_layout,
    numbered,
    open_csv,
    read_rows,
)
from headworks.tabular.stated_zones import stated_zone
lazy from headworks.tabular.workbooks import NOT_CALCULATED, read_workbook

TITLE_ROWS_MAX, NOTE_ROWS_MAX = 50, 200
WORKBOOK_BYTES_MAX = 64 << 20
PADDED_CELLS_MAX = 20_000_000
ERROR_CELLS = ("#DIV/0!", "#N/A", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#SPILL!", "#VALUE!")
_POINT = "\ue000"  # stands for the decimal separator of a workbook's numbers until that of its texts is known


class Export(NamedTuple):
    """`names` has a name for each column. `preamble` has the text of the rows around the data.

    `nulls` has the cells that stand for an error.
    """

    text: IO[str]
    layout: TableLayout
    names: list[str]
    preamble: list[str]
    warnings: list[str]
    unfinished_line: int
    has_all_cells: bool  # of that line
    days: DayColumns | None
    nulls: tuple[str, ...]


def open_export(
    file: IO[bytes], options: CsvOptions, stack: ExitStack, *, has_times: bool, is_load: bool = False
) -> Export:
    """The file must be seekable. A load also takes rows of days, and repeated titles. Raises Refused."""
    warnings = list[str]()
    file.seek(0)
    if is_workbook := file.read(4) == b"PK\x03\x04":
        text = _as_csv(_sheet_rows(file, options, warnings), stack)
        options = options._replace(delimiter=",")
    else:
        text = wrapper = open_csv(file, options)
        stack.callback(_release, wrapper)
    if not (options.header_line or options.columns) and is_influx(text):
        file.seek(-1, io.SEEK_END)
        text = _as_csv(joined_tables(text), stack, is_closed=file.read(1) in b"\n\r\0")
        options = options._replace(delimiter=",", header_line=1)
    layout, days = _day_layout(text, options) if is_load else (None, None)
    layout = layout or detect_layout(text, options, numbers_repeats=is_load, has_times=has_times)
    names = [name or f"column_{number}" for number, name in enumerate(layout.names, 1)]
    if len(set(names)) < len(names):
        raise Refused("two columns have the same name", hint="name the columns with --header-line and --columns")
    extent = data_extent(text, layout, has_times=has_times)
    rows = read_rows(text, layout.delimiter, None, strict=False)
    titles = islice(takewhile(lambda row: row.line < extent.layout.data_line, rows), NOTE_ROWS_MAX)
    preamble = [" ".join(row.cells)[:500] for row in titles if not _is_header(row, layout, options)]
    preamble += [f"time zone: {names[days.start]}"] if days and stated_zone(names[days.start], UTC) else []
    if layout.label_rows:
        warnings.append(f"skipped {pluralize(layout.label_rows, 'row')} of units or labels below the header")
    warnings += [*extent.warnings, *filter(None, [layout.warning])]
    if is_workbook:
        _check_calculated(text, extent.layout, options)
    nulls = ERROR_CELLS if is_workbook else ()
    preamble += extent.footer
    return Export(
        text, extent.layout, names, preamble, warnings, extent.unfinished_line, extent.has_all_cells, days, nulls
    )


def _release(text: io.TextIOWrapper) -> None:
    """The caller owns the file, and may have closed it before it drops an unfinished reader."""
    if not text.closed:
        text.detach()


def _is_header(row: CsvRow, layout: TableLayout, options: CsvOptions) -> bool:
    titles = numbered([" ".join(cell.split()) for cell in row.cells[: len(layout.names)]])
    return titles == layout.names or row.line == options.header_line


def _check_calculated(text: IO[str], layout: TableLayout, options: CsvOptions) -> None:
    rows = read_rows(text, layout.delimiter, layout.last_line or layout.end_line)
    for line, cells in () if NOT_CALCULATED in options.nulls else rows:
        if line >= layout.data_line and NOT_CALCULATED in cells:
            hint = f"save the workbook in a spreadsheet, or mark such cells invalid with `--null '{NOT_CALCULATED}'`"
            raise Refused(f"line {line} has a formula without a stored result", hint=hint)


def _day_layout(text: IO[str], options: CsvOptions) -> tuple[TableLayout | None, DayColumns | None]:
    """Numbered columns are channels if the rows have a time of day."""
    given = (options.delimiter or "").replace("\\t", "\t")
    for delimiter in () if options.columns or options.header_line else DELIMITERS:
        if given and given != delimiter:
            continue
        rows = list(islice(read_rows(text, delimiter, options.last_line, strict=False), TITLE_ROWS_MAX))
        for index, header in enumerate(rows[:-1]):
            if not (days := day_columns(header.cells)):
                continue
            dates = filter(None, (DATE_AND_TIME.fullmatch(cell.strip()) for row in rows[index:] for cell in row.cells))
            if any(int(match["H"] or 0) or int(match["M"] or 0) for match in dates) and days.is_numbered:
                break
            names = numbered([" ".join(cell.split()) for cell in header.cells[: header.width]])
            data_line = max(options.data_line or 0, header.line + 1)
            return TableLayout(delimiter, names, data_line, options.last_line, index), days
    return None, None


def _sheet_rows(file: IO[bytes], options: CsvOptions, warnings: list[str]) -> Iterable[CsvRow]:
    file.seek(0)
    if len(content := file.read(WORKBOOK_BYTES_MAX + 1)) > WORKBOOK_BYTES_MAX:
        raise Refused(f"the workbook is larger than {WORKBOOK_BYTES_MAX >> 20} MB", hint="export it as CSV")
    workbook = read_workbook(content, options.sheet, _POINT, is_export=True)
    dated = {name: rows for name, rows in workbook.items() if _has_date(rows[-TITLE_ROWS_MAX:])}
    if len(sheets := dated or {name: rows for name, rows in workbook.items() if rows}) > 1:
        largest = max(sheets, key=lambda name: len(sheets[name]))
        hint = f"load one at a time, as with `--sheet {shlex.quote(largest)}`"
        raise Refused(f"it has the sheets {', '.join(sheets)[:500]}", hint=hint)
    name, rows = next(iter(sheets.items()), ("", []))
    if sum(map(bool, workbook.values())) > 1:
        warnings.append(f"read the sheet {name!r}, because the others have no dates")
    decimal, width = options.decimal or _decimal_of_texts(rows), max((len(row.cells) for row in rows), default=0)
    if len(rows) * width > PADDED_CELLS_MAX:
        raise Refused(f"the sheet spans more than {PADDED_CELLS_MAX:,} cells", hint="delete the cells beside its table")
    for line, cells in rows:
        texts = [" ".join(cell.splitlines()).replace(_POINT, decimal) for cell in cells]
        yield CsvRow(line, texts + [""] * (width - len(texts)))


def _has_date(rows: Iterable[CsvRow]) -> bool:
    return any(DATE_AND_TIME.fullmatch(cell.strip()) for row in rows for cell in row.cells)


def _decimal_of_texts(rows: Iterable[CsvRow]) -> str:
    """A sheet may have numbers as text, such as `0,11`, beside real ones."""
    doubtful = None
    for line, text in ((row.line, cell.strip()) for row in rows for cell in row.cells if "," in cell or "." in cell):
        marks = [mark for mark in ".," if possible_numbers(text, mark)]
        if len(marks) == 1 and not IDENTIFIER.fullmatch(text):
            return marks[0]
        if len(marks) == 2 and "," in text:
            doubtful = doubtful or f"line {line}: {text} could have a decimal or a thousands separator"
    if doubtful:
        raise Refused(doubtful, hint="specify the decimal separator with `--decimal .` or `--decimal ,`")
    return "."


def _as_csv(rows: Iterable[CsvRow], stack: ExitStack, *, is_closed: bool = True) -> IO[str]:
    """Unless `is_closed`, the last line has no line end."""
    text = stack.enter_context(tempfile.TemporaryFile("w+", newline=""))  # noqa: SIM115
    writer, line = csv.writer(buffer := io.StringIO(newline=""), lineterminator="\r\n"), 1
    for row in rows:
        writer.writerow(row.cells)
        content = "\n" * (row.line - line) + buffer.getvalue().removesuffix("\r\n")
        line += line_ends(content)
        text.write(content)
        buffer.seek(0)
        buffer.truncate()
    text.write("\n" if is_closed else "")
    return text
