"""Connects the keys of a report with their groups, and limits its size."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import partial

from headworks.errors import Refused
from headworks.history.files.series_keys import record_key
from headworks.history.reports.cells import Totals
from headworks.history.reports.counter_series import CounterSeries
from headworks.history.reports.dated_series import DatedSeries
from headworks.history.reports.measure_runs import Run, Summary
from headworks.history.reports.series import IntervalSeries, Membership, Series
from headworks.history.reports.summaries import Summaries
from headworks.history.reports.views import View
from headworks.model.history.reports import MeasureSpec, ReportSpec
from headworks.model.signals.devices import Labels
from headworks.signals.grouping import Group, Grouping

VALUES_MAX = 2_000_000  # rows times measures
KEY_PERIODS_MAX = 10_000_000  # keys times measures times periods
WAITING_RUNS_MAX = 100_000
_AnySeries = Series | DatedSeries


class Ledger:
    """The series of each measure and key, and the totals of each group. `mixed` is the result of `mixed_periods`."""

    def __init__(
        self,
        report: ReportSpec,
        views: Sequence[View],
        grouping: Grouping,
        summaries: Summaries,
        expired_ms: int = 0,
        *,
        mixed: Mapping[str, Sequence[range]],
        windowed: Collection[MeasureSpec],
    ) -> None:
        self._windowed = windowed
        self._expired_ms, self._mixed = expired_ms, mixed
        self._mixed_totals = set[tuple[int, str, Group]]()  # the measures and groups in which such keys count
        self._measures, self._views, self.grouping, self._summaries = report.measures, views, grouping, summaries
        self.grids = [view.grid for view in views]  # by measure
        self._groups = dict[Group, list[Totals]]()
        self._series = [dict[str, _AnySeries | None]() for _ in report.measures]  # None for a key of another measure
        self._waiting = [defaultdict[str, list[Run]](list) for _ in report.measures]
        self._waiting_count = self._key_periods = 0

    def has(self, number: int, key: str) -> bool:
        """Whether a measure applies to a series."""
        pattern, key = self._measures[number].key, record_key(key)
        return self.grouping.selects(key) and (not pattern or fnmatchcase(key, pattern))

    def add(self, summary: Summary) -> None:
        """Book the runs of all measures. They wait for those of further days, which the fast path takes at once."""
        for runs, waiting in zip(summary, self._waiting, strict=True):
            self._waiting_count += len(runs)
            for run in runs:
                waiting[run.key].append(run)
        if self._waiting_count >= WAITING_RUNS_MAX:
            self._book_waiting()

    def _book_waiting(self) -> None:
        for number, waiting in enumerate(self._waiting):
            for key, runs in waiting.items():
                if series := self._series_of(number, key):
                    series.add(runs)
            waiting.clear()
        self._waiting_count = 0

    def resume(self, summary: Summary) -> None:
        """Begin with the last readings that have expired."""
        for number, runs in enumerate(summary):
            for run in runs:
                if series := self._series_of(number, run.key):
                    series.resume(run, self._expired_ms)

    def keys_that_need(self, start_ms: int) -> list[set[str]]:
        """For each measure, the series whose cells the readings from a time after the range on can still change."""
        self._book_waiting()
        return [{key for key, series in known.items() if series and series.needs(start_ms)} for known in self._series]

    def was_steady(self, key: str) -> bool:
        """Whether a device may have had a value when the history begins, from a reading that has expired."""
        return any(self._was_steady(number, key) for number in range(len(self._measures)))

    def _was_steady(self, number: int, key: str) -> bool:
        measure = self._measures[number]
        if not (self._expired_ms and _holds_values(measure) and self.has(number, key)):
            return False
        return self._summaries.timeline(measure, key).is_steady_at(self._expired_ms)

    def _series_of(self, number: int, key: str) -> _AnySeries | None:
        known = self._series[number]
        return known[key] if key in known else self._create(number, key)

    def finish(self, expired_keys: Sequence[str] = ()) -> dict[Group, list[Totals]]:
        """The totals. All readings of the `expired_keys` are gone."""
        self._book_waiting()
        for number, known in enumerate(self._series):
            seen = set(map(record_key, known))
            expired = expired_keys if _holds_values(self._measures[number]) else ()
            for key in dict.fromkeys((*self.grouping.listed, *expired)):
                if key not in seen:
                    self._create(number, key)
            for series in filter(None, known.values()):
                series.finish()
        for number, key, group in self._mixed_totals:
            grid, own = self.grids[number], self._groups[group][number]
            for cell in {
                grid.cell_of[slot] for part in self._mixed[key] for slot, _ in grid.parts(part.start, part.stop)
            }:
                if own.values[cell] is not None:
                    own.note(cell, "mixed", key, 0)
        return {
            group: [view.reported(item) for view, item in zip(self._views, totals, strict=True)]
            for group, totals in self._groups.items()
        }

    def _create(self, number: int, key: str) -> _AnySeries | None:
        parts = list(self._parts(number, key)) if self.has(number, key) else []
        series: _AnySeries | None = DatedSeries(parts) if parts[1:] else next(iter(parts), None)
        if series:
            self._key_periods += len(self.grids[number].cell_of)
            self._check_size(self._key_periods, KEY_PERIODS_MAX, "combinations of key, measure and period")
            if self._was_steady(number, key):
                series.expect_from(self._expired_ms)
        self._series[number][key] = series
        return series

    def _parts(self, number: int, key: str) -> Iterator[Series]:
        """A series for each period in which the key counts."""
        measure, name = self._measures[number], record_key(key)
        for period, labels in self.grouping.periods(name):
            if (grid := self.grids[number].within(period)) is None:
                continue
            totals_for = partial(self._totals_for, number, name, labels, {})
            is_listed, is_polled = name in self.grouping.listed, self._summaries.is_polled(name)
            membership = Membership(name, is_listed, totals_for, is_polled, is_windowed=measure in self._windowed)
            arguments = measure, grid, membership, self._summaries.timeline(measure, key)
            if measure.kind == "increase":
                yield CounterSeries(*arguments, partial(self._summaries.readings_of, number))
            else:
                yield IntervalSeries(*arguments) if measure.interval_s else Series(*arguments)

    def _totals_for(
        self, number: int, key: str, listed: Labels, remembered: Labels, labels: str | None
    ) -> Totals | None:
        remembered.update(self.grouping.field_labels(labels))
        if (group := self.grouping.group_of(key, remembered | listed)) is None:
            return None
        if group not in self._groups:
            cell_counts = [len(grid.cells) for grid in self.grids]
            self._check_size((len(self._groups) + 1) * sum(cell_counts), VALUES_MAX, "values")
            self._groups[group] = list(map(Totals, self._measures, cell_counts))
        if key in self._mixed:
            self._mixed_totals.add((number, key, group))
        return self._groups[group][number]

    def _check_size(self, count: int, count_max: int, noun: str) -> None:
        if count <= count_max:
            return
        hint = "choose longer periods, or a shorter range"
        if any(measure.peak_s for measure in self._measures):
            hint = "each interval of a peak counts as a period; choose a shorter range, or fewer groups"
        raise Refused(f"it has more than {count_max:,} {noun}", hint=hint)


def _holds_values(measure: MeasureSpec) -> bool:
    """Whether a reading of any age can affect a cell."""
    return measure.holds_forever and not measure.counts_events
