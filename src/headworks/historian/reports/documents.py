"""A report as a file. CSV and JSON have all columns, and all digits."""

from __future__ import annotations

import codecs
import csv
import io
import math
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any

import msgspec

from headworks.foundation.spreadsheet_text import escape_formula
from headworks.historian.reports.running import ComputedReport, Steps
from headworks.historian.reports.workbook import workbook_bytes
from headworks.history.reports.table import ColumnType, Table

STEP_ROWS = 10_000
BYTE_ORDER_MARK = codecs.BOM_UTF8  # Excel needs it to read a file as UTF-8


def file_content(report: ComputedReport, file_format: str) -> Steps[bytes]:
    """A report as `csv`, `json` or `xlsx`."""
    if file_format == "xlsx":
        return (yield from workbook_bytes(report))
    if file_format == "csv":
        return BYTE_ORDER_MARK + (yield from csv_text(report)).encode()
    return msgspec.json.encode(json_document(report))


def csv_text(report: ComputedReport) -> Steps[str]:
    """Times are local and have no offset, because spreadsheets would otherwise read them as text."""
    cells, output = report.result.cells, io.StringIO()
    clock = cache(lambda time_ms: f"{report.calendar.local(time_ms):%Y-%m-%d %H:%M:%S}")
    writer = csv.writer(output)
    writer.writerow(escape_formula(column.name) for column in cells.columns)
    for count, row in enumerate(_converted(cells, {"time": clock, "text": cache(escape_formula)}), 1):
        writer.writerow(row)
        if count % STEP_ROWS == 0:
            yield f"writing row {count:,} of {len(cells.rows):,}"
    return output.getvalue()


def json_document(report: ComputedReport) -> dict[str, Any]:
    """`hw.report/1`. Times are in ISO 8601, with the offset of the platform's zone."""
    spec, calendar, span, (cells, totals, warnings) = report
    clock = cache(lambda time_ms: calendar.local(time_ms).isoformat(timespec="seconds"))

    def objects(table: Table) -> list[dict[str, Any]]:
        names = [column.name for column in table.columns]
        return [dict(zip(names, row, strict=True)) for row in _converted(table, {"time": clock})]

    return {
        "schema": "hw.report/1",
        "name": spec.name,
        "title": spec.title,
        "zone": str(calendar.zone),
        "from": clock(span.start),
        "until": clock(span.stop),
        "per": spec.per,
        "columns": [column._asdict() for column in cells.columns],
        "rows": objects(cells),
        "totals": objects(totals) if totals else [],
        "warnings": warnings,
    }


def _converted(table: Table, conversions: Mapping[ColumnType, Callable[[Any], Any]]) -> Iterator[list[Any]]:
    defaults: dict[ColumnType, Callable[[Any], Any]] = {"text": str, "number": _plain, "coverage": _plain}
    converters = [conversions.get(column.type) or defaults[column.type] for column in table.columns]
    for row in table.rows:
        yield [None if value is None else convert(value) for convert, value in zip(converters, row, strict=True)]


def _plain(number: float) -> float | int | None:
    """A report's `sql` can divide by zero."""
    if number.is_integer():
        return int(number)
    return number if math.isfinite(number) else None
