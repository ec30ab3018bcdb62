"""The tables of a report's summary: the total of all groups, and few enough periods for a chart. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from headworks.history.reports.figures import GRAND_TOTAL, PERIODS, TOTALS, Evaluation
from headworks.history.reports.periods import Calendar
from headworks.history.reports.table import Table, table_of
from headworks.model.history.reports import SHIFT, ReportSpec, period_minutes

CHART_PERIODS_MAX = 100


class Overview(NamedTuple):
    """One range at a glance. `total` and `periods` are those of all groups together.

    `per` and `starts` describe the `periods`, which may be longer than the report's.
    """

    span: range
    total: Table
    groups: Table
    periods: Table
    per: str
    starts: Sequence[int]


def chart_period(per: str, calendar: Calendar, starts: Sequence[int]) -> str:
    """A report's period, or a longer one that consists of it."""
    minutes, span = period_minutes(per), range(starts[0], starts[-1])
    if len(starts) - 1 <= CHART_PERIODS_MAX or not (minutes or per in (SHIFT, "day", "month")):
        return per
    longer = [*["hour"] * bool(minutes and 60 % minutes == 0), *["day"] * (per != "month"), "month"]
    return next((name for name in longer if len(calendar.starts(name, span)) - 1 <= CHART_PERIODS_MAX), "year")


def overview_of(report: ReportSpec, evaluation: Evaluation, calendar: Calendar, span: range, per: str) -> Overview:
    """Longer periods omit the comparisons, which exist only for the report's own periods and for the range."""
    starts = (span.start, *calendar.starts(per, span)[1:-1], span.stop)  # a running period ends now
    level = PERIODS if per == report.per else PERIODS._replace(starts=starts)
    periods = table_of(report if per == report.per else report.uncompared, evaluation, level)
    total, groups = (table_of(report, evaluation, kind._replace(is_summary=True)) for kind in (GRAND_TOTAL, TOTALS))
    return Overview(span, total, groups, periods, per, starts)
