"""Reads the signals of an export, and joins their values into rows.

The steps are generators, so that the console's chart process can interleave requests. Signals are read one after the
other, a day at a time. They hold no lock on the archive, and start again if a file is merged meanwhile.
"""

import time
from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from functools import partial
from math import ceil, isfinite
from operator import attrgetter
from typing import NamedTuple

from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.historian.exports.request import FAILURE, Export
from headworks.historian.exports.resampling import (
    Changes,
    Interpolation,
    Resampler,
    ValidTime,
    resampler_for,
    summary_width_ms,
    value_of_run,
)
from headworks.history.files.file_names import DAY_MS
from headworks.history.series.points import Signal
from headworks.history.series.reader import EXISTENCE_MS, SeriesReader
from headworks.history.series.summaries import COARSE_MS
from headworks.signals.timelines import NEVER_MS

ATTEMPTS_MAX = 5
TIME_S_MAX = 1200
PART_ROWS = 4096
TEXT_BYTES_MAX, TEXT_OVERHEAD_BYTES = 64 << 20, 150  # of all distinct texts
LOOKAHEADS_MS = (3_600_000, 32 * DAY_MS)  # for the reading after the last interpolated time; the second rarely
Opener = Callable[[str, Sequence[Signal], range], Generator[None, None, SeriesReader]]  # like `Histories.open`
Value = float | str | None


class _Texts:
    """Numbers the distinct texts of a table, so that each column is an array of doubles."""

    def __init__(self) -> None:
        self.texts = list[str]()
        self._numbers = dict[str, float]()
        self._size_bytes = 0

    def number_of(self, value: float | str) -> float:
        """Raises Refused if there are too many."""
        text = str(value)
        if text not in self._numbers:
            self._size_bytes += TEXT_OVERHEAD_BYTES + len(text)
            if self._size_bytes > TEXT_BYTES_MAX:
                message = f"{FAILURE}: their distinct texts need more than {TEXT_BYTES_MAX >> 20} MiB"
                raise Refused(message, hint="choose a shorter range", code="too_large")
            self._numbers[text] = float(len(self.texts))
            self.texts.append(text)
        return self._numbers[text]


class Column(NamedTuple):
    """The values of a signal, for each interval or as its changes. `texts` has those of a text by their numbers."""

    values: array[float] | Changes
    texts: Sequence[str] | None
    is_kind_known: bool

    @property
    def is_empty(self) -> bool:
        """Whether no value is valid."""
        return not any(map(isfinite, self.values.values if isinstance(self.values, Changes) else self.values))

    def part(self, start: int, times_ms: Sequence[int]) -> Sequence[Value]:
        """The cells of the rows from this position, which have these times."""
        if isinstance(self.values, Changes):
            numbers: Sequence[float] = self.values.values_at(times_ms)
        else:
            numbers = self.values[start : start + len(times_ms)]
        if self.texts is None:
            return [number if isfinite(number) else None for number in numbers]
        return [self.texts[int(number)] if isfinite(number) else None for number in numbers]


class SignalTable(NamedTuple):
    """Booleans are 0 and 1, and an invalid value is None. Intervals end with their coverage and uncertain share."""

    times_ms: Sequence[int]
    columns: Sequence[Column]
    warnings: list[str]

    def parts(self) -> Iterator[tuple[Sequence[int], list[Sequence[Value]]]]:
        """The times of some rows, and their cells by column."""
        for start in range(0, len(self.times_ms), PART_ROWS):
            times_ms = self.times_ms[start : start + PART_ROWS]
            yield times_ms, [column.part(start, times_ms) for column in self.columns]


def read_table(export: Export, opener: Opener, *, must_exist: bool = False) -> Generator[str, None, SignalTable]:
    """Yields its progress. Raises Refused as soon as the table exceeds a limit.

    `must_exist` is for files, which cannot warn: it raises NotFound for a signal without a reading at any time.
    """
    deadline = time.monotonic() + TIME_S_MAX
    for _ in range(ATTEMPTS_MAX):
        attempt = _Attempt(export, opener, must_exist=must_exist)
        try:
            with closing(steps := attempt.run()):
                while time.monotonic() < deadline:
                    next(steps)
                    yield f"{len(attempt.columns)} of {len(export.signals)} signals read"
            raise Error(f"{FAILURE}: it takes more than {TIME_S_MAX // 60} minutes", hint="choose a shorter range")
        except StopIteration as stop:
            table: SignalTable = stop.value
            return table
        except FileNotFoundError:
            continue
    raise Unavailable(f"{FAILURE}: the files of their archive keep changing", hint="try again")


class _Attempt:
    """Raises FileNotFoundError if a file vanishes. `columns` has the finished ones by position."""

    def __init__(self, export: Export, opener: Opener, *, must_exist: bool) -> None:
        self._export, self._open = export, opener
        self._must_exist = must_exist
        self._texts = _Texts()
        self._summary_width_ms = None
        if export.edges_ms is not None and export.method != "interpolate":
            self._summary_width_ms = summary_width_ms(export.edges_ms[1:-1])  # the reader cuts at the outer ones
        self._warnings = list[str]()
        self._coverage = array("d", [1.0]) * len(export.edges_ms[1:] if export.edges_ms else ())  # of the worst signal
        self._uncertain = array("d", [0.0]) * len(self._coverage)  # likewise
        self.columns = dict[int, Column]()

    def run(self) -> Generator[None, None, SignalTable]:
        export, by_topic = self._export, defaultdict[str, dict[int, Signal]](dict)
        for position, exported in enumerate(export.signals):
            by_topic[exported.topic][position] = exported.signal
        lookaheads_ms = LOOKAHEADS_MS if export.edges_ms and export.method == "interpolate" else (0,)
        for topic, signals in by_topic.items():
            unfinished = signals
            for lookahead_ms in lookaheads_ms:
                if unfinished:
                    unfinished = yield from self._read_topic(topic, unfinished, lookahead_ms)
            empty = [signal for position, signal in signals.items() if self.columns[position].is_empty]
            if empty and self._must_exist:
                yield from self._check_existence(topic, empty)
        columns = [self.columns[position] for position in range(len(export.signals))]
        for heading, column in zip(export.headings, columns, strict=True):
            if column.is_empty:
                self._warnings.append(f"{heading} has no valid value in this range")
            elif not column.is_kind_known:
                self._warnings.append(f"the interval of {heading} is unknown, so each value lasts until the next one")
        if export.edges_ms is not None:
            shares = [Column(values, None, True) for values in (self._coverage, self._uncertain)]
            return SignalTable(export.edges_ms[:-1], columns + shares, self._warnings)
        times_ms = yield from self._joint_times([item.values for item in columns if isinstance(item.values, Changes)])
        return SignalTable(times_ms, columns, self._warnings)

    def _check_existence(self, topic: str, signals: list[Signal]) -> Generator[None]:
        """The whole history is opened only if the month before the period's end does not settle it."""
        stop_ms = self._export.period.stop
        for period in (range(max(0, stop_ms - EXISTENCE_MS), stop_ms), range(NEVER_MS)):
            reader = yield from self._open(topic, signals, period)
            with closing(reader):
                for day in reversed(reader.days(signals, reader.period)):
                    runs = yield from reader.day_runs(signals, day, COARSE_MS)
                    if not (signals := [signal for signal in signals if not runs[signal].content]):
                        return
        key, field, node = signals[0]
        message = f"{FAILURE}: {topic} has no reading of the key {key!r} with the field {field!r}"
        raise NotFound(message + (node and f" from node {node}"), hint="check the spelling, or remove the signal")

    def _read_topic(
        self, topic: str, signals: dict[int, Signal], lookahead_ms: int
    ) -> Generator[None, None, dict[int, Signal]]:
        """Returns the signals whose last interpolated values depend on a later reading."""
        period = range(self._export.period.start, self._export.period.stop + lookahead_ms)
        reader = yield from self._open(topic, list(signals.values()), period)
        unfinished = dict[int, Signal]()
        with closing(reader):
            for position, signal in signals.items():
                if not (yield from self._read_signal(reader, position, signal)) and reader.period == period:
                    unfinished[position] = signal
            if lookahead_ms != LOOKAHEADS_MS[-1]:
                self._warnings += reader.warnings
        return unfinished

    def _read_signal(self, reader: SeriesReader, position: int, signal: Signal) -> Generator[None, None, bool]:
        """Returns whether the column is final."""
        export = self._export
        signal_type = yield from reader.type_of(signal)
        texts = self._texts.texts if signal_type == "text" else None
        number_of = float if texts is None else self._texts.number_of
        if export.edges_ms is None:
            target: Changes | Resampler = Changes(reader.period, number_of)
        else:
            target = resampler_for(export.method, export.edges_ms, signal_type, number_of)
        is_kind_known = True
        valid_time = ValidTime(export.edges_ms) if export.edges_ms else None
        uncertain_time = ValidTime(export.edges_ms) if export.edges_ms else None
        if self._summary_width_ms and texts is None:
            parts = reader.summarised_segments(signal, self._summary_width_ms, partial(value_of_run, export.method))
        else:
            parts = reader.segments(signal)
        for segments in parts:
            target.add(segments)
            if valid_time and uncertain_time:
                valid_time.add(segments)
                uncertain_time.add(filter(attrgetter("is_uncertain"), segments))
            if isinstance(target, Changes):
                export.limits.check(len(target.times_ms), len(export.signals))
            is_kind_known = is_kind_known and all(segment.kind != "unknown" for segment in segments)
            if segments and segments[-1].start_ms >= export.period.stop and segments[-1].end_ms > segments[-1].start_ms:
                break
            yield
        if isinstance(target, Changes):  # as in a trend, although its source has yet to confirm the last seconds
            target.hold_if(reader.validity_of(signal).awaits_news)
        if valid_time and uncertain_time:
            self._coverage = array("d", map(min, self._coverage, valid_time.shares(reader.period.stop)))
            self._uncertain = array("d", map(max, self._uncertain, uncertain_time.shares(reader.period.stop, ceil)))
        values = target if isinstance(target, Changes) else target.finish()
        self.columns[position] = Column(values, texts, is_kind_known)
        return not (isinstance(target, Interpolation) and target.awaits_reading_at(reader.period.stop))

    def _joint_times(self, signals: Sequence[Changes]) -> Generator[None, None, array[int]]:
        """The times at which any signal changes, in parts that no signal has too many changes in."""
        times_ms, remaining = array("q"), [memoryview(signal.times_ms) for signal in signals if signal.times_ms]
        while remaining:
            last_ms = min(own[:PART_ROWS][-1] for own in remaining)
            counts = [bisect_right(own, last_ms) for own in remaining]
            times_ms.extend(sorted(set().union(*(own[:count] for own, count in zip(remaining, counts, strict=True)))))
            remaining = [own[count:] for own, count in zip(remaining, counts, strict=True) if count < len(own)]
            self._export.limits.check(len(times_ms), len(signals))
            yield
        return times_ms
