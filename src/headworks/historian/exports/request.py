"""The parameters of an export, their limits, and the boundaries of its intervals. Pure. Times are in milliseconds."""

import re
from array import array
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.historian.reports.ranges import period_starts, span_of
from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.periods import MINUTE_MS, Calendar
from headworks.history.series.points import Signal
from headworks.model.history.reports import NAMED_PERIODS, SHIFT, TOTAL, period_minutes
from headworks.model.signals.device_values import parse_zone
from headworks.model.specs import PlatformSpec
from headworks.signals.labels import topic_labels

FAILURE = "cannot export the signals"
SIGNALS_MAX, NAME_CHARS_MAX, KEY_CHARS_MAX = 64, 200, 1000
CALENDAR_STEP_MS = 100 * DAY_MS  # stays below the calendar's limit, also for minutes
TIME = "time"
COVERAGE = "coverage"
UNCERTAIN = "uncertain"
Method = Literal["mean", "last", "min", "max", "interpolate"]
_Name = Annotated[str, Meta(max_length=NAME_CHARS_MAX)]
_RequiredName = Annotated[str, Meta(min_length=1, max_length=NAME_CHARS_MAX)]


class Limits(NamedTuple):
    """The size of a table. Its values are in memory, with 8 bytes per cell, or at most 16 for raw readings."""

    rows: int
    cells: int

    def check(self, rows: int, signals: int) -> None:
        """Raises Refused."""
        if rows > self.rows or rows * signals > self.cells:
            excess = f"{self.rows:,} rows" if rows > self.rows else f"{self.cells:,} values"
            hint = "choose a longer interval with `every`, a shorter range, or fewer signals"
            raise Refused(f"{FAILURE}: the result has more than {excess}", hint=hint, code="too_large")


class ExportedSignal(Struct, frozen=True, forbid_unknown_fields=True):
    """`name` is the heading of its column."""

    topic: _RequiredName
    key: Annotated[str, Meta(max_length=KEY_CHARS_MAX)]
    field: _RequiredName
    node: _Name = ""
    name: _Name = ""

    @property
    def signal(self) -> Signal:
        """Its identity within the topic."""
        return Signal(self.key, self.field, self.node)


class ExportRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """The times are those of a report, or Unix seconds. Without `every`, the readings are not resampled."""

    signals: Annotated[tuple[ExportedSignal, ...], Meta(min_length=1, max_length=SIGNALS_MAX)]
    start: _Name | None = field(default=None, name="from")
    until: _Name | None = None
    last: _Name | None = None
    zone: _Name | None = None
    every: _Name | None = None
    method: _Name | None = None


class Export(NamedTuple):
    """A valid request. `edges_ms` has the start of each interval and the end of the last; None for raw readings."""

    signals: Sequence[ExportedSignal]
    calendar: Calendar
    period: range
    every: str
    edges_ms: Sequence[int] | None
    method: Method
    limits: Limits

    @property
    def time_heading(self) -> str:
        """The first heading of a file, whose times have no offset."""
        return f"{TIME} ({self.calendar.zone})"

    @property
    def headings(self) -> list[str]:
        """The names of the signals' columns. They differ regardless of case, as SQL requires."""
        has_topics = len({signal.topic for signal in self.signals}) > 1
        headings, taken = list[str](), {TIME, COVERAGE, UNCERTAIN, self.time_heading.casefold()}
        for signal in self.signals:
            topic, node = f"{signal.topic}/" * has_topics, signal.node and f"@{signal.node}"
            heading = wanted = signal.name or f"{topic}{signal.key}.{signal.field}{node}"
            number = 2
            while heading.casefold() in taken:
                heading = f"{wanted}_{number}"
                number += 1
            taken.add(heading.casefold())
            headings.append(heading)
        return headings

    @property
    def value_headings(self) -> list[str]:
        """The names of all columns after the time."""
        return self.headings if self.edges_ms is None else [*self.headings, COVERAGE, UNCERTAIN]


def checked(
    request: ExportRequest, platform: PlatformSpec, limits: Limits, now: float, *, whole_intervals: bool = False
) -> Export:
    """The range ends with the interval that is in progress. Raises Refused.

    It cuts its first and last interval short, unless it grows to `whole_intervals`.
    """
    try:
        calendar = Calendar(parse_zone(request.zone or platform.zone), platform.shifts)
    except ValueError as error:
        raise Refused(f"{FAILURE}: {error}", hint="use a zone such as Europe/Berlin") from error
    method = _method(request)
    if request.start is None and request.last is None:
        raise Refused(f"{FAILURE}: the range has no start", hint="add `from`, such as 24h, or `last`, such as day")
    requested = span_of(_typed(request.start), _typed(request.until), request.last, calendar, now)
    if not (span := range(requested.start, min(requested.stop, round(now * 1000) + 1))):
        raise Refused(f"{FAILURE}: the range is in the future")
    signals = [_as_stored(signal, platform) for signal in request.signals]
    if request.every is None:
        return Export(signals, calendar, span, "", None, method, limits)
    edges_ms = _edges(request.every, span, calendar, limits, len(signals))
    has_shifts_of_days = edges_ms[0] > requested.start  # see `period_starts`
    if not (whole_intervals or has_shifts_of_days):
        edges_ms[0] = requested.start
        edges_ms[-1] = min(edges_ms[-1], requested.stop)
    return Export(signals, calendar, range(edges_ms[0], edges_ms[-1]), request.every, edges_ms, method, limits)


def _as_stored(signal: ExportedSignal, platform: PlatformSpec) -> ExportedSignal:
    """Only a `per_node` topic tells nodes apart."""
    if signal.node and not topic_labels(platform.units.values(), platform.topics.values(), signal.topic).per_node:
        return replace(signal, node="")
    return signal


def _method(request: ExportRequest) -> Method:
    match request.method:
        case None:
            return "mean"
        case _ if request.every is None:
            raise Refused(f"{FAILURE}: `method` needs an interval", hint="add `every`, such as 1m")
        case "mean" | "last" | "min" | "max" | "interpolate" as method:
            return method
    raise Refused(f"{FAILURE}: unknown method {request.method!r}", hint="use mean, last, min, max or interpolate")


def _typed(text: str | None) -> str | None:
    """Unix seconds as a date and time."""
    if text is not None and re.fullmatch(r"\d{1,11}(\.\d+)?", text, re.ASCII):
        return datetime.fromtimestamp(float(text), UTC).isoformat()
    return text


def _edges(every: str, span: range, calendar: Calendar, limits: Limits, signals: int) -> array[int]:
    """Those of a report's periods, so a day can have 23 or 25 hours. No zone's offset has seconds."""
    length_ms = _length_ms(every, calendar)
    limits.check(len(span) // length_ms if length_ms else 0, signals)
    if 0 < length_ms < MINUTE_MS:
        return array("q", range(span.start // length_ms * length_ms, span.stop + length_ms, length_ms))
    edges_ms = array("q", period_starts(every, span[:CALENDAR_STEP_MS], calendar))
    while edges_ms[-1] < span.stop:
        edges_ms.extend(calendar.starts(every, range(edges_ms[-1], span.stop)[:CALENDAR_STEP_MS])[1:])
    limits.check(len(edges_ms) - 1, signals)
    return edges_ms


def _length_ms(every: str, calendar: Calendar) -> int:
    """0 for an interval of the calendar, such as a month. Raises Refused for an invalid one."""
    if every == SHIFT and not calendar.shifts:
        raise Refused(f"{FAILURE}: the platform has no shifts", hint="add `shifts:` to platform.yaml")
    with suppress(ValueError):
        if every != TOTAL:
            return (period_minutes(every) or 0) * MINUTE_MS
    with suppress(ValueError):
        length_s = duration(every)
        if length_s >= 1 and length_s % 1 == 0 and 60 % length_s == 0:
            return round(length_s * 1000)
    hint = f"use seconds that divide a minute, minutes or hours that divide a day, or {', '.join(NAMED_PERIODS)}"
    raise Refused(f"{FAILURE}: invalid interval {every!r}", hint=hint)
