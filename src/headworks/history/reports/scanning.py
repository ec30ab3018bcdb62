"""Reads the days of a range, and as many around it as its keys need.

A cell must not depend on the requested range. So each key is resumed from its last reading before the range, however
old, and followed until its next reading if that matters. The list of each day's keys finds these cheaply.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import reduce

from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.epochs import LOOKBACK_MS_MAX, lookback_start_ms
from headworks.history.reports.ledger import Ledger
from headworks.history.reports.measure_runs import Run, is_good
from headworks.history.reports.summaries import Summaries
from headworks.history.series.points import day_span
from headworks.model.history.reports import ReportSpec
from headworks.signals.timelines import MEMORY_MS

CONTEXT_MS = MEMORY_MS + LOOKBACK_MS_MAX + 2 * DAY_MS  # beyond a range, in which a reading can affect it
_QUALITY, _VALUE, _RETAINED = ":quality", ":value", ":retained"  # no label has such a name
_RunsByKey = dict[str, list[Run]]


class Scan:
    """`days` are those that have readings, in order."""

    def __init__(self, report: ReportSpec, days: list[int], summaries: Summaries, ledger: Ledger) -> None:
        self._grids, self._summaries, self._ledger = ledger.grids, summaries, ledger
        start_ms, end_ms = min(grid.start_ms for grid in self._grids), max(grid.end_ms for grid in self._grids)
        has_counters = any(measure.kind == "increase" for measure in report.measures)
        lookback_ms = start_ms - lookback_start_ms(start_ms) if has_counters else 0
        oldest = bisect_left(days, (start_ms - CONTEXT_MS) // DAY_MS)
        self._margin_ms = max(round(measure.interval_s * 1000) for measure in report.measures)
        first = bisect_left(days, (start_ms - max(self._margin_ms, lookback_ms)) // DAY_MS)
        end = bisect_left(days, -(-(end_ms + self._margin_ms) // DAY_MS))
        self._before, self._within, self._after = days[oldest:first], days[first:end], days[end:]
        self._pasts = [_RunsByKey() for _ in report.measures]  # the runs that determine the state after `_before`

    def run(self) -> Iterator[str]:
        """Feed the ledger, and yield the progress."""
        yield from self._look_back()
        self._ledger.add([[run for runs in past.values() for run in runs] for past in self._pasts])
        for count, day in enumerate(self._within, 1):
            span = day_span(day)
            near = range(span.start - self._margin_ms, span.stop + self._margin_ms)
            edges = [grid.edges_within(near) for grid in self._grids]
            is_final = not any(self._grids[0].now_ms in of_measure for of_measure in edges)
            for summary in self._summaries.of(day, edges, is_final=is_final):
                self._ledger.add(summary)
                yield f"reading day {count:,} of {len(self._within):,}"
        for day in self._after:
            if not any(needed := self._ledger.keys_that_need(day_span(day).start)):
                break
            yield from self._look_ahead(day, needed)

    def _look_back(self) -> Iterator[str]:
        settled = set[str]()  # the keys that need no earlier day
        for day in reversed(self._before):
            keys = set(self._summaries.keys(day)) - settled
            lacking = [{key for key in keys if self._lacks(number, key)} for number in range(len(self._pasts))]
            settled |= keys.difference(*lacking)
            latest = [_RunsByKey() for _ in self._pasts]
            for summary in self._summaries.of(day) if any(lacking) else ():
                for runs, needed, kept in zip(summary, lacking, latest, strict=True):
                    for run in (run for run in runs if run.key in needed):
                        kept[run.key] = self._followed_by(kept.get(run.key, []), run)
                yield "looking for earlier readings"
            for past, kept in zip(self._pasts, latest, strict=True):
                past.update({key: reduce(self._followed_by, past.get(key, ()), runs) for key, runs in kept.items()})
            yield "looking for earlier readings"

    def _lacks(self, number: int, key: str) -> bool:
        known = (self._state_set_by(run) for run in self._pasts[number].get(key, ()))
        return self._ledger.has(number, key) and bool({_VALUE, *self._ledger.grouping.fields}.difference(*known))

    def _followed_by(self, runs: Sequence[Run], run: Run) -> list[Run]:
        """Append a run, and drop those that it supersedes."""
        state = self._state_set_by(run)
        return [*(earlier for earlier in runs if not self._state_set_by(earlier) <= state), run]

    def _state_set_by(self, run: Run) -> set[str]:
        if run.doubt == "retained":
            return {_RETAINED}
        state = set(self._ledger.grouping.field_labels(run.labels))
        if run.first is not None:
            state.update([_QUALITY, _VALUE] if is_good(run) else [_QUALITY])
        return state

    def _look_ahead(self, day: int, needed: list[set[str]]) -> Iterator[str]:
        if not set[str]().union(*needed).isdisjoint(self._summaries.keys(day)):
            for summary in self._summaries.of(day):
                pairs = zip(summary, needed, strict=True)
                self._ledger.add([[run for run in runs if run.key in keys] for runs, keys in pairs])
                yield "looking for later readings"
