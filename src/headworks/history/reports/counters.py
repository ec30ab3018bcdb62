"""Turns the readings of a counter into increases. Pure.

Unlike `model/signals/counters.py`, which must decide as each reading arrives, this can revise a guess: if the counter
returns abruptly to an earlier level, everything in between was a glitch. The steps since such a level are held back
until then.

`rollover` and `resets` only explain a fall. Every increase that is counted is compared with the pace (`pace.py`).
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.pace import RecentPace
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import Pace, Reading, is_declared_reset, is_plausible, seconds_between

EXCURSION_MS_MAX = 7 * DAY_MS
DOUBT_FACTOR, RETURN_FACTOR = 2, 10  # of the largest step; a return after a declared fall is then noted, or cancels it
VALUE_FACTOR = 10  # without any pace, a leap is this many times the counter's value
EXCURSIONS_MAX = 32  # that can still be cancelled
ROUNDING = 1e-9  # a bound on the relative error of a difference
Guess = Literal["", "reset", "jump", "glitch"]


class Step[Owner](NamedTuple):
    """The increase between two readings. `owner` came with the later one.

    A glitch began with the reading at `ignored_ms`.
    """

    start_ms: int
    end_ms: int
    increase: float
    guess: Guess
    owner: Owner
    ignored_ms: int | None = None


class Rise(NamedTuple):
    """Readings of one day that rise plausibly up to `last`. `read` returns all of them, which is expensive."""

    last: Reading
    pace: Pace
    read: Callable[[], Sequence[Reading]]


_Following = Reading | Rise | None


@dataclass
class _Excursion[Owner]:
    """The counter left its level `before` by `size`, with its reading at `since_ms`.

    `largest_step` is set if that was a declared reset or rollover. After a gradual recovery, the excursion `is_final`.
    """

    before: Reading
    since_ms: int
    size: float
    largest_step: float | None = None
    is_counted_leap: bool = False
    is_final: bool = False
    steps: list[Step[Owner]] = field(default_factory=list)


class Counter[Owner]:
    """Passes each step to `book` once it is final. Deciding on a reading takes the next one.

    `hold_ms_at` returns the lifetime of a reading. The steps before `judged_from_ms` only establish the pace.
    """

    def __init__(
        self,
        measure: MeasureSpec,
        book: Callable[[Step[Owner]], None],
        hold_ms_at: Callable[[int], float] = lambda _: math.inf,
        judged_from_ms: int = 0,
    ) -> None:
        self._measure, self._book = measure, book
        self._hold_ms_at, self._judged_from_ms = hold_ms_at, judged_from_ms
        self._previous: Reading | None = None
        self._undecided: tuple[Reading | Rise, Owner] | None = None
        self._excursions = list[_Excursion[Owner]]()
        self.pace = RecentPace()
        self._surge = Pace()  # of the previous step, if that was far above the pace

    def add(self, entry: Reading | Rise, owner: Owner) -> None:
        """Add a reading, or a rise that begins with the previous reading."""
        if self._previous is None:
            assert isinstance(entry, Reading)
            self._previous = entry
            return
        self._decide(entry)
        self._undecided = entry, owner

    def settle(self, following: Reading) -> Reading | None:
        """Book all steps, given the reading that is added next. Returns the last one, or None if a guess is open."""
        self._decide(following)
        self._undecided = None
        return None if self._excursions else self._previous

    def is_open_before(self, time_ms: int) -> bool:
        """Whether a step that begins before this time has yet to be booked."""
        start = self._excursions[0].before if self._excursions else self._previous
        return start is None or start.time_ms < time_ms

    def ordinary_step_max(self, time_ms: int) -> float:
        """No step up to this size is a leap on this day."""
        return self.pace.ordinary_step_max(time_ms) if time_ms >= self._judged_from_ms else math.inf

    def skip_to(self, reading: Reading) -> None:
        """After `settle`: the caller has booked the steps up to this reading, and added them to the `pace`."""
        self._previous, self._surge = reading, Pace()

    def finish(self) -> None:
        """Book all steps. A further reading begins a new series."""
        self._decide(None)
        while self._excursions:
            self._accept_oldest()
        self._previous = self._undecided = None

    def _decide(self, following: _Following) -> None:
        if self._undecided is None:
            return
        assert self._previous is not None
        entry, owner = self._undecided
        if isinstance(entry, Reading):
            self._step(entry, following, owner)
        elif self._may_hide_leap(entry) or self._may_hide_glitch(self._previous, entry, following):
            readings = entry.read()[1:]
            afters: list[_Following] = [*readings[1:], following]
            for reading, after in zip(readings, afters, strict=True):
                self._step(reading, after, owner)
        else:
            self._record(self._previous, entry.last, entry.last.value - self._previous.value, "", owner)
            self.pace.add(entry.last.time_ms, entry.pace)
            self._surge = Pace()

    def _may_hide_leap(self, rise: Rise) -> bool:
        """If there is no pace yet, `summaries.py` has ended the run before each step that may be a leap."""
        if rise.last.time_ms < self._judged_from_ms:
            return False
        pace, factor = self.pace.usual(rise.last.time_ms)
        return 0 < factor * pace.step < rise.pace.step and factor * pace.rate < rise.pace.rate * (1 + ROUNDING)

    def _may_hide_glitch(self, first: Reading, rise: Rise, following: _Following) -> bool:
        """Whether the last reading of a rise can be a spike, or one of its steps a return."""
        last, largest_step = rise.last.value, rise.pace.step + abs(rise.last.value) * ROUNDING
        falls_slightly = isinstance(following, Reading) and last - largest_step <= following.value < last
        if falls_slightly and not self._measure.resets:
            return True
        falls = (fall for fall in self._excursions if largest_step > DOUBT_FACTOR * (fall.largest_step or 0))
        return any(first.value < fall.before.value <= last and largest_step > -fall.size / 2 > 0 for fall in falls)

    def _step(self, reading: Reading, following: _Following, owner: Owner) -> None:
        assert self._previous is not None
        before, surge = self._previous, Pace()
        self._expire(reading.time_ms)
        change, elapsed_s = reading.value - before.value, seconds_between(before, reading)
        if self._is_spike(before, reading, following):
            self._keep(Step(reading.time_ms, reading.time_ms, 0.0, "glitch", owner))
        elif (number := next(self._returns(before, reading, RETURN_FACTOR), None)) is not None:
            level, since_ms = self._excursions[number].before, self._excursions[number].since_ms
            del self._excursions[number:]
            self._keep(Step(level.time_ms, reading.time_ms, reading.value - level.value, "glitch", owner, since_ms))
            self._previous = reading
        elif self._is_plausible(change, before, reading):
            is_doubtful = next(self._returns(before, reading, DOUBT_FACTOR), None) is not None
            if is_leap := self._is_leap(change, before, reading, following):
                self._excursions.append(_Excursion(before, reading.time_ms, change, is_counted_leap=True))
            if self._exceeds_pace(change, before, reading):
                surge = Pace.of(change, elapsed_s)
            self.pace.add(reading.time_ms, Pace.of(change, elapsed_s))
            self._record(before, reading, change, "jump" if is_leap or is_doubtful else "", owner)
        else:
            self._leave_level(before, reading, following, owner)
        self._surge = surge

    def _leave_level(self, before: Reading, reading: Reading, following: _Following, owner: Owner) -> None:
        """Record a fall, or a rise above `max_rate`."""
        excursion = _Excursion[Owner](before, reading.time_ms, reading.value - before.value)
        resets, wrapped = self._measure.resets, self._wrapped(before, reading)
        is_low = is_declared_reset(before, reading) if resets else reading.value <= before.value / 10
        has_wrapped = wrapped is not None and not self._is_leap(wrapped, before, reading, following)
        guess: Guess
        if wrapped is not None and has_wrapped:
            increase, guess = wrapped, ""
        elif not (excursion.size < 0 and is_low and self._is_plausible(reading.value, before, reading)):
            increase, guess = 0.0, "jump"
        elif resets:
            increase, guess = reading.value, "jump" if self._is_leap(reading.value, before, reading, following) else ""
        else:
            increase, guess = reading.value, "reset"
        if has_wrapped or (resets and is_low):
            excursion.largest_step = self.pace.largest_step(reading.time_ms) or math.inf
        for earlier in self._excursions:
            earlier.is_final |= earlier.size < 0 and before.value >= earlier.before.value + earlier.size / 2
        self._excursions.append(excursion)
        self._record(before, reading, increase, guess, owner)

    def _is_spike(self, before: Reading, reading: Reading, following: _Following) -> bool:
        """Whether a single reading lies above a series that continues without it, as in 5000, 99999, 5001.

        A counter that resets may well read 3, 500, 4. Its spikes are leaps from which it returns.
        """
        if self._measure.resets or not isinstance(following, Reading):
            return False
        is_brief = following.time_ms - reading.time_ms <= EXCURSION_MS_MAX
        return is_brief and reading.value > following.value >= before.value > 0

    def _returns(self, before: Reading, reading: Reading, factor: float) -> Iterator[int]:
        """The excursions that a reading cancels by returning abruptly to their level, oldest first.

        In 5010, 0, 1, 2, 5020, the fall to 0 looks like a reset. Then one step undoes most of it and reaches the old
        level, so the low readings were a glitch, and the increase is 10.

        If resets are declared, such a step may be real: a scale that reads 0, 500, 0, 500 has weighed two batches. It
        then counts as a return only if it is over `factor` times the largest earlier step, and follows no outage.
        """
        change = reading.value - before.value
        for number, excursion in enumerate(self._excursions):
            level, size = excursion.before, excursion.size
            returns = before.value < level.value <= reading.value if size < 0 else change < 0
            if not returns or excursion.is_final or abs(change) <= abs(size) / 2:
                continue
            if excursion.largest_step is not None and self._is_plausible(change, before, reading):
                follows_outage = reading.time_ms - before.time_ms > self._hold_ms_at(before.time_ms)
                if follows_outage or change <= factor * excursion.largest_step:
                    continue
            if excursion.is_counted_leap and not self._may_end_leap(excursion, before, reading):
                continue
            if self._is_plausible(reading.value - level.value, level, reading):
                yield number

    def _may_end_leap(self, leap: _Excursion[Owner], before: Reading, reading: Reading) -> bool:
        """Whether a fall leads back near the level before a leap, and is no ordinary reset or rollover.

        With resets declared, the last of 50005, 65535, 50015 ends the leap: as a reset, it would mean a rise of 50015
        in one step. A last reading of 5 would be an ordinary reset.
        """
        level = leap.before.value
        is_near = level > 0 and reading.value - level < leap.size / 2
        explanations = [self._wrapped(before, reading), reading.value if self._measure.resets else None]
        return is_near and all(
            increase is None or self._exceeds_pace(increase, before, reading) or increase >= leap.size / 2
            for increase in explanations
        )

    def _exceeds_pace(self, increase: float, before: Reading, reading: Reading) -> bool:
        """Without any pace, that is a rise by more than the counter's value."""
        if reading.time_ms < self._judged_from_ms:
            return False
        pace, factor = self.pace.usual(reading.time_ms)
        if not pace.step:
            return increase > max(before.value, 0)
        return pace.is_exceeded(increase, seconds_between(before, reading), factor)

    def _is_leap(self, increase: float, before: Reading, reading: Reading, following: _Following) -> bool:
        """Whether an increase is far above both the pace and the adjacent steps.

        After steps of 5, a step of 30,000 is a leap if the next is 5 again. If that is 28,000, a machine has started.
        """
        if not self._exceeds_pace(increase, before, reading):
            return False
        pace, factor = self.pace.usual(reading.time_ms)
        pace = pace.joined(self._surge)
        if isinstance(following, Rise):
            following = following.read()[1] if following.pace.step else None
        if following is not None:
            pace = pace.joined(Pace.of(following.value - reading.value, seconds_between(reading, following)))
        if not pace.step:
            return increase > VALUE_FACTOR * before.value > 0
        return pace.is_exceeded(increase, seconds_between(before, reading), factor)

    def _is_plausible(self, increase: float, before: Reading, reading: Reading) -> bool:
        return is_plausible(increase, seconds_between(before, reading), self._measure.max_rate)

    def _wrapped(self, before: Reading, reading: Reading) -> float | None:
        """The increase if a fall can be a rollover. A larger one is more likely a reset, unless `max_rate` is set.

        With a rollover of 65536, the fall from 65530 to 4 is an increase of 10. That from 40000 to 4 would be one of
        25540, which is over a tenth of the range.
        """
        if (rollover := self._measure.rollover) is None or reading.value >= before.value:
            return None
        increase = reading.value - before.value + rollover
        is_small = increase < rollover / (2 if self._measure.max_rate else 10)
        return increase if is_small and self._is_plausible(increase, before, reading) else None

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
