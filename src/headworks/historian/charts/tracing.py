"""Turns the runs of signals into the lines, bands, gaps and statistics of a chart. Pure.

Read first: `history/series/reader.py`. The statistics equal those of a report whose only period is the chart's range.
"""

from collections.abc import Sequence
from itertools import batched
from math import inf, isnan
from typing import Any

from headworks.historian.charts.bands import Bands
from headworks.history.series.points import Content, Signal, Steps
from headworks.history.series.reader import SeriesReader
from headworks.history.series.runs import Runs, SignalRun
from headworks.history.series.segments import Reason, SignalValidity
from headworks.signals.timelines import NEVER_MS

SIGNALS_AT_ONCE = 64  # they share the reading of each file, and a day of each is in memory
Series = dict[str, Any]


def traced(reader: SeriesReader, signals: Sequence[Signal], width_ms: int) -> Steps[dict[Signal, Series]]:
    """Each series has a point for each interval of this width."""
    series = dict[Signal, Series]()
    for batch in batched(signals, SIGNALS_AT_ONCE):
        series |= yield from _traced_together(reader, batch, width_ms)
    return series


def traced_matches(reader: SeriesReader, signals: Sequence[Signal], width_ms: int) -> Steps[dict[Signal, Series]]:
    """`traced` for the matches of a pattern, without those that have nothing to show or lack the field."""
    found = yield from traced(reader, signals, width_ms)
    shown = {signal: series for signal, series in found.items() if series["last"]}
    doubtful = [signal for signal, series in shown.items() if not (series["points"] or series["bands"])]
    absent = set(doubtful) - (yield from reader.existing(doubtful))
    return {signal: series for signal, series in shown.items() if signal not in absent}


def _traced_together(reader: SeriesReader, signals: Sequence[Signal], width_ms: int) -> Steps[dict[Signal, Series]]:
    validities = {signal: reader.validity_of(signal) for signal in signals}
    traces = {signal: _TypedTrace(reader, validity, width_ms) for signal, validity in validities.items()}
    for signal, runs in (yield from reader.preceding(validities)).items():
        traces[signal].resume(runs)
    for day in reader.days(signals, reader.period):
        for signal, runs in (yield from reader.plain_runs(validities, day, width_ms)).items():
            traces[signal].add(runs)
        yield
    contents = yield from reader.settled({signal: typed.content for signal, typed in traces.items()})
    series = dict[Signal, Series]()
    for signal, typed in traces.items():
        typed.content = contents[signal]
        trace = typed.chosen
        next_ms = (yield from reader.following_ms(signal, validities[signal], trace.last)) if trace.last else NEVER_MS
        series[signal] = trace.finish(next_ms, typed.content)
    return series


class _TypedTrace:
    """Text is invalid among numbers. So a signal is traced as both, until it has shown something else than text."""

    def __init__(self, reader: SeriesReader, validity: SignalValidity, width_ms: int) -> None:
        self.content = Content.NOTHING
        self._numbers, self._texts = (_Trace(reader, validity, width_ms, is_text=flag) for flag in (False, True))

    @property
    def chosen(self) -> _Trace:
        return self._texts if self.content == Content.TEXT else self._numbers

    def resume(self, runs: Runs) -> None:
        for trace in self._traces_for(runs):
            trace.last = runs.items[-1]

    def add(self, runs: Runs) -> None:
        for trace in self._traces_for(runs):
            trace.add(runs.items)

    def _traces_for(self, runs: Runs) -> list[_Trace]:
        self.content = max(self.content, runs.content)
        if self.content == Content.NUMBER:
            self._numbers.bands = None
        return [self._numbers] if self.content > Content.TEXT else [self._numbers, self._texts]


class _Trace:
    """Set `last` to the run before the period. Then `add` the plain runs in order, and call `finish`."""

    def __init__(self, reader: SeriesReader, validity: SignalValidity, width_ms: int, *, is_text: bool) -> None:
        self._reader, self._validity, self._width_ms, self._is_text = reader, validity, width_ms, is_text
        self._start_ms = reader.period.start
        self._end_ms = max(self._start_ms, min(reader.period.stop, reader.now_ms))
        self.last: SignalRun | None = None
        self.bands: Bands | None = Bands(width_ms)
        self._points = list[list[Any]]()  # the time in seconds, and the lowest, highest and last value
        self._interval_end_ms = -NEVER_MS  # of the last point
        self._gaps = list[tuple[int, int, Reason]]()
        self._uncertain = list[tuple[int, int]]()  # the times of uncertain values
        self._uncertain_count = 0
        self._reached_ms = self._start_ms  # all earlier time is booked
        self._valid_until_ms: int | None = None  # the end of the line, unless it continues
        self._calm_until_ms, self._gap_ms_max = -NEVER_MS, 0  # see `SignalValidity.calm_after`
        self._count = self._held_ms = self._lost_ms = 0
        self._integral = 0.0
        self._is_presumed = False  # whether a value was held only because its kind is unknown
        self._first_ms: int | None = None
        self._start: tuple[float, float | str] | None = None

    def add(self, runs: Sequence[SignalRun]) -> None:
        state, last = self._validity.state, self.last
        for run in runs if state is None else (run for run in runs if run.first_ms > state.last_ms):
            is_calm = last is not None and run.last_ms < self._calm_until_ms
            if is_calm and self.bands is None and self._continue(last, run):
                last = run
                continue
            self._bridge(last, run.first_ms)
            self._book(run)
            last = run
        self.last = last

    def _continue(self, last: Any, run: SignalRun) -> bool:
        """A shortcut for the usual case, in which a number follows another one in time."""
        first_ms, last_ms, value = run.first_ms, run.last_ms, run.last
        if first_ms - last.last_ms > self._gap_ms_max or isnan(value) or run.is_uncertain or last.is_uncertain:
            return False
        self._count += run.count
        self._held_ms += last_ms - last.last_ms
        self._integral += last.last * (first_ms - last.last_ms) + run.integral
        self._reached_ms = self._valid_until_ms = last_ms
        self._plot(first_ms, run.low, run.high, value)
        return True

    def _book(self, run: SignalRun) -> None:
        self._count += run.count
        self._first_ms = run.first_ms if self._first_ms is None else self._first_ms
        self._calm_until_ms = -NEVER_MS
        if not self._is_good(run):
            return
        self._show(run.first_ms, run.last_ms, run.low, run.high, run.last)
        if run.is_uncertain:
            self._uncertain_count += run.count
            self._mark_uncertain(run.first_ms, run.last_ms)
        if run.first_ms < self._end_ms:
            self._cover(run.first_ms, run.last_ms, run.integral, run, is_constant=not run.low < run.high)
            if not self._validity.lost_ms(run.last_ms, run.last_ms + 1):
                self._calm_until_ms, self._gap_ms_max = self._validity.calm_after(run.last_ms)

    def _bridge(self, last: SignalRun | None, next_ms: int) -> None:
        """Book the time from the last reading to the next."""
        is_good = last is not None and self._is_good(last)
        for start_ms, end_ms in self._validity.valid_parts(last, next_ms) if last and is_good else ():
            assert last is not None
            self._miss(start_ms, last, is_good=True)
            if self._valid_until_ms != start_ms:
                self._show(start_ms, start_ms, last.last, last.last, last.last)
            if start_ms == self._start_ms > last.last_ms:
                self._start, self._interval_end_ms = (last.last_ms / 1000, self._value(last)), start_ms
            self._cover(start_ms, end_ms, last.last * (end_ms - start_ms), last, is_constant=True)
            self._valid_until_ms = end_ms
            if last.is_uncertain:
                self._uncertain_count = self._uncertain_count or 1  # the reading before the period
                self._mark_uncertain(start_ms, end_ms)
        if not (is_good and next_ms >= self._end_ms and self._awaits_news()):
            self._miss(min(next_ms, self._end_ms), last, is_good=is_good)

    def _mark_uncertain(self, start_ms: int, end_ms: int) -> None:
        """Times that touch, or begin in one interval, are joined."""
        if self._uncertain:
            earlier_ms, earlier_end_ms = self._uncertain[-1]
            if earlier_end_ms == start_ms or earlier_ms // self._width_ms == start_ms // self._width_ms:
                self._uncertain[-1] = earlier_ms, end_ms
                return
        self._uncertain.append((start_ms, end_ms))

    def _awaits_news(self) -> bool:
        """Its source is collecting, but has not confirmed the last seconds yet."""
        return self._valid_until_ms == self._reached_ms and self._validity.awaits_news(self._reached_ms)

    def _cover(self, start_ms: int, end_ms: int, integral: float, run: SignalRun, *, is_constant: bool) -> None:
        length_ms = end_ms - start_ms
        self._held_ms += length_ms
        self._lost_ms += self._validity.lost_ms(start_ms, end_ms)
        self._integral += integral
        self._reached_ms = end_ms
        if length_ms and not self._is_presumed:
            self._is_presumed = self._validity.timeline.timing_at(run.last_ms).kind == "unknown"
        if self.bands is not None and is_constant:
            self.bands.hold(start_ms, end_ms, self._value(run) if self._is_text else bool(run.last))
        elif self.bands is not None:
            self.bands.mix(start_ms, end_ms, {True: integral, False: length_ms - integral})

    def _miss(self, until_ms: int, last: SignalRun | None, *, is_good: bool) -> None:
        """Gaps that begin in one interval are joined, under the reason of the longer."""
        if until_ms <= self._reached_ms:
            return
        gaps, width_ms = self._gaps, self._width_ms
        for start_ms, end_ms, reason in self._validity.reasons(self._reached_ms, until_ms, last, is_good=is_good):
            earlier_ms, earlier_end_ms, earlier_reason = gaps[-1] if gaps else (-NEVER_MS, -NEVER_MS, reason)
            if earlier_ms // width_ms == start_ms // width_ms or (earlier_end_ms, earlier_reason) == (start_ms, reason):
                is_longer = end_ms - start_ms > earlier_end_ms - earlier_ms
                gaps[-1] = earlier_ms, end_ms, reason if is_longer else earlier_reason
            else:
                gaps.append((start_ms, end_ms, reason))
        self._reached_ms = until_ms

    def _show(self, first_ms: int, last_ms: int, low: float, high: float, last: float) -> None:
        """Add valid readings to the line. It is not interrupted within an interval, or in the future."""
        until_ms = self._valid_until_ms
        if until_ms is not None and until_ms < min(first_ms, self._end_ms) and first_ms >= self._interval_end_ms:
            self._interrupt(until_ms)
        self._valid_until_ms = last_ms
        if not self._is_text:
            self._plot(first_ms, low, high, last)

    def _plot(self, time_ms: int, low: float, high: float, last: float) -> None:
        if time_ms >= self._interval_end_ms:
            self._points.append([time_ms / 1000, low, high, last])
            self._interval_end_ms = time_ms - time_ms % self._width_ms + self._width_ms
        else:
            point = self._points[-1]
            point[1:] = min(point[1], low), max(point[2], high), last

    def _interrupt(self, time_ms: int) -> None:
        if self._points:
            self._points.append([max(time_ms / 1000, self._points[-1][0] + 0.0005), None, None, None])

    def _is_good(self, run: SignalRun) -> bool:
        return run.text is not None if self._is_text else not isnan(run.last)

    def _value(self, run: SignalRun) -> float | str:
        return self._reader.shown_text(run.text) if self._is_text and run.text is not None else run.last

    def finish(self, next_ms: int, content: Content) -> Series:
        last, timeline, end_ms = self.last, self._validity.timeline, self._end_ms
        self._bridge(last, next_ms)
        is_valid = self._valid_until_ms is not None and (self._valid_until_ms >= end_ms or self._awaits_news())
        if self._valid_until_ms is not None and not is_valid:
            self._interrupt(self._valid_until_ms)
        if last and is_valid and self.bands is not None:
            self.bands.extend(end_ms)
        kind = timeline.timing_at(last.last_ms if last else end_ms).kind
        bands = self.bands if content in (Content.TEXT, Content.BOOLEAN) else None
        has_last = last is not None and (self._count > 0 or self._held_ms > 0)
        value = self._value(last) if last and self._is_good(last) else None
        return {
            "type": content.type_name,
            "kind": kind,
            "is_presumed": self._is_presumed or (kind == "unknown" and self._held_ms > 0),
            "draw": "bands" if bands else "steps",
            "points": self._points,
            "bands": bands.finish() if bands else [],
            "gaps": [(start / 1000, end / 1000, reason) for start, end, reason in self._gaps],
            "uncertain": [(start / 1000, end / 1000) for start, end in self._uncertain],
            "start": self._start,
            "first_at": None if self._first_ms is None else self._first_ms / 1000,
            "last": (last.last_ms / 1000, value) if last and has_last else None,
            "is_valid": None if kind == "unknown" else is_valid,
            "count": self._count,
            "stats": self._statistics(bands),
        }

    def _statistics(self, bands: Bands | None) -> dict[str, Any]:
        valid = [point for point in self._points if point[1] is not None]
        low, high = min((point[1] for point in valid), default=inf), max((point[2] for point in valid), default=inf)
        return {
            "min": low if valid else None,
            "max": high if valid else None,
            "mean": self._integral / self._held_ms if self._held_ms and valid else None,
            "coverage": (self._held_ms - self._lost_ms) / max(1, self._end_ms - self._start_ms),
            "uncertain": self._uncertain_count,
            "states": bands.durations() if bands else [],
        }
