"""Books the increases of one counter to cells. Pure. Read first: `series.py` and `epochs.py`."""

import math
from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.cells import Totals
from headworks.history.reports.counters import EXCURSION_MS_MAX, Counter, Rise, Step
from headworks.history.reports.epochs import EpochCounters, epoch_at
from headworks.history.reports.lifetimes import COARSE_INTERVALS, is_coarse, lifetime_of
from headworks.history.reports.measure_runs import Run, is_good
from headworks.history.reports.periods import Grid
from headworks.history.reports.series import Membership, Series, Stretch
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import ELAPSED_S_MIN, Pace, Reading
from headworks.signals.timelines import MEMORY_MS, NEVER_MS, Timeline

_ELAPSED_MS_MIN = 1000 * ELAPSED_S_MIN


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
        self._counters = EpochCounters(range(grid.start_ms, grid.end_ms), self._counter_of)

    def _counter_of(self, epoch: range) -> Counter[_Arrival]:
        grid = self._grid.within(epoch)
        assert grid is not None
        return Counter(self._measure, partial(self._book_step, grid), self._hold_ms_at, epoch.start - EXCURSION_MS_MAX)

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
            self._counters.finish()
        valid_ms = sum(end_ms - start_ms for start_ms, end_ms in self._valid_parts(run))
        earlier_totals, was_polled = self._totals, self._is_polled
        follows_outage = valid_ms < run.first_ms - self._good_ms
        super()._add(run)
        arrival = _Arrival(earlier_totals if was_polled else self._totals, was_polled, follows_outage)
        self._counters.add(Reading(run.first_ms, run.first), arrival)
        if (run.last_ms, run.last) != (run.first_ms, run.first):
            rise = Rise(Reading(run.last_ms, run.last), Pace(run.inner, run.rate), partial(self._reread, run))
            self._counters.add(rise, _Arrival(self._totals, self._is_polled))

    def _add_ordinary(self, runs: Sequence[Run], start: int, stretch: Stretch) -> int:
        """An ordinary run also rises at the usual pace, and the next one shows that it does not end with a spike."""
        first = runs[start]
        if first.first is None or not is_good(first) or first.first_ms - self._good_ms > stretch.gap_ms_max:
            return start
        if not self._counters.settle(Reading(first.first_ms, first.first)):
            return start
        end = self._pass_ordinary(runs, start, min(stretch.until_ms, epoch_at(self._good_ms).stop))
        if end > start:
            self._book_ordinary(runs[start:end], stretch.totals, stretch.slot)
            self._counters.skip_to(Reading(self._good_ms, self._value))
            self._sparse_count = 0
        return end

    def _pass_ordinary(self, runs: Sequence[Any], start: int, until_ms: int) -> int:
        """Add the ordinary runs to the pace, and return the index of the next one. A comparison with NaN fails.

        This and `_book_ordinary` are the inner loops of most reports, so they avoid calls.
        """
        counters, labels, rate_max = self._counters, self._labels, self._measure.max_rate or math.inf
        fine_ms_max = COARSE_INTERVALS * self._measure.peak_s * 1000 or self._grid.resolution.step_ms_max
        gap_ms_max = min(self._lifetime.hold_ms, fine_ms_max if self._is_polled or self._measure.peak_s else math.inf)
        good_ms, value, end = self._good_ms, self._value, start
        day_end_ms, step_max, day_step, day_rate = 0, 0.0, 0.0, 0.0
        for run, following in pairwise(map(runs.__getitem__, range(start, len(runs)))):
            first, last, after = run.first, run.last, following.first
            if first is None or after is None or not value <= first <= last <= after or run.doubt:
                break
            gap_ms = run.first_ms - good_ms
            if not 0 < gap_ms <= gap_ms_max or run.last_ms >= until_ms or run.labels != labels:
                break
            if run.first_ms >= day_end_ms:
                if day_step:
                    counters.add_pace(good_ms, Pace(day_step, day_rate))
                day_end_ms, day_step, day_rate = (run.first_ms // DAY_MS + 1) * DAY_MS, 0.0, 0.0
                step_max = counters.ordinary_step_max(run.first_ms)
            step = first - value
            rate = step / (gap_ms / 1000 if gap_ms > _ELAPSED_MS_MIN else ELAPSED_S_MIN)
            if step > step_max or run.inner > step_max or rate >= rate_max:
                break
            if step > day_step or run.inner > day_step:
                day_step = max(step, run.inner)
            if rate > day_rate or run.rate > day_rate:
                day_rate = max(rate, run.rate)
            good_ms, value = run.last_ms, last
            end += 1
        if day_step:
            counters.add_pace(good_ms, Pace(day_step, day_rate))
        return end

    def _book_ordinary(self, runs: Sequence[Any], totals: Totals, slot: int) -> None:
        """Book the step before each run, the run's rise, and the time of both."""
        edges, cell_of, values, covered_ms = self._grid.edges, self._grid.cell_of, totals.values, totals.covered_ms
        is_divided, keeps_integers = self._divides(self._is_polled), not self._measure.peak_s
        good_ms, value, cell, edge = self._good_ms, self._value, cell_of[slot], edges[slot + 1]
        for run in runs:
            step, rise, last_ms = run.first - value, run.last - run.first, run.last_ms
            if last_ms < edge:
                values[cell] = (values[cell] or 0.0) + step + rise
                covered_ms[cell] += last_ms - good_ms
            elif is_divided and last_ms < edges[slot + 2]:
                before_ms, gap_ms = edge - good_ms, run.first_ms - good_ms
                if before_ms == gap_ms:
                    share, rest = step, 0.0
                elif keeps_integers and step.is_integer():
                    rest = step - (share := float(int(step) * before_ms // gap_ms))
                else:
                    share, rest = step * before_ms / gap_ms, step * (gap_ms - before_ms) / gap_ms
                values[cell] = (values[cell] or 0.0) + share
                covered_ms[cell] += before_ms
                slot += 1
                cell = cell_of[slot]
                if last_ms > edge or rise:
                    values[cell] = (values[cell] or 0.0) + rest + rise
                    covered_ms[cell] += last_ms - edge
                edge = edges[slot + 1]
            else:
                for part, length_ms in self._grid.parts(good_ms, last_ms):
                    self._book_held(totals, part, length_ms)
                self._book_step(self._grid, Step(good_ms, run.first_ms, step, "", _Arrival(totals, self._is_polled)))
                slot = bisect_right(edges, last_ms) - 1
                cell, edge = cell_of[slot], edges[slot + 1]
                if rise:
                    totals.add(cell, rise)
            good_ms, value = last_ms, run.last
        self._accept(good_ms, value)

    def _divides(self, is_polled: bool) -> bool:
        """Whether a step is divided by time. For a peak it always is, or else each outage would end with one."""
        return bool(self._measure.peak_s) or (is_polled and not self._measure.resets)

    def _valid_parts(self, following: Run | None) -> list[tuple[int, int]]:
        if not self._is_polled:
            return super()._valid_parts(following)
        next_ms = following.first_ms if following else NEVER_MS
        return [(self._good_ms, next_ms)] if next_ms - self._good_ms <= self._lifetime.hold_ms else []

    def finish(self) -> None:
        """In the period in progress, a reading that is not due yet is not missing."""
        self._counters.finish()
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
        return start_ms - self._good_ms <= MEMORY_MS and self._counters.is_open()

    def _book_step(self, grid: Grid, step: Step[_Arrival]) -> None:
        """Book the part of a step that lies in `grid`, which may be limited to an epoch."""
        start_ms, end_ms, increase, guess, (totals, is_polled, follows_outage), ignored_ms = step
        if totals is None or end_ms < grid.start_ms or start_ms >= grid.end_ms:
            return
        key = self._membership.key
        parts = grid.parts(start_ms, end_ms)
        measure = self._measure
        booked_ms = max(start_ms, end_ms - 1) if is_polled or measure.peak_s else end_ms
        if not (self._divides(is_polled) and parts):
            slot = grid.slot_at(booked_ms)
            cells = {grid.cell_of[slot]: increase} if slot is not None else {}
        else:
            cells = self._shares(grid, step, parts)
        is_estimate = follows_outage and increase > 0 and self._spans_cells(start_ms, booked_ms)
        for cell, share in cells.items():
            totals.add(cell, share)
            if is_estimate:
                totals.note(cell, "estimated", key, end_ms)
            elif is_polled and increase > 0 and is_coarse(measure, end_ms - start_ms):
                totals.note(cell, "coarse", key, end_ms)
        is_noted = is_estimate or guess or measure.peak_s
        may_be_polled = is_polled or (measure.follows_signal and self._timeline.timing_at(start_ms).kind == "unknown")
        if may_be_polled and increase > 0 and not is_noted:
            for cell in grid.guessed_cells(start_ms, end_ms):
                totals.note(cell, "divided", key, end_ms)
        if guess:  # it also concerns the cells to which it has left no increase
            if ignored_ms is not None and not (is_polled or measure.peak_s):
                parts = grid.parts(ignored_ms, end_ms)  # the earlier cells would not have had any
            for cell in {*cells, *(grid.cell_of[slot] for slot, _ in parts)}:
                totals.note(cell, guess, key, end_ms, 0)
            if (slot := grid.slot_at(booked_ms)) is not None:  # so that a total counts it once
                totals.note(grid.cell_of[slot], guess, key, end_ms)

    def _shares(self, grid: Grid, step: Step[_Arrival], parts: Sequence[tuple[int, int]]) -> dict[int, float]:
        """Divide an increase by time. Except for a peak, a whole number stays whole, and the shares add up to it."""
        start_ms, end_ms, increase, *_ = step
        length_ms = end_ms - start_ms
        if parts[0][1] == length_ms:
            return {grid.cell_of[parts[0][0]]: increase}
        shares: dict[int, float] = {}
        elapsed_ms = max(0, grid.start_ms - start_ms)
        for slot, part_ms in parts:
            if increase.is_integer() and not self._measure.peak_s:
                before, after = (int(increase) * ms // length_ms for ms in (elapsed_ms, elapsed_ms + part_ms))
                share = float(after - before)
            else:
                share = increase * part_ms / length_ms
            cell = grid.cell_of[slot]
            shares[cell] = shares.get(cell, 0.0) + share
            elapsed_ms += part_ms
        return shares

    def _spans_cells(self, first_ms: int, last_ms: int) -> bool:
        grid = self._grid
        if first_ms < grid.start_ms or last_ms >= grid.end_ms:
            return True
        return len({grid.cell_of[slot] for slot, _ in grid.parts(first_ms, last_ms + 1)}) > 1
