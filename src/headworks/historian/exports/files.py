"""An export as the body of the console's response: a CSV file or a workbook, without secrets and of a limited size."""

import io
from collections.abc import Callable, Generator, Iterator, Mapping
from datetime import datetime

import msgspec

from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.historian.exports.request import FAILURE, Export, ExportRequest, Limits
from headworks.historian.exports.table import SignalTable
from headworks.historian.spreadsheets import (
    Cell,
    SheetColumn,
    new_workbook,
    plain_number,
    require_workbooks,
    write_csv,
)

LIMITS = {"csv": Limits(1_000_000, 5_000_000), "xlsx": Limits(1_000_000, 2_000_000)}
BODY_BYTES_MAX = 64_000_000
TEXT_BYTES_MAX = 256_000_000  # in the cells of a workbook, which are not compressed until the end
_METHODS = {
    "mean": "the time-weighted mean of its valid time",
    "last": "its last valid value",
    "min": "its minimum",
    "max": "its maximum",
    "interpolate": "the value at its start",
}


def request_of(parameters: Mapping[str, str], file_format: str) -> ExportRequest:
    """Parse the parameters of a URL. Raises Refused."""
    if file_format == "xlsx":
        require_workbooks(FAILURE)
    try:
        signals = msgspec.json.decode(parameters.get("signals", "[]"))
        return msgspec.convert({**parameters, "signals": signals}, ExportRequest)
    except (ValueError, RecursionError) as error:
        hint = 'use signals=[{"topic":"…","key":"…","field":"…"}] with from, until, last, zone, every and method'
        raise Refused(f"{FAILURE}: {error}", hint=hint) from error


def file_content(
    export: Export, table: SignalTable, file_format: str, redactor: Redactor
) -> Generator[str, None, bytes]:
    """The reader has redacted the values. Raises Refused if the file is too large."""
    output, headings = io.BytesIO(), [export.time_heading, *map(redactor.known, export.value_headings)]
    _check_texts(table, TEXT_BYTES_MAX if file_format == "xlsx" else BODY_BYTES_MAX)
    if file_format == "xlsx":
        yield from _write_workbook(output, export, table, headings, redactor)
    else:
        precision = "milliseconds" if export.edges_ms is None else "seconds"
        rows = _rows(table, lambda time_ms: _local(export, time_ms).isoformat(" ", precision))
        for progress in write_csv(output, headings, rows, len(table.times_ms)):
            _check_size(output.tell(), BODY_BYTES_MAX)
            yield progress
    _check_size(output.tell(), BODY_BYTES_MAX)
    return output.getvalue()


def _check_texts(table: SignalTable, size_bytes_max: int) -> None:
    """A long text that stays valid is repeated in every row."""
    texts = table._replace(columns=[column for column in table.columns if column.texts])
    parts = (cells for _, columns in texts.parts() for cells in columns) if texts.columns else ()
    _check_size(sum(len(cell) for cells in parts for cell in cells if isinstance(cell, str)), size_bytes_max)


def _check_size(size_bytes: int, size_bytes_max: int) -> None:
    if size_bytes > size_bytes_max:
        hint = "choose a longer interval or a shorter range, or use `resample` in `hw query --csv`"
        message = f"{FAILURE}: the file has more than {size_bytes_max // 1_000_000} MB"
        raise Refused(message, hint=hint, code="too_large")


def _local(export: Export, time_ms: int) -> datetime:
    """Without an offset, because spreadsheets would otherwise read it as text."""
    return export.calendar.local(time_ms).replace(tzinfo=None)


def _rows(table: SignalTable, clock: Callable[[int], Cell]) -> Iterator[tuple[Cell, ...]]:
    for times_ms, columns in table.parts():
        cells = ([plain_number(cell) if isinstance(cell, float) else cell for cell in column] for column in columns)
        yield from zip(map(clock, times_ms), *cells, strict=True)


def _write_workbook(
    output: io.BytesIO, export: Export, table: SignalTable, headings: list[str], redactor: Redactor
) -> Iterator[str]:
    time_format = "yyyy-mm-dd hh:mm:ss.000" if export.edges_ms is None else "yyyy-mm-dd hh:mm:ss"
    columns = [SheetColumn(headings[0], time_format, len(time_format)), *map(SheetColumn, headings[1:])]
    with new_workbook(output, "Signals") as book:
        rows = _rows(table, lambda time_ms: _local(export, time_ms))
        yield from book.add_table("Signals", columns, rows, len(table.times_ms))
        book.add_facts((name, redactor.known(text)) for name, text in _facts(export, table))


def _facts(export: Export, table: SignalTable) -> Iterator[tuple[str, str]]:
    start, end = (f"{_local(export, at):%Y-%m-%d %H:%M:%S}" for at in (export.period.start, export.period.stop))
    yield "Range", f"{start} to {end}"
    yield "Time zone", str(export.calendar.zone)
    if export.edges_ms is None:
        yield "Rows", "One for each change of any signal, with the values that are valid from then on"
    else:
        yield "Rows", f"One for each interval ({export.every}), with {_METHODS[export.method]}"
        yield "Coverage", "The share of the interval in which the least complete signal was valid"
    yield "Empty cells", "The signal has no valid value"
    for signal, heading in zip(export.signals, export.headings, strict=True):
        node = signal.node and f", node {signal.node}"
        yield "Signal", f"{heading}: topic {signal.topic}, key {signal.key}, field {signal.field}{node}"
    for warning in table.warnings:
        yield "Warning", warning
