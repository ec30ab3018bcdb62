"""Computes one report for one range, and for the earlier ones with which it is compared."""

from collections.abc import Generator, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.errors import Refused
from headworks.history.database import RowDatabase
from headworks.history.reports.comparisons import Comparison, Counterpart
from headworks.history.reports.figures import GRAND_TOTAL, ROWS, TOTALS, Declared, Earlier, EarlierSpan, Evaluation
from headworks.history.reports.overviews import Overview, chart_period, overview_of
from headworks.history.reports.periods import Calendar
from headworks.history.reports.statements import repetitions, transformed
from headworks.history.reports.table import Table, table_of, warnings_of
from headworks.history.reports.tallies import History, Tally, tally
from headworks.model.history.reports import TOTAL, Lag, ReportSpec, compared_names

type _Steps[T] = Generator[str, None, T]


class Result(NamedTuple):
    """`totals` has each group's row for the whole range. A report with `sql` has none, and no overviews.

    `overviews` has that of the range, followed by the one that it is compared with, if there is one.
    """

    cells: Table
    totals: Table | None
    warnings: list[str]
    overviews: Sequence[Overview] = ()
    grand_total: Table | None = None  # one row for all groups together


def compute(
    report: ReportSpec,
    calendar: Calendar,
    starts: Sequence[int],
    history: History,
    *,
    now_ms: int,
    scratch: Path,
    with_overviews: bool = False,
    declared_per: str | None = None,
) -> _Steps[Result]:
    """`starts` has the boundaries of the periods. Yields the progress, and raises Refused with only the cause.

    `declared_per` is the `per` of the configuration, if the request has replaced it.
    """
    has_sums = any(measure.sums_rows for measure in report.measures)
    declared_per = declared_per if has_sums and declared_per != report.per else None
    ranges = _Ranges(report, calendar, history, now_ms, scratch, declared_per=declared_per)
    own, evaluation = yield from ranges.evaluate(starts, now_ms, report.lags)
    yield "adding up the totals"
    cells = table_of(report, evaluation, ROWS)
    warnings = [*own.warnings, *warnings_of(report, own, cells, has_other_periods=bool(declared_per))]
    if report.sql:
        with closing(RowDatabase(scratch, str(calendar.zone))) as database:
            rows = transformed(cells, report, database)
        return Result(rows, None, [*warnings, *repetitions(report, cells, rows)])
    grand_total = table_of(report, evaluation, GRAND_TOTAL._replace(is_summary=True))
    result = Result(cells, table_of(report, evaluation, TOTALS), warnings, grand_total=grand_total)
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

    def __init__(
        self,
        report: ReportSpec,
        calendar: Calendar,
        history: History,
        now_ms: int,
        scratch: Path,
        *,
        declared_per: str | None = None,
    ) -> None:
        self._declared_per = declared_per
        self._report, self._calendar, self._history = report, calendar, history
        self._now_ms, self._scratch = now_ms, scratch
        self._evaluations = dict[Counterpart, Evaluation]()

    def comparison(self, lag: Lag, starts: Sequence[int]) -> Comparison:
        return Comparison(lag, self._report.per, self._calendar, starts, self._now_ms)

    def evaluate(
        self, starts: Sequence[int], until_ms: int, lags: Sequence[Lag] = ()
    ) -> _Steps[tuple[Tally, Evaluation]]:
        report = replace(self._report, measures=self._report.read_measures)
        own = yield from tally(report, self._calendar, starts, self._history, now_ms=until_ms, scratch=self._scratch)
        declared = yield from self._declared(range(starts[0], starts[-1]), until_ms, lags)
        known, earlier = Evaluation(self._report, own, self._calendar, declared=declared), dict[Lag, Earlier]()
        for lag in lags:
            earlier[lag] = yield from self._earlier(lag, starts, known)
        return own, Evaluation(self._report, own, self._calendar, earlier, declared)

    def _declared(self, span: range, until_ms: int, lags: Sequence[Lag]) -> _Steps[Declared | None]:
        """The declared periods within a span, including a running one."""
        if (per := self._declared_per) is None:
            return None
        starts = self._calendar.starts(per, range(span.start, min(span.stop, until_ms)))
        starts = [at for at in starts if span.start <= at and min(at, until_ms) <= span.stop]
        if len(starts) < 2:
            return Declared(per, (), None)
        report, compared = replace(self._report, per=per), compared_names(self._report.measures)
        needs_lags = any(measure.sums_rows and measure.name in compared for measure in report.measures)
        ranges = _Ranges(report, self._calendar, self._history, self._now_ms, self._scratch)
        _, evaluation = yield from ranges.evaluate(starts, until_ms, lags if needs_lags else ())
        return Declared(per, starts, evaluation)

    def _earlier(self, lag: Lag, starts: Sequence[int], known: Evaluation) -> _Steps[Earlier]:
        """Most previous periods are `known`, because they lie in the report's own range."""
        comparison = self.comparison(lag, starts)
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
        if (whole := comparison.of_range()) is None:
            return Earlier(sources, None)
        total = (yield from self.source(whole))._replace(is_uneven=comparison.is_uneven(whole))
        return Earlier({starts[0]: total} if self._report.per == TOTAL else sources, total)

    def source(self, span: Counterpart) -> _Steps[EarlierSpan]:
        start_ms, end_ms, cut_ms = span
        if span not in self._evaluations:
            inner = self._calendar.starts(self._report.per, range(start_ms, end_ms))[1:-1]
            until_ms = cut_ms if cut_ms < end_ms else self._now_ms
            _, self._evaluations[span] = yield from self.evaluate([start_ms, *inner, end_ms], until_ms)
        return EarlierSpan(
            self._evaluations[span], start_ms, f"until {self._calendar.clock(cut_ms)}" if cut_ms < end_ms else ""
        )
