"""Turns the readings of a counter into increases. Pure.

Unlike `model/signals/counters.py`, which must decide as each reading arrives, this can revise a guess: if the counter
returns abruptly to an earlier level, everything in between was a glitch. The steps since such a level are held back
until then.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Generic, Literal, NamedTuple, TypeVar

from headworks.history.files.file_names import DAY_MS
from headworks.model.history.reports import MeasureSpec

EXCURSION_MS_MAX = 7 * DAY_MS
PACE_DAYS = 7  # the pace is the largest step of these earlier UTC days
DOUBT_FACTOR, LEAP_FACTOR = 2, 10  # of the pace; a return after a declared reset is then noted, or cancels it
EXCURSIONS_MAX = 32  # that can still be cancelled
ELAPSED_MS_MIN = 1000  # readings that arrive together may have nearly the same timestamp
ROUNDING = 1e-9  # a bound on the relative error of a difference
Guess = Literal["", "reset", "jump", "glitch"]
Owner = TypeVar("Owner")


class Reading(NamedTuple):
    """The value of a counter at a time."""

    time_ms: int
    value: float


class Step(NamedTuple, Generic[Owner]):
    """The increase between two readings. `owner` came with the later one."""

    start_ms: int
    end_ms: int
    increase: float
    guess: Guess
    owner: Owner


class Rise(NamedTuple):
    """Readings that rise plausibly up to `last`. `read` returns all of them from the first, which is expensive."""

    last: Reading
    largest_step: float
    read: Callable[[], Sequence[Reading]]


@dataclass
class _Excursion(Generic[Owner]):
    """The counter left its level `before` by `size`, with its reading at `since_ms`.

    `pace` is set if that was a declared reset. After a gradual recovery, the excursion `is_final`.
    """

    before: Reading
    since_ms: int
    size: float
    pace: float | None
    is_final: bool = False
    steps: list[Step[Owner]] = field(default_factory=list)


def lookback_ms(measure: MeasureSpec) -> int:
    """How far back all readings can affect a step."""
    return EXCURSION_MS_MAX + (PACE_DAYS * DAY_MS if measure.resets else 0)


class Counter(Generic[Owner]):
    """Passes each step to `book` once it is final. Deciding on a reading takes the next one."""

    def __init__(self, measure: MeasureSpec, book: Callable[[Step[Owner]], None]) -> None:
        self._measure, self._book = measure, book
        self._previous: Reading | None = None
        self._undecided: tuple[Reading | Rise, Owner] | None = None
        self._excursions = list[_Excursion[Owner]]()
        self._largest_steps = dict[int, float]()  # by day, only with `resets`

    def add(self, entry: Reading | Rise, owner: Owner) -> None:
        """Add a reading, or a rise that begins with the previous reading."""
        if self._previous is None:
            assert isinstance(entry, Reading)
            self._previous = entry
            return
        self._decide(entry.last if isinstance(entry, Rise) else entry)
        self._undecided = entry, owner

    def finish(self) -> None:
        """Book all steps. A further reading begins a new series."""
        self._decide(None)
        while self._excursions:
            self._accept_oldest()
        self._previous = self._undecided = None

    def _decide(self, following: Reading | None) -> None:
        if self._undecided is None:
            return
        assert self._previous is not None
        entry, owner = self._undecided
        if isinstance(entry, Reading):
            self._step(entry, following, owner)
        elif self._may_hide_glitch(self._previous, entry, following):
            readings = entry.read()[1:]
            for reading, after in zip(readings, [*readings[1:], following], strict=True):
                self._step(reading, after, owner)
        else:
            self._record(self._previous, entry.last, entry.last.value - self._previous.value, "", owner)
            self._note_pace(entry.last.time_ms, entry.largest_step)

    def _may_hide_glitch(self, first: Reading, rise: Rise, following: Reading | None) -> bool:
        """Whether the last reading of a rise can be a spike, or one of its steps a return."""
        last, largest_step = rise.last.value, rise.largest_step + abs(rise.last.value) * ROUNDING
        if not self._measure.resets and following is not None and last - largest_step <= following.value < last:
            return True
        falls = (fall for fall in self._excursions if largest_step > DOUBT_FACTOR * (fall.pace or 0))
        return any(first.value < fall.before.value <= last and largest_step > -fall.size / 2 > 0 for fall in falls)

    def _step(self, reading: Reading, following: Reading | None, owner: Owner) -> None:
        assert self._previous is not None
        before, measure = self._previous, self._measure
        self._expire(reading.time_ms)
        if self._is_spike(before, reading, following):
            self._keep(Step(reading.time_ms, reading.time_ms, 0.0, "glitch", owner))
            return
        change, elapsed_ms = reading.value - before.value, reading.time_ms - before.time_ms
        if (number := next(self._returns(before, reading, LEAP_FACTOR), None)) is not None:
            level = self._excursions[number].before
            del self._excursions[number:]
            self._record(level, reading, reading.value - level.value, "glitch", owner)
        elif self._is_plausible(change, elapsed_ms):
            self._note_pace(reading.time_ms, change)
            self._record(before, reading, change, "jump" if self._is_doubtful(before, reading) else "", owner)
        elif self._has_wrapped(change, elapsed_ms):
            self._record(before, reading, change + (measure.rollover or 0), "", owner)
        else:
            is_low = -change >= before.value / 10 if measure.resets else reading.value <= before.value / 10
            pace = self._pace(reading.time_ms) if measure.resets and is_low else None
            for earlier in self._excursions:
                earlier.is_final |= earlier.size < 0 and before.value >= earlier.before.value + earlier.size / 2
            self._excursions.append(_Excursion(before, reading.time_ms, change, pace))
            if change < 0 and is_low and self._is_plausible(reading.value, elapsed_ms):
                self._record(before, reading, reading.value, "" if measure.resets else "reset", owner)
            else:
                self._record(before, reading, 0.0, "jump", owner)

    def _is_spike(self, before: Reading, reading: Reading, following: Reading | None) -> bool:
        if self._measure.resets or following is None or following.time_ms - reading.time_ms > EXCURSION_MS_MAX:
            return False
        return reading.value > following.value >= before.value > 0

    def _returns(self, before: Reading, reading: Reading, factor: float) -> Iterator[int]:
        """The excursions from which a reading returns abruptly, oldest first.

        A scale adds a batch in one step. So after a declared reset, the step must exceed the pace by `factor`.
        """
        change, elapsed_ms = reading.value - before.value, reading.time_ms - before.time_ms
        for number, excursion in enumerate(self._excursions):
            level, size = excursion.before, excursion.size
            if excursion.pace is not None and self._is_plausible(change, elapsed_ms):
                is_leap = change > factor * excursion.pace and elapsed_ms <= self._measure.hold_ms
                if not is_leap:
                    continue
            returns = before.value < level.value <= reading.value if size < 0 else change < 0
            continues = self._is_plausible(reading.value - level.value, reading.time_ms - level.time_ms)
            if returns and continues and abs(change) > abs(size) / 2 and not excursion.is_final:
                yield number

    def _is_doubtful(self, before: Reading, reading: Reading) -> bool:
        """Whether a rise that is counted needs a note."""
        measure = self._measure
        if measure.resets:
            return next(self._returns(before, reading, DOUBT_FACTOR), None) is not None
        return reading.value - before.value > max(before.value, 1) and not (measure.rollover or measure.max_rate)

    def _note_pace(self, time_ms: int, step: float) -> None:
        if self._measure.resets:
            day = time_ms // DAY_MS
            self._largest_steps[day] = max(step, self._largest_steps.get(day, 0.0))

    def _pace(self, time_ms: int) -> float:
        """Infinite if it is unknown."""
        first_day = time_ms // DAY_MS - PACE_DAYS
        self._largest_steps = {day: step for day, step in self._largest_steps.items() if day >= first_day}
        return max(self._largest_steps.values(), default=0.0) or math.inf

    def _is_plausible(self, increase: float, elapsed_ms: int) -> bool:
        max_rate = self._measure.max_rate
        return increase >= 0 and (max_rate is None or increase <= max(elapsed_ms, ELAPSED_MS_MIN) / 1000 * max_rate)

    def _has_wrapped(self, change: float, elapsed_ms: int) -> bool:
        """A larger increase is more likely a reset, unless `max_rate` confirms it."""
        if (rollover := self._measure.rollover) is None or change >= 0:
            return False
        increase = change + rollover
        return increase < rollover / (2 if self._measure.max_rate else 10) and self._is_plausible(increase, elapsed_ms)

    def _record(self, before: Reading, reading: Reading, increase: float, guess: Guess, owner: Owner) -> None:
        self._expire(reading.time_ms)
        self._keep(Step(before.time_ms, reading.time_ms, increase, guess, owner))
        self._previous = reading

    def _keep(self, step: Step[Owner]) -> None:
        if self._excursions:
            self._excursions[-1].steps.append(step)
        else:
            self._book(step)

    def _expire(self, time_ms: int) -> None:
        excursions = self._excursions
        while excursions and (time_ms - excursions[0].since_ms > EXCURSION_MS_MAX or len(excursions) > EXCURSIONS_MAX):
            self._accept_oldest()

    def _accept_oldest(self) -> None:
        for step in self._excursions.pop(0).steps:
            self._book(step)
