"""Computes one report for one range, and for the earlier ones with which it is compared."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from headworks.errors import Refused
from headworks.history.database import RowDatabase
from headworks.history.reports.comparisons import Comparison, Counterpart
from headworks.history.reports.figures import ROWS, TOTALS, Earlier, EarlierSpan, Evaluation
from headworks.history.reports.overviews import Overview, chart_period, overview_of
from headworks.history.reports.periods import Calendar
from headworks.history.reports.statements import transformed
from headworks.history.reports.table import Table, table_of, warnings_of
from headworks.history.reports.tallies import History, Tally, tally
from headworks.model.history.reports import Lag, ReportSpec

T = TypeVar("T")
_Steps = Generator[str, None, T]


class Result(NamedTuple):
    """`totals` has each group's row for the whole range. A report with `sql` has none, and no overviews.

    `overviews` has that of the range, followed by the one that it is compared with, if there is one.
    """

    cells: Table
    totals: Table | None
    warnings: list[str]
    overviews: Sequence[Overview] = ()


def compute(
    report: ReportSpec,
    calendar: Calendar,
    starts: Sequence[int],
    history: History,
    *,
    now_ms: int,
    scratch: Path,
    with_overviews: bool = False,
) -> _Steps[Result]:
    """`starts` has the boundaries of the periods. Yields the progress, and raises Refused with only the cause."""
    ranges = _Ranges(report, calendar, history, now_ms, scratch)
    own = yield from ranges.tally(starts, now_ms)
    earlier = dict[Lag, Earlier]()
    for lag in report.lags:
        earlier[lag] = yield from ranges.earlier(lag, starts, own)
    yield "adding up the totals"
    evaluation = Evaluation(report, own, ranges.clock, earlier)
    cells = table_of(report, evaluation, ROWS)
    warnings = [*own.warnings, *warnings_of(report, own, cells)]
    if report.sql:
        with closing(RowDatabase(scratch, str(calendar.zone))) as database:
            return Result(transformed(cells, report, database), None, warnings)
    result = Result(cells, table_of(report, evaluation, TOTALS), warnings)
    if not with_overviews:
        return result
    per = chart_period(report.per, calendar, starts)
    overviews = [overview_of(report, evaluation, calendar, range(starts[0], min(starts[-1], now_ms)), per)]
    if report.compare != "none" and (before := ranges.comparison(report.compare, starts).of_range()):
        try:
            source = yield from ranges.source(before)
        except Refused as error:  # only the summary needs it
            warnings.append(f"the summary has no comparison, because for the earlier range {error.message}")
            return result._replace(overviews=overviews)
        span = range(before.start_ms, before.cut_ms)
        overviews.append(overview_of(report.uncompared, source.evaluation, calendar, span, per))
    return result._replace(overviews=overviews)


class _Ranges:
    """Tallies each range only once."""

    def __init__(self, report: ReportSpec, calendar: Calendar, history: History, now_ms: int, scratch: Path) -> None:
        self._report, self._calendar, self._history = report, calendar, history
        self._now_ms, self._scratch = now_ms, scratch
        self._evaluations = dict[Counterpart, Evaluation]()

    def clock(self, time_ms: int) -> str:
        return f"{self._calendar.local(time_ms):%Y-%m-%d %H:%M}"

    def comparison(self, lag: Lag, starts: Sequence[int]) -> Comparison:
        return Comparison(lag, self._report.per, self._calendar, starts, self._now_ms)

    def tally(self, starts: Sequence[int], until_ms: int) -> _Steps[Tally]:
        report = replace(self._report, measures=self._report.read_measures)
        return tally(report, self._calendar, starts, self._history, now_ms=until_ms, scratch=self._scratch)

    def earlier(self, lag: Lag, starts: Sequence[int], own: Tally) -> _Steps[Earlier]:
        """The report's `own` tally already has most previous periods."""
        comparison, known = self.comparison(lag, starts), Evaluation(self._report, own, self.clock)
        sources, older = dict[int, EarlierSpan](), dict[int, Counterpart]()
        for start_ms, period in comparison.of_periods().items():
            if period and period.cut_ms < period.end_ms:
                sources[start_ms] = yield from self.source(period)
            elif period and period.start_ms >= starts[0]:
                sources[start_ms] = EarlierSpan(known, period.start_ms)
            elif period:
                older[start_ms] = period
        if older:
            first_ms, end_ms = min(older.values()).start_ms, max(older.values()).end_ms
            source = yield from self.source(Counterpart(first_ms, end_ms, end_ms))
            sources |= {start_ms: source._replace(start_ms=period.start_ms) for start_ms, period in older.items()}
        whole = comparison.of_range()
        return Earlier(sources, (yield from self.source(whole)) if whole else None)

    def source(self, span: Counterpart) -> _Steps[EarlierSpan]:
        start_ms, end_ms, cut_ms = span
        if span not in self._evaluations:
            inner = self._calendar.starts(self._report.per, range(start_ms, end_ms))[1:-1]
            until_ms = cut_ms if cut_ms < end_ms else self._now_ms
            earlier = yield from self.tally([start_ms, *inner, end_ms], until_ms)
            self._evaluations[span] = Evaluation(self._report, earlier, self.clock)
        return EarlierSpan(self._evaluations[span], start_ms, f"until {self.clock(cut_ms)}" if cut_ms < end_ms else "")
