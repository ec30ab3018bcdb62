"""Books the runs of one measure and key, and the time between them, to the cells of the key's group. Pure.

The key's `Timeline` decides for how long a value is valid. Other time is missing while the key is expected: always if
it is listed, and otherwise from the period of its first reading until `MEMORY_MS` after its last good one.
A retained message has no value, but makes its key expected for as long.

Most runs are *ordinary*: good, on time, and in the slot of the previous reading or the next one. `_add_ordinary` books
these without the decisions of the general path, and with the same result.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from headworks.history.reports.cells import NoteKind, Totals
from headworks.history.reports.lifetimes import (
    SKIPPED_INTERVALS,
    centre_offset_ms,
    is_coarse,
    lifetime_of,
    run_gap_ms_max,
    spread_interval_ms,
    summed_interval_ms,
)
from headworks.history.reports.measure_runs import Run, is_good
from headworks.history.reports.periods import Grid
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.validity import UNKNOWN
from headworks.signals.timelines import MEMORY_MS, NEVER_MS, Timeline

SPARSE_READINGS = 10  # in a row, each after the previous one has expired
STRADDLING_PARTS = 10  # an interval may cross the end of a period by a tenth, or be a tenth as long as the period


class Membership(NamedTuple):
    """`totals_for` applies the labels of a run, if any, and returns None if they exclude the key."""

    key: str
    is_listed: bool
    totals_for: Callable[[str | None], Totals | None]
    is_polled: bool = False
    is_windowed: bool = False  # its readings are the results of a window stage


class Stretch(NamedTuple):
    """Ordinary runs continue from `slot`, end before `until_ms`, and are at most `gap_ms_max` apart."""

    totals: Totals
    slot: int
    until_ms: int
    gap_ms_max: int


class Series:
    """Call `add` with the runs in order, and then `finish`."""

    def __init__(self, measure: MeasureSpec, grid: Grid, membership: Membership, timeline: Timeline) -> None:
        self._measure, self._grid, self._membership, self._timeline = measure, grid, membership, timeline
        self._kind = measure.kind
        self._totals = membership.totals_for(None)
        self._labels: str | None = None
        self._booked_ms = -NEVER_MS  # all earlier time is booked
        self._resumed_ms = -NEVER_MS  # the time of the last expired reading
        self._good_ms = -NEVER_MS  # the time of the last good reading, to which the following attributes refer
        self._value, self._is_latest = 0.0, False
        self._timing, self._lifetime = UNKNOWN, lifetime_of(measure, UNKNOWN)
        self._doubts = list[NoteKind]()
        self._is_incomplete = False  # its value counts, but its time is missing
        self._expiry_ms = 0  # see `Run`
        self._spread_ms = self._sparse_count = 0
        self._expected_until_ms = NEVER_MS if membership.is_listed else -NEVER_MS
        self._last_values = dict[tuple[Totals, int], float]()

    def expect_from(self, time_ms: int) -> None:
        """Count the time from here on as missing until there is a reading."""
        if not self._membership.is_listed:
            self._booked_ms, self._expected_until_ms = time_ms, time_ms + MEMORY_MS

    def resume(self, run: Run, expired_ms: int) -> None:
        """Begin with a reading that has expired. It counts only from `expired_ms` on."""
        self._relabel(run.labels)
        totals, self._totals = self._totals, None
        self._add(run)
        self._totals, self._resumed_ms = totals, run.last_ms
        if not self._membership.is_listed:
            self._booked_ms = max(self._booked_ms, expired_ms)

    def add(self, runs: Sequence[Run]) -> None:
        """Book each run, and the time since the previous one."""
        index = 0
        while index < len(runs):
            self._add_any(runs[index])
            index += 1
            if index < len(runs) and (stretch := self._stretch()):
                index = self._add_ordinary(runs, index, stretch)

    def _stretch(self) -> Stretch | None:
        """None unless the last reading is good, needs no note, and lies in the range."""
        good_ms, slot = self._good_ms, self._grid.slot_at(self._good_ms)
        if slot is None or self._totals is None or self._doubts or self._spread_ms or self._grid.is_gap[slot]:
            return None
        if self._expiry_ms or not (self._is_latest and self._booked_ms == good_ms > self._resumed_ms):
            return None
        until_ms = min(self._grid.calm_until_ms(slot), self._timeline.calm_until_ms(good_ms))
        return Stretch(self._totals, slot, until_ms, run_gap_ms_max(self._measure, self._timing))

    def _add_ordinary(self, runs: Sequence[Run], start: int, stretch: Stretch) -> int:
        """Returns the index of the first run that is not ordinary."""
        totals, slot, until_ms, gap_ms_max = stretch
        edges, before_ms, after_ms = self._grid.edges, *self._reach_ms()
        for index in range(start, len(runs)):
            run, good_ms = runs[index], self._good_ms
            if run.doubt or run.expiry_ms or run.labels != self._labels or run.last is None or not is_good(run):
                return index
            if not (good_ms < run.first_ms <= good_ms + gap_ms_max and run.last_ms < until_ms):
                return index
            following = slot + (run.first_ms >= edges[slot + 1])
            if run.first_ms - before_ms < edges[following] or run.last_ms + after_ms > edges[following + 1]:
                return index
            self._book_held(totals, slot, min(run.first_ms, edges[slot + 1]) - good_ms)
            if following > slot and run.first_ms > edges[following]:
                self._book_held(totals, following, run.first_ms - edges[following])
            self._book_run(totals, slot := following, run)
            self._count_sparse(totals, run)
            self._accept(run.last_ms, run.last)
        return len(runs)

    def _reach_ms(self) -> tuple[int, int]:
        """How much of its slot an ordinary reading needs before and after it. A total must not span periods."""
        interval_ms = summed_interval_ms(self._measure, self._timing)
        inner_ms = interval_ms - interval_ms // STRADDLING_PARTS
        if self._measure.interval_s:
            return inner_ms - (interval_ms - interval_ms // 2), inner_ms - interval_ms // 2
        return 0, max(inner_ms, 1)

    def _accept(self, time_ms: int, value: float) -> None:
        """Continue from a good reading."""
        self._value, self._is_latest = value, True
        self._good_ms = self._booked_ms = time_ms
        self._expected_until_ms = max(self._expected_until_ms, time_ms + MEMORY_MS)

    def _add_any(self, run: Run) -> None:
        if run.first_ms <= self._resumed_ms:  # a late record may outlast newer ones
            return
        if run.doubt != "retained" or run.first_ms >= self._expected_until_ms:  # it must not end a value
            self._add(run)
        if run.doubt == "retained":
            self._expected_until_ms = max(self._expected_until_ms, run.last_ms + MEMORY_MS)

    def _add(self, run: Run) -> None:
        slot = self._grid.slot_at(run.first_ms)
        has_signal = run.first is not None and (run.doubt != "foreign" or self._membership.is_polled)
        if has_signal and slot is not None and run.first_ms >= self._expected_until_ms:
            start_ms, end_ms = self._grid.period_at(run.first_ms)
            self._advance(max(start_ms, self._expected_until_ms))
            self._relabel(run.labels)
            self._expected_until_ms = end_ms
        self._advance(run.first_ms, run)
        self._note_skipped(run)
        self._relabel(run.labels)
        if not is_good(run):
            self._is_latest &= run.first is None
            return
        assert run.last is not None
        self._expiry_ms = run.expiry_ms
        self._judge(run)
        if self._totals is not None:
            self._note_straddling(self._totals, run)
            if slot is not None:
                self._book_run(self._totals, slot, run)
                self._count_sparse(self._totals, run)
        self._accept(run.last_ms, run.last)

    def finish(self) -> None:
        """Book the rest of the range."""
        self._advance(self._grid.end_ms)
        for (totals, cell), value in self._last_values.items():
            totals.add(cell, value)

    def hand_over(self, successor: Series) -> None:
        """Before `finish`: the key's series for a later period books its last values, so that a cell has only one."""
        self._advance(self._grid.end_ms)
        successor._last_values = self._last_values | successor._last_values
        self._last_values = {}

    def needs(self, start_ms: int) -> bool:
        """Whether the readings from a time after the range on can still change a cell."""
        if self._booked_ms >= self._grid.end_ms or not self._is_latest:
            return False
        if self._measure.hold_s and summed_interval_ms(self._measure, self._timing):
            return start_ms - self._good_ms <= self._lifetime.hold_ms  # it may reveal a skipped interval
        soonest = Run("", None, start_ms, 0.0, start_ms, 0.0, 0.0)
        return self._valid_in_range_ms(soonest) != self._valid_in_range_ms(None)

    def _valid_in_range_ms(self, following: Run | None) -> int:
        end_ms = self._grid.end_ms
        return sum(max(0, min(until_ms, end_ms) - from_ms) for from_ms, until_ms in self._valid_parts(following))

    def _judge(self, run: Run) -> None:
        measure, self._timing = self._measure, self._timeline.timing_at(run.last_ms)
        self._lifetime = lifetime_of(measure, self._timing)
        self._spread_ms = spread_interval_ms(measure, self._timing)
        self._is_incomplete = self._lacks_input(run)
        self._doubts = ["uncertain"] if run.doubt == "uncertain" else []
        if measure.follows_signal and self._timing.kind == "unknown" and not measure.counts_events:
            self._doubts.append("unknown")
        if not measure.interval_s and is_coarse(measure, self._timing.interval_s * 1000):
            self._doubts.append("coarse")

    def _lacks_input(self, run: Run) -> bool:
        """The result of a window does not show how much it lacks, so none of its time is covered."""
        return self._membership.is_windowed and run.doubt == "uncertain"

    def _valid_parts(self, following: Run | None) -> list[tuple[int, int]]:
        """The periods after the last good reading that have a value."""
        if not self._is_latest:
            return []
        next_ms = min(following.first_ms if following else NEVER_MS, self._expiry_ms or NEVER_MS)
        return self._timeline.valid_parts(self._good_ms, next_ms, self._lifetime)

    def _count_sparse(self, totals: Totals, run: Run) -> None:
        """Tell a `hold` that is too short from an outage."""
        interval_ms = run.first_ms - self._good_ms
        is_sparse = run.first_ms == run.last_ms and self._lifetime.hold_ms < interval_ms <= MEMORY_MS
        self._sparse_count = self._sparse_count + 1 if is_sparse and not self._measure.interval_s else 0
        if self._sparse_count == SPARSE_READINGS:
            totals.sparse = totals.sparse or (self._membership.key, interval_ms)

    def _note_skipped(self, run: Run) -> None:
        """With `hold: 45m`, the coverage does not show that a total of 15 minutes is missing."""
        interval_ms = self._measure.hold_s and summed_interval_ms(self._measure, self._timing)
        if not interval_ms or self._totals is None or not self._is_latest or run.first is None:
            return
        if SKIPPED_INTERVALS * interval_ms < run.first_ms - self._good_ms <= self._lifetime.hold_ms:
            due_ms = self._good_ms + round(interval_ms)
            for cell in {self._grid.cell_of[slot] for slot, _ in self._grid.parts(due_ms, run.first_ms)}:
                self._totals.note(cell, "skipped", self._membership.key, due_ms)

    def _note_straddling(self, totals: Totals, run: Run) -> None:
        """A daily total cannot be divided among shifts."""
        measure, grid = self._measure, self._grid
        interval_ms = 0 if "coarse" in self._doubts else summed_interval_ms(measure, self._timing)
        has_hold = not (measure.follows_signal or measure.interval_s)  # then the readings may be events
        for time_ms in {run.first_ms, run.last_ms} if interval_ms else ():
            start_ms = time_ms - interval_ms // 2 if measure.interval_s else time_ms
            guessed = grid.guessed_cells(start_ms, start_ms + interval_ms) if has_hold else None
            margin_ms = interval_ms // STRADDLING_PARTS
            inner = range(int(start_ms + margin_ms), int(start_ms + interval_ms - margin_ms))
            for slot, _ in grid.parts(inner.start, inner.stop):
                period_start_ms, period_end_ms, *_ = grid.cells[cell := grid.cell_of[slot]]
                is_long = interval_ms * STRADDLING_PARTS > period_end_ms - period_start_ms
                crosses = inner.start < period_start_ms or inner.stop > period_end_ms
                if (guessed is None or cell in guessed) and ((crosses and is_long) or self._spans_shifts(inner)):
                    totals.note(cell, "straddling", self._membership.key, time_ms)

    def _spans_shifts(self, period: range) -> bool:
        grid = self._grid
        cells = {grid.cells[grid.cell_of[slot]] for slot, _ in grid.parts(period.start, period.stop)}
        return len(cells) > len({cell.start_ms for cell in cells})

    def _relabel(self, labels: str | None) -> None:
        if labels != self._labels:
            self._labels, self._totals = labels, self._membership.totals_for(labels)

    def _advance(self, time_ms: int, following: Run | None = None) -> None:
        """Book the time up to `time_ms`. `following` is the next run, if it is known."""
        booked_ms, self._booked_ms = self._booked_ms, max(self._booked_ms, time_ms)
        if (totals := self._totals) is None or time_ms <= self._grid.start_ms:
            return
        for valid_from_ms, valid_until_ms in self._valid_parts(following):
            start_ms, end_ms = max(valid_from_ms, booked_ms), min(valid_until_ms, time_ms)
            if start_ms < end_ms:
                self._miss(totals, booked_ms, start_ms)
                for slot, length_ms in self._grid.parts(start_ms, end_ms):
                    self._book_held(totals, slot, length_ms)
                booked_ms = end_ms
        self._miss(totals, booked_ms, time_ms)

    def _book_held(self, totals: Totals, slot: int, length_ms: int) -> None:
        cell, kind = self._cover(totals, slot, length_ms), self._kind
        if kind in ("integral", "mean", "time_in"):
            totals.add(cell, self._value * length_ms)
        elif kind == "last":
            self._last_values[totals, cell] = self._value
        elif self._spread_ms:
            totals.add(cell, self._value * length_ms / self._spread_ms)
        else:
            totals.add(cell, self._value if kind in ("min", "max") else 0.0)
        for doubt in () if self._measure.counts_events and not self._spread_ms else self._doubts:
            totals.note(cell, doubt, self._membership.key, 0)

    def _book_run(self, totals: Totals, slot: int, run: Run) -> None:
        assert run.first is not None and run.last is not None and run.inner is not None
        cell, kind = self._cover(totals, slot, run.last_ms - run.first_ms), self._kind
        if kind == "last":
            self._last_values[totals, cell] = run.last
        elif kind == "starts":
            was_stopped = not self._value and run.first_ms - self._good_ms <= MEMORY_MS
            totals.add(cell, run.inner + (run.first if was_stopped else 0.0))
        elif self._spread_ms:  # the last total is booked with the time that follows it
            totals.add(cell, run.inner - run.last)
        elif kind != "increase":
            totals.add(cell, run.inner)
        elif run.first_ms < run.last_ms:  # the increase is booked once it is final
            totals.add(cell, 0.0)
        for doubt in self._doubts:
            totals.note(cell, doubt, self._membership.key, 0)
        if run.doubt == "repeated":
            totals.note(cell, "repeated", self._membership.key, run.first_ms - centre_offset_ms(self._measure))

    def _cover(self, totals: Totals, slot: int, length_ms: int) -> int:
        """Count time with a value, and return its cell."""
        cell = self._grid.cell_of[slot]
        totals.held_ms[cell] += length_ms
        is_missing = self._is_incomplete or self._grid.is_gap[slot]
        (totals.missing_ms if is_missing else totals.covered_ms)[cell] += length_ms
        return cell

    def _miss(self, totals: Totals, start_ms: int, end_ms: int) -> None:
        for slot, length_ms in self._grid.parts(start_ms, min(end_ms, self._expected_until_ms)):
            totals.missing_ms[cell := self._grid.cell_of[slot]] += length_ms
            if not self._grid.is_gap[slot]:
                totals.note(cell, "missing", self._membership.key, 0)


class IntervalSeries(Series):
    """Each reading is the total of a declared interval, which it covers whether or not the source was collecting.

    It is booked at the centre of the interval. So a late timestamp, or a day of 23 hours, does not change its period.
    """

    def resume(self, run: Run, expired_ms: int) -> None:
        """See `Series`."""
        super().resume(self._centred(run), expired_ms)

    def add(self, runs: Sequence[Run]) -> None:
        """See `Series`."""
        super().add(list(map(self._centred, runs)))

    def _centred(self, run: Run) -> Run:
        offset_ms = centre_offset_ms(self._measure)
        return replace(run, first_ms=run.first_ms + offset_ms, last_ms=run.last_ms + offset_ms)

    def _advance(self, time_ms: int, following: Run | None = None) -> None:
        """The last half of an interval before a reading belongs to that reading."""
        if following is not None and is_good(following) and self._lacks_input(following) != self._is_incomplete:
            super()._advance(time_ms - round(self._measure.interval_s * 500), following)
            self._is_incomplete = self._lacks_input(following)
        super()._advance(time_ms, following)

    def _note_skipped(self, run: Run) -> None:
        """The coverage shows it."""

    def _valid_parts(self, following: Run | None) -> list[tuple[int, int]]:
        interval_ms, good_ms = round(self._measure.interval_s * 1000), self._good_ms
        next_ms = following.first_ms if following and is_good(following) else NEVER_MS
        if self._is_latest and next_ms - good_ms <= SKIPPED_INTERVALS * interval_ms:
            return [(good_ms, next_ms)]
        return [(good_ms, good_ms + interval_ms - interval_ms // 2), (next_ms - interval_ms // 2, next_ms)]
