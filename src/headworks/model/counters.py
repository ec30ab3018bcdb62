"""Turns the readings of a cumulative counter, such as an energy meter, into increases. Pure.

One reading cannot distinguish a reset from a glitch. So a reading that does not continue the series is a *suspect*,
and the next one decides: it either continues the old series, or confirms the new one.

Read next: `streams/sql_counters.py`.
"""

from __future__ import annotations

from decimal import Decimal
from typing import NamedTuple

ELAPSED_S_MIN = 1.0  # readings that arrive together may have nearly the same timestamp
DIP_MS_MAX = 300_000  # a slight fall that lasts longer is not a burst of redelivered readings


class Reading(NamedTuple):
    """The value of a counter at a time."""

    time_ms: int
    value: int | float  # an integer stays exact when it is stored


class CounterState(NamedTuple):
    """All increases up to `accepted` have been returned. `newest` is the last reading that was not late."""

    accepted: Reading
    newest: Reading
    suspect: Reading | None = None


class CounterLimits(NamedTuple):
    """The largest plausible increase per second, and the value at which the counter returns to 0."""

    max_rate: float | None = None
    rollover: float | None = None


class Step(NamedTuple):
    """The effect of a reading. `has_gap`: an unexplained change was discarded, so the total may be too low."""

    state: CounterState
    increase: float | None = None
    has_gap: bool = False


def advance(state: CounterState | None, reading: Reading, limits: CounterLimits) -> Step:
    """Apply a reading that is not late."""
    continued = CounterState(reading, reading)
    if state is None:
        return Step(continued)
    accepted, newest, suspect = state
    if reading == newest:
        return Step(state)
    may_be_glitch = reading.value == 0 and accepted.value > 0
    if not may_be_glitch and (increase := _increase(accepted, reading, limits)) is not None:
        return Step(continued, increase)
    if suspect is None or (since_suspect := _increase(suspect, reading, limits)) is None:
        keeps_jumping = suspect is not None and accepted.value < suspect.value < reading.value
        return Step(CounterState(accepted, reading, reading), has_gap=keeps_jumping)
    is_dip = accepted.value / 2 <= suspect.value < accepted.value
    if since_suspect == 0 or (is_dip and reading.time_ms - suspect.time_ms < DIP_MS_MAX):
        return Step(CounterState(accepted, reading, suspect))
    is_reset = suspect.value < accepted.value / 2
    if is_reset and _increase(Reading(accepted.time_ms, 0), reading, limits) is not None:
        return Step(continued, reading.value)
    return Step(continued, since_suspect, has_gap=True)


def _increase(before: Reading, after: Reading, limits: CounterLimits) -> float | None:
    """The increase between two readings, or None if it is implausible."""
    increase = _sum(after.value, -before.value)
    if limits.rollover is not None and (increase < 0 or limits.max_rate is None):
        if increase < 0:
            increase = _sum(increase, limits.rollover)
        if increase >= limits.rollover / 2:
            return None
    elapsed_s = max((after.time_ms - before.time_ms) / 1000, ELAPSED_S_MIN)
    is_too_fast = limits.max_rate is not None and increase > limits.max_rate * elapsed_s
    return None if increase < 0 or is_too_fast else increase


def _sum(first: float, second: float) -> float:
    """Decimal arithmetic, in which 5000.3 - 5000.1 is 0.2."""
    if isinstance(first, int) and isinstance(second, int):
        return first + second
    return float(Decimal(repr(first)) + Decimal(repr(second)))
