"""The definition of a report in words, so that the reader of a workbook can check its numbers. Pure."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from datetime import date

from headworks.foundation.durations import span as duration_text
from headworks.history.reports.periods import Calendar
from headworks.model.history.reports import DAY_MINUTES, SHIFT, MeasureSpec, ReportSpec, ShiftSpec
from headworks.schedules.calendar import EVERY_DAY

DATES_MAX = 20  # in a list of exceptions
_WEEKDAYS = ("Mo", "Tu", "We", "Th", "Fr", "Sa", "Su")
_LAGS = {"previous": "previous period", "previous_year": "same period of the previous year"}
_Fact = tuple[str, str]


def definitions(report: ReportSpec, calendar: Calendar, span: range) -> Iterator[_Fact]:
    """The measures, and the prices, bands and shifts that apply to a range."""
    first, last = (calendar.local(time_ms).date() for time_ms in (span.start, span.stop - 1))
    for measure in report.measures:
        yield measure.name, _measure_text(measure)
        yield from _prices(measure, report, first, last)
    yield from ((f"Band {band.name}", _hours_text(band, first, last)) for band in report.bands)
    shifts = calendar.shifts if SHIFT in (report.per, *report.by) else ()
    yield from ((f"Shift {shift.name}", _hours_text(shift, first, last)) for shift in shifts)


def _measure_text(measure: MeasureSpec) -> str:
    if measure.lag:
        return f"{measure.expression} in the {_LAGS[measure.lag]}"
    if measure.kind == "formula" and measure.prices:
        return f"cost: {measure.inputs[0]}, multiplied by the price at the start of each period"
    if measure.kind == "formula":
        total = "the sum of its periods and groups" if measure.total == "sum" else "the formula of its inputs' totals"
        return f"formula: {measure.expression}; its total is {total}"
    keys = f", for the keys {measure.key}" if measure.key else ""
    amount = f"the {measure.kind} of {measure.expression}"
    if measure.peak_s:
        rate = measure.expression if measure.kind == "integral" else f"rate of {amount}"
        return f"peak: the highest mean {rate} in fixed intervals of {duration_text(round(measure.peak_s))}{keys}"
    if measure.prices:
        return f"cost: {amount}, multiplied by the price of its time{keys}"
    return f"{measure.kind}: {measure.expression}{keys}"


def _prices(measure: MeasureSpec, report: ReportSpec, first: date, last: date) -> Iterator[_Fact]:
    dates = sorted({price.since or date.min for price in measure.prices})
    for since in dates[max(0, bisect_right(dates, first) - 1) : bisect_right(dates, last)]:
        prices = (price for price in measure.prices if (price.since or date.min) == since)
        text = ", ".join(f"{price.band} {price.amount:.12g}".strip() for price in prices)
        start = f"from {since} {_clock(report.day_starts_minute)}: " if since > date.min else ""
        yield f"Price of {measure.name}", start + text


def _hours_text(entry: ShiftSpec, first: date, last: date) -> str:
    if entry.is_rest:
        return "all remaining time"
    if not entry.length_minutes:
        return f"every day from {_clock(entry.minute)}"
    days = entry.days
    weekdays = [name for number, name in enumerate(_WEEKDAYS, 1) if days.weekdays >> number % 7 & 1]
    parts = [
        f"{_clock(entry.minute)} to {_clock(entry.minute + entry.length_minutes)}",
        "every day" if days.weekdays == EVERY_DAY.weekdays else ", ".join(weekdays),
        _dates_text("on", sorted(day for day in days.added if first <= day <= last)),
        _dates_text("except", sorted(day for day in days.removed if first <= day <= last)),
    ]
    return "; ".join(filter(None, parts))


def _dates_text(lead: str, days: Sequence[date]) -> str:
    others = f" and {len(days) - DATES_MAX:,} more" if len(days) > DATES_MAX else ""
    return f"{lead} {', '.join(map(str, days[:DATES_MAX]))}{others}" if days else ""


def _clock(minute: int) -> str:
    hour, minute = divmod(minute if minute == DAY_MINUTES else minute % DAY_MINUTES, 60)
    return f"{hour:02}:{minute:02}"
