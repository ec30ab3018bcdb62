"""Writes the CSV files and XLSX workbooks of reports and exports, in steps that yield their progress.

No text becomes a formula or a link: a workbook's cells have explicit types, and CSV has an apostrophe before such text.
"""

import codecs
import csv
import io
import math
import tempfile
import textwrap
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from functools import lru_cache
from typing import Any, BinaryIO, Literal, NamedTuple

lazy import xlsxwriter

from headworks.errors import Refused
from headworks.extras import is_installed
from headworks.foundation.installer import install_command
from headworks.foundation.spreadsheet_text import escape_formula

BYTE_ORDER_MARK = codecs.BOM_UTF8  # Excel needs it to read a file as UTF-8
STEP_CELLS = 20_000
ESCAPED_TEXTS_MAX = 4096
WIDTH_MIN, WIDTH_MAX = 12, 60  # in characters
PORTRAIT_COLUMNS_MAX = 8
PRINTED_WIDTH_MIN, PRINTED_WIDTH_MAX, PADDING = 8, 30, 3  # of a column, whose longer texts wrap
PORTRAIT_WIDTH, PAGE_WIDTH_MAX = 95, 215  # of a table; a wider one would shrink to less than 7 points
MARGIN_INCHES, LINE_PT, LINES_MAX = 0.4, 15, 27  # a row is at most 409 points high
MARKED = {"italic": True, "bg_color": "#FFF2CC"}
_ALIGNED: dict[str, dict[str, Any]] = {  # the indent leaves room for the button of a filter
    "": {},
    "left": {"align": "left", "indent": 1},
    "right": {"align": "right", "indent": 2},
}
Cell = str | float | datetime | None  # times are local, because a spreadsheet has no zones


class SheetColumn(NamedTuple):
    """`width` is that of the longest value. `is_marked` selects the rows in which the value is shaded."""

    heading: str
    number_format: str = "General"
    width: int = 0
    is_marked: Callable[[Any], bool] | None = None
    align: Literal["", "left", "right"] = ""


def plain_number(number: float) -> float | int | None:
    """A number as CSV and JSON have it. A report's `sql` can divide by zero."""
    if number.is_integer():
        return int(number)
    return number if math.isfinite(number) else None


def write_csv(output: BinaryIO, headings: Sequence[str], rows: Iterable[Sequence[Cell]], count: int) -> Iterator[str]:
    """Write `count` rows. Times must be formatted already."""
    escaped, step_rows = lru_cache(ESCAPED_TEXTS_MAX)(escape_formula), max(1, STEP_CELLS // len(headings))
    writer = csv.writer(text := io.StringIO())
    writer.writerow(map(escaped, headings))
    output.write(BYTE_ORDER_MARK)
    for line, row in enumerate(rows, 1):
        writer.writerow([escaped(cell) if type(cell) is str else cell for cell in row])
        if line % step_rows == 0:
            output.write(text.getvalue().encode())
            writer = csv.writer(text := io.StringIO())
            yield f"writing row {line:,} of {count:,}"
    output.write(text.getvalue().encode())


def require_workbooks(failure: str) -> None:
    """Raises Refused, with a message that begins with `failure`."""
    if not is_installed("reports"):
        raise Refused(f"{failure}: the extra `reports` is not installed", hint=install_command("reports"))


@contextmanager
def new_workbook(output: BinaryIO, title: str) -> Generator[Workbook]:
    """Rows go to temporary files, which are compressed into `output` at the end."""
    with tempfile.TemporaryDirectory(prefix="hw-report-") as scratch:
        book = xlsxwriter.Workbook(output, {"constant_memory": True, "tmpdir": scratch})
        book.set_properties({"title": title})
        yield Workbook(book)
        book.close()


class Workbook:
    """Sheets appear in the order in which they are added."""

    def __init__(self, book: Any) -> None:
        self._book = book
        self.add_sheet, self.add_format, self.add_chart = book.add_worksheet, book.add_format, book.add_chart

    @staticmethod
    def fit_to_page(sheet: Any, *, is_landscape: bool) -> None:
        """Print a sheet one page wide."""
        if is_landscape:
            sheet.set_landscape()
        sheet.fit_to_pages(1, 0)
        sheet.set_footer("&L&8&A&R&8&P / &N")

    def add_table(
        self,
        name: str,
        columns: Sequence[SheetColumn],
        rows: Iterable[Sequence[Cell]],
        count: int,
        *,
        printed_columns: int = 0,
    ) -> Iterator[str]:
        """Add a sheet with `count` rows below their headings. Only its first `printed_columns` are printed."""
        book, step_rows = self._book, max(1, STEP_CELLS // len(columns))
        sheet = book.add_worksheet(name)
        styles = []  # of each column: the usual one, that of a marked value, and the test that tells them apart
        widths = [_printed_width(column) if printed_columns else _width(column) for column in columns]
        for index, (column, width) in enumerate(zip(columns, widths, strict=True)):
            style = {"num_format": column.number_format, "text_wrap": column.width + PADDING > width}
            style |= _ALIGNED[column.align] | ({"valign": "top"} if printed_columns else {})
            bold = {"bold": True, "bottom": 1, "text_wrap": bool(printed_columns)} | _ALIGNED[column.align]
            styles.append((book.add_format(style), book.add_format(style | MARKED), column.is_marked))
            sheet.set_column(index, index, width)
            sheet.write_string(0, index, literal(column.heading), book.add_format(bold))
        if printed_columns:
            self._set_up_printing(sheet, columns[:printed_columns], widths[:printed_columns], count)
            _fit_height(sheet, 0, [column.heading for column in columns], widths)
        wraps = printed_columns and any(column.width > PRINTED_WIDTH_MAX for column in columns)
        sheet.freeze_panes(1, 0)
        sheet.autofilter(0, 0, count, len(columns) - 1)
        for line, row in enumerate(rows, 1):
            if wraps:
                _fit_height(sheet, line, row, widths)
            for index, (value, (usual, marked, is_marked)) in enumerate(zip(row, styles, strict=True)):
                style = marked if is_marked and is_marked(row) else usual
                if value is None or value == "":
                    sheet.write_blank(line, index, None, style)
                elif isinstance(value, str):
                    sheet.write_string(line, index, literal(value), usual)
                elif isinstance(value, datetime):
                    sheet.write_datetime(line, index, value, style)
                elif math.isfinite(value):
                    sheet.write_number(line, index, value, style)
            if line % step_rows == 0:
                yield f"writing row {line:,} of {count:,}"

    def _set_up_printing(self, sheet: Any, columns: Sequence[SheetColumn], widths: Sequence[int], count: int) -> None:
        """A table that is too wide for one page continues on further ones, which repeat its first column."""
        self.fit_to_page(sheet, is_landscape=sum(widths) > PORTRAIT_WIDTH)
        sheet.set_margins(left=MARGIN_INCHES, right=MARGIN_INCHES)
        sheet.print_area(0, 0, count, len(columns) - 1)
        sheet.repeat_rows(0)
        if (pages := math.ceil(sum(widths) / PAGE_WIDTH_MAX)) > 1:
            sheet.fit_to_pages(pages, 0)
            sheet.repeat_columns(0)

    def add_facts(self, facts: Iterable[tuple[str, str]]) -> None:
        """Add the sheet that describes the others."""
        sheet, bold = self._book.add_worksheet("About"), self._book.add_format({"bold": True})
        sheet.set_column(0, 0, 2 * WIDTH_MIN)
        sheet.set_column(1, 1, 2 * WIDTH_MAX, self._book.add_format({"text_wrap": True}))
        self.fit_to_page(sheet, is_landscape=True)
        for line, (name, text) in enumerate(facts):
            sheet.write_string(line, 0, literal(name), bold)
            sheet.write_string(line, 1, literal(text))


def _fit_height(sheet: Any, line: int, row: Sequence[Cell], widths: Sequence[int]) -> None:
    """LibreOffice does not always make room for wrapped text."""
    texts = ((cell, width - PADDING) for cell, width in zip(row, widths, strict=True) if isinstance(cell, str))
    if (lines := max((_line_count(text, width) for text, width in texts), default=1)) > 1:
        sheet.set_row(line, LINE_PT * lines)


@lru_cache(ESCAPED_TEXTS_MAX)
def _line_count(text: str, width: int) -> int:
    return min(len(textwrap.wrap(text[: LINES_MAX * width], width)), LINES_MAX)


def _width(column: SheetColumn) -> int:
    return min(max(WIDTH_MIN, len(column.heading), column.width) + PADDING, WIDTH_MAX)


def _printed_width(column: SheetColumn) -> int:
    """The heading wraps between its words."""
    longest_word = max(map(len, column.heading.split()), default=0)
    return min(max(PRINTED_WIDTH_MIN, longest_word + 1, column.width), PRINTED_WIDTH_MAX) + PADDING


def literal(text: str) -> str:
    """XlsxWriter copies a string of the form `<r>…</r>` into the sheet as markup."""
    return f"{text} " if text.startswith("<r>") else text
