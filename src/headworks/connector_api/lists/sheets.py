"""Finds the table of a list. Its header is the row with the most known titles. Read next: `titles.py`.

`tabular/layout.py` goes by the shape of the rows instead, which headings and notes would upset.
"""

import io
from collections.abc import Collection, Iterable, Sequence
from itertools import islice

from headworks.connector_api.lists.device_lists import TAGS_MAX
from headworks.connector_api.lists.titles import normal_title, title_key
from headworks.errors import Refused
from headworks.model.stage.specs import Address
from headworks.tabular.layout import (
    DELIMITERS,
    CsvOptions,
    CsvRow,
    Sheet,
    open_csv,
    read_rows,
    read_rows_with_stray_quotes,
)
from headworks.tabular.tables import csv_options
lazy from headworks.tabular.workbooks import read_workbook

WORKBOOK = "xlsx"  # the kind of its address
HEADER_ROWS_MAX = 100
ROWS_MAX = 2 * TAGS_MAX  # including headings and reserved rows
COLUMNS_MAX = 50
CELL_CHARS_MAX = 5000


class TooLong(Refused):
    """A list has more than `ROWS_MAX` rows besides its header."""


def read_sheet(content: bytes, address: Address, known: Collection[str], usual_sheets: Sequence[str] = ()) -> Sheet:
    """`known` has the keys of the expected titles. Raises Refused."""
    options = csv_options(address.options)
    if address.kind == WORKBOOK:
        delimiter = ""
        name, rows = _workbook_rows(content, address.options.get("sheet"), options, known, usual_sheets)
    else:
        name = ""
        delimiter, rows = _csv_rows(content, options, known)
    score, header = _find_header(rows, options, known)
    if header is None:
        raise Refused(f"it has no line {options.header_line}" if options.header_line else "it is empty")
    if not score and not options.columns and not options.header_line:
        hint = "assign its titles with `map=TITLE:name,…`, or add `columns=name,…` if it has no header"
        raise Refused("it has no header with known titles", hint=hint)
    titles = options.columns.split(",") if options.columns else header.cells[: header.width]
    if len(titles) > COLUMNS_MAX:
        raise Refused(f"it has more than {COLUMNS_MAX} columns", hint="delete those that are not needed")
    has_header = options.header_line or not options.columns
    first_line = max(options.data_line or 0, header.line + 1 if has_header else 0)
    last_line = options.last_line or rows[-1].line
    if sum(row.line <= last_line for row in rows if row is not header) > ROWS_MAX:
        raise TooLong(f"it has more than {ROWS_MAX:,} rows", hint="split it into several files")
    preamble = [row for row in rows if row.line < first_line and row is not header]
    rows = [row for row in rows if first_line <= row.line <= last_line and row.cells[: row.width] != titles]
    if delimiter and not options.columns and all(len(row.cells) == len(header.cells) for row in rows):
        rows = [CsvRow(line, cells[: len(titles)]) for line, cells in rows]  # drops notes beside the table
        rows = [row for row in rows if any(map(str.strip, row.cells))]
    return Sheet([" ".join(title.split()) for title in titles], rows, delimiter, preamble, name)


def _csv_rows(content: bytes, options: CsvOptions, known: Collection[str]) -> tuple[str, list[CsvRow]]:
    if content.startswith(b"PK\x03\x04"):
        raise Refused("it is a workbook or a compressed file", hint="write `xlsx:FILE`, or export the sheet as CSV")
    text = open_csv(io.BytesIO(content), options)

    def rank(delimiter: str) -> tuple[int, int]:
        score, header = _find_header(read_rows(text, delimiter, options.last_line, strict=False), options, known)
        return score, header.width if header else 0

    delimiter = (options.delimiter or "").replace("\\t", "\t") or max(DELIMITERS, key=rank)
    if len(delimiter) != 1 or delimiter in '"\r\n':
        raise Refused(f"{delimiter!r} is not a valid delimiter", hint="use one character, or `\\t` for a tab")
    return delimiter, list(islice(read_rows_with_stray_quotes(text, delimiter, options.last_line), ROWS_MAX + 2))


def _workbook_rows(
    content: bytes, name: str | None, options: CsvOptions, known: Collection[str], usual_sheets: Sequence[str]
) -> tuple[str, list[CsvRow]]:
    workbook = read_workbook(content, name, options.decimal or ".")
    sheets = {title: rows for title, rows in workbook.items() if rows}
    candidates = [title for title, rows in sheets.items() if _find_header(rows, options, known)[0] > 1] or list(sheets)
    if usual := [title for title in usual_sheets if title in candidates]:
        return usual[0], sheets[usual[0]]
    if len(candidates) > 1:
        message = f"the list could be on any of the sheets {', '.join(candidates)[:500]}"
        raise Refused(message, hint=f"select one, as in `sheet={candidates[0][:80]}`")
    return (candidates[0], sheets[candidates[0]]) if candidates else ("", [])


def _find_header(rows: Iterable[CsvRow], options: CsvOptions, known: Collection[str]) -> tuple[int, CsvRow | None]:
    """The number of known titles, and the row. Of two plausible headers the first counts, so that no row is lost."""
    if options.header_line or options.columns:
        first_line = options.header_line or options.data_line or 1
        rows = islice((row for row in rows if row.line >= first_line), 1)
    best: tuple[int, CsvRow | None] = (0, None)
    for row in islice(rows, HEADER_ROWS_MAX):
        score = len({title_key(normal_title(cell)) for cell in row.cells[:COLUMNS_MAX]}.intersection(known))
        if best[1] is None or score > best[0]:
            best = score, row
        elif best[0] > 1 and row.width > 2:
            break
    return best
