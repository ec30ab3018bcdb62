"""Computes one report for one range."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from headworks.history.database import RowDatabase
from headworks.history.reports.grouping import Grouping
from headworks.history.reports.ledger import Ledger
from headworks.history.reports.periods import Calendar, Grid
from headworks.history.reports.readings import Readings, StoredDays
from headworks.history.reports.scanning import Scan
from headworks.history.reports.summaries import Cache, Summaries
from headworks.history.reports.table import Table, Tabulation, transformed
from headworks.model.history.reports import SHIFT, ReportSpec
from headworks.signals.labels import TopicLabels


class History(NamedTuple):
    """The input of a report. `version` identifies the installed code, for the `cache`."""

    days: StoredDays
    gaps: Sequence[range]
    labels: TopicLabels
    cache: Cache | None
    version: object = ""


class Result(NamedTuple):
    """`totals` has each group's row for the whole range. A report with `sql` has none."""

    cells: Table
    totals: Table | None
    warnings: list[str]


def compute(
    report: ReportSpec, calendar: Calendar, starts: Sequence[int], history: History, *, now_ms: int, scratch: Path
) -> Generator[str, None, Result]:
    """`starts` has the boundaries of the periods. Yields the progress, and raises Refused with only the cause."""
    shifts = calendar.shift_names(range(starts[0], starts[-1])) if SHIFT in (report.per, *report.by) else {}
    grid = Grid(starts, shifts, history.gaps, now_ms)
    grouping, zone = Grouping(report, history.labels), str(calendar.zone)
    per_node = history.labels.per_node
    identity = history.version, zone, report.measures, report.patterns, [*grouping.listed], grouping.fields, per_node
    with closing(RowDatabase(scratch, zone)) as database:
        readings = Readings(report.measures, grouping.fields, database, scratch, per_node=per_node)
        summaries = Summaries(
            report.measures, history.days, readings, grouping.key_filter, cache=history.cache, identity=identity
        )
        ledger = Ledger(report, grid, grouping, summaries)
        yield from Scan(report, grid, history.days.numbers, summaries, ledger).run()
        tabulation = Tabulation(report, grid, ledger.finish(), lambda at: f"{calendar.local(at):%Y-%m-%d %H:%M}")
        cells = tabulation.cells()
        warnings = [*_missing_fields(report, readings, history.days), *tabulation.warnings(cells)]
        yield "adding up the totals"
        if report.sql:
            return Result(transformed(cells, report.sql, database), None, warnings)
        return Result(cells, tabulation.totals(), warnings)


def _missing_fields(report: ReportSpec, readings: Readings, days: StoredDays) -> Iterator[str]:
    for name in sorted(readings.fields - days.fields) if days.numbers else ():
        yield f"no reading of {report.topic} has the field `{name}`"
