"""Reads signals in order of time, beginning with the value before the period, from an archive and its topic.

Memory holds one UTC day. Generators yield often, so that their caller can interleave requests. They hold no lock on the
archive, and raise FileNotFoundError if a file has been merged meanwhile.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, repeat
from math import isnan, nan
from typing import NamedTuple

from headworks.history.files.file_names import DAY_MS
from headworks.history.series.points import NO_POINTS, Content, Points, Signal, Steps, day_span, joined
from headworks.history.series.runs import Runs, SignalRun, runs_of
from headworks.history.series.segments import Segment, SignalValidity, Validity
from headworks.history.series.spool import Spool
from headworks.history.series.summaries import COARSE_MS, FINE_MS
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.signals.timelines import MEMORY_MS, NEVER_MS, Lifetime
lazy from headworks.history.series.archived_days import ArchivedDays

RECENT_MS = 3_600_000  # before a period, in which its preceding reading is looked for first
EXISTENCE_MS = 31 * DAY_MS  # before a period, in which a field must have occurred
SAMPLED_DAYS = (0, 1, 4, 16, 64, 256)  # positions among the days with readings, counted away from a period
TEXT_CHARS_MAX = 200


class Sources(NamedTuple):
    """`recent` has the readings that the archive lacks, including those that affect the period from outside."""

    recent: Spool
    archive: ArchivedDays | None = None
    redacted: Callable[[str], str] = str
    secret_numbers: frozenset[float] = frozenset()  # readings that equal one count as invalid


class SeriesReader:
    """Reads one topic within a period. Call `close` afterwards."""

    def __init__(self, sources: Sources, validity: Validity, period: range, now_ms: int = NEVER_MS) -> None:
        self._recent, self._archive, self._redacted, self._secret_numbers = sources
        self._validity, self.now_ms = validity, now_ms
        self.period = period
        self.warnings = list[str]()

    def close(self) -> None:
        """Keep the new summaries, and delete the temporary file."""
        self._recent.close()
        if self._archive is not None:
            self._archive.days.save()

    def validity_of(self, signal: Signal) -> SignalValidity:
        """The validity of a signal within the period."""
        return SignalValidity(self._validity, signal, self.period, self.now_ms)

    def shown_text(self, text: str) -> str:
        """A text value without secrets, and of a limited length."""
        return self._redacted(text)[:TEXT_CHARS_MAX]

    def days(self, signals: Sequence[Signal], period: range) -> list[int]:
        """The days of a period that may have readings, in order."""
        days = set(self._archive.files if self._archive else ()).union(*map(self._recent.days, signals))
        first, last = max(period.start, UNSET_BEFORE_MS) // DAY_MS, (period.stop - 1) // DAY_MS
        return sorted(day for day in days if first <= day <= last) if period else []

    # --- readings and runs

    def points(self, signals: Sequence[Signal], day: int, period: range) -> Steps[dict[Signal, Points]]:
        """The readings of a day within a period."""
        period = range(max(period.start, day * DAY_MS), min(period.stop, (day + 1) * DAY_MS))
        archived = (yield from self._archive.points(signals, period)) if self._archive else {}
        return {
            signal: self._without_secrets(
                joined([archived.get(signal, NO_POINTS), self._recent.points(signal, day).within(period)])
            )
            for signal in signals
        }

    def _without_secrets(self, points: Points) -> Points:
        if not self._secret_numbers or self._secret_numbers.isdisjoint(points.values):
            return points
        return points._replace(
            values=array("d", (nan if value in self._secret_numbers else value for value in points.values))
        )

    def day_runs(self, signals: Sequence[Signal], day: int, width_ms: int) -> Steps[dict[Signal, Runs]]:
        """The runs of a whole day, for one of the widths of summaries. They need not be plain."""
        found = dict.fromkeys(signals, Runs())
        if self._archive is not None and day in self._archive.files:
            found = yield from self._archive.runs(signals, day, width_ms)
        for signal in signals:
            if day in self._recent.days(signal):
                archived, recent = found[signal], runs_of(self._recent.points(signal, day), width_ms)
                if archived.items and recent.items[0].first_ms < archived.items[-1].last_ms:  # a late record
                    found[signal] = runs_of((yield from self.points([signal], day, day_span(day)))[signal], width_ms)
                else:
                    found[signal] = Runs(archived.items + recent.items, max(archived.content, recent.content))
            if any(run.low <= number <= run.high for number in self._secret_numbers for run in found[signal].items):
                found[signal] = runs_of((yield from self.points([signal], day, day_span(day)))[signal], width_ms)
        return found

    def plain_runs(self, signals: dict[Signal, SignalValidity], day: int, width_ms: int) -> Steps[dict[Signal, Runs]]:
        """The runs of a day within the period. None crosses a multiple of the width."""
        period = self.period
        if width_ms < FINE_MS:
            points = yield from self.points(list(signals), day, period)
            return {signal: signals[signal].plain_runs(own, width_ms) for signal, own in points.items()}
        width_ms = COARSE_MS if width_ms >= COARSE_MS else FINE_MS
        found, windows = (yield from self.day_runs(list(signals), day, width_ms)), dict[Signal, range]()
        for signal, runs in found.items():
            if day * DAY_MS < period.start or (day + 1) * DAY_MS > period.stop:
                inside = [run for run in runs.items if run.last_ms >= period.start and run.first_ms < period.stop]
                found[signal] = Runs(inside, runs.content if inside else Content.NOTHING)
            if window := signals[signal].unclear_period(found[signal].items):
                windows[signal] = window
        if windows:
            start_ms, stop_ms = (
                min(item.start for item in windows.values()),
                max(item.stop for item in windows.values()),
            )
            needed = range(max(start_ms, period.start), min(stop_ms, period.stop))
            for signal, own in (yield from self.points(list(windows), day, needed)).items():
                runs, window = found[signal], windows[signal]
                earlier = (run for run in runs.items if run.last_ms < window.start)
                later = (run for run in runs.items if run.first_ms >= window.stop)
                divided = signals[signal].plain_runs(own.within(window), width_ms).items
                found[signal] = Runs([*earlier, *divided, *later], runs.content)
        return found

    def extent(self, signals: Sequence[Signal]) -> Steps[range]:
        """From the first to the last reading on the period's days."""
        days, times_ms = self.days(signals, self.period), list[int]()
        for ordered in (days, days[::-1]):
            for day in ordered:
                found = (yield from self.day_runs(signals, day, COARSE_MS)).values()
                if filled := [runs.items for runs in found if runs.content]:
                    times_ms += chain.from_iterable((items[0].first_ms, items[-1].last_ms) for items in filled)
                    break
        return range(min(times_ms), max(times_ms) + 1) if times_ms else range(0)

    def existing(self, signals: Sequence[Signal]) -> Steps[set[Signal]]:
        """Those whose field has occurred lately. A bad record invalidates even the fields that its device lacks."""
        found = set[Signal]()
        for day in reversed(self.days(signals, range(self.period.start - EXISTENCE_MS, self.period.stop))):
            if not (doubtful := [signal for signal in signals if signal not in found]):
                break
            runs = yield from self.day_runs(doubtful, day, COARSE_MS)
            found.update(signal for signal in doubtful if runs[signal].content)
        return found

    # --- the readings around the period

    def preceding(self, signals: dict[Signal, SignalValidity]) -> Steps[dict[Signal, Runs]]:
        """For each signal, a run that ends with its last reading before the period, if that can matter."""
        found, start_ms = dict[Signal, Runs](), self.period.start
        for window in self._windows_before(list(signals)):
            lacking = [signal for signal in signals if signal not in found]
            reachable = range(start_ms - MEMORY_MS, window.stop)
            if not (lacking := [signal for signal in lacking if signals[signal].may_hold(reachable)]):
                break
            if len(window) == DAY_MS:
                runs = yield from self.day_runs(lacking, window.start // DAY_MS, COARSE_MS)
            else:
                points = yield from self.points(lacking, window.start // DAY_MS, window)
                runs = {key: runs_of(own.last(), 1) for key, own in points.items()}
            found |= {signal: Runs(own.items[-1:], own.content) for signal, own in runs.items() if own.items}
        for signal, validity in signals.items():
            if validity.state and (signal not in found or found[signal].items[0].last_ms <= validity.state.last_ms):
                found[signal] = Runs([validity.state], self._validity.states[signal].content)
        return found

    def _windows_before(self, signals: Sequence[Signal]) -> Iterator[range]:
        start_ms = self.period.start
        for day in reversed(self.days(signals, range(start_ms - MEMORY_MS, start_ms))):
            span = day_span(day)
            middle_ms = max(span.start, start_ms - RECENT_MS)
            is_partial = span.stop > start_ms
            yield from (
                filter(None, [range(middle_ms, start_ms), range(span.start, middle_ms)]) if is_partial else [span]
            )

    def following_ms(self, signal: Signal, validity: SignalValidity, last: SignalRun) -> Steps[int]:
        """The time of the first reading after the period, if it bridges an outage. Otherwise `NEVER_MS`."""
        stop_ms = self.period.stop
        if validity.valid_parts(last, stop_ms) == validity.valid_parts(last, NEVER_MS):
            return NEVER_MS
        window = range(stop_ms, last.last_ms + Lifetime.of(validity.timeline.timing_at(last.last_ms)).bridged_ms + 1)
        for day in self.days([signal], window):
            if times_ms := (yield from self.points([signal], day, window))[signal].times_ms:
                return times_ms[0]
        return NEVER_MS

    def settled(self, contents: Mapping[Signal, Content]) -> Steps[dict[Signal, Content]]:
        """Given the contents of the period, those that decide the types.

        A failed thermometer may send "E-17" throughout the period. That is invalid if it has sent numbers at other
        times. Column types cannot tell, as all devices share them. A real text must not cost a scan of its whole
        history, so only some days are examined.
        """
        found = dict(contents)
        texts = [signal for signal, content in contents.items() if content == Content.TEXT]
        found |= {signal: max(Content.TEXT, self._recent.contents[signal]) for signal in texts}
        for day in self._sampled_days(texts) if texts else ():
            if not (texts := [signal for signal in texts if found[signal] == Content.TEXT]):
                break
            for signal, runs in (yield from self.day_runs(texts, day, COARSE_MS)).items():
                found[signal] = max(found[signal], runs.content)
        return found

    def _sampled_days(self, signals: Sequence[Signal]) -> list[int]:
        start_ms, stop_ms = self.period.start, self.period.stop
        earlier = self.days(signals, range(start_ms - MEMORY_MS, start_ms))[::-1]
        later = self.days(signals, range(stop_ms, stop_ms + MEMORY_MS))
        sampled = (side[min(index, len(side) - 1)] for index in SAMPLED_DAYS for side in (earlier, later) if side)
        return list(dict.fromkeys(sampled))

    # --- valid segments

    def type_of(self, signal: Signal) -> Steps[str]:
        """`number`, `boolean` or `text`. A signal is text only if it has nothing else."""
        content = (yield from self.preceding({signal: self.validity_of(signal)})).get(signal, Runs()).content
        for day in self.days([signal], self.period):
            content = max(content, (yield from self.points([signal], day, self.period))[signal].content)
            if content >= Content.BOOLEAN:
                break
        return (yield from self.settled({signal: content}))[signal].type_name

    def segments(self, signal: Signal) -> Iterator[list[Segment]]:
        """The valid values of the period up to now, in parts. Many parts are empty."""
        return (part or [] for part in self._segments(signal))

    def _segments(self, signal: Signal) -> Iterator[list[Segment] | None]:
        is_text = (yield from self.type_of(signal)) == "text"
        validity = self.validity_of(signal)
        period = range(self.period.start, min(self.period.stop, self.now_ms))
        if validity.state:
            period = range(max(period.start, validity.state.last_ms + 1), period.stop)
        before = next(iter((yield from self.preceding({signal: validity})).get(signal, Runs()).items), None)
        for day in self.days([signal], period):
            points = (yield from self.points([signal], day, period))[signal]
            segments, start = list[Segment](), 0
            for run in validity.plain_runs(points, DAY_MS).items:
                segments += self._held(validity, before, run.first_ms, is_text=is_text)
                if self._value(run, is_text=is_text) is not None:
                    times_ms, end = points.times_ms[start : start + run.count], start + run.count - 1
                    values = repeat(self.shown_text(run.text)) if run.text is not None else points.values[start:end]
                    kind = validity.timeline.timing_at(run.first_ms).kind
                    segments += map(
                        Segment, times_ms, times_ms[1:], values, times_ms, repeat(kind), repeat(run.is_uncertain)
                    )
                before, start = run, start + run.count
            yield segments
        if before is not None:
            next_ms = yield from self.following_ms(signal, validity, before)
            yield self._held(validity, before, next_ms, is_text=is_text)

    def summarised_segments(
        self, signal: Signal, width_ms: int, value_of: Callable[[SignalRun], float]
    ) -> Iterator[list[Segment]]:
        """`segments` of numbers, with one for all but the last reading of a run. `width_ms` is that of summaries."""
        return (part or [] for part in self._summarised_segments(signal, width_ms, value_of))

    def _summarised_segments(
        self, signal: Signal, width_ms: int, value_of: Callable[[SignalRun], float]
    ) -> Iterator[list[Segment] | None]:
        validity = self.validity_of(signal)
        start_ms = validity.state.last_ms + 1 if validity.state else self.period.start
        before = next(iter((yield from self.preceding({signal: validity})).get(signal, Runs()).items), None)
        for day in self.days([signal], self.period):
            runs, segments = (yield from self.plain_runs({signal: validity}, day, width_ms))[signal], list[Segment]()
            for run in (run for run in runs.items if start_ms <= run.first_ms < self.now_ms):
                segments += self._held(validity, before, run.first_ms, is_text=False)
                if run.count > 1 and not isnan(run.last):
                    kind = validity.timeline.timing_at(run.first_ms).kind
                    segments.append(
                        Segment(run.first_ms, run.last_ms, value_of(run), run.first_ms, kind, run.is_uncertain)
                    )
                before = run
            yield segments
        if before is not None:
            next_ms = yield from self.following_ms(signal, validity, before)
            yield self._held(validity, before, next_ms, is_text=False)

    def _held(self, validity: SignalValidity, run: SignalRun | None, next_ms: int, *, is_text: bool) -> list[Segment]:
        """The segments of a run's last reading."""
        if run is None or (value := self._value(run, is_text=is_text)) is None:
            return []
        parts = validity.valid_parts(run, next_ms)
        if run.last_ms in self.period and run is not validity.state and (not parts or parts[0][0] > run.last_ms):
            parts.insert(0, (run.last_ms, run.last_ms))
        kind = validity.timeline.timing_at(run.last_ms).kind
        return [Segment(*part, value, run.last_ms, kind, run.is_uncertain) for part in parts]

    def _value(self, run: SignalRun, *, is_text: bool) -> float | str | None:
        if run.text is not None and is_text:
            return self.shown_text(run.text)
        return None if isnan(run.last) else run.last
