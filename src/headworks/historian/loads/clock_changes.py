"""Gives the rows of an export their instants, also in the hours that the clocks skip or repeat."""

import re
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.historian.loads.cells import LINE, stripped
from headworks.historian.loads.shapes import ExportOptions, ExportShape
from headworks.historian.loads.times import TimeParser
from headworks.tabular.columns import BadCell
from headworks.tabular.repeated_hour import HOURS_MS, RepeatedTime, RowOrder, resolve_repeated
from headworks.tabular.times import TimeReader

REPEATED_ROWS_MAX = 500_000  # they wait in memory for the end of the file
COMPARED_ROWS_MAX = 100
_FLAG = re.compile(r"(is.?)?(dst|repeated.?hour|summer.?time|sommerzeit)(.?flag)?", re.IGNORECASE)
TimedRows = tuple[pa.Table, pa.Array]  # cells, and their times in milliseconds


class RowTimes:
    """Pass all rows to `certain`, and then call `remaining`. Both raise Refused."""

    def __init__(self, reader: TimeReader, shape: ExportShape, options: ExportOptions, unit: str) -> None:
        self._reader, self._parser, self._shape, self._unit = reader, TimeParser(reader), shape, unit
        self._options, self._period = options.csv, options.period
        self._order, self._last_ms = RowOrder(), pa.array([], pa.int64())
        self._repeated, self._repeated_cells = list[RepeatedTime](), list[pa.Table]()
        self._omitted = {"skipped": 0, "repeated": 0}

    def certain(self, cells: pa.Table) -> TimedRows:
        """The rows whose time does not depend on the order of the file."""
        times = self._shape.time_cells(cells)
        try:
            first_ms, second_ms = self._parser.instants(times)
            self._note_order(first_ms)
            if not pc.not_equal(first_ms, second_ms).true_count:
                return cells, first_ms
            is_kept = self._without_skipped(cells, times, first_ms, second_ms)
        except BadCell as error:
            index = max(0, pc.index(stripped(times), error.text).as_py())
            raise error.at(cells[LINE][index].as_py(), self._unit) from error
        is_repeated = pc.less(first_ms, second_ms)
        times_ms = first_ms
        if is_repeated.true_count and (choice := self._options.repeated_hour):
            is_end = pa.array(
                [self._reader.is_end_of_repetition(ms) for ms in second_ms.filter(is_repeated).to_pylist()]
            )
            is_end = pc.replace_with_mask(is_repeated, is_repeated, is_end)
            times_ms = pc.if_else(is_repeated if choice == "second" else is_end, second_ms, first_ms)
            if choice == "skip":
                self._omitted["repeated"] += is_repeated.true_count - is_end.true_count
                is_kept = pc.and_not(is_kept, pc.and_not(is_repeated, is_end))
        elif is_repeated.true_count and (is_second := _flagged_as_second(cells, first_ms, is_repeated)) is not None:
            times_ms = pc.if_else(is_second, second_ms, first_ms)
        elif is_repeated.true_count:
            self._hold(cells.filter(is_repeated), first_ms.filter(is_repeated), second_ms.filter(is_repeated))
            is_kept = pc.and_not(is_kept, is_repeated)
        return cells.filter(is_kept), times_ms.filter(is_kept)

    def _without_skipped(self, cells: pa.Table, times: pa.Array, first_ms: pa.Array, second_ms: pa.Array) -> pa.Array:
        """Whether to keep each row. Some programs write empty rows for the skipped hour."""
        is_skipped = pc.greater(first_ms, second_ms)
        if not is_skipped.true_count or self._options.skipped_hour == "shift":
            return pa.repeat(True, len(cells))
        is_reading = self._shape.has_values(cells.filter(is_skipped))
        if self._options.skipped_hour:
            self._omitted["skipped"] += is_reading.true_count
        elif is_reading.true_count:
            shifted_ms = first_ms.filter(is_skipped).filter(is_reading)
            is_taken = pc.is_in(shifted_ms, first_ms.filter(pc.invert(is_skipped)))
            text = stripped(times.filter(is_skipped).filter(is_reading))[0].as_py()
            raise self._reader.skipped(text, shifted_ms[0].as_py(), can_shift=not is_taken.true_count)
        return pc.invert(is_skipped)

    def _note_order(self, times_ms: pa.Array) -> None:
        steps = pc.pairwise_diff(pa.concat_arrays([self._last_ms, times_ms]))
        rises, falls = pc.greater(steps, 0).true_count, pc.less(steps, 0).true_count
        self._order = RowOrder(self._order.rises + rises, self._order.falls + falls)
        self._last_ms = times_ms[-1:]

    def _hold(self, cells: pa.Table, first_ms: pa.Array, second_ms: pa.Array) -> None:
        columns = first_ms.to_pylist(), second_ms.to_pylist(), cells[LINE].to_pylist()
        self._repeated += map(RepeatedTime, self._shape.series(cells), *columns)
        self._repeated_cells.append(cells)
        if len(self._repeated) > REPEATED_ROWS_MAX:
            message = f"it has over {REPEATED_ROWS_MAX:,} rows in repeated hours"
            raise Refused(message, hint="split it by device or year")

    def remaining(self) -> TimedRows | None:
        """The rows of repeated hours, if any is in the period to load."""
        if not any(row.first_ms in self._period or row.second_ms in self._period for row in self._repeated):
            return None
        cells = pa.concat_tables(self._repeated_cells)
        try:
            return cells, pa.array(resolve_repeated(self._repeated, self._order, self._reader), pa.int64())
        except Refused as error:  # the cause may be a column that the options ignore, such as a register
            alike = [index for index, row in enumerate(self._repeated) if row[:2] == self._repeated[0][:2]]
            rows = cells.take(alike[:COMPARED_ROWS_MAX]).to_pylist()
            if not (hint := self._shape.distinguishing_hint(rows)):
                raise
            message = f"{self._unit}s {rows[0][LINE]} to {rows[-1][LINE]} have the same key and time"
            raise Refused(message, hint=hint) from error

    def warnings(self) -> Iterator[str]:
        """The rows that the options have omitted."""
        return (f"skipped {pluralize(rows, 'row')} of the {hour} hour" for hour, rows in self._omitted.items() if rows)


def _flagged_as_second(cells: pa.Table, first_ms: pa.Array, is_repeated: pa.Array) -> pa.Array | None:
    """Some files flag summer time and others the second pass. Either way, the first pass is like earlier rows."""
    if not (name := next(filter(_FLAG.fullmatch, cells.column_names), None)):
        return None
    flags, start_ms = stripped(cells[name]), pc.min(first_ms.filter(is_repeated)).as_py()
    before = flags.filter(pc.and_(pc.less(first_ms, start_ms), pc.greater(first_ms, start_ms - HOURS_MS))).unique()
    both = flags.filter(is_repeated).unique().to_pylist()
    if len(before) != 1 or len(both) != 2 or before[0].as_py() not in both:
        return None
    return pc.and_(is_repeated, pc.not_equal(flags, before[0]))
