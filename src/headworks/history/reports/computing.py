"""Computes one report for one range."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from headworks.history.database import RowDatabase
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Table, Tabulation, transformed
from headworks.history.reports.tallies import History, tally
from headworks.model.history.reports import ReportSpec


class Result(NamedTuple):
    """`totals` has each group's row for the whole range. A report with `sql` has none."""

    cells: Table
    totals: Table | None
    warnings: list[str]


def compute(
    report: ReportSpec, calendar: Calendar, starts: Sequence[int], history: History, *, now_ms: int, scratch: Path
) -> Generator[str, None, Result]:
    """`starts` has the boundaries of the periods. Yields the progress, and raises Refused with only the cause."""
    grid, groups, warnings = yield from tally(report, calendar, starts, history, now_ms=now_ms, scratch=scratch)
    tabulation = Tabulation(report, grid, groups, lambda at: f"{calendar.local(at):%Y-%m-%d %H:%M}")
    cells = tabulation.cells()
    warnings += tabulation.warnings(cells)
    yield "adding up the totals"
    if not report.sql:
        return Result(cells, tabulation.totals(), warnings)
    with closing(RowDatabase(scratch, str(calendar.zone))) as database:
        return Result(transformed(cells, report.sql, database), None, warnings)
