"""Reduces the values of a report's measures to runs, with the reduction of trends (`series/runs.py`). Pure.

Within a run, nothing happens that needs a decision: its readings have one key, lie in one slot, and are equally valid.
Each is valid until the next, and a counter rises plausibly. `series.py` handles the steps between runs.
"""

import math
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from functools import partial, reduce
from operator import gt
from typing import Literal, get_args

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.reports.held_fields import EXPIRY
from headworks.history.reports.readings import LABELS, NEVER_COPY, RETAINED, UNCERTAIN, split_column
from headworks.history.series.archive_points import array_of, stretches
from headworks.history.series.points import Points
from headworks.history.series.runs import Dividers, Reduction
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.counters import ELAPSED_S_MIN, LEAP_FACTOR

# `foreign` is a bad record without the measure's fields. A `retained` message only shows that the key has them.
# A `split` record has only some of them; `Summaries` replaces its run with a completed one.
Doubt = Literal["", "uncertain", "repeated", "foreign", "retained", "split"]


class Run(msgspec.Struct, array_like=True, gc=False):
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
type DividersOf = Callable[[MeasureSpec, str], Dividers]  # takes the key of a series
_NO_VALUE = 2  # the state of a row that only has labels


def is_good(run: Run) -> bool:
    """Whether a run has usable values."""
    return run.first is not None and not math.isnan(run.first)


def summary_of(rows: pa.Table, measures: Iterable[tuple[int, MeasureSpec]], dividers: DividersOf) -> Summary:
    """The runs of some measures, each of which comes with the number of its column."""
    keys, times = rows["key"].combine_chunks(), rows["time"].combine_chunks()
    common = {"key": keys, "time": times, "key_number": _numbered(_changes(keys))}
    common |= {name: rows[name].combine_chunks() for name in (UNCERTAIN, NEVER_COPY, RETAINED)}
    common |= {name: rows[name].combine_chunks() for name in (LABELS, EXPIRY) if name in rows.column_names}
    summary = Summary()
    for number, measure in measures:
        values = last_of_instants(rows, number) if measure.kind == "increase" else rows[str(number)].combine_chunks()
        is_foreign = pc.is_inf(values).fill_null(False)
        values = pc.if_else(is_foreign, math.nan, values) if is_foreign.true_count else values
        readings = pa.table(common | {"value": values, "foreign": is_foreign})
        if split_column(number) in rows.column_names and pc.any(is_split := rows[split_column(number)]).as_py():
            is_other = pc.or_(pc.is_nan(values).fill_null(False), common[RETAINED])
            readings = readings.append_column("split", pc.and_not(is_split, is_other))
        columns = _informative(readings)
        summary.append(list(_runs(columns, measure, partial(dividers, measure))) if len(columns["time"]) else [])
    return summary


def last_of_instants(rows: pa.Table, number: int) -> pa.Array:
    """The values of a measure, with null for each good one that a later one of the same key and time replaces."""
    values = rows[str(number)].combine_chunks()
    instants = pc.or_(_changes(rows["key"].combine_chunks()), _changes(rows["time"].combine_chunks()))
    if not instants.false_count:
        return values
    is_reading = pc.and_not(pc.is_finite(values), rows[RETAINED].combine_chunks())
    own = pc.if_else(is_reading, _numbered(instants), None)
    following = pc.fill_null_backward(pa.concat_arrays([own[1:], pa.nulls(1, own.type)]))
    return pc.if_else(pc.equal(own, following).fill_null(False), None, values)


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


def _runs(columns: dict[str, pa.Array], measure: MeasureSpec, dividers: Callable[[str], Dividers]) -> Iterator[Run]:
    times, values = columns["time"], columns["value"]
    before = _shifted(values)
    elapsed_ms = pc.subtract(times, _shifted(times))
    states = pc.is_nan(values).cast(pa.int8()).fill_null(_NO_VALUE)
    doubts = _doubts(columns, before, elapsed_ms, measure)
    constants = [columns[name] for name in ("key_number", LABELS, EXPIRY) if name in columns]
    is_cut = reduce(pc.or_, map(_changes, [*constants, states, doubts]))
    steps = rates = array("d")
    if is_counter := measure.kind == "increase":
        is_cut = pc.or_(is_cut, _is_irregular(before, values, elapsed_ms, measure).fill_null(False))
        rises = pc.subtract(values, before).fill_null(0.0)
        steps, rates = array_of("d", rises), array_of("d", pc.divide(rises, _seconds(elapsed_ms)))
    cut_rows = pc.indices_nonzero(is_cut)
    cuts, traits = cut_rows.to_pylist(), _traits(columns, states, doubts, cut_rows)
    times_ms, numbers = array_of("q", times), array_of("d", values.fill_null(math.nan))
    gaps_ms = array_of("q", elapsed_ms)
    for key, offset, stop in stretches(columns["key"]):
        own_cuts = [cut - offset for cut in cuts[bisect_left(cuts, offset) : bisect_left(cuts, stop)]]
        points = Points(times_ms[offset:stop], numbers[offset:stop])
        reduction = Reduction(points, gaps_ms[offset + 1 : stop], dividers(key), own_cuts)
        for start, end in reduction.bounds:
            first, last = offset + start, offset + end - 1
            state, doubt, labels, expiry_ms = traits[bisect_right(cuts, first) - 1]
            run = Run(key, labels, times_ms[first], None, times_ms[last], None, None, doubt, 0.0, expiry_ms)
            if state != _NO_VALUE:
                run.first, run.last = numbers[first], numbers[last]
                if not is_counter:
                    run.inner = _inner_total(measure, reduction, start, end)
                elif first == last:
                    run.inner = 0.0
                else:
                    run.inner, run.rate = max(steps[first + 1 : last + 1]), max(rates[first + 1 : last + 1])
            yield run


def _traits(
    columns: dict[str, pa.Array], states: pa.Array, doubts: pa.Array, rows: pa.Array
) -> list[tuple[int, Doubt, str | None, int]]:
    """The state, doubt, labels and expiry of these rows."""
    labels = columns[LABELS].take(rows) if LABELS in columns else pa.nulls(len(rows))
    expiries_ms = columns[EXPIRY].take(rows) if EXPIRY in columns else pa.repeat(0, len(rows))
    traits = states.take(rows), pa.array(get_args(Doubt)).take(doubts.take(rows)), labels, expiries_ms
    return list(zip(*(column.to_pylist() for column in traits), strict=True))


def _inner_total(measure: MeasureSpec, reduction: Reduction, start: int, end: int) -> float:
    match measure.kind:
        case "integral" | "mean" | "time_in":
            return reduction.integral(start, end)
        case "min":
            return reduction.low(start, end)
        case "max":
            return reduction.high(start, end)
        case "starts":
            return sum(map(gt, reduction.values[start + 1 : end], reduction.values[start:end]), 0.0)
        case _:
            return sum(reduction.values[start:end])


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


def _shifted(column: pa.Array) -> pa.Array:
    """The previous value of each row. The first row has its own."""
    return pa.concat_arrays([column[:1], column[:-1]])


def _changes(column: pa.Array) -> pa.Array:
    """Whether each row is the first, or differs from the previous one."""
    return pa.concat_arrays([pa.array([True]), pc.not_equal(column[1:], column[:-1])])


def _numbered(breaks: pa.Array) -> pa.Array:
    return pc.cumulative_sum(breaks.cast(pa.int32()))
