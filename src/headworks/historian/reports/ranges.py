"""Turns the options of a request into a report's periods. Pure."""

from datetime import time

import msgspec

from headworks.errors import Refused
from headworks.history.reports.periods import MINUTE_MS, Calendar
from headworks.model.history.reports import NAMED_PERIODS, SHIFT, ReportSpec, period_minutes
from headworks.model.signals.device_values import parse_zone
from headworks.model.specs import PlatformSpec
from headworks.operations.times import instant

EARLIEST = "earliest"


class ReportRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The times are those of `--from` and `--until`. `last` is the name of a period, and replaces both."""

    name: str
    start: str | None = msgspec.field(default=None, name="from")
    until: str | None = None
    last: str | None = None
    per: str | None = None


def calendar_of(platform: PlatformSpec, report: ReportSpec) -> Calendar:
    """The periods of a report, in the platform's zone."""
    try:
        return Calendar(parse_zone(platform.zone), platform.shifts, report.day_starts_minute)
    except ValueError as error:
        raise Refused(str(error), hint="install the package tzdata") from error


def with_period(report: ReportSpec, per: str | None, calendar: Calendar) -> ReportSpec:
    """The report with another `per`. Raises Refused."""
    if per is None:
        return report
    _check_period(per, calendar)
    return msgspec.structs.replace(report, per=per)


def requested_span(request: ReportRequest, report: ReportSpec, calendar: Calendar, now: float) -> range:
    """The milliseconds of a request. They start at 0 for the whole history. Raises Refused."""
    return span_of(request.start, request.until, request.last, calendar, now, default_s=report.period_s)


def span_of(
    start: str | None, until: str | None, last: str | None, calendar: Calendar, now: float, *, default_s: float = 0.0
) -> range:
    """See `ReportRequest`. `default_s` is the length of a range without a start. Raises Refused."""
    if last is not None:
        if start is not None or until is not None:
            raise Refused("cannot combine `last` with `from` or `until`")
        if last not in NAMED_PERIODS:
            raise Refused(f"cannot find the last {last[:40]!r}", hint=f"use {', '.join(NAMED_PERIODS)}")
        _check_period(last, calendar)
        return calendar.previous(last, round(now * 1000))
    end_ms = round(now * 1000) + 1 if until is None else _time_ms(until, calendar, now)
    if start is None:
        start_ms = (end_ms - round(default_s * 1000)) // MINUTE_MS * MINUTE_MS
    else:
        start_ms = 0 if start == EARLIEST else _time_ms(start, calendar, now)
    if not (span := range(max(0, start_ms), end_ms)):
        raise Refused("cannot use the time range: it is empty", hint="choose a start before the end")
    return span


def ends_at(request: ReportRequest, calendar: Calendar, now: float) -> bool:
    """Whether the `last` period of a request ends at this very time. Raises Refused."""
    return span_of(request.start, request.until, request.last, calendar, now).stop == round(now * 1000)


def period_starts(per: str, span: range, calendar: Calendar) -> list[int]:
    """A range grows to whole periods, except that a shift belongs to the day on which it begins."""
    starts = calendar.starts(per, span)
    begins_day = span.start == calendar.instant(calendar.local(span.start).date(), calendar.day_starts_minute)
    return starts[1:] if per == SHIFT and begins_day and starts[0] < span.start and len(starts) > 2 else starts


def _check_period(per: str, calendar: Calendar) -> None:
    try:
        period_minutes(per)
    except ValueError as error:
        message, _, hint = str(error).rpartition(": ")
        raise Refused(f"cannot use the {message}", hint=hint) from None
    if per == SHIFT and not calendar.shifts:
        raise Refused("cannot report by shift: the platform has no shifts", hint="add `shifts:` to platform.yaml")


def _time_ms(text: str, calendar: Calendar, now: float) -> int:
    """A date means the start of the report's day."""
    time_ms = round(min(max(instant(text, now, calendar.zone), 0), 2 * now) * 1000)
    local = calendar.local(time_ms)
    if ":" not in text and local.time() == time():
        return calendar.instant(local.date(), calendar.day_starts_minute)
    return time_ms
