"""The result of a report, which every outlet formats."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Any, Literal, NamedTuple

import duckdb
import pyarrow as pa

from headworks.errors import Refused
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.history.database import RowDatabase
from headworks.history.files.parquet_columns import TIME
from headworks.history.reports.cells import COUNTER_GUESSES, NoteKind, Totals
from headworks.history.reports.periods import Cell, Grid
from headworks.model.history.reports import BAND, KEY, SHIFT, ReportSpec
from headworks.signals.grouping import Group
from headworks.signals.index import natural

VALUES_MAX = 2_000_000  # rows times measures
IN_PROGRESS, GAP = "in progress", "gap in the history"
ColumnType = Literal["time", "text", "number", "coverage"]
Row = tuple[Any, ...]  # times are in milliseconds
_ARROW: dict[ColumnType, pa.DataType] = {"time": TIME, "text": pa.string()}
_NOTE_WARNINGS: dict[tuple[NoteKind, ...], str] = {
    COUNTER_GUESSES: "a counter needed a guess in {}",
    ("uncertain",): "uncertain readings count in {}",
    ("unknown",): "the interval of a signal is unknown in {}, so an outage may be overlooked; set `hold` in the report",
    ("repeated",): "readings with the same time and value count in {}; if they are copies and not separate events, "
    "remove them with `hw topic correct --deduplicate`",
    ("skipped",): "the total of an interval is missing from {}",
    ("straddling",): "the interval of a total spans several periods in {}; choose longer periods",
    ("coarse",): "readings are further apart than the interval of a peak in {}, so it may be too low",
    ("unpriced",): "a price is missing from {}",
}


class Column(NamedTuple):
    """`coverage` names the column that rates this one."""

    name: str
    type: ColumnType
    unit: str = ""
    decimals: int | None = None
    coverage: str = ""


class Table(NamedTuple):
    """Rows are sorted by time, shift and group."""

    columns: list[Column]
    rows: list[Row]

    def to_arrow(self) -> pa.Table:
        """Numbers are doubles."""
        values = zip(*self.rows, strict=True) if self.rows else [()] * len(self.columns)
        types = [_ARROW.get(column.type, pa.float64()) for column in self.columns]
        return pa.table(list(map(pa.array, values, types)), [column.name for column in self.columns])

    def position(self, name: str) -> int | None:
        """The index of a column."""
        return next((index for index, column in enumerate(self.columns) if column.name == name), None)


class Tabulation:
    """Turns the totals of each group into rows. `clock` formats the times in notes."""

    def __init__(
        self, report: ReportSpec, grid: Grid, groups: Mapping[Group, Sequence[Totals]], clock: Callable[[int], str]
    ) -> None:
        self._report, self._grid, self._clock = report, grid, clock
        self._groups = dict(sorted(groups.items(), key=lambda item: (list(map(natural, item[0])), item[0])))
        self._remarks = defaultdict[int, list[str]](list)  # of all groups, by cell
        for cell in sorted({cell for cell, is_gap in zip(grid.cell_of, grid.is_gap, strict=True) if is_gap}):
            self._remarks[cell].append(GAP)
        for cell in (number for number, cell in enumerate(grid.cells) if cell.end_ms > grid.now_ms):
            self._remarks[cell].append(IN_PROGRESS)

    def cells(self) -> Table:
        """A row for each period and group."""
        has_shifts = SHIFT in (self._report.per, *self._report.by)
        by_group = [
            self._rows(group, totals, self._grid.cells, self._remarks, has_shifts=has_shifts)
            for group, totals in self._groups.items()
        ]
        return Table(self._columns(has_shifts=has_shifts), _interleaved(by_group))

    def totals(self) -> Table:
        """A row for each group, over the whole range."""
        grid, has_shifts = self._grid, SHIFT in self._report.by
        parts = defaultdict[tuple[str, str], list[int]](list)
        for number, cell in enumerate(grid.cells):
            parts[cell.shift if has_shifts else "", cell.band].append(number)
        cells = [Cell(grid.start_ms, grid.cells[-1].end_ms, shift, band) for shift, band in parts]
        remarks = {
            number: sorted({remark for cell in part for remark in self._remarks.get(cell, ())})
            for number, part in enumerate(parts.values())
        }
        by_group = [
            self._rows(
                group, [item.merged([*parts.values()]) for item in totals], cells, remarks, has_shifts=has_shifts
            )
            for group, totals in self._groups.items()
        ]
        return Table(self._columns(has_shifts=has_shifts), _interleaved(by_group))

    def warnings(self, cells: Table) -> Iterator[str]:
        """A summary of the rows that need a closer look. It survives an `sql` that drops their coverage or notes."""
        coverage, rows = cells.position("coverage") or 0, pluralize(len(cells.rows), "row")
        if not cells.rows:
            yield f"{self._report.topic} has no matching readings"
        if incomplete := sum(row[coverage] < 1 for row in cells.rows):
            yield f"data is missing from {incomplete:,} of {rows}"
        for kinds, text in _NOTE_WARNINGS.items():
            noted = (set[int]().union(*(item.noted(kinds) for item in totals)) for totals in self._groups.values())
            if count := sum(map(len, noted)):
                yield text.format(f"{count:,} of {rows}")
        sparse = (item.sparse for totals in self._groups.values() for item in totals if item.sparse)
        for key, interval_ms in islice(sparse, 1):
            interval = span(round(interval_ms / 1000))
            yield f"{key or self._report.topic} has good readings only every {interval}, which exceeds `hold`"

    def _columns(self, *, has_shifts: bool) -> list[Column]:
        measures = self._report.measures
        rated_by = [f"{measure.name}_coverage" for measure in measures] if len(measures) > 1 else []
        by, splits = self._report.by, self._report.splits
        names = [SHIFT] * has_shifts + [BAND] * (BAND in splits) + [name for name in by if name not in splits]
        values = list[Column]()
        for measure, coverage in zip(measures, rated_by or ["coverage"], strict=True):
            values.append(Column(measure.name, "number", measure.unit, measure.decimals, coverage))
            if measure.peak_s:
                values.append(Column(f"{measure.name}_time", "time"))
        return [
            Column("time", "time"),
            Column("until", "time"),
            *(Column(name, "text") for name in names),
            *values,
            Column("coverage", "coverage"),
            Column("notes", "text"),
            *(Column(name, "coverage") for name in rated_by),
        ]

    def _rows(
        self,
        group: Group,
        totals: Sequence[Totals],
        cells: Sequence[Cell],
        remarks: Mapping[int, Sequence[str]],
        *,
        has_shifts: bool,
    ) -> Iterator[Row | None]:
        """None for the cells in which the group has no key."""
        noted = {*remarks, *(cell for item in totals for cell in item.notes)}
        columns = ([item.results(), item.times()] if item.measure.peak_s else [item.results()] for item in totals)
        results = zip(*chain.from_iterable(columns), strict=True)
        coverages = zip(*(item.coverages() for item in totals), strict=True)
        absent = (None,) * len(totals)
        for number, (cell, values, rates) in enumerate(zip(cells, results, coverages, strict=True)):
            if rates == absent and values.count(None) == len(values):
                yield None
                continue
            lowest = min([rate for rate in rates if rate is not None], default=0.0)
            notes = "; ".join([*self._notes(totals, number), *remarks.get(number, ())]) if number in noted else ""
            head = (*cell[: 2 + has_shifts], cell.band) if cell.band else cell[: 2 + has_shifts]
            yield (*head, *group, *values, lowest, notes, *(rates if len(rates) > 1 else ()))

    def _notes(self, totals: Sequence[Totals], cell: int) -> Iterator[str]:
        """A note that applies to all measures names none."""
        names = defaultdict[str, list[str]](list)
        for measure, item in zip(self._report.measures, totals, strict=True):
            for remark in item.remarks(cell, self._clock, names_keys=KEY not in self._report.by):
                names[remark].append(measure.name)
        for remark, measures in names.items():
            yield remark if len(measures) == len(totals) else f"{', '.join(measures)}: {remark}"


def _interleaved(by_group: Sequence[Iterator[Row | None]]) -> list[Row]:
    return list(filter(None, chain.from_iterable(zip(*by_group, strict=True))))


def transformed(cells: Table, sql: str, database: RowDatabase) -> Table:
    """Run a report's `sql`. A column that keeps its name and type keeps its unit."""
    try:
        statements = duckdb.extract_statements(sql)
        if [statement.type for statement in statements] != [duckdb.StatementType.SELECT]:
            raise Refused("its `sql` is not a single SELECT statement")
        arrow = cells.to_arrow()
        database.fill("cells", arrow.schema, [arrow])
        source = f"({statements[0].query.strip().removesuffix(';')}\n)"
        described = database.described(source)
        columns = [_column(name, kind, cells, [name for name, _ in described]) for name, kind in described]
        casts = {"time": "epoch_ms(#{}::timestamptz)", "text": "#{}::varchar"}
        selects = [casts.get(column.type, "#{}::double").format(number) for number, column in enumerate(columns, 1)]
        rows = database.rows(f"select {', '.join(selects)} from {source} limit {VALUES_MAX + 1}")
    except duckdb.Error as error:
        cause, _, detail = str(error).partition("\n")
        raise Refused(f"its `sql` failed: {cause}", hint=detail.partition("LINE ")[0].strip()) from error
    if len(rows) > VALUES_MAX:
        raise Refused(f"its `sql` returns more than {VALUES_MAX:,} rows")
    return Table(columns, rows)


def _column(name: str, sql_type: str, cells: Table, names: Sequence[str]) -> Column:
    """A derived number is rated by the lowest coverage of its row."""
    kind: ColumnType = "text"
    if sql_type == "date" or sql_type.startswith("timestamp"):
        kind = "time"
    elif sql_type in ("float", "double", "decimal") or sql_type.endswith(("int", "integer")):
        kind = "number"
    column = next((column for column in cells.columns if column.name == name), Column(name, kind))
    if column.type != kind and (column.type, kind) != ("coverage", "number"):
        column = Column(name, kind)
    if column.type == "number" and column.coverage not in names:
        column = column._replace(coverage="coverage" if "coverage" in names else "")
    return column
