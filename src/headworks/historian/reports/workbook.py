"""A report as an XLSX workbook, with sheets for its cells, its totals and its circumstances.

Each cell is written with an explicit type, so no text becomes a formula or a link.
"""

from __future__ import annotations

import io
import math
import tempfile
from collections.abc import Iterator
from datetime import datetime
from functools import cache
from typing import Any

from headworks.errors import Refused
from headworks.extras import is_installed
from headworks.foundation.installer import install_command
from headworks.historian.reports.display import decimals_of, has_only_dates, heading, range_text
from headworks.historian.reports.running import ComputedReport, Steps
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Table

MEDIA_TYPE = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"
ROWS_MAX = 1_048_575  # of a sheet, below its header
STEP_ROWS = 2000
WIDTH_MIN, WIDTH_MAX = 12, 60  # in characters
_INCOMPLETE = {"italic": True, "bg_color": "#FFF2CC"}


def workbook_bytes(report: ComputedReport) -> Steps[bytes]:
    """Times are local, because a spreadsheet has no zones."""
    failure = f"cannot write the report {report.spec.name} as a workbook"
    if not is_installed("reports"):
        raise Refused(f"{failure}: the extra `reports` is not installed", hint=install_command("reports"))
    cells, totals, _ = report.result
    if len(cells.rows) > ROWS_MAX:
        raise Refused(f"{failure}: it has more than {ROWS_MAX:,} rows", hint="use CSV, or a shorter range")
    import xlsxwriter

    output = io.BytesIO()
    with tempfile.TemporaryDirectory(prefix="hw-report-") as scratch:
        book = xlsxwriter.Workbook(output, {"constant_memory": True, "tmpdir": scratch})
        book.set_properties({"title": report.spec.title})
        yield from _add_table(book, "Report", cells, report.calendar)
        if totals:
            yield from _add_table(book, "Totals", totals, report.calendar)
        _add_circumstances(book, report)
        book.close()
    return output.getvalue()


def _add_table(book: Any, name: str, table: Table, calendar: Calendar) -> Iterator[str]:
    sheet, bold = book.add_worksheet(name), book.add_format({"bold": True, "bottom": 1})
    local = cache(lambda time_ms: calendar.local(time_ms).replace(tzinfo=None))
    styles = []  # of each column: the usual one, that of an incomplete value, and the column that tells them apart
    for index, column in enumerate(table.columns):
        style = {"num_format": _number_format(table, index, calendar)}
        styles.append((book.add_format(style), book.add_format(style | _INCOMPLETE), table.position(column.coverage)))
        texts = [row[index] or "" for row in table.rows] if column.type == "text" else [style["num_format"]]
        sheet.set_column(index, index, min(max(WIDTH_MIN, len(heading(column)), *map(len, {*texts})) + 3, WIDTH_MAX))
        sheet.write_string(0, index, heading(column), bold)
    sheet.freeze_panes(1, 0)
    sheet.autofilter(0, 0, len(table.rows), len(table.columns) - 1)
    for line, row in enumerate(table.rows, 1):
        for index, (column, value, (usual, marked, rated_by)) in enumerate(
            zip(table.columns, row, styles, strict=True)
        ):
            is_incomplete = rated_by is not None and row[rated_by] is not None and row[rated_by] < 1
            style = marked if is_incomplete else usual
            if value in (None, ""):
                sheet.write_blank(line, index, None, style)
            elif column.type == "text":
                sheet.write_string(line, index, _literal(value))
            elif column.type == "time":
                sheet.write_datetime(line, index, local(value), style)
            elif math.isfinite(value):
                sheet.write_number(line, index, value, style)
        if line % STEP_ROWS == 0:
            yield f"writing row {line:,} of {len(table.rows):,}"


def _literal(text: str) -> str:
    """XlsxWriter copies a string of the form `<r>…</r>` into the sheet as markup."""
    return f"{text} " if text.startswith("<r>") else text


def _number_format(table: Table, index: int, calendar: Calendar) -> str:
    match table.columns[index].type:
        case "time":
            return "yyyy-mm-dd" if has_only_dates(table, index, calendar) else "yyyy-mm-dd hh:mm"
        case "number":
            return f"#,##0.{'0' * decimals_of(table, index)}".removesuffix(".")
        case "coverage":
            return "0.00%"
    return "General"


def _add_circumstances(book: Any, report: ComputedReport) -> None:
    spec, calendar, span, result = report
    sheet, bold = book.add_worksheet("About"), book.add_format({"bold": True})
    sheet.set_column(0, 0, WIDTH_MIN)
    facts = [
        ("Report", spec.title),
        ("Range", range_text(span, calendar)),
        ("Time zone", str(calendar.zone)),
        ("Computed", f"{datetime.now(calendar.zone):%Y-%m-%d %H:%M}"),
        ("Coverage", "The share of the time for which readings exist. Incomplete values are shaded."),
        *((measure.name, f"{measure.kind}: {measure.expression}") for measure in spec.measures),
        *(("Warning", warning) for warning in result.warnings),
    ]
    for line, (name, text) in enumerate(facts):
        sheet.write_string(line, 0, name, bold)
        sheet.write_string(line, 1, _literal(text))
