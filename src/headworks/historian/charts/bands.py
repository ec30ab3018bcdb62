"""Reduces the states of a boolean or a text to a few bands for each interval of a chart. Pure."""

from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

STATES_MAX, OTHER_STATES = 100, "(other)"
State = bool | float | str


class Band(NamedTuple):
    """`state` is the longest one, and has this `share` of the valid time."""

    start_ms: int
    end_ms: int
    state: State
    share: float = 1.0


class Bands:
    """A state that lasts for an interval has exact ends. Shorter ones that follow each other share a band."""

    def __init__(self, width_ms: int) -> None:
        self._width_ms = width_ms
        self._bands = list[Band]()
        self._held: Band | None = None  # it may continue
        self._mixed, self._mixed_period = defaultdict[State, float](float), range(0)
        self._totals_ms = defaultdict[State, float](float)

    def hold(self, start_ms: int, end_ms: int, state: State) -> None:
        """Add a later time in one state."""
        if start_ms == end_ms:
            return
        if state not in self._totals_ms and len(self._totals_ms) >= STATES_MAX:
            state = OTHER_STATES
        self._totals_ms[state] += end_ms - start_ms
        if self._held and (self._held.end_ms, self._held.state) == (start_ms, state):
            self._held = Band(self._held.start_ms, end_ms, state)
        else:
            self._release()
            self._held = Band(start_ms, end_ms, state)

    def mix(self, start_ms: int, end_ms: int, durations_ms: Mapping[State, float]) -> None:
        """Add a later time in which states alternate."""
        self._release()
        for state, duration_ms in durations_ms.items():
            self._totals_ms[state] += duration_ms
        self._add_mixed(start_ms, end_ms, durations_ms)

    def extend(self, end_ms: int) -> None:
        """Show the last state for longer, without counting that time."""
        if self._held and self._held.end_ms < end_ms:
            self._held = self._held._replace(end_ms=end_ms)

    def finish(self) -> list[tuple[float, float, State, float]]:
        """The bands, with times in seconds."""
        self._release()
        self._close_mixed()
        return [(start_ms / 1000, end_ms / 1000, state, share) for start_ms, end_ms, state, share in self._bands]

    def durations(self) -> list[tuple[State, float]]:
        """The seconds in each state, longest first."""
        totals_ms = sorted(self._totals_ms.items(), key=lambda total: -total[1])
        return [(state, total_ms / 1000) for state, total_ms in totals_ms if total_ms > 0]

    def _release(self) -> None:
        held, self._held = self._held, None
        if held and held.end_ms - held.start_ms >= self._width_ms:
            self._close_mixed()
            self._bands.append(held)
        elif held:
            self._add_mixed(held.start_ms, held.end_ms, {held.state: held.end_ms - held.start_ms})

    def _add_mixed(self, start_ms: int, end_ms: int, durations_ms: Mapping[State, float]) -> None:
        if self._mixed and start_ms - self._mixed_period.start >= self._width_ms:
            self._close_mixed()
        self._mixed_period = range(self._mixed_period.start if self._mixed else start_ms, end_ms)
        for state, duration_ms in durations_ms.items():
            self._mixed[state] += duration_ms

    def _close_mixed(self) -> None:
        if total_ms := sum(self._mixed.values()):
            state, period = max(self._mixed, key=self._mixed.__getitem__), self._mixed_period
            self._bands.append(Band(period.start, period.stop, state, self._mixed[state] / total_ms))
        self._mixed.clear()
