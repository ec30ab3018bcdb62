"""A report as an XLSX workbook, with sheets for its cells, its totals, its circumstances and its summary.

Programs read the sheets by position, so the cells come first. The summary is the active sheet, which people see first.
"""

import io
import math
from collections.abc import Iterator
from datetime import datetime
from functools import cache

from headworks.errors import Refused
from headworks.historian.reports.descriptions import definitions
from headworks.historian.reports.display import decimals_of, has_only_dates, heading, range_text
from headworks.historian.reports.running import ComputedReport, Steps
from headworks.historian.reports.summary import summary_of
from headworks.historian.reports.summary_sheet import add_summary
from headworks.historian.spreadsheets import SheetColumn, Workbook, new_workbook, require_workbooks
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Table

MEDIA_TYPE = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"
ROWS_MAX = 1_048_575  # of a sheet, below its header


def workbook_bytes(report: ComputedReport) -> Steps[bytes]:
    """Times are local, because a spreadsheet has no zones."""
    failure = f"cannot write the report {report.spec.name} as a workbook"
    require_workbooks(failure)
    cells, totals, *_ = report.result
    if len(cells.rows) > ROWS_MAX:
        raise Refused(f"{failure}: it has more than {ROWS_MAX:,} rows", hint="use CSV, or a shorter range")
    with new_workbook(output := io.BytesIO(), report.spec.title) as book:
        yield from _add_table(book, "Report", cells, report.calendar)
        if totals:
            yield from _add_table(book, "Totals", totals, report.calendar)
        book.add_facts(_circumstances(report))
        add_summary(book, summary_of(report))
    return output.getvalue()


def _add_table(book: Workbook, name: str, table: Table, calendar: Calendar) -> Iterator[str]:
    columns = []
    for index, column in enumerate(table.columns):
        number_format = _number_format(table, index, calendar)
        width = _width(table, index, number_format)
        is_marked = table.doubt_about(index) if column.type == "number" else None
        is_numeric = column.type in ("number", "coverage")
        columns.append(SheetColumn(heading(column), number_format, width, is_marked, "right" if is_numeric else "left"))
    local = cache(lambda time_ms: calendar.local(time_ms).replace(tzinfo=None))
    times = {index for index, column in enumerate(table.columns) if column.type == "time"}
    rows = (
        [local(value) if index in times and value is not None else value for index, value in enumerate(row)]
        for row in table.rows
    )
    printed = len(columns) if (notes := table.position("notes")) is None else notes + 1
    if any(column.type != "coverage" for column in table.columns[printed:]):
        printed = len(columns)
    return book.add_table(name, columns, rows, len(table.rows), printed_columns=printed)


def _width(table: Table, index: int, number_format: str) -> int:
    """The length of a column's longest value."""
    values = {row[index] for row in table.rows} - {None}
    match table.columns[index].type:
        case "text":
            return max(map(len, values), default=0)
        case "number":
            largest = max(map(abs, filter(math.isfinite, values)), default=0)
            return len(f"{-largest:,.{decimals_of(table, index)}f}")
        case "coverage":
            return len("100.00%")
    return len(number_format)


def _number_format(table: Table, index: int, calendar: Calendar) -> str:
    match table.columns[index].type:
        case "time":
            return "yyyy-mm-dd" if has_only_dates(table, index, calendar) else "yyyy-mm-dd hh:mm"
        case "number":
            return f"#,##0.{'0' * decimals_of(table, index)}".removesuffix(".")
        case "coverage":
            return "0.00%"
    return "General"


def _circumstances(report: ComputedReport) -> list[tuple[str, str]]:
    spec, calendar, span, result = report
    return [
        ("Report", spec.title),
        ("Range", range_text(span, calendar)),
        ("Time zone", str(calendar.zone)),
        ("Computed", f"{datetime.now(calendar.zone):%Y-%m-%d %H:%M}"),
        ("Coverage", "The share of the time for which readings exist. Incomplete and guessed values are shaded."),
        *definitions(spec, calendar, span),
        *(("Warning", warning) for warning in result.warnings),
    ]
