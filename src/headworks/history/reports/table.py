"""The result of a report, which every outlet formats."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from types import MappingProxyType
from typing import Any, Literal, NamedTuple

import pyarrow as pa

from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.history.files.parquet_columns import TIME
from headworks.history.reports.cells import COUNTER_GUESSES, NoteKind
from headworks.history.reports.figures import Evaluation, Figures, Level, Sheet
from headworks.history.reports.tallies import Tally
from headworks.model.history.reports import BAND, SHIFT, ReportSpec, compared_names, summed_names
from headworks.signals.grouping import Group

ColumnType = Literal["time", "text", "number", "coverage"]
Row = tuple[Any, ...]  # times are in milliseconds
_ARROW: dict[ColumnType, pa.DataType] = {"time": TIME, "text": pa.string()}
_NOTE_WARNINGS: dict[tuple[NoteKind, ...], str] = {
    COUNTER_GUESSES: "a counter needed a guess in {}",
    ("uncertain",): "uncertain readings count in {}",
    ("unknown",): "the interval of a signal is unknown in {}, so an outage may be overlooked; set the report's `hold`, "
    "which overrides every interval, or for future readings, `device_interval` on the stage that receives the "
    "messages; an interval also applies to derived topics, unless a stage changes the key or filters by state or time",
    ("repeated",): "readings with the same time and value count in {}; if they are copies and not separate events, "
    "remove them with `hw topic correct --deduplicate`",
    ("skipped",): "the total of an interval is missing from {}",
    ("coarse",): "readings are further apart than the interval of a peak in {}, so it may be too low",
    ("divided",): "a counter's readings are too far apart for the periods, shifts or bands in {}, "
    "so its increase is an estimate",
    ("partial",): "an incomplete interval may hide a higher peak in {}",
    ("unpriced",): "a price is missing from {}",
    ("straddling",): "the interval of a total spans several periods in {}; choose longer periods",
}


class Column(NamedTuple):
    """`coverage` names the column that rates this one."""

    name: str
    type: ColumnType
    unit: str = ""
    decimals: int | None = None
    coverage: str = ""
    title: str = ""


class Table(NamedTuple):
    """Rows are sorted by time, shift and group.

    `guesses` has the columns whose value is a guess, by the text of a row's notes. So it still applies after rows have
    been sorted, dropped or transformed by SQL.
    """

    columns: list[Column]
    rows: list[Row]
    guesses: Mapping[str, Sequence[str]] = MappingProxyType({})

    def to_arrow(self) -> pa.Table:
        """Numbers are doubles."""
        values = zip(*self.rows, strict=True) if self.rows else [()] * len(self.columns)
        types = [_ARROW.get(column.type, pa.float64()) for column in self.columns]
        return pa.table(list(map(pa.array, values, types)), [column.name for column in self.columns])

    def position(self, name: str) -> int | None:
        """The index of a column."""
        return next((index for index, column in enumerate(self.columns) if column.name == name), None)

    def doubt_about(self, index: int) -> Callable[[Row], bool]:
        """Tells whether a row's value in a column is incomplete or a guess."""
        column, guesses = self.columns[index], self.guesses
        rated_by, notes = self.position(column.coverage), self.position("notes")

        def is_doubtful(row: Row) -> bool:
            if rated_by is not None and row[rated_by] is not None and row[rated_by] < 1:
                return True
            return notes is not None and column.name in guesses.get(row[notes], ())

        return is_doubtful


def table_of(report: ReportSpec, evaluation: Evaluation, level: Level) -> Table:
    """A row for each cell and group of a level."""
    splits = report.splits if level.splits else ()
    if level.has_own_periods and report.per == SHIFT:
        splits = (SHIFT, *[BAND] * (BAND in splits))
    names = [name for name in report.by if name not in report.splits and level.groups]
    sheet = evaluation.sheet(level)
    rows = _Rows(report, sheet, splits)
    by_group = [rows.of(group, figures) for group, figures in sheet.groups.items()]
    interleaved = filter(None, chain.from_iterable(zip(*by_group, strict=True)))
    return Table(_columns(report, [*splits, *names]), list(interleaved), rows.guesses)


def _columns(report: ReportSpec, labels: Sequence[str]) -> list[Column]:
    rated_by = [f"{measure.name}_coverage" for measure in report.measures] if report.measures[1:] else []
    columns = [Column("time", "time"), Column("until", "time"), *(Column(name, "text") for name in labels)]
    for measure, coverage in zip(report.measures, rated_by or ["coverage"], strict=True):
        columns.append(Column(measure.name, "number", measure.unit, measure.decimals, coverage, measure.title))
        if measure.peak_s:
            columns.append(Column(f"{measure.name}_time", "time", title=measure.title and f"{measure.title} at"))
    columns += [Column("coverage", "coverage"), Column("notes", "text")]
    return columns + [Column(name, "coverage") for name in rated_by]


class _Rows:
    def __init__(self, report: ReportSpec, sheet: Sheet, splits: Sequence[str]) -> None:
        self._measures, self._remarks = report.measures, sheet.remarks
        self._compared = compared_names(report.measures)
        self._starts = [
            (cell.start_ms, cell.end_ms, *(cell.shift if name == SHIFT else cell.band for name in splits))
            for cell in sheet.cells
        ]
        self.guesses = dict[str, list[str]]()

    def of(self, group: Group, by_name: Mapping[str, Figures]) -> Iterator[Row | None]:
        """None for the cells in which the group has no key."""
        figures = [by_name[measure.name] for measure in self._measures]
        noted = {*self._remarks, *(cell for item in figures for cell in item.remarks)}
        columns = list[Sequence[Any]]()
        for measure, item in zip(self._measures, figures, strict=True):
            columns += [item.values, item.times] if measure.peak_s else [item.values]
        coverages = zip(*(item.coverages for item in figures), strict=True)
        cells = zip(self._starts, zip(*columns, strict=True), coverages, self._lowest(figures), strict=True)
        no_values, no_rates = (None,) * len(columns), (None,) * len(figures)
        for number, (start, values, rates, lowest) in enumerate(cells):
            if values == no_values and rates == no_rates:
                yield None
                continue
            notes = self._notes(figures, number) if number in noted else ""
            yield (*start, *group, *values, lowest, notes, *(rates if len(rates) > 1 else ()))

    def _lowest(self, figures: Sequence[Figures]) -> list[float]:
        """An empty formula misleads nobody. A comparison rates another period, so it counts only if it is alone."""
        if len(figures) == 1:
            return [rate or 0.0 for rate in figures[0].coverages]
        own, compared = list[Sequence[float | None]](), list[Sequence[float | None]]()
        for measure, item in zip(self._measures, figures, strict=True):
            rates = item.coverages
            if measure.is_derived:
                rates = [None if value is None else rate for value, rate in zip(item.values, rates, strict=True)]
            (compared if measure.name in self._compared else own).append(rates)
        lowest = [min([rate for rate in rates if rate is not None], default=None) for rates in zip(*own, strict=True)]
        return [
            min([other for rates in compared if (other := rates[cell]) is not None], default=0.0)
            if rate is None
            else rate
            for cell, rate in enumerate(lowest)
        ]

    def _notes(self, figures: Sequence[Figures], cell: int) -> str:
        """A note that applies to all measures names none."""
        names, guessed = defaultdict[str, list[str]](list), list[str]()
        for measure, item in zip(self._measures, figures, strict=True):
            for remark in item.remarks.get(cell, ()):
                names[remark].append(measure.name)
            if cell in item.guessed:
                guessed.append(measure.name)
        remarks = (text if len(of) == len(figures) else f"{', '.join(of)}: {text}" for text, of in names.items())
        notes = "; ".join([*remarks, *self._remarks.get(cell, ())])
        if guessed:
            self.guesses[notes] = guessed
        return notes


def warnings_of(report: ReportSpec, tally: Tally, cells: Table, *, has_other_periods: bool = False) -> Iterator[str]:
    """A summary of the rows that need a closer look. It survives an `sql` that drops their coverage or notes."""
    coverage, rows = cells.position("coverage") or 0, pluralize(len(cells.rows), "row")
    if not cells.rows:
        yield f"{report.topic} has no matching readings"
    if incomplete := sum(row[coverage] < 1 for row in cells.rows):
        yield f"data is missing from {incomplete:,} of {rows}"
    for kinds, text in _NOTE_WARNINGS.items():
        noted = (set[int]().union(*(item.noted(kinds) for item in totals)) for totals in tally.groups.values())
        if count := sum(map(len, noted)):
            yield text.format(f"{count:,} of {rows}")
    sparse = (item.sparse for _, totals in sorted(tally.groups.items()) for item in totals if item.sparse)
    for key, interval_ms in islice(sparse, 1):
        interval = span(round(interval_ms / 1000))
        yield f"{key or report.topic} has good readings only every {interval}, which exceeds `hold`"
    mixed = (item.measure.name for totals in tally.groups.values() for item in totals if item.mixes_devices)
    for name in dict.fromkeys(mixed):
        yield f"`{name}` is empty in the rows of several devices; add `key` to `by`, or set `total: sum` to add them up"
    expected_empty = summed_names(report.measures) if has_other_periods else ()
    for name in (measure.name for measure in report.uncompared.measures if measure.is_derived and cells.rows):
        index = cells.position(name) or 0
        if name not in expected_empty and all(row[index] is None for row in cells.rows):
            yield f"the formula `{name}` has no value in any row"
