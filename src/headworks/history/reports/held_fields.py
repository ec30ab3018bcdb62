"""Evaluates a measure such as `volts * amps` for the devices that send its fields in separate readings.

Each such reading is completed with the latest values of the other fields, also from earlier days. The result is valid
only while all of them are. Read first: `readings.py`, whose rows these replace.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache, reduce
from itertools import product
from typing import Protocol

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.file_names import DAY_MS
from headworks.history.files.invalid_rows import (
    ends_all_signals,
    has_invalid,
    is_retained,
    is_uncertain,
    is_void,
    trace_columns,
)
from headworks.history.files.row_groups import ANY_KEY
from headworks.history.files.series_keys import record_key, series_keys
from headworks.history.reports.lifetimes import lifetime_of
from headworks.history.reports.readings import UNCERTAIN, KeyFilter, Readings, Source, StoredDays, table_source
from headworks.model.cluster.origin import NODE_LABEL
from headworks.model.history.reports import MeasureSpec
from headworks.model.signals.validity import NON_SIGNALS
from headworks.signals.timelines import MEMORY_MS, Lifetime, Timeline

EXPIRY = "expiry"  # the column with the time at which a held value ends before the next reading; otherwise 0
_SERIES, _TIME = "headworks.series", "headworks.time"
_ORDER = [(_SERIES, "ascending"), (_TIME, "ascending")]
_GOOD, _UNCERTAIN, _INVALID = range(3)  # the state of a field in a row; null if the row does not concern it


class DayIndex(Protocol):
    """The cached facts about a day."""

    def keys(self, day: int) -> list[str]:
        """Its series."""

    def table(self, day: int, name: object, compute: Callable[[], pa.Table]) -> pa.Table:
        """A small table that depends only on its rows and the report."""

    def timeline(self, measure: MeasureSpec, series_key: str, field: str = "") -> Timeline:
        """The outages and timings of a series, or of one of its fields."""


class HeldFields:
    """The completed rows of one measure. `expired` has the last readings from before the `days`."""

    def __init__(
        self,
        number: int,
        measure: MeasureSpec,
        readings: Readings,
        days: StoredDays,
        index: DayIndex,
        *,
        selected: KeyFilter,
        polled_keys: Sequence[str],
        expired: Sequence[pa.Table],
    ) -> None:
        self._measure, self._readings, self._days, self._index = measure, readings, days, index
        self._number = number
        self._selected, self._expired = selected, expired
        self._polled_keys = pa.array(polled_keys, pa.string())
        self._signals = sorted(readings.measured[measure] - NON_SIGNALS - {"partition", "offset"})
        self._last_of = cache(self._read_last)
        self._keys_of = cache(lambda day: frozenset(index.keys(day)))

    def before(self, day: int, keys: Collection[str]) -> pa.Table:
        """The rows of these series that have the latest state of a field when a day begins."""
        lacking = {name: set(keys) for name in self._signals if name in self._days.fields}
        numbers, tables = self._days.numbers, list[pa.Table]()
        first, end = (bisect_left(numbers, number) for number in (day - MEMORY_MS // DAY_MS, day))
        for earlier in [*reversed(numbers[first:end]), None]:
            if not (needed := set[str]().union(*lacking.values())):
                break
            if earlier is not None and needed.isdisjoint(self._keys_of(earlier)):
                continue
            rows, having = self._last_of(earlier)
            if any(not lacking[name].isdisjoint(having[name]) for name in lacking):
                tables.insert(0, _of_series(rows, keys))
                lacking = {name: lacking[name] - having[name] for name in lacking}
        return self._last_rows(tables)

    def fingerprint(self, before: pa.Table, day: range) -> list[object]:
        """Equal fingerprints mean that the rows from `before` give a day the same values, for the same time."""
        parts: list[object] = [repr(before.to_pydict())]
        readings = zip(before[_SERIES].to_pylist(), before[_TIME].to_pylist(), strict=True)
        for (key, time_ms), name in product(readings, self._signals):
            timeline = self._index.timeline(self._measure, key, name)
            parts.append(timeline.valid_parts(time_ms, day.stop, self._lifetime(timeline, time_ms)))
        return parts

    def of_day(self, day: int, keys: Collection[str], before: pa.Table) -> pa.Table:
        """Like `Readings.of`, with the column `EXPIRY`. It includes the rows from `before`."""
        tables = self._read(self._days.sources(day), sorted(set(map(record_key, keys))))
        return self._evaluated([before, *(_of_series(rows, keys) for rows in tables)])

    def of_expired(self, keys: Collection[str]) -> pa.Table:
        """The same for the readings that have expired."""
        return self._evaluated([_of_series(rows, keys) for rows in self._read(map(table_source, self._expired))])

    def _read_last(self, day: int | None) -> tuple[pa.Table, dict[str, set[str]]]:
        """The last rows of a day, or the expired ones, and for each field the series of which they have a state."""

        def read() -> pa.Table:
            sources = map(table_source, self._expired) if day is None else self._days.sources(day)
            return self._last_rows([self._last_rows([rows]) for rows in self._read(sources, self._selected.prefixes)])

        rows = read() if day is None else self._index.table(day, self._signals, read)
        states = {name: rows[_state_column(name)].is_valid() for name in self._signals}
        return rows, {name: set(rows[_SERIES].filter(has_state).to_pylist()) for name, has_state in states.items()}

    def _read(self, sources: Iterable[Source], prefixes: Sequence[str] = ANY_KEY) -> Iterator[pa.Table]:
        """The columns that `Readings` needs, in lower case, and the state of each field."""
        kept = {*self._readings.fields, *NON_SIGNALS, NODE_LABEL}
        for source in sources:
            traces = trace_columns(source.schema, self._signals)
            names = [name for name in source.schema.names if name.lower() in kept or name in traces]
            for rows in filter(len, source.read(names, prefixes)):
                columns = {name.lower(): rows[name] for name in names if name.lower() in kept}
                columns[_SERIES] = series_keys(rows, per_node=self._readings.per_node)
                columns[_TIME] = rows["time"].cast(pa.int64())
                columns |= {name: pa.nulls(len(rows)) for name in self._signals if name not in columns}
                yield pa.table(columns | self._states(rows, columns))

    def _states(self, rows: pa.Table, columns: dict[str, pa.Array]) -> dict[str, pa.Array]:
        ends_all, has_void_values = ends_all_signals(rows), is_void(rows, self._polled_keys)
        is_ignored, states = is_retained(rows), dict[str, pa.Array]()
        for name in self._signals:
            of_value = pc.if_else(has_void_values, _INVALID, pc.if_else(is_uncertain(rows, [name]), _UNCERTAIN, _GOOD))
            of_null = pc.if_else(pc.or_(ends_all, has_invalid(rows, [name])), _INVALID, None)
            state = pc.if_else(columns[name].is_valid(), of_value, of_null)
            states[_state_column(name)] = pc.if_else(is_ignored, None, state)
        return states

    def _last_rows(self, tables: Sequence[pa.Table]) -> pa.Table:
        if not any(tables):
            states = {_state_column(name): pa.array([], pa.int64()) for name in self._signals}
            return pa.table({_SERIES: pa.array([], pa.string()), _TIME: pa.array([], pa.int64())} | states)
        rows = _united(tables).sort_by(_ORDER)
        numbered, lasts = rows.append_column("headworks.row", pa.arange(0, len(rows))), set[int]()
        for name in self._signals:
            by_series = numbered.filter(rows[_state_column(name)].is_valid()).group_by(_SERIES, use_threads=False)
            lasts.update(by_series.aggregate([("headworks.row", "max")])["headworks.row_max"].to_pylist())
        return rows.take(pa.array(sorted(lasts), pa.int64()))

    def _evaluated(self, tables: Sequence[pa.Table]) -> pa.Table:
        rows = _united(tables).sort_by(_ORDER).combine_chunks()
        numbers = pa.arange(0, len(rows))
        has_states = [rows[_state_column(name)].is_valid() for name in self._signals]
        is_reading = reduce(pc.or_, has_states)
        series, times_ms = rows[_SERIES].to_pylist(), rows[_TIME].to_pylist()
        expiries_ms, states = list[pa.Array](), list[pa.Array]()
        for name, has_state in zip(self._signals, has_states, strict=True):
            latest = pc.fill_null_forward(pc.if_else(has_state, numbers, None))
            latest = pc.if_else(pc.and_(is_reading, pc.equal(rows[_SERIES].take(latest), rows[_SERIES])), latest, None)
            expiries_ms.append(self._expiries_ms(name, series, times_ms, rows[_TIME].take(latest).to_pylist()))
            states.append(rows[_state_column(name)].take(latest).fill_null(_INVALID))
            rows = rows.set_column(rows.column_names.index(name), name, rows[name].take(pc.coalesce(latest, numbers)))
        worst, expiry_ms = pc.max_element_wise(*states), pc.min_element_wise(*expiries_ms).fill_null(0)
        is_invalid = pc.and_(is_reading, pc.or_(pc.equal(worst, _INVALID), pc.less(expiry_ms, 0)))
        results = pa.concat_tables(self._readings.of([table_source(rows)], KeyFilter()))  # in the same order
        column = str(self._number)
        is_foreign = pc.is_inf(results[column]).fill_null(False)
        changed = {
            column: pc.if_else(pc.and_not(is_invalid, is_foreign), math.nan, results[column]),
            UNCERTAIN: pc.or_(results[UNCERTAIN], pc.equal(worst, _UNCERTAIN)),
            EXPIRY: pc.if_else(is_invalid, 0, expiry_ms),
        }
        return pa.table(dict(zip(results.column_names, results.columns, strict=True)) | changed)

    def _expiries_ms(
        self, field: str, series: Sequence[str], times_ms: Sequence[int], sent_ms: Sequence[int | None]
    ) -> pa.Array:
        """When the held value of a field ends, if that is before the next reading. -1 if it has already ended."""
        expiries_ms: list[int | None] = [None] * len(series)
        key, previous, calm, lifetime = None, 0, range(0), Lifetime()
        for row, (time_ms, held_ms) in enumerate(zip(times_ms, sent_ms, strict=True)):
            if held_ms is None:
                continue
            if series[row] != key:
                key, calm = series[row], range(0)
                timeline = self._index.timeline(self._measure, key, field)
            elif time_ms <= (expiries_ms[previous] or -1):
                expiries_ms[previous] = None
            previous = row
            if held_ms == time_ms:
                continue
            if held_ms not in calm:
                calm, lifetime = range(held_ms, timeline.calm_until_ms(held_ms)), self._lifetime(timeline, held_ms)
            is_valid = time_ms - held_ms < lifetime.hold_ms
            if is_valid and time_ms not in calm:
                is_valid = timeline.is_valid_at(held_ms, time_ms, lifetime)
            expiries_ms[row] = held_ms + lifetime.hold_ms if is_valid else -1
        return pa.array(expiries_ms, pa.int64())

    def _lifetime(self, timeline: Timeline, time_ms: int) -> Lifetime:
        return lifetime_of(self._measure, timeline.timing_at(time_ms))


def _state_column(field: str) -> str:
    return f"headworks.state.{field}"


def _of_series(rows: pa.Table, keys: Collection[str]) -> pa.Table:
    return rows.filter(pc.is_in(rows[_SERIES], pa.array(keys, pa.string())))


def _united(tables: Sequence[pa.Table]) -> pa.Table:
    """A column whose type differs between files becomes a double, or else text."""
    tables, types = list(filter(len, tables)), dict[str, set[pa.DataType]]()
    for field in (field for rows in tables for field in rows.schema if field.type != pa.null()):
        types.setdefault(field.name, set()).add(field.type)
    for name in (name for name in types if len(types[name]) > 1):
        are_numbers = all(pa.types.is_primitive(kind) or pa.types.is_decimal(kind) for kind in types[name])
        common = pa.float64() if are_numbers else pa.string()
        tables = [
            rows.set_column(rows.column_names.index(name), name, rows[name].cast(common, safe=False))
            if name in rows.column_names
            else rows
            for rows in tables
        ]
    return pa.concat_tables(tables, promote_options="default")
