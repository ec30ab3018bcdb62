"""Decides for how long the readings of a signal were valid, as reports do. Pure. Read first: `signals/timelines.py`."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Literal, NamedTuple

from headworks.history.series.points import Points, Signal
from headworks.history.series.runs import Runs, SignalRun, runs_of
from headworks.model.signals.validity import SignalKind
from headworks.signals.timelines import EVIDENCE_MS, NEVER_MS, Lifetime, Timelines

Reason = Literal["invalid", "uncollected", "overdue", "lost", "expired", "none"]


class Segment(NamedTuple):
    """A period with a valid value. It is empty for a good reading that is superseded at once.

    `reading_ms` precedes the start if the value is from before the period, or resumes after an outage.
    """

    start_ms: int
    end_ms: int
    value: float | str
    reading_ms: int
    kind: SignalKind
    is_uncertain: bool = False


class Validity(NamedTuple):
    """The facts about a topic's history besides its readings.

    Those before `expired_ms` have expired, and `states` has the last ones of each signal. The `timelines` must have the
    edges of the `gaps`.
    """

    timelines: Timelines
    gaps: Sequence[range] = ()
    expired_ms: int = 0
    states: Mapping[Signal, Points] = {}
    per_node: bool = False


class SignalValidity:
    """The validity of one signal within a period. `state` is its last reading that has expired."""

    def __init__(self, validity: Validity, signal: Signal, period: range, now_ms: int) -> None:
        self._gaps, self._expired_ms, self._period, self._now_ms = validity.gaps, validity.expired_ms, period, now_ms
        origin = signal.node if validity.per_node else None
        self.timeline = timeline = validity.timelines.of(signal.key, origin, frozenset([signal.field.lower()]))
        self.state: SignalRun | None = None
        if states := validity.states.get(signal):
            self.state = runs_of(states, 1).items[-1]
        self._edges_ms = sorted({self._expired_ms, *(edge for gap in self._gaps for edge in (gap.start, gap.stop))})
        edges_ms = [period.start, period.stop, now_ms, *self._edges_ms]
        edges_ms += [self.state.last_ms + 1] if self.state else []
        boundaries = timeline.boundaries_within(period)
        if all(timing.kind == "sampled" for timing in timeline.timings_within(period)):
            boundaries = [(start, end) for start, end in boundaries if start == end]  # timely readings bridge outages
        self._dividers = sorted([*boundaries, *((edge, edge) for edge in edges_ms)])
        self._reaches_ms = list(accumulate((end_ms for _, end_ms in self._dividers), max))
        self._outages = [outage for outage in timeline.outages if not outage.is_presumed]
        self._outage_edges_ms = [edge for outage in self._outages for edge in (outage.start_ms, outage.end_ms)]

    def may_hold(self, times_ms: range) -> bool:
        """Whether a reading from these times before the period can be valid in it."""
        age_ms = self._period.start - times_ms.stop
        return any(Lifetime.of(timing).hold_ms > age_ms for timing in self.timeline.timings_within(times_ms))

    def calm_after(self, time_ms: int) -> tuple[int, int]:
        """A time and a gap. A reading is valid until the next, if that follows before the time and within the gap."""
        index = bisect_right(self._reaches_ms, time_ms)
        until_ms = self._dividers[index][0] if index < len(self._dividers) else NEVER_MS
        lifetime = Lifetime.of(self.timeline.timing_at(time_ms))
        return until_ms, max(lifetime.hold_ms, lifetime.bridged_ms)

    def unclear_period(self, runs: Sequence[SignalRun]) -> range:
        """The times of the runs that may not be plain, and of those between. No other run has one of these times."""
        unclear, until_ms, gap_ms_max = list[int](), -NEVER_MS, 0
        for index, run in enumerate(runs):
            if run.last_ms >= until_ms:
                until_ms, gap_ms_max = self.calm_after(run.first_ms)
            if run.count > 1 and (run.last_ms >= until_ms or run.gap_ms > gap_ms_max):
                unclear.append(index)
        if not unclear:
            return range(0)
        first, last = unclear[0], unclear[-1]
        while first > 0 and runs[first - 1].last_ms == runs[first].first_ms:
            first -= 1
        while last + 1 < len(runs) and runs[last + 1].first_ms == runs[last].last_ms:
            last += 1
        return range(runs[first].first_ms, runs[last].last_ms + 1)

    def plain_runs(self, points: Points, width_ms: int) -> Runs:
        """Reduce readings to runs that are plain."""
        if not (times_ms := points.times_ms):
            return Runs()
        first = bisect_right(self._reaches_ms, times_ms[0])
        periods = self._dividers[first : bisect_right(self._dividers, (times_ms[-1], NEVER_MS))]
        timings = self.timeline.timings_within(range(times_ms[0], times_ms[-1] + 1))
        return runs_of(points, width_ms, periods, min(Lifetime.of(timing).hold_ms for timing in timings))

    def valid_parts(self, run: SignalRun, next_ms: int) -> list[tuple[int, int]]:
        """The times of the period, up to now, in which the last reading of a run is valid if it is good."""
        lifetime = Lifetime.of(self.timeline.timing_at(run.last_ms))
        from_ms = max(self._period.start, self._expired_ms) if run is self.state else self._period.start
        until_ms = min(self._period.stop, self._now_ms)
        parts = self.timeline.valid_parts(run.last_ms, next_ms, lifetime)
        clipped = ((max(start_ms, from_ms), min(end_ms, until_ms)) for start_ms, end_ms in parts)
        return [part for part in clipped if part[0] < part[1]]

    def awaits_news(self, time_ms: int) -> bool:
        """Whether a value ends here only because the latest news of its running source is a moment old."""
        return self.timeline.is_presumed_from(time_ms) and self._now_ms - time_ms < EVIDENCE_MS

    def lost_ms(self, start_ms: int, end_ms: int) -> int:
        """How much of this time lies in gaps of the history. Readings are shown there, but cover nothing."""
        inner = self._edges_ms[bisect_right(self._edges_ms, start_ms) : bisect_left(self._edges_ms, end_ms)]
        return sum(end - start for start, end in pairwise([start_ms, *inner, end_ms]) if self._loss_at(start))

    def reasons(
        self, start_ms: int, end_ms: int, before: SignalRun | None, *, is_good: bool
    ) -> Iterator[tuple[int, int, Reason]]:
        """Explain a time without a valid value. `before` has the last reading, which may be good."""
        edges_ms = {start_ms, end_ms}
        for known in (self._edges_ms, self._outage_edges_ms):
            edges_ms.update(known[bisect_right(known, start_ms) : bisect_left(known, end_ms)])
        for from_ms, until_ms in pairwise(sorted(edges_ms)):
            yield from_ms, until_ms, self._loss_at(from_ms) or self._reason_at(from_ms, before, is_good=is_good)

    def _loss_at(self, time_ms: int) -> Reason | None:
        if time_ms < self._expired_ms:
            return "expired"
        return "lost" if any(time_ms in gap for gap in self._gaps) else None

    def _reason_at(self, time_ms: int, before: SignalRun | None, *, is_good: bool) -> Reason:
        if bisect_right(self._outage_edges_ms, time_ms) % 2:
            return "uncollected"
        if before is not None and not is_good:
            return "invalid"
        if before is None:
            return "none"
        if self.timeline.timing_at(before.last_ms).kind == "sampled":
            return "overdue"
        follows_loss = any(before.last_ms < gap.stop <= time_ms for gap in self._gaps)
        return "lost" if follows_loss else "uncollected"
