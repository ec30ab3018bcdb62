"""The summary of a report: the totals, their comparison, a chart and the largest groups. Pure.

`summary_sheet.py` and `summary_mail.py` lay it out.
"""

import math
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Literal, NamedTuple

from headworks.historian.reports.display import (
    MARK,
    NO_VALUE,
    TextTable,
    decimals_of,
    percent_text,
    range_text,
    readable_heading,
)
from headworks.historian.reports.running import ComputedReport
from headworks.history.reports.figures import IN_PROGRESS
from headworks.history.reports.overviews import CHART_PERIODS_MAX, Overview
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Column, Row, Table
from headworks.model.history.reports import SHIFT, ReportSpec, per_device_names, period_minutes

ROWS_MAX, PERIODS_MAX, NOTES_MAX = 50, 31, 8
GROUPS_MAX, CHART_GROUPS_MAX = 15, 12  # that are picked from too many
LEGEND = f"Values with {MARK} (orange in a chart) are incomplete or guessed. Coverage is the share of time with data."
ACCENT, EARLIER, WARNING, MUTED, FAINT = "#1F4E79", "#B4BFCC", "#E8A33D", "#595959", "#E3E7EC"
BAR_COLOURS = ((ACCENT, WARNING), (EARLIER, "#F5CF94"))  # usual and doubtful, of the own range and the earlier one
_POSITIONS = ("mean", "min", "max", "last")  # a percentage of a temperature means nothing
_LABELS = {"year": "%Y", "month": "%b %Y", "week": "%d %b", "day": "%d %b"}


class Value(NamedTuple):
    """A `change` and a `coverage` are fractions."""

    number: float | None
    decimals: int = 0
    is_doubtful: bool = False
    style: Literal["plain", "difference", "change", "coverage"] = "plain"

    @property
    def text(self) -> str:
        """Without the mark."""
        if self.number is None:
            return NO_VALUE
        if self.style == "coverage":
            return percent_text(self.number)
        if self.style == "change":
            return f"{100 * self.number:+,.1f} %"
        return f"{self.number:{'+' * (self.style == 'difference')},.{self.decimals}f}"


class Section(NamedTuple):
    """A table. Its last row may be a total."""

    title: str
    headings: list[str]
    rows: list[list[str | Value]]
    remarks: Sequence[str] = ()
    has_total: bool = False

    def is_numeric(self, column: int) -> bool:
        """Whether a column is aligned to the right."""
        return any(isinstance(row[column], Value) for row in self.rows)


class Chart(NamedTuple):
    """`series` has the bars by the name of their range: the report's own, and possibly the earlier one."""

    title: str
    labels: list[str]
    series: list[tuple[str, list[Value]]]

    @property
    def is_crowded(self) -> bool:
        """Whether only some labels fit. The days of a month do."""
        return len(self.labels) > CHART_GROUPS_MAX and not all(len(label) <= 2 for label in self.labels)


class Summary(NamedTuple):
    """A report with `sql` has no `totals`."""

    title: str
    subtitle: str
    totals: Section | None
    chart: Chart | None
    details: list[Section]
    notes: list[str]


def summary_of(report: ComputedReport) -> Summary:
    """The comparison is omitted if the earlier range has no values."""
    spec, calendar, span, result = report
    notes = [f"Warning: {warning}." for warning in result.warnings]
    subtitle = f"{range_name(result.overviews[0].span if result.overviews else span, calendar)} ({calendar.zone})"
    if not result.overviews or not result.overviews[0].total.rows:
        rows = _rows_section(result.cells, calendar)
        summary = Summary(spec.title, subtitle, None, _rows_chart(rows), [rows] if rows.rows else [], notes)
    else:
        builder = _Builder(report)
        details = list(filter(None, [builder.groups(), builder.periods()]))
        notes[:0] = builder.notes()
        summary = Summary(spec.title, subtitle + builder.comparison, builder.totals(), builder.chart(), details, notes)
    rows_of_values = [row for section in (summary.totals, *summary.details) if section for row in section.rows]
    rows_of_values += [list(values) for _, values in (summary.chart.series if summary.chart else ())]
    if any(isinstance(cell, Value) and cell.is_doubtful for row in rows_of_values for cell in row):
        notes.insert(0, LEGEND)
    return summary


def range_name(span: range, calendar: Calendar) -> str:
    """A whole month or year has a name, such as `March 2026`."""
    start = calendar.local(span.start)
    for per, name in (("month", f"{start:%B %Y}"), ("year", f"{start:%Y}")):
        if calendar.starts(per, range(span.start, span.start + 1)) == [span.start, span.stop]:
            return name
    return range_text(span, calendar)


class _Column:
    """The values of one measure in a table."""

    def __init__(self, table: Table, name: str, decimals: int | None = None) -> None:
        self._index = table.position(name)
        if self._index is not None:
            self._is_doubtful = table.doubt_about(self._index)
            self.decimals = decimals_of(table, self._index) if decimals is None else decimals

    def value(self, row: Row | None) -> Value:
        if row is None or self._index is None or row[self._index] is None or not math.isfinite(row[self._index]):
            return Value(None)
        return Value(row[self._index], self.decimals, self._is_doubtful(row))


class _Builder:
    """Builds the sections of a summary from the report's own range, and from an earlier one to compare it with."""

    def __init__(self, report: ComputedReport) -> None:
        self._spec = report.spec
        self._calendar = report.calendar
        self._own, *earlier_ranges = report.result.overviews
        self._earlier = next(filter(_has_values, earlier_ranges), None)
        self._measures = [column for column in self._own.total.columns if column.type == "number"]
        self._first = self._measures[0]
        self._positions = {measure.name for measure in report.spec.measures if measure.kind in _POSITIONS}
        self._without_total = _without_total(report.spec, self._own)
        self._names = [range_name(self._own.span, self._calendar)]  # of the ranges
        self.comparison = ""  # the end of the subtitle
        if self._earlier:
            earlier_name = range_name(self._earlier.span, self._calendar)
            self._names.append(earlier_name)
            self.comparison = f", compared with {earlier_name}"

    def totals(self) -> Section | None:
        """Omits the measures that would repeat the comparison, and those without a total."""
        total, rows, remarks = self._own.total, list[list[str | Value]](), list[str]()
        (row,) = total.rows
        for column, measure in zip(self._measures, self._spec.measures, strict=True):
            if measure.name in self._without_total or (self._earlier and measure.lag == self._spec.compare):
                continue
            value = _Column(total, column.name).value(row)
            coverage = Value(row[total.position(column.coverage) or 0], style="coverage")
            rows.append([readable_heading(column), value, *self._compared(column.name, value), coverage])
            if measure.peak_s and (peak_ms := row[total.position(f"{column.name}_time") or 0]):
                remarks.append(f"{_name(column)} was reached on {self._calendar.local(peak_ms):%Y-%m-%d at %H:%M}.")
        if not rows:
            return None
        names = self._names if max(map(len, self._names)) <= len("September 2026") else ["This period", "Before"]
        comparison = [names[1], "Difference", "Change"] if self._earlier else []
        groups = self._own.groups
        only_group = _group_name(groups, groups.rows[0]) if len(groups.rows) == 1 else ""
        return Section(
            f"Totals of {only_group}" if only_group else "Totals",
            ["", names[0], *comparison, "Coverage"],
            rows,
            remarks,
        )

    def _compared(self, name: str, value: Value) -> Sequence[str | Value]:
        """The earlier total, the difference and the change."""
        if not self._earlier:
            return ()
        if self._earlier.total.position(name) is None:
            return "", "", ""
        before = _Column(self._earlier.total, name, value.decimals).value(self._earlier.total.rows[0])
        return before, _difference(value, before), self._change(name, value, before)

    def groups(self) -> Section | None:
        table = self._own.groups
        if len(table.rows) < 2:
            return None
        rows = table.rows if len(table.rows) <= ROWS_MAX else self._largest(GROUPS_MAX)
        labels = [readable_heading(column) for column in _label_columns(table)]
        title = f"By {' and '.join(labels).lower()}"
        if len(rows) < len(table.rows):
            title += f": the {len(rows)} highest of {len(table.rows):,}"
        section = self._section(title, ", ".join(labels), table, [(_group_name(table, row), row) for row in rows])
        total = self._section("", "", self._own.total, [("All", self._own.total.rows[0])], table)
        section.rows.extend(total.rows)
        if self._earlier and not self._spec.lags:
            total_value = _Column(self._own.total, self._first.name).value(self._own.total.rows[0])
            changes = [*self._changes(rows), self._compared(self._first.name, total_value)[-1]]
            section.headings.insert(2, "Change")
            for row, change in zip(section.rows, changes, strict=True):
                row.insert(2, change)
        return section._replace(has_total=True)

    def periods(self) -> Section | None:
        own = self._own
        if not 1 < len(own.periods.rows) <= PERIODS_MAX or len(self._without_total) == len(self._measures):
            return None
        pattern = {"year": "%Y", "month": "%B %Y", "week": "%Y-%m-%d", "day": "%a %Y-%m-%d"}.get(own.per)
        rows = [(self._period_name(row, pattern or "%Y-%m-%d %H:%M"), row) for row in own.periods.rows]
        return self._section(
            f"Per {own.per}", "From" if period_minutes(own.per) else own.per.title(), own.periods, rows
        )

    def chart(self) -> Chart | None:
        name, heading = self._first.name, readable_heading(self._first)
        overviews = [item for item in (self._own, self._earlier) if item]
        starts = self._own.starts[:-1][-CHART_PERIODS_MAX:]
        if len(starts) > 1 and name not in self._without_total:
            title, skipped = f"{heading} per {self._own.per}", len(self._own.starts) - 1 - len(starts)
            labels = _period_labels(self._own.per, list(map(self._calendar.local, starts)))
            series = [_period_values(item, name)[skipped:][: len(starts)] for item in overviews]
        else:
            rows = self._largest(CHART_GROUPS_MAX)
            is_partial = len(rows) < len(self._own.groups.rows)
            title = f"{heading}, the {len(rows)} highest" if is_partial else heading
            labels = [_group_name(self._own.groups, row) or "All" for row in rows]
            series = [self._group_values(item, rows) for item in overviews]
        series = [[*values, *[Value(None)] * (len(labels) - len(values))] for values in series]
        return Chart(title, labels, list(zip(self._names, series, strict=True)))

    def notes(self) -> Iterator[str]:
        """Those of the whole range, which name the devices."""
        for item, prefix in ((self._own, ""), (self._earlier, f"{self._names[-1]}: ")):
            texts = item.total.rows[0][item.total.position("notes") or 0].split("; ") if item else []
            texts = [text for text in texts if text not in ("", IN_PROGRESS)]
            yield from (prefix + self._sentence(text) for text in texts[:NOTES_MAX])
            if len(texts) > NOTES_MAX:
                yield f"{prefix}There are {len(texts) - NOTES_MAX} more notes."

    def _sentence(self, note: str) -> str:
        """`kwh, cost: reset of oven` becomes `Reset of oven (Energy, Cost).`"""
        titles = {column.name: _name(column) for column in self._measures}
        names, _, remark = note.partition(": ")
        if remark and titles.keys() >= set(names.split(", ")):
            note = f"{remark} ({', '.join(titles[name] for name in names.split(', '))})"
        return f"{note[:1].upper()}{note[1:]}."

    def _section(
        self, title: str, heading: str, table: Table, rows: Sequence[tuple[str, Row]], like: Table | None = None
    ) -> Section:
        """The numbers have as many decimals as those in the table `like`."""
        measures = [column for column in table.columns if column.type == "number"]
        columns = [_Column(table, item.name, _Column(like or table, item.name).decimals) for item in measures]
        coverage = table.position("coverage") or 0
        lines: list[list[str | Value]] = [
            [label, *(column.value(row) for column in columns), Value(row[coverage], style="coverage")]
            for label, row in rows
        ]
        return Section(title, [heading, *map(readable_heading, measures), "Coverage"], lines)

    def _largest(self, count: int) -> list[Row]:
        """All groups in their order, or those with the highest values of the first measure."""
        table = self._own.groups
        if len(table.rows) <= count:
            return table.rows
        index = table.position(self._first.name) or 0
        return sorted(table.rows, key=lambda row: math.inf if row[index] is None else -row[index])[:count]

    def _group_values(self, overview: Overview, rows: Sequence[Row]) -> list[Value]:
        own, column = self._own.groups, _Column(overview.groups, self._first.name)
        by_group = {_group(own, row): row for row in overview.groups.rows}
        return [column.value(by_group.get(_group(own, row))) for row in rows]

    def _changes(self, rows: Sequence[Row]) -> list[Value]:
        assert self._earlier
        pairs = zip(self._group_values(self._own, rows), self._group_values(self._earlier, rows), strict=True)
        return [self._change(self._first.name, value, before) for value, before in pairs]

    def _change(self, name: str, value: Value, before: Value) -> Value:
        if value.number is None or before.number is None or before.number <= 0 or name in self._positions:
            return Value(None)
        return Value(value.number / before.number - 1, 1, value.is_doubtful or before.is_doubtful, "change")

    def _period_name(self, row: Row, pattern: str) -> str:
        start = self._calendar.local(row[0])
        if self._own.per == SHIFT:
            return f"{start:%a %Y-%m-%d} {row[2]}"
        is_clipped = self._own.per in ("month", "year") and start.day > 1
        return f"{start:{pattern}}" + f", from {start:%d %b}" * is_clipped


def _name(column: Column) -> str:
    return readable_heading(column).removesuffix(f" ({column.unit})")


def _period_labels(per: str, starts: Sequence[datetime]) -> list[str]:
    """Omit what all of them have in common."""
    first, last = starts[0], starts[-1]
    pattern = _LABELS.get(per, "%H:%M" if first.date() == last.date() else "%d %b %H:%M")
    if per == "month" and first.year == last.year:
        pattern = "%b"
    if per == "day" and (first.year, first.month) == (last.year, last.month):
        return [str(start.day) for start in starts]
    return [f"{start:{pattern}}" for start in starts]


def _has_values(overview: Overview) -> bool:
    numbers = [index for index, column in enumerate(overview.groups.columns) if column.type == "number"]
    return any(row[index] is not None for row in overview.groups.rows for index in numbers)


def _without_total(report: ReportSpec, overview: Overview) -> set[str]:
    """The measures that only the groups have, such as their last temperatures."""

    def is_empty(table: Table, name: str) -> bool:
        return all(row[table.position(name) or 0] is None for row in table.rows)

    names = per_device_names(report.measures)
    return {name for name in names if is_empty(overview.total, name) and not is_empty(overview.groups, name)}


def _difference(value: Value, before: Value) -> Value:
    if value.number is None or before.number is None:
        return Value(None)
    return Value(value.number - before.number, value.decimals, value.is_doubtful or before.is_doubtful, "difference")


def _label_columns(table: Table) -> list[Column]:
    return [column for column in table.columns if column.type == "text" and column.name != "notes"]


def _group(table: Table, row: Row) -> Row:
    """The labels follow the two times."""
    return row[2 : 2 + len(_label_columns(table))]


def _group_name(table: Table, row: Row) -> str:
    return ", ".join(label or NO_VALUE for label in _group(table, row))


def _period_values(overview: Overview, name: str) -> list[Value]:
    column, rows = _Column(overview.periods, name), {row[0]: row for row in overview.periods.rows}
    return [column.value(rows.get(start_ms)) for start_ms in overview.starts[:-1]]


def _rows_section(table: Table, calendar: Calendar) -> Section:
    """The first rows of a report whose `sql` decides what they mean."""
    shown = table._replace(rows=table.rows[:ROWS_MAX])
    texts = TextTable(shown, calendar)
    numbers = {column.name: _Column(shown, column.name) for column in texts.columns if column.type == "number"}
    rows = list[list[str | Value]]()
    for row, cells in zip(shown.rows, texts.rows(), strict=True):
        line = list[str | Value](cells)
        for index, column in enumerate(texts.columns):
            if column.type == "coverage":
                line[index] = Value(row[shown.position(column.name) or 0], style="coverage")
            elif column.name in numbers:
                line[index] = numbers[column.name].value(row)
        rows.append(line)
    title = f"The first {ROWS_MAX} of {len(table.rows):,} rows" if len(table.rows) > ROWS_MAX else "Results"
    return Section(title, list(map(readable_heading, texts.columns)), rows)


def _rows_chart(section: Section) -> Chart | None:
    """The first column of numbers, labelled with the columns before it."""
    index = next(filter(section.is_numeric, range(len(section.headings))), 0)
    if not index or len(section.rows) < 2:
        return None
    values = [cell for row in section.rows if isinstance(cell := row[index], Value)]
    labels = [" ".join(map(str, row[:index])) for row in section.rows]
    return Chart(section.headings[index], labels, [(section.headings[index], values)])
