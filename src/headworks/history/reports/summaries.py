"""Finds the runs of each day for a report, and caches them with those of trends (`series/summaries.py`).

The subject of a summary covers everything besides the day's rows that determines its runs, so none is ever invalidated.
"""

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, lru_cache, reduce

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.file_names import DAY_MS
from headworks.history.files.series_keys import origin_of, record_key
from headworks.history.reports.held_fields import HeldFields
from headworks.history.reports.lifetimes import centre_offset_ms, run_gap_ms_max
from headworks.history.reports.measure_runs import Run, Summary, last_of_instants, summary_of
from headworks.history.reports.readings import RETAINED, KeyFilter, Readings, StoredDays, split_column, table_source
from headworks.history.series.points import day_span
from headworks.history.series.runs import Dividers
from headworks.history.series.summaries import Subject
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import Reading
from headworks.signals.timelines import MEMORY_MS, Timeline, Timelines

CACHED_RUNS_MAX = 250_000  # of one day
REREAD_DAYS_MAX = 4


class Summaries:
    """`identity` must change whenever the code, the expressions, the zone or the selected keys do."""

    def __init__(
        self,
        measures: Sequence[MeasureSpec],
        days: StoredDays,
        readings: Readings,
        keys: KeyFilter,
        *,
        timelines: Timelines,
        identity: object,
        expired: Sequence[pa.Table] = (),
    ) -> None:
        self._measures, self._days, self._readings, self._keys = measures, days, readings, keys
        self._identity = _subject(identity)
        self._timelines, self._polled_keys = timelines, frozenset(timelines.null_marking_keys)
        self._values_of = lru_cache(REREAD_DAYS_MAX)(self._read_key)
        self._expired, polled_keys = expired, timelines.null_marking_keys
        self._held = [
            HeldFields(number, measure, readings, days, self, selected=keys, polled_keys=polled_keys, expired=expired)
            for number, measure in enumerate(measures)
        ]

    def timeline(self, measure: MeasureSpec, series_key: str, field: str = "") -> Timeline:
        """The outages and timings of the fields that a measure reads from a series, or of one of them."""
        origin = origin_of(series_key) if self._readings.per_node else None
        fields = frozenset([field]) if field else self._readings.measured[measure]
        return self._timelines.of(record_key(series_key), origin, fields)

    def is_polled(self, key: str) -> bool:
        """Whether a device's failed readings have all its fields, as nulls."""
        return key in self._polled_keys

    def of_states(self) -> Iterator[Summary]:
        """A run for each of the last readings that have expired."""

        def runs_of(number: int, rows: pa.Table) -> list[Run]:
            dividers = Dividers(sorted(rows["time"].to_pylist()), (), MEMORY_MS)
            return summary_of(rows, [(number, self._measures[number])], lambda *_: dividers)[0]

        def completed(number: int, starts_ms: dict[str, int]) -> list[Run]:
            return runs_of(number, _completed_from(self._held[number].of_expired(starts_ms), number, starts_ms))

        parts = self._readings.of(map(table_source, self._expired), self._keys)
        summaries = ([runs_of(number, rows) for number in range(len(self._measures))] for rows in parts)
        return _without_split_runs(summaries, completed)

    def of(self, day: int, edges: Sequence[Sequence[int]] = (), *, is_final: bool = True) -> Iterator[Summary]:
        """The runs of a day in parts. No run crosses the `edges` of its measure. Only final ones are worth caching."""
        span = day_span(day)
        subject = _subject(self._identity, edges, self._timelines.fingerprint(span)) if is_final else None
        edges_of = dict(zip(self._measures, map(tuple, edges or [()] * len(self._measures)), strict=True))
        of_timeline = cache(lambda measure, timeline: _dividers(span, edges_of[measure], measure, timeline))

        def dividers(measure: MeasureSpec, series_key: str) -> Dividers:
            return of_timeline(measure, self.timeline(measure, series_key))

        def read() -> Iterator[Summary]:
            for rows in self._readings.of(self._days.sources(day), self._keys):
                yield summary_of(rows, enumerate(self._measures), dividers)

        def completed(number: int, starts_ms: dict[str, int]) -> list[Run]:
            held = self._held[number]
            before = held.before(day, starts_ms)

            def complete() -> Iterator[Summary]:
                rows = _completed_from(held.of_day(day, starts_ms, before), number, starts_ms)
                yield summary_of(rows, [(number, self._measures[number])], dividers)

            inputs = subject, number, starts_ms, held.fingerprint(before, span)
            ((runs,),) = self._through_cache(subject and _subject(*inputs), day, complete)
            return runs

        return _without_split_runs(self._through_cache(subject, day, read), completed)

    def _through_cache(
        self, subject: Subject | None, day: int, read: Callable[[], Iterator[Summary]]
    ) -> Iterator[Summary]:
        if subject and (cached := self._days.summary(subject, day, list[Summary])) is not None:
            yield from cached
            return
        parts, count = list[Summary](), 0
        for summary in read():
            count += sum(map(len, summary))
            if count <= CACHED_RUNS_MAX:
                parts.append(summary)
            yield summary
        if subject and count <= CACHED_RUNS_MAX:
            self._days.store(subject, day, parts)

    def table(self, day: int, name: object, compute: Callable[[], pa.Table]) -> pa.Table:
        """See `DayIndex`."""
        subject = _subject("table", self._identity, name)
        if cached := self._days.summary(subject, day, bytes):
            return pa.ipc.open_stream(cached).read_all()
        rows, sink = compute(), pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, rows.schema) as writer:
            writer.write_table(rows)
        self._days.store(subject, day, sink.getvalue().to_pybytes())
        return rows

    def keys(self, day: int) -> list[str]:
        """All keys of a day. This is cheaper than its runs, and shared by all reports."""
        subject = "keys", self._readings.per_node
        keys = self._days.summary(subject, day, list[str])
        if keys is None:
            keys = self._days.keys(day, per_node=self._readings.per_node)
            self._days.store(subject, day, keys)
        return keys

    def readings_of(self, measure: int, run: Run) -> list[Reading]:
        """The readings in the run of a counter, in order."""
        rows = self._values_of(run.first_ms // DAY_MS, run.key)
        if split_column(measure) in rows.column_names and pc.any(rows[split_column(measure)]).as_py():
            day, held = run.first_ms // DAY_MS, self._held[measure]
            rows = held.of_day(day, [run.key], held.before(day, [run.key]))
        times, values = rows["time"], last_of_instants(rows, measure)
        bounds = [pc.greater_equal(times, run.first_ms), pc.less_equal(times, run.last_ms)]
        bounds += [pc.greater_equal(values, run.first), pc.less_equal(values, run.last)]
        rows = rows.filter(pc.and_not(reduce(pc.and_, bounds), rows[RETAINED]))
        return list(map(Reading, rows["time"].to_pylist(), rows[str(measure)].to_pylist()))

    def _read_key(self, day: int, key: str) -> pa.Table:
        stored_key = record_key(key)
        rows = pa.concat_tables(self._readings.of(self._days.sources(day), KeyFilter(stored_key.__eq__, [stored_key])))
        return rows.filter(pc.equal(rows["key"], key))


def _subject(*inputs: object) -> Subject:
    return (hashlib.sha256(msgspec.msgpack.encode(inputs)).digest(),)


def _without_split_runs(
    summaries: Iterable[Summary], completed: Callable[[int, dict[str, int]], list[Run]]
) -> Iterator[Summary]:
    """Replace the remaining runs of each key that has a split one. `completed` takes the times at which they begin."""
    replaced = defaultdict[int, set[str]](set)  # by measure
    for summary in map(list, summaries):
        for number, runs in enumerate(summary):
            split = {run.key for run in runs if run.doubt == "split"} - replaced[number]
            replaced[number] |= split
            if replaced[number]:
                summary[number] = [run for run in runs if run.key not in replaced[number]]
            if split:
                starts_ms = {run.key: run.first_ms for run in reversed(runs) if run.key in split}
                summary[number] += completed(number, starts_ms)
        yield summary


def _completed_from(rows: pa.Table, number: int, starts_ms: dict[str, int]) -> pa.Table:
    """The completed rows of a measure from the start of each key on."""
    firsts_ms = pa.array(starts_ms.values()).take(pc.index_in(rows["key"], pa.array(starts_ms.keys())))
    return rows.filter(pc.greater_equal(rows["time"], firsts_ms)).drop_columns(split_column(number))


def _dividers(day: range, edges: Sequence[int], measure: MeasureSpec, timeline: Timeline) -> Dividers:
    gap_ms_max = min(run_gap_ms_max(measure, timing) for timing in timeline.timings_within(day))
    if measure.interval_s:  # a total belongs to the slot of its interval's centre
        return Dividers(sorted([*edges, *(edge - centre_offset_ms(measure) for edge in edges)]), (), gap_ms_max)
    return Dividers(edges, timeline.boundaries_within(day), gap_ms_max)
