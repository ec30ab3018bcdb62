"""Turns the readings of a cumulative counter, such as an energy meter, into increases. Pure.

One reading cannot distinguish a reset from a glitch. So a reading that does not continue the series is a *suspect*,
and the next one decides: it either continues the old series, or confirms the new one. A counter that is declared to
reset needs no confirmation; see `advance_resetting`.

Reports judge a step with the same `Pace` and tests, but in hindsight.

Read next: `records/sql/counters.py` and `history/reports/counters.py`.
"""

from decimal import Decimal
from enum import Enum, auto
from typing import NamedTuple

ELAPSED_S_MIN = 1.0  # readings that arrive together may have nearly the same timestamp
LEAP_FACTOR = 100  # without `max_rate`, a leap is this much faster than the counter has ever been
DIP_MS_MAX = 300_000  # a slight fall that lasts longer is not a burst of redelivered readings
RESET_DIVISOR = 10  # a counter that resets has done so if it falls by this part of its value


class Reading(NamedTuple):
    """The value of a counter at a time."""

    time_ms: int
    value: int | float  # an integer stays exact when it is stored


class Pace(NamedTuple):
    """The largest step of a counter, and its fastest increase per second. Both are 0 if it has not risen."""

    step: float = 0.0
    rate: float = 0.0

    @classmethod
    def of(cls, increase: float, elapsed_s: float) -> Pace:
        """The pace of one step."""
        return cls(increase, increase / elapsed_s)

    def joined(self, other: Pace) -> Pace:
        """The pace of the steps of both."""
        return Pace(max(self.step, other.step), max(self.rate, other.rate))

    def is_exceeded(self, increase: float, elapsed_s: float, factor: float = LEAP_FACTOR) -> bool:
        """Whether a step is far larger and faster. After 5 a minute, 3,000 is so in a minute, but not in an hour."""
        return 0 < factor * max(self.step, self.rate * elapsed_s) < increase


class CounterState(NamedTuple):
    """All increases up to `accepted` have been returned. `newest` is the last reading that was not late.

    Add no field: it is stored as an array, whose length the previous release checks after a fallback.
    """

    accepted: Reading
    newest: Reading
    suspect: Reading | None = None
    peak_increase: float = 0.0
    peak_rate: float = 0.0


class CounterLimits(NamedTuple):
    """The largest plausible increase per second, and the value at which the counter returns to 0."""

    max_rate: float | None = None
    rollover: float | None = None


class Guess(Enum):
    """An interpretation of readings that the counter's declaration does not establish."""

    RESET = auto()  # a fall restarted the count
    ROLLOVER = auto()  # a fall wrapped, without a `max_rate` to confirm it
    ZERO = auto()  # a fall to 0 was ignored
    DIP = auto()  # another fall was ignored
    OUTLIER = auto()  # a reading was ignored that no reset explains
    RECOVERY = auto()  # a return to the level before a reset cancelled that reset
    LEAP = auto()  # a rise far beyond the counter's pace was counted


class Step(NamedTuple):
    """The effect of a reading. `has_gap`: an unexplained change was discarded, so the total may be too low.

    `before_reset` belongs to the state of a counter that resets, and is the reading before its last reset.
    """

    state: CounterState
    increase: float | None = None
    has_gap: bool = False
    guess: Guess | None = None
    before_reset: Reading | None = None


def advance(state: CounterState | None, reading: Reading, limits: CounterLimits) -> Step:
    """Apply a reading that is not late."""
    if state is None:
        return Step(CounterState(reading, reading))
    if reading == state.newest:
        return Step(state)
    accepted, suspect = state.accepted, state.suspect
    increase = _increase(accepted, reading, limits)
    may_be_glitch = reading.value == 0 and accepted.value > 0
    if increase is not None and not may_be_glitch:
        is_large = increase >= accepted.value / 2
        if not (is_large and _is_leap(state, reading, increase, limits)):
            return _accept(state, accepted, reading, increase, _guess_of_rise(state, reading, limits))
    if suspect is None or (since_suspect := _increase(suspect, reading, limits)) is None:
        keeps_jumping = suspect is not None and accepted.value < suspect.value < reading.value
        guess = None if suspect is None or keeps_jumping else _guess_of_glitch(accepted, suspect)
        return Step(state._replace(newest=reading, suspect=reading), has_gap=keeps_jumping, guess=guess)
    is_dip = accepted.value / 2 <= suspect.value < accepted.value
    if since_suspect == 0 or (is_dip and reading.time_ms - suspect.time_ms < DIP_MS_MAX):
        return Step(state._replace(newest=reading), guess=Guess.ZERO if reading.value == 0 else None)
    if increase is not None and suspect.value < accepted.value < reading.value:  # a leap after a glitch
        return Step(state._replace(newest=reading, suspect=reading), guess=_guess_of_glitch(accepted, suspect))
    is_reset = suspect.value < accepted.value / 2
    zero = Reading(accepted.time_ms, 0)
    if (
        is_reset
        and _increase(zero, reading, limits) is not None
        and not _is_leap(state, reading, reading.value, limits)
    ):
        return _accept(state, zero, reading, reading.value, Guess.RESET)
    return _accept(state, suspect, reading, since_suspect)._replace(has_gap=True)


def advance_resetting(
    state: CounterState | None, before_reset: Reading | None, reading: Reading, max_rate: float | None
) -> Step:
    """Like `advance`, for a counter that is declared to reset: a fall by a tenth or more restarts from zero."""
    limits = CounterLimits(max_rate)
    if state is None or reading == state.newest:
        return advance(state, reading, limits)._replace(before_reset=before_reset)
    accepted = state.accepted
    zero = Reading(accepted.time_ms, 0)
    if is_declared_reset(accepted, reading) and _increase(zero, reading, limits) is not None:
        return _accept(state, zero, reading, reading.value)._replace(before_reset=accepted)
    if before_reset is not None and (rest := _recovered_increase(state, before_reset, reading, limits)) is not None:
        return _accept(state, accepted, reading, rest, Guess.RECOVERY)
    if (increase := _increase(accepted, reading, limits)) is None:
        step = advance(state, reading, limits)
    elif max_rate is None and _exceeds_pace(state, reading):
        step = _accept(state, accepted, reading, increase, Guess.LEAP)
    else:
        step = _accept(state, accepted, reading, increase, _guess_of_rise(state, reading, limits))
    return step._replace(guess=Guess.OUTLIER if step.guess is Guess.DIP else step.guess, before_reset=before_reset)


def is_declared_reset(before: Reading, after: Reading) -> bool:
    """Whether a counter that is declared to reset has done so."""
    fall = _sum(before.value, -after.value)
    return fall > 0 and Decimal(repr(fall)) * RESET_DIVISOR >= Decimal(repr(before.value))


def is_plausible(increase: float, elapsed_s: float, max_rate: float | None) -> bool:
    """Whether a counter can have advanced by this much."""
    return increase >= 0 and (max_rate is None or increase <= max_rate * elapsed_s)


def _recovered_increase(
    state: CounterState, before_reset: Reading, reading: Reading, limits: CounterLimits
) -> float | None:
    """The uncounted increase if a counter leaps back to its old level, as when a restarted device reloads its total.

    In 5000, 5001, 0, 1, 5004, the counter has really risen by 3 since 5001. The 1 after the apparent reset is already
    counted, so 2 remain.
    """
    accepted = state.accepted
    if reading.value <= accepted.value or (increase := _increase(before_reset, reading, limits)) is None:
        return None
    rest = max(_sum(increase, -accepted.value), 0)
    if limits.max_rate is None:
        is_abrupt = _exceeds_pace(state, reading) and reading.value - accepted.value > LEAP_FACTOR * rest
    else:
        is_abrupt = _increase(accepted, reading, limits) is None and increase < before_reset.value
    return rest if is_abrupt else None


def _exceeds_pace(state: CounterState, reading: Reading) -> bool:
    """Whether a counter that has risen before now rises by far more, and far faster, than ever."""
    pace = Pace(state.peak_increase, state.peak_rate)
    return pace.is_exceeded(reading.value - state.accepted.value, seconds_between(state.accepted, reading))


def _guess_of_rise(state: CounterState, reading: Reading, limits: CounterLimits) -> Guess | None:
    """The guess that accepting a reading implies, or None if the step is ordinary.

    In 5000, 0, 5001, the 0 is a suspect that 5001 discards, so the guess is ZERO. In 5000, 5600, 5601, the suspect was
    only too fast for `max_rate`, and the values never fell, so nothing is guessed. With a rollover of 65536, the fall
    from 65530 to 4 is a ROLLOVER, unless `max_rate` confirms it.
    """
    accepted, suspect = state.accepted, state.suspect
    if suspect is not None:
        any_rate = CounterLimits(rollover=limits.rollover)
        if _increase(accepted, suspect, any_rate) is None or _increase(suspect, reading, any_rate) is None:
            return _guess_of_glitch(accepted, suspect)
    return Guess.ROLLOVER if reading.value < accepted.value and limits.max_rate is None else None


def _guess_of_glitch(accepted: Reading, ignored: Reading) -> Guess:
    if ignored.value > accepted.value:
        return Guess.OUTLIER
    return Guess.DIP if ignored.value else Guess.ZERO


def _accept(state: CounterState, since: Reading, reading: Reading, increase: float, guess: Guess | None = None) -> Step:
    peak_increase = max(state.peak_increase, increase)
    peak_rate = max(state.peak_rate, increase / seconds_between(since, reading))
    return Step(CounterState(reading, reading, None, peak_increase, peak_rate), increase, guess=guess)


def _is_leap(state: CounterState, reading: Reading, increase: float, limits: CounterLimits) -> bool:
    """Whether an increase is far beyond the counter's pace both before and after it, as after a change of scale.

    A meter that gains 10 an hour reads 5020, 50300, 50400. The rise to 50300 is over 100 times both the earlier pace
    and the later one, so it is a leap. If 95000 followed instead of 50400, a machine would have started.
    """
    has_pace = state.peak_rate > 0 or reading.value < state.accepted.value  # a reset is judged after the next rise
    is_established = has_pace and LEAP_FACTOR * state.peak_increase < state.accepted.value
    if limits.max_rate is not None or not is_established:
        return False
    first, accepted = state.suspect or reading, state.accepted
    if (first.value > accepted.value) != (reading.value > accepted.value):  # the suspect was a glitch
        first = reading
    since_first = max(reading.value - first.value, 0)
    rate = max(state.peak_rate, since_first / seconds_between(first, reading))
    return increase - since_first > LEAP_FACTOR * rate * seconds_between(accepted, first)


def seconds_between(before: Reading, after: Reading) -> float:
    """The time that a step is taken to have lasted."""
    return max((after.time_ms - before.time_ms) / 1000, ELAPSED_S_MIN)


def _increase(before: Reading, after: Reading, limits: CounterLimits) -> float | None:
    """The increase between two readings, or None if it is implausible."""
    increase = _sum(after.value, -before.value)
    if limits.rollover is not None and (increase < 0 or limits.max_rate is None):
        if increase < 0:
            increase = _sum(increase, limits.rollover)
        if increase >= limits.rollover / 2:
            return None
    return increase if is_plausible(increase, seconds_between(before, after), limits.max_rate) else None


def _sum(first: float, second: float) -> float:
    """Decimal arithmetic, in which 5000.3 - 5000.1 is 0.2."""
    if isinstance(first, int) and isinstance(second, int):
        return first + second
    return float(Decimal(repr(first)) + Decimal(repr(second)))
