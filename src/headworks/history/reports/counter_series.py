"""Books the increases of one counter to cells. Pure. Read first: `series.py` and `counters.py`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from headworks.history.reports.cells import Totals
from headworks.history.reports.counters import EXCURSION_MS_MAX, Counter, Rise, Step
from headworks.history.reports.lifetimes import is_coarse, lifetime_of
from headworks.history.reports.periods import Grid
from headworks.history.reports.series import Membership, Series
from headworks.history.reports.summaries import Run, is_good
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import Pace, Reading
from headworks.signals.timelines import MEMORY_MS, NEVER_MS, Timeline


class _Arrival(NamedTuple):
    """The totals that receive the increase up to a counter's reading, and whether readings are missing before it."""

    totals: Totals | None
    is_polled: bool
    follows_outage: bool = False


class CounterSeries(Series):
    """A polled counter loses nothing in a failed poll. So it covers the time between good readings that are close.

    A counter that is reported on change covers time like any other value. `reread` returns all readings of a run.
    """

    def __init__(
        self,
        measure: MeasureSpec,
        grid: Grid,
        membership: Membership,
        timeline: Timeline,
        reread: Callable[[Run], Sequence[Reading]],
    ) -> None:
        super().__init__(measure, grid, membership, timeline)
        self._reread = reread
        self._counter = Counter[_Arrival](measure, self._book_step, self._hold_ms_at, grid.start_ms - EXCURSION_MS_MAX)
        self._next_ms: int | None = None  # the first good reading after the range

    def _hold_ms_at(self, time_ms: int) -> int:
        return lifetime_of(self._measure, self._timeline.timing_at(time_ms)).hold_ms

    @property
    def _is_polled(self) -> bool:
        """As of the last good reading."""
        return bool(self._measure.hold_s) or self._lifetime.hold_ms < MEMORY_MS

    def _add(self, run: Run) -> None:
        is_continued = run.first_ms - self._good_ms <= MEMORY_MS
        if not is_good(run):
            if self._is_polled and is_continued:
                self._relabel(run.labels)
            else:
                super()._add(run)
            return
        assert run.first is not None and run.last is not None and run.inner is not None
        if not is_continued:
            self._counter.finish()
        valid_ms = sum(end_ms - start_ms for start_ms, end_ms in self._valid_parts(run))
        earlier_totals, was_polled = self._totals, self._is_polled
        follows_outage = valid_ms < run.first_ms - self._good_ms
        super()._add(run)
        arrival = _Arrival(earlier_totals if was_polled else self._totals, was_polled, follows_outage)
        self._counter.add(Reading(run.first_ms, run.first), arrival)
        if (run.last_ms, run.last) != (run.first_ms, run.first):
            rise = Rise(Reading(run.last_ms, run.last), Pace(run.inner, run.rate), partial(self._reread, run))
            self._counter.add(rise, _Arrival(self._totals, self._is_polled))
        if self._next_ms is None and run.first_ms >= self._grid.end_ms:
            self._next_ms = run.first_ms

    def _valid_parts(self, following: Run | None) -> list[tuple[int, int]]:
        if not self._is_polled:
            return super()._valid_parts(following)
        next_ms = following.first_ms if following else NEVER_MS
        return [(self._good_ms, next_ms)] if next_ms - self._good_ms <= self._lifetime.hold_ms else []

    def finish(self) -> None:
        """In the period in progress, a reading that is not due yet is not missing."""
        self._counter.finish()
        grid = self._grid
        is_current = grid.end_ms == grid.now_ms and grid.now_ms - self._good_ms <= self._lifetime.hold_ms
        if is_current and self._is_polled and self._totals is not None:
            self._advance(grid.period_at(grid.now_ms - 1)[0])
            for slot, length_ms in grid.parts(self._booked_ms, grid.now_ms):
                self._cover(self._totals, slot, length_ms)
        else:
            super().finish()

    def needs(self, start_ms: int) -> bool:
        """The step across the end of the range needs the next reading, which may turn out to be a glitch."""
        if self._next_ms is None:
            return start_ms - self._good_ms <= MEMORY_MS
        return start_ms - self._next_ms <= EXCURSION_MS_MAX

    def _book_step(self, step: Step[_Arrival]) -> None:
        start_ms, end_ms, increase, guess, (totals, is_polled, follows_outage) = step
        grid = self._grid
        if totals is None or end_ms < grid.start_ms or start_ms >= grid.end_ms:
            return
        key = self._membership.key
        parts = grid.parts(start_ms, end_ms)
        measure = self._measure
        booked_ms = max(start_ms, end_ms - 1) if is_polled or measure.peak_s else end_ms
        is_divided = measure.peak_s or (is_polled and not measure.resets)  # an outage must not end with a peak
        if not (is_divided and parts):
            slot = grid.slot_at(booked_ms)
            cells = {grid.cell_of[slot]: increase} if slot is not None else {}
        else:
            cells = self._shares(step, parts)
        is_estimate = follows_outage and increase > 0 and self._spans_cells(start_ms, booked_ms)
        for cell, share in cells.items():
            totals.add(cell, share)
            if is_estimate:
                totals.note(cell, "estimated", key, end_ms)
            elif is_polled and increase > 0 and is_coarse(measure, end_ms - start_ms):
                totals.note(cell, "coarse", key, end_ms)
        if guess:  # it also concerns the cells to which it has left no increase
            is_merged_later = bool(measure.peak_s or measure.prices)  # where it must count once
            for number, cell in enumerate({*cells, *(grid.cell_of[slot] for slot, _ in parts)}):
                totals.note(cell, guess, key, end_ms, 0 if number and is_merged_later else 1)

    def _shares(self, step: Step[_Arrival], parts: Sequence[tuple[int, int]]) -> dict[int, float]:
        """Divide an increase by time. Except for a peak, a whole number stays whole, and the shares add up to it."""
        start_ms, end_ms, increase, _, _ = step
        length_ms = end_ms - start_ms
        if parts[0][1] == length_ms:
            return {self._grid.cell_of[parts[0][0]]: increase}
        shares: dict[int, float] = {}
        elapsed_ms = max(0, self._grid.start_ms - start_ms)
        for slot, part_ms in parts:
            if increase.is_integer() and not self._measure.peak_s:
                before, after = (int(increase) * ms // length_ms for ms in (elapsed_ms, elapsed_ms + part_ms))
                share = float(after - before)
            else:
                share = increase * part_ms / length_ms
            cell = self._grid.cell_of[slot]
            shares[cell] = shares.get(cell, 0.0) + share
            elapsed_ms += part_ms
        return shares

    def _spans_cells(self, first_ms: int, last_ms: int) -> bool:
        grid = self._grid
        if first_ms < grid.start_ms or last_ms >= grid.end_ms:
            return True
        return len({grid.cell_of[slot] for slot, _ in grid.parts(first_ms, last_ms + 1)}) > 1
