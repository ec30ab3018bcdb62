"""Finds the interval of each signal of a load, and the periods in which it has rows.

The interval is the shortest gap that makes up a quarter of its gaps, provided that nine in ten are small multiples
of it. So gaps of 15, 30, 15 and 30 minutes mean 15 minutes, and gaps of 7, 40, 3 and 95 minutes mean nothing.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, count
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.changes.columns import reading_fields
from headworks.history.changes.row_spool import RowSpool
from headworks.history.files.day_files import by_key_and_time
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.invalid_rows import has_invalid
from headworks.history.files.loaded_timings import (
    JOINED_MS_MAX,
    ON_CHANGE_MS,
    LoadedKeys,
    LoadedPeriod,
    Periods,
    Signal,
    bounded,
    periods_by_signal,
)
from headworks.history.files.parquet_columns import TIME
from headworks.model.signals.validity import NON_SIGNALS

GAPS_MIN, USUAL_SHARE, REGULAR_SHARE, MULTIPLE_MAX = 3, 0.25, 0.9, 4
TOLERANCE, ROUNDING = 0.1, 0.03  # of the interval
BUCKET_RATIO = 1.04  # gaps are counted by their logarithm, so that irregular ones need little memory
PENDING_TABLES_MAX = 32
_UNITS_MS = (DAY_MS, 3_600_000, 60_000, 1000, 100, 10, 1)
_TIMES = pa.schema([("key", pa.string()), ("time", TIME)])


class Gaps(NamedTuple):
    """Gaps of about the same length."""

    mean_ms: float
    number: int


class _Survey:
    """Call `add_day` in order."""

    def __init__(self, scratch: Path) -> None:
        self._scratch = scratch
        self._latest = _TIMES.empty_table()  # the last row of each key
        self._counts = list[pa.Table]()
        self.resumptions = defaultdict[str, list[tuple[int | None, int]]](list)  # the rows around days without any

    @property
    def last_ms(self) -> dict[str, int]:
        return dict(zip(self._latest["key"].to_pylist(), _milliseconds(self._latest).to_pylist(), strict=True))

    def add_day(self, tables: Iterable[pa.Table]) -> None:
        times = (rows.select(_TIMES.names).cast(_TIMES).drop_null() for rows in tables)
        latest = list[pa.Table]()
        previous = pa.table([pa.nulls(1, field.type) for field in _TIMES], schema=_TIMES)
        for rows in filter(len, by_key_and_time(chain([self._latest], times), self._scratch)):
            before = pa.concat_tables([previous, rows[:-1]])
            continues = pc.equal(before["key"], rows["key"]).fill_null(False)
            gaps_ms = pc.subtract(_milliseconds(rows), _milliseconds(before))
            self._count(pa.table({"key": rows["key"], "gap": gaps_ms}).filter(continues))
            self._note_resumptions(rows, before, continues, gaps_ms)
            latest.append(before.filter(pc.invert(continues)))
            previous = rows[-1:]
        self._latest = pa.concat_tables([*latest, previous]).drop_null().combine_chunks()

    def _note_resumptions(self, rows: pa.Table, before: pa.Table, continues: pa.Array, gaps_ms: pa.Array) -> None:
        is_new = pc.and_not(pc.invert(continues), pc.is_in(rows["key"], self._latest["key"].combine_chunks()))
        resumes = pc.or_(is_new, pc.and_kleene(continues, pc.greater(gaps_ms, DAY_MS)))
        columns = rows["key"], pc.if_else(continues, _milliseconds(before), None), _milliseconds(rows)
        for key, before_ms, time_ms in zip(*(column.filter(resumes).to_pylist() for column in columns), strict=True):
            self.resumptions[key].append((before_ms, time_ms))

    def _count(self, gaps: pa.Table) -> None:
        gaps = gaps.filter(pc.greater(gaps["gap"], 0))
        buckets = pc.round(pc.divide(pc.ln(gaps["gap"].cast(pa.float64())), math.log(BUCKET_RATIO)))
        counted = gaps.append_column("bucket", buckets).append_column("number", pa.repeat(1, len(gaps)))
        self._counts.append(_summed([counted]))
        if len(self._counts) > PENDING_TABLES_MAX:
            self._counts = [_summed(self._counts)]

    def gaps(self) -> dict[str, list[Gaps]]:
        by_key = defaultdict[str, list[Gaps]](list)
        for row in _summed(self._counts).to_pylist() if self._counts else ():
            by_key[row["key"]].append(Gaps(row["gap"] / row["number"], row["number"]))
        return by_key


def _milliseconds(rows: pa.Table) -> pa.ChunkedArray:
    return rows["time"].cast(pa.int64())


def _summed(tables: Sequence[pa.Table]) -> pa.Table:
    grouped = pa.concat_tables(tables).group_by(["key", "bucket"], use_threads=False)
    sums = grouped.aggregate([("gap", "sum"), ("number", "sum")])
    return sums.rename_columns([name.removesuffix("_sum") for name in sums.column_names])


def _by_presence(rows: pa.Table) -> Iterator[tuple[list[str], pa.Table]]:
    """Groups of fields, in lower case, with the keys and times of their readings, whether valid or not."""
    rows = rows.filter(rows["key"].is_valid()) if rows["key"].null_count else rows
    groups = dict[bytes, tuple[list[str], pa.Array]]()
    for name in reading_fields(rows.schema) if len(rows) else ():
        if (field := name.lower()) in NON_SIGNALS:
            continue
        is_present = rows[name].is_valid()
        if rows[name].null_count:
            is_present = pc.or_(is_present, has_invalid(rows, [field]))
        pattern = is_present.cast(pa.uint8()).combine_chunks().buffers()[1].to_pybytes()[: len(rows)]
        if any(pattern):
            groups.setdefault(pattern, ([], is_present))[0].append(field)
    times = rows.select(_TIMES.names).cast(_TIMES)
    return ((fields, times.filter(is_present)) for fields, is_present in groups.values())


def _companions(rows: RowSpool) -> dict[str, list[str]]:
    """The fields that occur in the same rows throughout, under the first of them. They need only one survey."""
    numbers, unused = dict[str, int](), count()
    for fields, _ in chain.from_iterable(map(_by_presence, rows)):
        successors = defaultdict[int | None, int](unused.__next__)
        numbers |= {field: successors[numbers.get(field)] for field in fields}
    groups = defaultdict[int, list[str]](list)
    for field, number in numbers.items():
        groups[number].append(field)
    return {fields[0]: fields for fields in groups.values()}


def sampled_periods(rows: RowSpool, scratch: Path, interval_ms: int | None) -> dict[Signal, Periods]:
    """The periods of each signal; none if its readings are irregular. `interval_ms` overrides the gaps."""
    companions = _companions(rows)
    groups, numbers = list(companions.values()), {field: number for number, field in enumerate(companions)}

    def series(day: int) -> Iterator[pa.Table]:
        """Each key has the number of a group as its prefix."""
        for fields, times in chain.from_iterable(map(_by_presence, rows.read(day))):
            for number in (numbers[field] for field in fields if field in numbers):
                yield times.set_column(0, "key", pc.binary_join_element_wise(str(number), times["key"], ":"))

    survey = _Survey(scratch)
    for day in sorted(rows.counts):
        survey.add_day(series(day))
    gaps, last_ms = survey.gaps(), survey.last_ms
    periods = dict[Signal, Periods]()
    for name, resumptions in survey.resumptions.items():
        own_ms = interval_ms or usual_interval_ms(gaps.get(name, ()))
        own = tuple(bounded(_sampled_periods(resumptions, last_ms[name], own_ms))) if own_ms else ()
        prefix, _, key = name.partition(":")
        periods |= {(key, field): own for field in groups[int(prefix)]}
    return periods


class ChangeExport:
    """The extent of one file that has only changes."""

    def __init__(self) -> None:
        self.start_ms, self.end_ms = 2**62, 0
        self._firsts = defaultdict[tuple[str, ...], list[pa.Table]](list)  # of each key, by group of fields

    def observe(self, tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Pass the file's rows on."""
        for rows in filter(len, tables):
            yield rows
            oldest_ms, newest_ms = pc.min_max(_milliseconds(rows)).as_py().values()
            self.start_ms = min(self.start_ms, oldest_ms)
            self.end_ms = max(self.end_ms, newest_ms + 1)
            for fields, times in _by_presence(rows):
                earliest = pa.concat_tables([*self._firsts[tuple(fields)], times]).group_by("key", use_threads=False)
                firsts = earliest.aggregate([("time", "min")]).select(["key", "time_min"])
                self._firsts[tuple(fields)] = [firsts.rename_columns(_TIMES.names)]

    def first_times_ms(self) -> dict[Signal, int]:
        """The first reading of each signal."""
        first_ms = dict[Signal, int]()
        for fields, (rows,) in self._firsts.items():
            for key, time_ms in zip(rows["key"].to_pylist(), _milliseconds(rows).to_pylist(), strict=True):
                first_ms |= {(key, field): min(time_ms, first_ms.get((key, field), time_ms)) for field in fields}
        return first_ms


def on_change_periods(
    exports: Iterable[ChangeExport], stored: Iterable[LoadedKeys]
) -> dict[Signal, list[LoadedPeriod]]:
    """A file without a later change shows that there was none until its end.

    If it follows the previous export of a signal, it also shows that there was none before the signal's first row.
    """
    earlier, periods = periods_by_signal(stored), defaultdict[Signal, list[LoadedPeriod]](list)
    for export in sorted(exports, key=lambda export: export.start_ms):
        for signal, first_ms in export.first_times_ms().items():
            known = (*earlier.get(signal, ()), *periods[signal])
            ends_ms = (period.end_ms for period in known if period.interval_ms == ON_CHANGE_MS)
            adjacent_ms = (end_ms for end_ms in ends_ms if abs(export.start_ms - end_ms) <= JOINED_MS_MAX)
            period = LoadedPeriod(min([first_ms, *adjacent_ms]), export.end_ms, ON_CHANGE_MS)
            periods[signal] = bounded([*periods[signal], period])
    return periods


def _sampled_periods(
    resumptions: Sequence[tuple[int | None, int]], last_ms: int, interval_ms: int
) -> Iterator[LoadedPeriod]:
    ends_ms = [*(before_ms for before_ms, _ in resumptions if before_ms is not None), last_ms]
    for (_, start_ms), end_ms in zip(resumptions, ends_ms, strict=True):
        yield LoadedPeriod(start_ms, end_ms + interval_ms, interval_ms)


def usual_interval_ms(gaps: Sequence[Gaps]) -> int | None:
    """See the module's docstring."""
    total = sum(item.number for item in gaps)
    for candidate_ms, _ in sorted(gaps) if total >= GAPS_MIN else ():
        if sum(item.number for item in _near(gaps, candidate_ms, 1)) < USUAL_SHARE * total:
            continue
        interval_ms = _mean_ms(_near(gaps, _mean_ms(_near(gaps, candidate_ms, 1)), 1))
        regular = chain.from_iterable(_near(gaps, interval_ms, multiple) for multiple in range(1, MULTIPLE_MAX + 1))
        is_regular = sum(item.number for item in regular) >= REGULAR_SHARE * total
        return _rounded_ms(interval_ms) if is_regular else None
    return None


def _near(gaps: Sequence[Gaps], interval_ms: float, multiple: int) -> list[Gaps]:
    return [item for item in gaps if abs(item.mean_ms - multiple * interval_ms) <= TOLERANCE * interval_ms]


def _mean_ms(gaps: Sequence[Gaps]) -> float:
    return sum(item.mean_ms * item.number for item in gaps) / sum(item.number for item in gaps)


def _rounded_ms(interval_ms: float) -> int:
    """A mean of 899.7 s is 15 minutes."""
    candidates_ms = (round(interval_ms / unit_ms) * unit_ms for unit_ms in _UNITS_MS)
    return next((ms for ms in candidates_ms if abs(ms - interval_ms) <= ROUNDING * interval_ms), round(interval_ms))
