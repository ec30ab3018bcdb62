"""The values and times of a report as people read them, in a terminal, a mail or a workbook. Pure."""

import math
from collections.abc import Callable, Iterator
from datetime import time
from functools import cache

from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Column, Row, Table

MARK, NO_VALUE = "*", "-"
LEGEND = f"{MARK} incomplete or guessed: see the coverage and the notes"
DIGITS, DECIMALS_MAX = 4, 10  # of a column's largest value


def heading(column: Column) -> str:
    """The name with the unit."""
    return f"{column.name} ({column.unit})" if column.unit else column.name


def readable_heading(column: Column) -> str:
    """Without a title, `run_hours` becomes `Run hours (h)`, and `kwh` becomes `kWh`."""
    if not column.title and column.name.casefold() == column.unit.casefold():
        return column.unit
    words = column.name.replace("_", " ").strip()
    return heading(column._replace(name=column.title or words[:1].upper() + words[1:]))


def percent_text(share: float) -> str:
    """Rounded down, so that an incomplete value never has 100 %."""
    tenths = math.floor(round(share * 1000, 6))
    return "<0.1 %" if share > 0 and not tenths else f"{tenths / 10:g} %"


def decimals_of(table: Table, index: int) -> int:
    """The decimal places of a column of numbers."""
    if (declared := table.columns[index].decimals) is not None:
        return declared
    values = [abs(value) for row in table.rows if (value := row[index]) and math.isfinite(value)]
    if all(map(float.is_integer, values)):
        return 0
    return min(max(1, DIGITS - 1 - math.floor(math.log10(max(values)))), DECIMALS_MAX)


def has_only_dates(table: Table, index: int, calendar: Calendar) -> bool:
    """Whether all times of a column are at midnight."""
    times_ms = {row[index] for row in table.rows} - {None}
    return all(calendar.local(time_ms).time() == time() for time_ms in times_ms)


def range_text(span: range, calendar: Calendar) -> str:
    """Whole days are given by their first and last date."""
    start, end = calendar.local(span.start), calendar.local(span.stop)
    if start.time() != time() or end.time() != time():
        return f"{start:%Y-%m-%d %H:%M} to {end:%Y-%m-%d %H:%M}"
    first, last = start.date(), calendar.local(span.stop - 1).date()
    return str(first) if first == last else f"{first} to {last}"


class TextTable:
    """The columns that a person needs. Instead of the coverage of each measure, doubtful values have a mark."""

    def __init__(self, table: Table, calendar: Calendar) -> None:
        self._table, self._calendar = table, calendar
        shown = [
            index
            for index, column in enumerate(table.columns)
            if column.name != "until"
            and (column.type != "coverage" or column.name == "coverage")
            and (column.name != "notes" or any(row[index] for row in table.rows))
        ]
        self.columns = [table.columns[index] for index in shown]
        self._formats = list(map(self._format, shown))
        self.has_marks = False  # in the rows so far

    def rows(self) -> Iterator[list[str]]:
        """The text of each cell."""
        return ([text_of(row) for text_of in self._formats] for row in self._table.rows)

    def _format(self, index: int) -> Callable[[Row], str]:
        column = self._table.columns[index]
        if column.type == "text":
            return lambda row: row[index] or ("" if column.name == "notes" else NO_VALUE)
        if column.type == "coverage":
            return lambda row: NO_VALUE if row[index] is None else percent_text(row[index])
        if column.type == "time":
            pattern = "%Y-%m-%d" if has_only_dates(self._table, index, self._calendar) else "%Y-%m-%d %H:%M"
            clock = cache(lambda time_ms: f"{self._calendar.local(time_ms):{pattern}}")
            return lambda row: NO_VALUE if row[index] is None else clock(row[index])
        decimals, is_doubtful = decimals_of(self._table, index), self._table.doubt_about(index)

        def number(row: Row) -> str:
            if row[index] is None:
                return f"{NO_VALUE} "
            is_marked = is_doubtful(row)
            self.has_marks |= is_marked
            return f"{row[index]:,.{decimals}f}{MARK if is_marked else ' '}"

        return number
