"""Books the runs of one measure and key, and the time between them, to the cells of the key's group. Pure.

A value lasts until the next reading, the edge of a gap, or `hold`. Other time is missing while the key is expected:
always if it is listed, and otherwise from the period of its first reading until `MEMORY_MS` after its last good one.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from headworks.history.reports.cells import Totals
from headworks.history.reports.counters import EXCURSION_MS_MAX, Counter, Reading, Rise, Step
from headworks.history.reports.periods import Grid
from headworks.history.reports.summaries import Run, is_good
from headworks.model.history.reports import MEMORY_S, MeasureSpec

MEMORY_MS = MEMORY_S * 1000
NEVER_MS = 2**62
SPARSE_READINGS = 10  # in a row, each after the previous one has expired


class Membership(NamedTuple):
    """`totals_for` applies the labels of a run, if any, and returns None if they exclude the key."""

    key: str
    is_listed: bool
    totals_for: Callable[[str | None], Totals | None]


class _Arrival(NamedTuple):
    """The totals that receive the increase up to a counter's reading, and whether readings are missing before it."""

    totals: Totals | None
    follows_outage: bool = False


class Series:
    """Call `add` with each run in order, and then `finish`."""

    def __init__(self, measure: MeasureSpec, grid: Grid, membership: Membership) -> None:
        self._measure, self._grid, self._membership = measure, grid, membership
        self._hold_ms, self._kind = measure.hold_ms, measure.kind
        self._totals = membership.totals_for(None)
        self._labels: str | None = None
        self._booked_ms = -NEVER_MS  # all earlier time is booked
        self._value, self._expires_ms = 0.0, -NEVER_MS  # of the last good reading
        self._good_ms = -NEVER_MS
        self._sparse_count = 0
        self._expected_until_ms = NEVER_MS if membership.is_listed else -NEVER_MS
        self._last_values = dict[tuple[Totals, int], float]()

    def add(self, run: Run) -> None:
        """Book the time since the previous run, and the run."""
        self._advance(run.first_ms)
        self._relabel(run.labels)
        if run.first is None:
            return
        slot = self._grid.slot_at(run.first_ms)
        if slot is not None and run.first_ms >= self._expected_until_ms:
            start_ms, end_ms = self._grid.period_at(run.first_ms)
            self._miss(max(start_ms, self._expected_until_ms), run.first_ms)
            self._expected_until_ms = end_ms
        if not is_good(run):
            self._expires_ms = -NEVER_MS
            return
        assert run.last is not None
        if slot is not None and self._totals is not None:
            self._book_run(self._totals, slot, run)
            self._count_sparse(self._totals, run)
        self._value, self._good_ms, self._booked_ms = run.last, run.last_ms, run.last_ms
        self._expires_ms = self._grid.before_gap(run.last_ms, run.last_ms + self._hold_ms)
        self._expected_until_ms = max(self._expected_until_ms, run.last_ms + MEMORY_MS)

    def finish(self) -> None:
        """Book the rest of the range."""
        self._advance(self._grid.end_ms)
        for (totals, cell), value in self._last_values.items():
            totals.add(cell, value)

    def needs(self, start_ms: int) -> bool:
        """Whether the readings from a time after the range on can still change a cell."""
        return False

    def _count_sparse(self, totals: Totals, run: Run) -> None:
        """Tell a `hold` that is too short from an outage."""
        interval_ms = run.first_ms - self._good_ms
        is_sparse = run.first_ms == run.last_ms and self._hold_ms < interval_ms <= MEMORY_MS
        self._sparse_count = self._sparse_count + 1 if is_sparse else 0
        if self._sparse_count == SPARSE_READINGS:
            totals.sparse = totals.sparse or (self._membership.key, interval_ms)

    def _relabel(self, labels: str | None) -> None:
        if labels != self._labels:
            self._labels, self._totals = labels, self._membership.totals_for(labels)

    def _advance(self, time_ms: int) -> None:
        start_ms, self._booked_ms = self._booked_ms, max(self._booked_ms, time_ms)
        held_until_ms = max(start_ms, min(self._expires_ms, time_ms))
        if (totals := self._totals) is not None:
            for slot, length_ms in self._grid.parts(start_ms, held_until_ms):
                self._book_held(totals, slot, length_ms)
        if held_until_ms < time_ms:
            self._miss(held_until_ms, min(time_ms, self._expected_until_ms))

    def _book_held(self, totals: Totals, slot: int, length_ms: int) -> None:
        cell, kind = self._cover(totals, slot, length_ms), self._kind
        if kind in ("integral", "mean", "time_in"):
            totals.add(cell, self._value * length_ms)
        elif kind == "last":
            self._last_values[totals, cell] = self._value
        else:
            totals.add(cell, self._value if kind in ("min", "max") else 0.0)

    def _book_run(self, totals: Totals, slot: int, run: Run) -> None:
        assert run.first is not None and run.last is not None and run.inner is not None
        cell, kind = self._cover(totals, slot, run.last_ms - run.first_ms), self._kind
        if kind == "last":
            self._last_values[totals, cell] = run.last
        elif kind == "starts":
            was_stopped = not self._value and run.first_ms - self._good_ms <= MEMORY_MS
            totals.add(cell, run.inner + (run.first if was_stopped else 0.0))
        elif kind != "increase":
            totals.add(cell, run.inner)
        elif run.first_ms < run.last_ms:  # the increase is booked once it is final
            totals.add(cell, 0.0)

    def _cover(self, totals: Totals, slot: int, length_ms: int) -> int:
        """Count time with a value, and return its cell."""
        cell = self._grid.cell_of[slot]
        totals.held_ms[cell] += length_ms
        (totals.missing_ms if self._grid.is_gap[slot] else totals.covered_ms)[cell] += length_ms
        return cell

    def _miss(self, start_ms: int, end_ms: int) -> None:
        if (totals := self._totals) is None:
            return
        for slot, length_ms in self._grid.parts(start_ms, end_ms):
            totals.missing_ms[cell := self._grid.cell_of[slot]] += length_ms
            if not self._grid.is_gap[slot]:
                totals.note(cell, "missing", self._membership.key, 0)


class CounterSeries(Series):
    """A counter loses nothing in a failed poll. So it covers the time between good readings at most `hold` apart.

    With `hold: forever`, it covers time like any other value. `reread` returns all readings of a run.
    """

    def __init__(
        self, measure: MeasureSpec, grid: Grid, membership: Membership, reread: Callable[[Run], Sequence[Reading]]
    ) -> None:
        super().__init__(measure, grid, membership)
        self._reread = reread
        self._counter = Counter[_Arrival](measure, self._book_step)
        self._next_ms: int | None = None  # the first good reading after the range

    def add(self, run: Run) -> None:
        """See `Series`."""
        is_polled, is_continued = not self._measure.holds_forever, run.first_ms - self._good_ms <= MEMORY_MS
        if not is_good(run):
            if is_polled and is_continued:
                self._relabel(run.labels)
            else:
                super().add(run)
            return
        assert run.first is not None and run.last is not None and run.inner is not None
        if not is_continued:
            self._counter.finish()
        if is_polled:
            self._expires_ms = run.first_ms if run.first_ms - self._good_ms <= self._hold_ms else -NEVER_MS
        earlier_totals, follows_outage = self._totals, self._expires_ms < run.first_ms
        super().add(run)
        arrival = _Arrival(earlier_totals if is_polled else self._totals, follows_outage)
        self._counter.add(Reading(run.first_ms, run.first), arrival)
        if (run.last_ms, run.last) != (run.first_ms, run.first):
            rise = Rise(Reading(run.last_ms, run.last), run.inner, partial(self._reread, run))
            self._counter.add(rise, _Arrival(self._totals))
        if is_polled:
            self._expires_ms = -NEVER_MS
        if self._next_ms is None and run.first_ms >= self._grid.end_ms:
            self._next_ms = run.first_ms

    def finish(self) -> None:
        """In the period in progress, a reading that is not due yet is not missing."""
        self._counter.finish()
        grid = self._grid
        is_current = grid.end_ms == grid.now_ms and grid.now_ms - self._good_ms <= self._hold_ms
        if is_current and not self._measure.holds_forever and self._totals is not None:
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
        start_ms, end_ms, increase, guess, (totals, follows_outage) = step
        grid = self._grid
        if totals is None or end_ms < grid.start_ms or start_ms >= grid.end_ms:
            return
        measure, key = self._measure, self._membership.key
        parts = grid.parts(start_ms, end_ms)
        booked_ms = end_ms if measure.holds_forever else max(start_ms, end_ms - 1)
        if measure.holds_forever or measure.resets or not parts:
            slot = grid.slot_at(booked_ms)
            cells = {grid.cell_of[slot]: increase} if slot is not None else {}
        else:
            cells = self._shares(step, parts)
        is_estimate = follows_outage and increase > 0 and self._spans_cells(start_ms, booked_ms)
        for cell, share in cells.items():
            totals.add(cell, share)
            if is_estimate:
                totals.note(cell, "estimated", key, end_ms)
        if guess:  # it also concerns the cells to which it has left no increase
            for cell in {*cells, *(grid.cell_of[slot] for slot, _ in parts)}:
                totals.note(cell, guess, key, end_ms)

    def _shares(self, step: Step[_Arrival], parts: Sequence[tuple[int, int]]) -> dict[int, float]:
        """Divide an increase by time. A whole number stays whole, and the shares add up to it exactly."""
        start_ms, end_ms, increase, _, _ = step
        length_ms = end_ms - start_ms
        if parts[0][1] == length_ms:
            return {self._grid.cell_of[parts[0][0]]: increase}
        shares: dict[int, float] = {}
        elapsed_ms = max(0, self._grid.start_ms - start_ms)
        for slot, part_ms in parts:
            if increase.is_integer():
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
