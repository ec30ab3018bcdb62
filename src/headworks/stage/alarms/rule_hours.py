"""The hours to which a rule's `calendar` limits its alarms.

The rule judges records at all times, because a device that reports only changes may begin to violate it at 03:00 and
send nothing more. Such a violation stays pending until the hours begin, and `for` counts from then on. When they end,
so does the alarm, and its violation is pending again.
"""

from collections.abc import Iterator, Sequence
from math import inf
from typing import NamedTuple

from headworks.schedules.calendar import Window
from headworks.schedules.windows import is_open, next_change

OFF_HOURS = "off hours"  # the outcome of a violation
SPANS_KEPT = 64


class Span(NamedTuple):
    """A time in which the hours neither begin nor end. It may be a part of a longer one."""

    start: float
    end: float
    is_open: bool


class RuleHours:
    """The union of some windows. Without any, it is always open. Times are on the wall clock."""

    def __init__(self, windows: Sequence[Window]) -> None:
        self._windows = windows
        self._spans = list[Span]()

    def __bool__(self) -> bool:
        return bool(self._windows)

    def is_open(self, at: float, for_s: float = 0.0) -> bool:
        """Whether it is open at a time, and has been for a duration."""
        if not self._windows:
            return True
        return at > -inf and self._span_at(at).is_open and next(self.changes(at - for_s, at), None) is None

    def changes(self, after: float, until: float) -> Iterator[Span]:
        """The spans that begin with an opening or closing in a period."""
        span = self._span_at(after)
        while span.end <= until:
            was_open, span = span.is_open, self._span_at(span.end)._replace(start=span.end)
            if span.is_open != was_open:
                yield span

    def _span_at(self, at: float) -> Span:
        for span in self._spans:
            if span.start <= at < span.end:
                return span
        ends = (change.at for window in self._windows if (change := next_change(window, at)))
        span = Span(at, min(ends, default=inf), any(is_open(window, at) for window in self._windows))
        self._spans = [span, *(known for known in self._spans if known.end != span.end)][:SPANS_KEPT]
        return span
