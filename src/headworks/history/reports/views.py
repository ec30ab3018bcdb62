"""The grid on which each measure is booked, and the way from its cells to those of the report. Pure.

A cost is booked in cells that each have one price, and a peak in its intervals. So the series know nothing of either,
and both are exact wherever the measure that they are based on is.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain

from headworks.history.reports.cells import Totals, rounded
from headworks.history.reports.counters import ROUNDING
from headworks.history.reports.periods import Calendar, Grid
from headworks.model.history.reports import MeasureSpec, ReportSpec

HOUR_S = 3600


class View:
    """An ordinary measure is booked on the report's own grid."""

    def __init__(self, grid: Grid) -> None:
        self.grid = grid

    def reported(self, totals: Totals) -> Totals:
        """The totals in the cells of the report."""
        return totals


def view_of(measure: MeasureSpec, report: ReportSpec, calendar: Calendar, grid: Grid) -> View:
    """`grid` is the report's."""
    if measure.peak_s:
        return _PeakView(measure, calendar, grid)
    if measure.prices:
        return _CostView(grid, _prices_by_start(measure, report, calendar, grid))
    return View(grid)


def _prices_by_start(
    measure: MeasureSpec, report: ReportSpec, calendar: Calendar, grid: Grid
) -> dict[int, float | None]:
    """None before the first date."""
    sheets = dict[int, dict[str, float]]({0: {}})
    for price in measure.prices:
        sheets.setdefault(calendar.price_start(price), {})[price.band] = price.amount
    bands = calendar.timetable(report.bands, range(grid.start_ms, grid.end_ms)) or {0: ""}
    dates_ms, band_starts_ms = sorted(sheets), sorted(bands)
    prices, previous = dict[int, float | None]({0: None}), None
    for time_ms in sorted(at for at in {*sheets, *bands} if at >= max(0, band_starts_ms[0])):
        sheet = sheets[dates_ms[bisect_right(dates_ms, time_ms) - 1]]
        amount = sheet.get(bands[band_starts_ms[bisect_right(band_starts_ms, time_ms) - 1]], sheet.get(""))
        if amount != previous:
            prices[time_ms] = previous = amount
    return prices


class _CostView(View):
    def __init__(self, grid: Grid, prices: Mapping[int, float | None]) -> None:
        super().__init__(grid.priced(prices))
        parts = {cell: list[int]() for cell in grid.cells}
        for number, cell in enumerate(self.grid.cells):
            parts[cell._replace(price=None)].append(number)
        self._parts = list(parts.values())

    def reported(self, totals: Totals) -> Totals:
        """Time without a price is missing."""
        for number, cell in enumerate(self.grid.cells):
            if cell.price is not None:
                totals.scale(number, cell.price)
            elif totals.values[number] is not None or totals.covered_ms[number]:
                totals.values[number] = None
                totals.missing_ms[number] += totals.covered_ms[number]
                totals.covered_ms[number] = 0
                totals.note(number, "unpriced", "", 0)
        return totals.merged(self._parts)


class _PeakView(View):
    """An interval belongs to the cell in which it begins."""

    def __init__(self, measure: MeasureSpec, calendar: Calendar, grid: Grid) -> None:
        if HOUR_S % measure.peak_s == 0:  # a utility's intervals do not move with a day that begins at 05:50
            calendar = calendar._replace(day_starts_minute=0)
        starts = calendar.starts(f"{round(measure.peak_s / 60)}m", range(grid.start_ms, grid.end_ms))
        super().__init__(grid.in_intervals(starts))
        self._parts = [list[int]() for _ in grid.cells]
        for number, interval in enumerate(self.grid.cells):
            if (slot := grid.slot_at(interval.start_ms)) is not None:
                self._parts[grid.cell_of[slot]].append(number)

    def reported(self, totals: Totals) -> Totals:
        """See `View`."""
        return Peaks(totals, self.grid, self._parts)


class Peaks(Totals):
    """Keeps the `loads` of all intervals of the `grid`, because the peak of several groups is that of their sum.

    `parts` has the numbers of each cell's intervals. The earliest of equal peaks counts. Time without readings adds
    nothing to an interval, as otherwise one high reading before an outage would become the peak.
    """

    def __init__(self, loads: Totals, grid: Grid, parts: Sequence[Sequence[int]]) -> None:
        super().__init__(loads.measure, len(parts))
        self._loads, self._grid, self._parts = loads, grid, parts
        sums = loads.merged(parts)
        self.held_ms, self.covered_ms, self.missing_ms = sums.held_ms, sums.covered_ms, sums.missing_ms
        self.notes, self.sparse = sums.notes, loads.sparse
        self._times_ms = list[int | None]([None] * len(parts))
        amounts, unit_ms = loads.results(), 1000 * loads.measure.time_unit_s
        for cell, numbers in enumerate(parts):
            incomplete = dict[int, float]()
            for number in numbers:
                if (amount := amounts[number]) is None:
                    continue
                interval, highest = grid.cells[number], self.values[cell]
                rate = amount * (unit_ms / (interval.end_ms - interval.start_ms))
                if highest is None or rate > highest:
                    self.values[cell], self._times_ms[cell] = rate, interval.start_ms
                if loads.missing_ms[number] or interval.end_ms > grid.end_ms:
                    incomplete[number] = rate
            self._note_incomplete(cell, incomplete)

    def _note_incomplete(self, cell: int, rates: Mapping[int, float]) -> None:
        """Note an interval that has the peak, or whose covered time has a higher mean. A counter loses nothing."""
        loads, highest = self._loads, self.values[cell] or 0.0
        for number, rate in rates.items():
            start_ms, end_ms, *_ = self._grid.cells[number]
            share = (min(end_ms, self._grid.end_ms) - start_ms) / (end_ms - start_ms)
            if (missing_ms := loads.missing_ms[number]) and loads.measure.kind != "increase":
                share *= loads.covered_ms[number] / (loads.covered_ms[number] + missing_ms)
            if start_ms == self._times_ms[cell] or (rate > 0 and rate > highest * share * (1 + ROUNDING)):
                self.note(cell, "partial", "", start_ms)

    def merged(self, parts: Sequence[Sequence[int]]) -> Totals:
        """See `Totals`."""
        numbers = [sorted(chain.from_iterable(self._parts[cell] for cell in cells)) for cells in parts]
        return Peaks(self._loads, self._grid, numbers)

    def combined(self, others: Iterable[Totals]) -> Totals:
        """The coincident peaks."""
        loads = (item._loads for item in others if isinstance(item, Peaks))
        return Peaks(self._loads.combined(loads), self._grid, self._parts)

    def results(self) -> list[float | None]:
        """See `Totals`."""
        return [None if value is None else rounded(value) for value in self.values]

    def times(self) -> list[int | None]:
        """See `Totals`."""
        return self._times_ms
