"""The values of all measures, including formulas and comparisons, with their coverage and notes. Pure.

A total is not the sum of rounded rows. The measures that read the history are added up at each `Level`, and formulas
are evaluated again on the results. So the total of a ratio is the ratio of the totals.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple, get_args

from headworks.history.reports.cells import NoteKind, Totals, rounded
from headworks.history.reports.periods import Calendar, Cell
from headworks.history.reports.tallies import Tally
from headworks.model.history.formulas import Formula, evaluate, parse_formula
from headworks.model.history.reports import BAND, KEY, SHIFT, TOTAL, Lag, MeasureSpec, ReportSpec, compared_names
from headworks.signals.grouping import Group
from headworks.signals.index import natural

IN_PROGRESS, GAP = "in progress", "gap in the history"
NEW_PRICE = "price changes within the period"
GUESSES = frozenset(get_args(NoteKind)) - {"missing", "unpriced"}  # the coverage shows these two
ALL: Group = ()


class Level(NamedTuple):
    """The granularity of a table. `splits` are the shifts and bands in a report's `by`.

    `starts` has the boundaries of longer periods, each of which includes the report's periods that begin in it.
    """

    periods: bool
    groups: bool
    splits: bool
    starts: tuple[int, ...] = ()
    is_summary: bool = False

    @property
    def has_own_periods(self) -> bool:
        """Whether its periods are those of the report."""
        return self.periods and not self.starts


ROWS, TOTALS = Level(True, True, True), Level(False, True, True)
PERIODS, GRAND_TOTAL = Level(True, False, False), Level(False, False, False)


@dataclass
class Figures:
    """One measure of one group, by cell. The coverage is None where the group has no key with this measure."""

    values: list[float | None]
    coverages: list[float | None]
    remarks: dict[int, list[str]] = field(default_factory=dict)
    guessed: set[int] = field(default_factory=set)
    times: Sequence[int | None] = ()  # of a peak

    @classmethod
    def empty(cls, cell_count: int) -> Figures:
        """Those of a group without keys."""
        return cls([None] * cell_count, [None] * cell_count, times=[None] * cell_count)

    def is_absent(self, cell: int) -> bool:
        """Whether no value is expected."""
        return self.values[cell] is None and self.coverages[cell] is None

    def remark(self, cell: int, *texts: str) -> None:
        """Add notes, each only once."""
        if texts:
            self.remarks[cell] = list(dict.fromkeys([*self.remarks.get(cell, ()), *texts]))


_Part = tuple[Group, int, dict[str, Figures], int]  # a group and cell, and the figures and number of a cell within it


class Sheet(NamedTuple):
    """The figures of one level, by group and measure. `remarks` apply to all of them."""

    cells: list[Cell]
    remarks: dict[int, list[str]]
    groups: dict[Group, dict[str, Figures]]


class EarlierSpan(NamedTuple):
    """Where to find the counterpart of a period or range. `remark` is set if only its beginning counts."""

    evaluation: Evaluation
    start_ms: int
    remark: str = ""
    is_uneven: bool = False  # it has a leap day that the later range lacks, or the reverse


class Earlier(NamedTuple):
    """The counterparts of the periods, by their start, and that of the whole range."""

    periods: Mapping[int, EarlierSpan]
    range: EarlierSpan | None


class Declared(NamedTuple):
    """The report's own `per`, if a request has another. `evaluation` has those periods that lie within the range."""

    per: str
    starts: Sequence[int]
    evaluation: Evaluation | None


class Evaluation:
    """The figures of one tally. Without `earlier`, it omits the measures that depend on a comparison."""

    def __init__(
        self,
        report: ReportSpec,
        tally: Tally,
        calendar: Calendar,
        earlier: Mapping[Lag, Earlier] | None = None,
        declared: Declared | None = None,
    ) -> None:
        self._report, self._tally, self._calendar = report, tally, calendar
        self._earlier, self._declared = earlier or {}, declared
        self._compared = compared_names(report.measures)
        self.sheet = cache(self._sheet)

    def _sheet(self, level: Level) -> Sheet:
        parts = self._parts(level)
        sheet = Sheet(list(parts), self._remarks(parts.values()), {})
        grid, names_keys = self._tally.grid, KEY not in self._report.by or not level.groups
        for group, totals in self._groups(level).items():
            merged = totals if sheet.cells == grid.cells else [item.merged([*parts.values()]) for item in totals]
            measures = zip(self._report.read_measures, merged, strict=True)
            sheet.groups[group] = {measure.name: self._read(measure, item, names_keys) for measure, item in measures}
            if self._marks_late_starts(level):
                for total, item in zip(sheet.groups[group].values(), totals, strict=True):
                    self._mark_late_start(total, item, parts.values())
        lags = {} if level.starts else self._earlier
        counterparts = {lag: self._counterparts(earlier, level, sheet.cells) for lag, earlier in lags.items()}
        self._add_former_groups(sheet, counterparts.values(), level)
        for measure in self._report.measures:
            if measure.kind == "formula" and (lags or measure.name not in self._compared):
                self._add_formula(sheet, measure, level)
            elif measure.lag in counterparts:
                for group, figures in sheet.groups.items():
                    figures[measure.name] = _previous(measure.expression, group, counterparts[measure.lag])
        ordered = sorted(sheet.groups.items(), key=lambda item: (list(map(natural, item[0])), item[0]))
        return sheet._replace(groups=dict(ordered))

    def _parts(self, level: Level) -> dict[Cell, list[int]]:
        """The cells of a level, each with those of the grid that it consists of."""
        grid, parts = self._tally.grid, defaultdict[Cell, list[int]](list)
        for number, cell in enumerate(grid.cells):
            parts[self._enclosing(cell, level)].append(number)
        last_slots = {number: slot for slot, number in enumerate(grid.cell_of)}  # the order matters for `last`
        return {cell: sorted(numbers, key=last_slots.__getitem__) for cell, numbers in parts.items()}

    def _enclosing(self, cell: Cell, level: Level) -> Cell:
        grid, splits = self._tally.grid, self._report.splits if level.splits else ()
        bounds = (cell.start_ms, cell.end_ms) if level.periods else (grid.start_ms, grid.cells[-1].end_ms)
        if level.starts:
            index = bisect_right(level.starts, cell.start_ms)
            bounds = level.starts[index - 1], level.starts[index]
        has_shift = SHIFT in splits or (level.has_own_periods and self._report.per == SHIFT)
        return Cell(*bounds, cell.shift if has_shift else "", cell.band if BAND in splits else "")

    def _groups(self, level: Level) -> Mapping[Group, Sequence[Totals]]:
        groups = self._tally.groups
        if level.groups or not groups:
            return groups
        combined = [first.combined(others) for first, *others in zip(*groups.values(), strict=True)]
        for item, parts in zip(combined, zip(*groups.values(), strict=True), strict=True):
            # In a sum, a key that moves would count once for each of its groups.
            has_no_total = item.measure.is_per_device or (item.measure.kind == "last" and self._tally.keys_move)
            if has_no_total and sum(any(part.covered_ms) or any(part.missing_ms) for part in parts) > 1:
                item.values = [None] * len(item.values)
        return {ALL: combined}

    def _remarks(self, parts: Iterable[Sequence[int]]) -> dict[int, list[str]]:
        grid, remarks = self._tally.grid, defaultdict[int, list[str]](list)
        with_gaps = {cell for cell, is_gap in zip(grid.cell_of, grid.is_gap, strict=True) if is_gap}
        for number, cells in enumerate(parts):
            if not with_gaps.isdisjoint(cells):
                remarks[number].append(GAP)
            if grid.cells[cells[-1]].end_ms > grid.now_ms:
                remarks[number].append(IN_PROGRESS)
        return dict(remarks)

    def _read(self, measure: MeasureSpec, totals: Totals, names_keys: bool) -> Figures:
        clock = self._calendar.clock
        remarks = {cell: list(totals.remarks(cell, clock, names_keys=names_keys)) for cell in totals.notes}
        times = totals.times() if measure.peak_s else ()
        return Figures(totals.results(), totals.coverages(), remarks, totals.noted(GUESSES), times)

    def _marks_late_starts(self, level: Level) -> bool:
        """The plain totals of amounts keep their documented notes. Bills, comparisons and summaries need this one."""
        is_plain = not any(item.is_derived or item.prices or item.peak_s for item in self._report.measures)
        return not (level.has_own_periods or self._tally.keys_move) and (level.is_summary or not is_plain)

    def _mark_late_start(self, figures: Figures, totals: Totals, parts: Iterable[Sequence[int]]) -> None:
        """A meter whose readings begin on 12 March has complete days from then on, but not a complete March."""
        cells, coverages = self._tally.grid.cells, totals.coverages()
        for number, part in enumerate(parts):
            first = next((cell for cell in part if coverages[cell] is not None), None)
            if first is not None and cells[first].start_ms > min(cells[cell].start_ms for cell in part):
                figures.remark(number, f"no readings before {self._calendar.clock(cells[first].start_ms)}")
                figures.guessed.add(number)

    def _counterparts(self, earlier: Earlier, level: Level, cells: Sequence[Cell]) -> list[_Counterpart | None]:
        positions = cache(lambda evaluation: _positions(evaluation.sheet(level).cells))
        counterparts = list[_Counterpart | None]()
        for cell in cells:
            source = earlier.periods.get(cell.start_ms) if level.periods else earlier.range
            number = source and positions(source.evaluation).get((source.start_ms, cell.shift, cell.band))
            if source is None or number is None:
                counterparts.append(None)
            else:
                counterparts.append(
                    _Counterpart(source.evaluation.sheet(level), number, source.remark, source.is_uneven)
                )
        return counterparts

    def _add_former_groups(self, sheet: Sheet, lags: Iterable[Sequence[_Counterpart | None]], level: Level) -> None:
        """A meter that has since been retired still belongs to the earlier total."""
        sheets = {id(item.sheet): item.sheet for counterparts in lags for item in counterparts if item}
        former = {group for earlier in sheets.values() for group in earlier.groups}
        if level != ROWS and level.groups and self._earlier:
            former.update(self.sheet(ROWS).groups)
        for group in former - sheet.groups.keys():
            empty = Figures.empty(len(sheet.cells))
            sheet.groups[group] = {measure.name: empty for measure in self._report.read_measures}

    def _add_formula(self, sheet: Sheet, measure: MeasureSpec, level: Level) -> None:
        formula, names = parse_formula(measure.expression), measure.inputs
        for figures in sheet.groups.values():
            figures[measure.name] = _calculated(formula, {name: figures[name] for name in names})
        if measure.total == "sum" and self._declared:
            self._replace_by_declared(sheet, measure.name, level, self._declared)
        elif measure.total == "sum" and level != ROWS:
            _replace_by_sums(sheet, measure.name, self._finer(sheet, level, ROWS))
        elif measure.prices:
            self._apply_prices(sheet, measure)
        elif not level.has_own_periods:
            self._rate_presence(sheet, measure.name, [name for name in names if name not in self._compared], level)

    def _apply_prices(self, sheet: Sheet, measure: MeasureSpec) -> None:
        """The cost of a peak. It has the price at the start of its period."""
        starts = list(map(self._calendar.price_start, measure.prices))
        for number, cell in enumerate(sheet.cells):
            count = bisect_right(starts, cell.start_ms)
            for figures in (group[measure.name] for group in sheet.groups.values()):
                if (peak := figures.values[number]) is None:
                    continue
                if not count:
                    figures.values[number], figures.coverages[number] = None, 0.0
                    figures.remark(number, "no price")
                    continue
                figures.values[number] = rounded(peak * measure.prices[count - 1].amount)
                if count < bisect_left(starts, cell.end_ms):
                    figures.remark(number, NEW_PRICE)
                    figures.guessed.add(number)

    def _finer(self, sheet: Sheet, level: Level, finer: Level) -> Iterator[_Part]:
        """Each group and cell of a sheet, once with the figures and the number of each finer cell within it."""
        details, numbers = self.sheet(finer), {cell: number for number, cell in enumerate(sheet.cells)}
        enclosing = [numbers[self._enclosing(cell, level)] for cell in details.cells]
        for group, figures in details.groups.items():
            if (own := group if level.groups else ALL) in sheet.groups:
                yield from ((own, cell, figures, part) for part, cell in enumerate(enclosing))

    def _replace_by_declared(self, sheet: Sheet, name: str, level: Level, declared: Declared) -> None:
        """A monthly bill has one fixed charge. So a year has the sum of twelve bills, and a day has none."""
        whole = self._whole_cells(sheet, level, declared.starts)
        remark = "only for the whole range" if declared.per == TOTAL else f"only per {declared.per}"
        for figures in (group[name] for group in sheet.groups.values()):
            for number in range(len(sheet.cells)):
                if number not in whole and not figures.is_absent(number):
                    figures.coverages[number], figures.remarks[number] = 0.0, [remark]
                    figures.guessed.discard(number)
                figures.values[number] = None
        if declared.evaluation is None:
            return
        rows, splits = declared.evaluation.sheet(ROWS), self._report.splits if level.splits else ()
        starts = [cell.start_ms for cell in rows.cells]
        pairs = [
            (number, part)
            for number, cell in whole.items()
            for part in range(bisect_left(starts, cell.start_ms), bisect_left(starts, cell.end_ms))
            if all(getattr(rows.cells[part], split) == getattr(cell, split) for split in splits)
        ]
        groups = ((group if level.groups else ALL, figures) for group, figures in rows.groups.items())
        parts = ((own, cell, figures, part) for own, figures in groups if own in sheet.groups for cell, part in pairs)
        _replace_by_sums(sheet, name, parts)

    def _whole_cells(self, sheet: Sheet, level: Level, starts: Sequence[int]) -> dict[int, Cell]:
        """The cells that consist of whole periods, by their number. A total may end with a running period."""
        edges, is_total = set(starts), not level.has_own_periods or self._report.per == TOTAL
        return {
            number: cell
            for number, cell in enumerate(sheet.cells)
            if cell.start_ms in edges
            and (cell.end_ms in edges or (is_total and cell.end_ms >= self._tally.grid.now_ms))
        }

    def _rate_presence(self, sheet: Sheet, name: str, inputs: Sequence[str], level: Level) -> None:
        """A scale that was installed in March is complete, but the year's kWh per tonne are not."""
        periods = defaultdict[tuple[Group, int], list[bool]](list)
        for group, cell, figures, part in self._finer(sheet, level, level._replace(periods=True, starts=())):
            absences = [figures[measure].is_absent(part) for measure in inputs]
            if not all(absences):
                periods[group, cell].append(not any(absences))
        for (group, cell), complete in periods.items():
            if not all(complete) and (total := sheet.groups[group][name]).values[cell] is not None:
                _lower(total, cell, sum(complete), len(complete), "an input is missing from {:,} of {:,} periods")


class _Counterpart(NamedTuple):
    sheet: Sheet
    cell: int
    remark: str
    is_uneven: bool


def _replace_by_sums(sheet: Sheet, name: str, rows: Iterable[_Part]) -> None:
    """`total: sum`. A row without a value makes the sum incomplete."""
    by_cell = defaultdict[tuple[Group, int], list[tuple[Figures, int]]](list)
    for group, cell, figures, part in rows:
        if not figures[name].is_absent(part):
            by_cell[group, cell].append((figures[name], part))
    for (group, cell), parts in by_cell.items():
        total = sheet.groups[group][name]
        values = [value for row, part in parts if (value := row.values[part]) is not None]
        total.values[cell] = rounded(sum(values)) if values else None
        if any(part in row.guessed for row, part in parts):
            total.guessed.add(cell)
            total.remark(cell, *(NEW_PRICE for row, part in parts if NEW_PRICE in row.remarks.get(part, ())))
        if len(values) < len(parts):
            _lower(total, cell, len(values), len(parts), "no value in {:,} of {:,} rows")


def _positions(cells: Sequence[Cell]) -> dict[tuple[int, str, str], int]:
    return {(cell.start_ms, cell.shift, cell.band): number for number, cell in enumerate(cells)}


def _previous(name: str, group: Group, counterparts: Sequence[_Counterpart | None]) -> Figures:
    figures = Figures.empty(len(counterparts))
    for cell, counterpart in enumerate(counterparts):
        if counterpart is None or group not in counterpart.sheet.groups:
            continue
        sheet, number, remark, is_uneven = counterpart
        if (earlier := sheet.groups[group][name]).is_absent(number):
            continue
        figures.values[cell], figures.coverages[cell] = earlier.values[number], earlier.coverages[number]
        gaps = [text for text in sheet.remarks.get(number, ()) if text == GAP]
        figures.remark(cell, *earlier.remarks.get(number, ()), *gaps, *filter(None, [remark]))
        is_incomplete = earlier.values[number] is not None and (earlier.coverages[number] or 0.0) < 1
        if is_incomplete:
            figures.remark(cell, "earlier period incomplete")
        if is_uneven:
            figures.remark(cell, "only one of the ranges has 29 February")
        if is_incomplete or is_uneven or number in earlier.guessed:
            figures.guessed.add(cell)
    return figures


def _calculated(formula: Formula, inputs: Mapping[str, Figures]) -> Figures:
    """Has the lowest coverage of its inputs, and all their notes."""
    figures = Figures.empty(len(next(iter(inputs.values())).values))
    for item in inputs.values():
        figures.guessed |= item.guessed
        for cell, remarks in item.remarks.items():
            figures.remark(cell, *remarks)
    for cell in range(len(figures.values)):
        if all(item.is_absent(cell) for item in inputs.values()):
            continue
        values = {name: value for name, item in inputs.items() if (value := item.values[cell]) is not None}
        if len(values) < len(inputs):
            figures.coverages[cell] = 0.0
            figures.remark(cell, f"no value of {', '.join(name for name in inputs if name not in values)}")
            continue
        rates = (rate for item in inputs.values() if (rate := item.coverages[cell]) is not None)
        figures.coverages[cell] = min(rates, default=None)
        try:
            figures.values[cell] = rounded(evaluate(formula, values))
        except ZeroDivisionError:
            figures.remark(cell, "division by zero")
    return figures


def _lower(total: Figures, cell: int, complete: int, count: int, remark: str) -> None:
    share, coverage = complete * 10_000 // count / 10_000, total.coverages[cell]
    total.coverages[cell] = share if coverage is None else min(share, coverage)
    total.remark(cell, remark.format(count - complete, count))
