"""The SQL function `counter_delta`, which keeps a state for each key and call.

SQLite may evaluate a call several times for one record, so the function never changes the state that it reads.

Read next: `model/signals/counters.py` for the arithmetic; `state.py`, which numbers the calls.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any

from headworks.model.signals.counters import CounterLimits, CounterState, Reading, Step, advance, advance_resetting
from headworks.model.signals.device_values import compared_number, example, is_placeholder
from headworks.records.event_order import is_late
from headworks.records.sql.state import COUNTER_DELTA, RESETS


class Counters:
    """The counters of one query.

    The caller sets `states` and `before_resets` to those of a record's key, and afterwards reads `steps`.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self.states: Mapping[str, CounterState] = {}
        self.before_resets: Mapping[str, Reading] = {}
        self.begin(0)

    def begin(self, time_ms: int, *, is_invalid: bool = False) -> None:
        """Prepare for a record with this timestamp. The readings of one that `is_invalid` are skipped."""
        self._time_ms = time_ms
        self._is_invalid = is_invalid
        self.steps = dict[str, Step]()
        self.was_late = False
        self.failure = ""

    def delta(self, number: int, value: Any, *settings: Any) -> float | None:
        """The implementation of the function. `number` identifies the call."""
        resets = settings[-1:] == (RESETS,)
        try:
            reading = None if self._is_invalid else _number(value)
            limits = CounterLimits(*map(_limit, settings[:-1] if resets else settings))
            return self._delta(self._names[number], reading, limits, resets=resets)
        except ValueError as error:
            self.failure = f"{COUNTER_DELTA}: {error}"
            raise

    def _delta(self, name: str, value: float | None, limits: CounterLimits, *, resets: bool) -> float | None:
        if value is None or not 0 <= value < inf:
            return None
        if limits.rollover is not None and value > limits.rollover:
            raise ValueError(f"the reading {value} exceeds the rollover {limits.rollover}")
        if (step := self.steps.get(name)) is None:
            state = self.states.get(name)
            if state is not None and is_late(self._time_ms, state.newest.time_ms):
                self.was_late = True
                return None
            reading = Reading(self._time_ms, value)
            if resets:
                step = advance_resetting(state, self.before_resets.get(name), reading, limits.max_rate)
            else:
                step = advance(state, reading, limits)
            self.steps[name] = step
        elif step.state.newest.value != value:
            raise ValueError("one record has several readings; give each its own key in an earlier stage")
        return step.increase


def _number(value: Any) -> float | None:
    if value is None or (isinstance(value, str) and (not value or is_placeholder(value))):
        return None
    number = compared_number(value) if isinstance(value, str) else value
    if not isinstance(number, int | float):
        raise ValueError(f"{example(value)} is not a number")
    return number


def _limit(value: Any) -> float | None:
    if (number := _number(value)) is not None and not 0 < number < inf:
        raise ValueError("the maximum rate and the rollover must be positive")
    return number
