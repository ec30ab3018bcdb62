"""A report as a file. CSV and JSON have all columns, and all digits."""

import io
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from typing import Any

import msgspec

from headworks.historian.reports.running import ComputedReport, Steps
from headworks.historian.reports.workbook import workbook_bytes
from headworks.historian.spreadsheets import plain_number, write_csv
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Column, ColumnType, Table


def file_content(report: ComputedReport, file_format: str) -> Steps[bytes]:
    """A report as `csv`, `json` or `xlsx`."""
    if file_format == "xlsx":
        return (yield from workbook_bytes(report))
    if file_format == "csv":
        return (yield from _csv_bytes(report))
    return msgspec.json.encode(json_document(report))


def _csv_bytes(report: ComputedReport) -> Steps[bytes]:
    """Times are local and have no offset, because spreadsheets would otherwise read them as text."""
    cells, output = report.result.cells, io.BytesIO()
    clock = cache(lambda time_ms: f"{report.calendar.local(time_ms):%Y-%m-%d %H:%M:%S}")
    headings = [column.name for column in cells.columns]
    yield from write_csv(output, headings, _converted(cells, {"time": clock}), len(cells.rows))
    return output.getvalue()


def json_rows(table: Table, calendar: Calendar) -> list[dict[str, Any]]:
    """Times are in ISO 8601, with the offset of the platform's zone."""
    names = [column.name for column in table.columns]
    rows = _converted(table, {"time": cache(partial(_iso_time, calendar))})
    return [dict(zip(names, row, strict=True)) for row in rows]


def _iso_time(calendar: Calendar, time_ms: int) -> str:
    return calendar.local(time_ms).isoformat(timespec="seconds")


def json_document(report: ComputedReport) -> dict[str, Any]:
    """`hw.report/1`."""
    spec, calendar, span, (cells, totals, warnings, *_) = report
    return {
        "schema": "hw.report/1",
        "name": spec.name,
        "title": spec.title,
        "zone": str(calendar.zone),
        "from": _iso_time(calendar, span.start),
        "until": _iso_time(calendar, span.stop),
        "per": spec.per,
        "columns": list(map(_column_object, cells.columns)),
        "rows": json_rows(cells, calendar),
        "totals": json_rows(totals, calendar) if totals else [],
        "warnings": warnings,
    }


def _column_object(column: Column) -> dict[str, Any]:
    return {name: value for name, value in column._asdict().items() if name != "title" or value}


def _converted(table: Table, conversions: Mapping[ColumnType, Callable[[Any], Any]]) -> Iterator[list[Any]]:
    defaults: dict[ColumnType, Callable[[Any], Any]] = {"text": str, "number": plain_number, "coverage": plain_number}
    converters = [conversions.get(column.type) or defaults[column.type] for column in table.columns]
    for row in table.rows:
        yield [None if value is None else convert(value) for convert, value in zip(converters, row, strict=True)]
