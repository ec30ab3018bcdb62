"""Reduces the readings of a day to runs, and caches them.

Within a run, nothing happens that needs a decision: its readings have one key, lie in one slot, and are equally valid.
Each is valid until the next, and a counter rises plausibly. `series.py` handles the steps between runs.

A cache key covers the day's files and everything else that determines the runs, so nothing is ever invalidated.
"""

import hashlib
import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache, partial, reduce
from itertools import pairwise
from typing import Literal, NamedTuple, Protocol, get_args

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.file_names import DAY_MS
from headworks.history.files.series_keys import origin_of, record_key
from headworks.history.reports.held_fields import EXPIRY, HeldFields
from headworks.history.reports.lifetimes import centre_offset_ms, run_gap_ms_max
from headworks.history.reports.periods import MINUTE_MS
from headworks.history.reports.readings import (
    LABELS,
    NEVER_COPY,
    RETAINED,
    UNCERTAIN,
    KeyFilter,
    Readings,
    StoredDays,
    day_span,
    split_column,
    table_source,
)
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import ELAPSED_S_MIN, LEAP_FACTOR, Reading
from headworks.signals.timelines import MEMORY_MS, Timeline, Timelines

CACHED_RUNS_MAX = 250_000  # of one day
REREAD_DAYS_MAX = 4
_AGGREGATES: dict[str, str] = {"min": "min", "max": "max", "increase": "max"}  # the others are sums
# `foreign` is a bad record without the measure's fields. A `retained` message only shows that the key has them.
# A `split` record has only some of them; `Summaries` replaces its run with a completed one.
Doubt = Literal["", "uncertain", "repeated", "foreign", "retained", "split"]


class Run(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The values are NaN if the readings are bad, and None if they only have labels.

    `inner` is the measure's total within the run, and for a counter its largest step. `rate` is a counter's fastest
    increase per second. With `expiry_ms`, the last value ends then, because it was computed from an older field.
    """

    key: str
    labels: str | None
    first_ms: int
    first: float | None
    last_ms: int
    last: float | None
    inner: float | None
    doubt: Doubt = ""
    rate: float = 0.0
    expiry_ms: int = 0


Summary = list[list[Run]]  # by measure; the runs of a key are in order
_decode_summary = msgspec.msgpack.Decoder(list[Summary]).decode


class Cache(Protocol):
    """Stores as many values as it has room for."""

    def get(self, key: str) -> bytes | None:
        """None if the key is missing."""

    def put(self, key: str, value: bytes) -> None:
        """Must not fail."""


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
        cache: Cache | None,
        identity: object,
        expired: Sequence[pa.Table] = (),
    ) -> None:
        self._measures, self._days, self._readings, self._keys = measures, days, readings, keys
        self._cache, self._identity = cache, hashlib.sha256(msgspec.msgpack.encode(identity)).digest()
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
            slots = {number: rows["time"].combine_chunks()}
            return _summarize(rows, self._measures, slots, lambda *_: _Dividers(MEMORY_MS, ()))[0]

        def completed(number: int, starts_ms: dict[str, int]) -> list[Run]:
            return runs_of(number, _completed_from(self._held[number].of_expired(starts_ms), number, starts_ms))

        parts = self._readings.of(map(table_source, self._expired), self._keys)
        summaries = ([runs_of(number, rows) for number in range(len(self._measures))] for rows in parts)
        return _without_split_runs(summaries, completed)

    def of(self, day: int, edges: Sequence[Sequence[int]] = (), *, is_final: bool = True) -> Iterator[Summary]:
        """The runs of a day in parts. No run crosses the `edges` of its measure. Only final ones are worth caching."""
        span = day_span(day)
        key = self._cache_key(day, self._identity, edges, self._timelines.fingerprint(span)) if is_final else None
        edges_of = dict(zip(self._measures, map(tuple, edges or [()] * len(self._measures)), strict=True))
        of_timeline = cache(lambda measure, timeline: _dividers(span, edges_of[measure], measure, timeline))

        def dividers(measure: MeasureSpec, series_key: str) -> _Dividers:
            return of_timeline(measure, self.timeline(measure, series_key))

        def summarize(rows: pa.Table, numbers: Iterable[int]) -> Summary:
            slots_of = cache(partial(_slots, rows["time"].combine_chunks(), span))
            slots = {number: slots_of(edges_of[self._measures[number]]) for number in numbers}
            return _summarize(rows, self._measures, slots, dividers)

        def read() -> Iterator[Summary]:
            for rows in self._readings.of(self._days.sources(day), self._keys):
                yield summarize(rows, range(len(self._measures)))

        def completed(number: int, starts_ms: dict[str, int]) -> list[Run]:
            held = self._held[number]
            before = held.before(day, starts_ms)

            def complete() -> Iterator[Summary]:
                yield summarize(_completed_from(held.of_day(day, starts_ms, before), number, starts_ms), [number])

            inputs = key, number, starts_ms, held.fingerprint(before, span)
            ((runs,),) = self._through_cache(key and self._cache_key(day, *inputs), complete)
            return runs

        return _without_split_runs(self._through_cache(key, read), completed)

    def _through_cache(self, key: str | None, read: Callable[[], Iterator[Summary]]) -> Iterator[Summary]:
        if cached := self._cached(key):
            yield from _decode_summary(cached)
            return
        parts, count = list[Summary](), 0
        for summary in read():
            count += sum(map(len, summary))
            if count <= CACHED_RUNS_MAX:
                parts.append(summary)
            yield summary
        if count <= CACHED_RUNS_MAX:
            self._store(key, parts)

    def table(self, day: int, name: object, compute: Callable[[], pa.Table]) -> pa.Table:
        """See `DayIndex`."""
        key = self._cache_key(day, "table", self._identity, name)
        if cached := self._cached(key):
            return pa.ipc.open_stream(msgspec.msgpack.decode(cached)).read_all()
        rows, sink = compute(), pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, rows.schema) as writer:
            writer.write_table(rows)
        self._store(key, sink.getvalue().to_pybytes())
        return rows

    def keys(self, day: int) -> list[str]:
        """All keys of a day. This is cheaper than its runs, and shared by all reports."""
        key = self._cache_key(day, "keys", self._readings.per_node)
        if cached := self._cached(key):
            return msgspec.msgpack.decode(cached, type=list[str])
        keys = self._days.keys(day, per_node=self._readings.per_node)
        self._store(key, keys)
        return keys

    def readings_of(self, measure: int, run: Run) -> list[Reading]:
        """The distinct readings in the run of a counter, in order."""
        rows = self._values_of(run.first_ms // DAY_MS, run.key)
        if split_column(measure) in rows.column_names and pc.any(rows[split_column(measure)]).as_py():
            day, held = run.first_ms // DAY_MS, self._held[measure]
            rows = held.of_day(day, [run.key], held.before(day, [run.key]))
        times, values = rows["time"], rows[str(measure)]
        bounds = [pc.greater_equal(times, run.first_ms), pc.less_equal(times, run.last_ms)]
        bounds += [pc.greater_equal(values, run.first), pc.less_equal(values, run.last)]
        rows = rows.filter(pc.and_not(reduce(pc.and_, bounds), rows[RETAINED]))
        return sorted({*map(Reading, rows["time"].to_pylist(), rows[str(measure)].to_pylist())})

    def _read_key(self, day: int, key: str) -> pa.Table:
        stored_key = record_key(key)
        rows = pa.concat_tables(self._readings.of(self._days.sources(day), KeyFilter(stored_key.__eq__, [stored_key])))
        return rows.filter(pc.equal(rows["key"], key))

    def _cached(self, key: str | None) -> bytes | None:
        return None if self._cache is None or key is None else self._cache.get(key)

    def _store(self, key: str | None, value: object) -> None:
        if self._cache is not None and key is not None:
            self._cache.put(key, msgspec.msgpack.encode(value))

    def _cache_key(self, day: int, *inputs: object) -> str | None:
        if (fingerprint := self._days.fingerprint(day)) is None:
            return None
        return hashlib.sha256(msgspec.msgpack.encode(("report", day, fingerprint, inputs))).hexdigest()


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


class _Dividers(NamedTuple):
    """A run ends before a longer gap, before each of the `periods`, and after each reading within them."""

    gap_ms_max: int
    periods: Sequence[tuple[int, int]]


_DividersOf = Callable[[MeasureSpec, str], _Dividers]


def _dividers(day: range, edges: Sequence[int], measure: MeasureSpec, timeline: Timeline) -> _Dividers:
    gap_ms_max = min(run_gap_ms_max(measure, timing) for timing in timeline.timings_within(day))
    if measure.interval_s:  # a total belongs to the slot of its interval's centre
        return _Dividers(gap_ms_max, [(edge - centre_offset_ms(measure),) * 2 for edge in edges])
    return _Dividers(gap_ms_max, timeline.boundaries_within(day))


def _summarize(
    rows: pa.Table, measures: Sequence[MeasureSpec], slots: Mapping[int, pa.Array], dividers: _DividersOf
) -> Summary:
    """The runs of the measures whose numbers are in `slots`."""
    keys, times = rows["key"].combine_chunks(), rows["time"].combine_chunks()
    common = {"key": keys, "time": times, "key_number": _numbered(_changes(keys))}
    common |= {name: rows[name].combine_chunks() for name in (UNCERTAIN, NEVER_COPY, RETAINED)}
    common |= {name: rows[name].combine_chunks() for name in (LABELS, EXPIRY) if name in rows.column_names}
    instants = pc.or_(_changes(common["key_number"]), _changes(times))
    summary = Summary()
    for number in slots:
        measure, values = measures[number], rows[str(number)].combine_chunks()
        is_foreign = pc.is_inf(values).fill_null(False)
        values = pc.if_else(is_foreign, math.nan, values) if is_foreign.true_count else values
        readings = pa.table(common | {"value": values, "foreign": is_foreign, "slot": slots[number]})
        if split_column(number) in rows.column_names and pc.any(is_split := rows[split_column(number)]).as_py():
            is_other = pc.or_(pc.is_nan(values).fill_null(False), common[RETAINED])
            readings = readings.append_column("split", pc.and_not(is_split, is_other))
        if instants.false_count and measure.kind == "increase":  # otherwise the last to arrive is the current one
            order = [(name, "ascending") for name in ("instant", "value", UNCERTAIN)]
            order += [(LABELS, "ascending")] if LABELS in common else []
            readings = readings.append_column("instant", _numbered(instants)).sort_by(order)
        summary.append(_runs(_informative(readings), measure, dividers))
    return summary


def _informative(readings: pa.Table) -> dict[str, pa.Array]:
    """The columns of the rows that have a value or new labels, or are split. A retained value becomes NaN."""
    if pc.any(readings[RETAINED]).as_py():
        has_fields = pc.and_not(readings["value"].is_valid(), readings["foreign"])
        readings = readings.filter(pc.or_(has_fields, pc.invert(readings[RETAINED])))
        values = pc.if_else(readings[RETAINED], math.nan, readings["value"])
        readings = readings.drop_columns("value").append_column("value", values)
    if readings["value"].null_count:
        is_kept = readings["value"].combine_chunks().is_valid()
        if "split" in readings.column_names:
            is_kept = pc.or_(is_kept, readings["split"].combine_chunks())
        if LABELS in readings.column_names:
            changes = (_changes(readings[name].combine_chunks()) for name in ("key_number", LABELS, RETAINED))
            is_kept = reduce(pc.or_, changes, is_kept)
        readings = readings.filter(is_kept)
    return {name: readings[name].combine_chunks() for name in readings.column_names}


def _runs(columns: dict[str, pa.Array], measure: MeasureSpec, dividers: _DividersOf) -> list[Run]:
    times, values = columns["time"], columns["value"]
    if not len(times):
        return []
    before = _shifted(values)
    elapsed_ms = pc.subtract(times, _shifted(times))
    states = pc.is_nan(values).cast(pa.int8()).fill_null(2)
    constants = [columns[name] for name in ("key_number", "slot", LABELS, EXPIRY) if name in columns]
    doubts = _doubts(columns, before, elapsed_ms, measure)
    breaks = _is_divided(columns, elapsed_ms, partial(dividers, measure))
    breaks = reduce(pc.or_, map(_changes, [*constants, states, doubts]), breaks)
    if measure.kind == "increase":
        breaks = pc.or_(breaks, _is_irregular(before, values, elapsed_ms, measure).fill_null(False))
    match measure.kind:
        case "integral" | "mean" | "time_in":
            inner = pc.if_else(breaks, 0.0, pc.multiply(before, elapsed_ms.cast(pa.float64())))
        case "increase":
            inner = pc.if_else(breaks, 0.0, pc.subtract(values, before))
        case "starts":
            inner = pc.if_else(breaks, 0.0, pc.greater(values, before).cast(pa.float64()))
        case _:
            inner = values
    function = _AGGREGATES.get(measure.kind, "sum")
    steps, aggregates = pa.table({"run": _numbered(breaks), "inner": inner}), [("inner", function)]
    if measure.kind == "increase":
        steps = steps.append_column("rate", pc.divide(inner, _seconds(elapsed_ms)))
        aggregates.append(("rate", "max"))
    totals = steps.group_by("run", use_threads=False).aggregate(aggregates).sort_by("run")
    firsts = pc.indices_nonzero(breaks).cast(pa.int64())
    lasts = pc.subtract(pa.concat_arrays([firsts[1:], pa.array([len(times)])]), 1)
    labels = columns[LABELS].take(firsts) if LABELS in columns else pa.nulls(len(firsts))
    ends = [column.take(indices) for indices in (firsts, lasts) for column in (times, values)]
    named = pa.array(get_args(Doubt)).take(doubts.take(firsts))
    fields = [columns["key"].take(firsts), labels, *ends, totals[f"inner_{function}"], named]
    fields.append(totals["rate_max"] if measure.kind == "increase" else pa.repeat(0.0, len(firsts)))
    if EXPIRY in columns:
        fields.append(columns[EXPIRY].take(lasts))
    return list(map(Run, *(item.to_pylist() for item in fields)))


def _doubts(columns: dict[str, pa.Array], before: pa.Array, elapsed_ms: pa.Array, measure: MeasureSpec) -> pa.Array:
    """The position of each reading's `Doubt`. An event is repeated if its time and value are (`files/copies.py`)."""
    values = columns["value"]
    doubts = pc.if_else(columns["foreign"], pa.scalar(3, pa.int8()), columns[UNCERTAIN].cast(pa.int8()))
    doubts = pc.if_else(columns[RETAINED], pa.scalar(4, pa.int8()), doubts)
    if "split" in columns:
        doubts = pc.if_else(columns["split"], pa.scalar(5, pa.int8()), doubts)
    if not measure.counts_events:
        return doubts
    is_repeated = pc.and_not(pc.equal(elapsed_ms, 0), pc.or_(_changes(columns["key_number"]), columns[NEVER_COPY]))
    is_repeated = pc.and_not(is_repeated, pc.is_nan(values))
    if not measure.interval_s:
        is_repeated = pc.and_(is_repeated, pc.and_(pc.equal(values, before), pc.not_equal(values, 0.0)))
    return pc.if_else(is_repeated.fill_null(False), pa.scalar(2, pa.int8()), doubts)


def _is_divided(columns: dict[str, pa.Array], elapsed_ms: pa.Array, dividers: Callable[[str], _Dividers]) -> pa.Array:
    """Whether the `_Dividers` of its key separate each reading from the previous one."""
    is_first, times = _changes(columns["key_number"]), columns["time"]
    firsts = pc.indices_nonzero(is_first)
    by_key = list(map(dividers, columns["key"].take(firsts).to_pylist()))
    gaps_ms_max = pa.array([0, *(item.gap_ms_max for item in by_key)], pa.int64()).take(_numbered(is_first))
    is_divided = pc.greater(elapsed_ms, gaps_ms_max)
    if not any(item.periods for item in by_key):
        return is_divided
    times_ms, marks = memoryview(times.buffers()[1]).cast("B").cast("q")[times.offset :], bytearray(len(times) + 1)
    for (start, end), item in zip(pairwise([*firsts.to_pylist(), len(times)]), by_key, strict=True):
        for period in item.periods:
            first, last = (bisect_left(times_ms, time_ms, start, end) for time_ms in period)
            marks[first : last + 1] = b"\1" * (last + 1 - first)
    return pc.or_(
        is_divided, pa.Array.from_buffers(pa.int8(), len(times), [None, pa.py_buffer(marks)]).cast(pa.bool_())
    )


def _is_irregular(before: pa.Array, values: pa.Array, elapsed_ms: pa.Array, measure: MeasureSpec) -> pa.Array:
    """The steps that `Counter` may not count as they are, or may note although it knows no pace at the run's start."""
    rise = pc.subtract(values, before)
    previous_rise = _shifted(pc.fill_null_forward(pc.if_else(pc.greater(rise, 0.0), rise, None)))
    is_leap = pc.greater(rise, pc.multiply(previous_rise, float(LEAP_FACTOR))).fill_null(False)
    is_irregular = reduce(pc.or_, [pc.less(rise, 0.0), pc.greater(rise, before), is_leap])
    if measure.max_rate is None:
        return is_irregular
    return pc.or_(is_irregular, pc.greater(rise, pc.multiply(_seconds(elapsed_ms), float(measure.max_rate))))


def _seconds(elapsed_ms: pa.Array) -> pa.Array:
    """Like `seconds_between`."""
    return pc.max_element_wise(pc.divide(elapsed_ms.cast(pa.float64()), 1000.0), ELAPSED_S_MIN)


def _slots(times: pa.Array, day: range, edges: Sequence[int]) -> pa.Array:
    """How many edges precede each time. Only those of gaps and of the present lie within a minute."""
    aligned = [edge for edge in edges if edge % MINUTE_MS == 0]
    by_minute = pa.array([bisect_right(aligned, start_ms) for start_ms in day[::MINUTE_MS]], pa.int32())
    slots = by_minute.take(pc.divide(pc.subtract(times, day.start), MINUTE_MS))
    for edge in set(edges).difference(aligned):
        slots = pc.add(slots, pc.greater_equal(times, edge).cast(pa.int32()))
    return slots


def _shifted(column: pa.Array) -> pa.Array:
    """The previous value of each row. The first row has its own."""
    return pa.concat_arrays([column[:1], column[:-1]])


def _changes(column: pa.Array) -> pa.Array:
    """Whether each row is the first, or differs from the previous one."""
    return pa.concat_arrays([pa.array([True]), pc.not_equal(column[1:], column[:-1])])


def _numbered(breaks: pa.Array) -> pa.Array:
    return pc.cumulative_sum(breaks.cast(pa.int32()))


def is_good(run: Run) -> bool:
    """Whether a run has usable values."""
    return run.first is not None and not math.isnan(run.first)
