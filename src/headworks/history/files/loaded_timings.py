"""The kinds and intervals of loaded readings, which the journal stores. Pure. Read next: `changes/timings.py`.

Each key has a few periods, and keys with equal periods share an entry. A load extends the period of the previous one,
so years of daily loads need no more space than the first.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

import msgspec

from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing
from headworks.signals.intervals import overdue_after_s

PERIODS_MAX = 16  # of a key
ON_CHANGE_MS = 0  # in place of an interval


class LoadedPeriod(NamedTuple):
    """The loaded readings of a key from this period have this interval."""

    start_ms: int
    end_ms: int
    interval_ms: int


class LoadedKeys(msgspec.Struct):
    """The periods are in order, and do not overlap."""

    keys: list[str]
    periods: list[LoadedPeriod]


PeriodsByKey = Mapping[str, Sequence[LoadedPeriod]]


def periods_by_key(entries: Iterable[LoadedKeys]) -> dict[str, Sequence[LoadedPeriod]]:
    """The periods of each key."""
    return {key: entry.periods for entry in entries for key in entry.keys}


def with_periods(entries: Iterable[LoadedKeys], added: PeriodsByKey) -> list[LoadedKeys]:
    """The added periods override the stored ones."""
    by_key = periods_by_key(entries)
    for key, periods in added.items():
        kept = by_key.get(key, ())
        for new in periods:
            kept = [*_outside(kept, range(new.start_ms, new.end_ms)), new]
        by_key[key] = bounded(kept)
    return _grouped(by_key)


def without_period(entries: Iterable[LoadedKeys], keys: Iterable[str], times_ms: range) -> list[LoadedKeys]:
    """Forget the readings of these keys and times."""
    by_key = periods_by_key(entries)
    for key in by_key.keys() & keys:
        parts = _outside(by_key[key], times_ms)
        by_key[key] = bounded(part for part in parts if not _is_rest_of_interval(part, times_ms.stop))
    return _grouped(by_key)


def _is_rest_of_interval(period: LoadedPeriod, start_ms: int) -> bool:
    return period.start_ms == start_ms and period.end_ms - start_ms < period.interval_ms


def bounded(periods: Iterable[LoadedPeriod]) -> list[LoadedPeriod]:
    """Join periods with the same interval, unless a day or more separates them. Beyond the limit, join the closest."""
    joined = list[LoadedPeriod]()
    for period in sorted(periods):
        last = joined[-1] if joined else None
        if last and last.interval_ms == period.interval_ms and period.start_ms - last.end_ms < DAY_MS:
            joined[-1] = last._replace(end_ms=max(last.end_ms, period.end_ms))
        else:
            joined.append(period)
    while len(joined) > PERIODS_MAX:
        pairs = enumerate(pairwise(joined))
        gaps = [
            (new.start_ms - old.end_ms, at)
            for at, (old, new) in pairs
            if old.interval_ms == new.interval_ms != ON_CHANGE_MS  # a value would be held across the gap
        ]
        if gaps:
            _, index = min(gaps)
            following = joined.pop(index + 1)
            joined[index] = joined[index]._replace(end_ms=following.end_ms)
        else:
            del joined[0]  # its readings are of unknown kind again
    return joined


def load_sources(entries: Iterable[LoadedKeys], topic: str) -> Iterator[CollectingSource]:
    """The loads as `Timelines` takes them. The revisions change only with the keys, so that days stay cached."""
    for entry in entries:
        for interval_ms in sorted({period.interval_ms for period in entry.periods}):
            spans = [Span(start_ms, end_ms) for start_ms, end_ms, own_ms in entry.periods if own_ms == interval_ms]
            interval_s = interval_ms / 1000
            timing = Timing("sampled", interval_s, overdue_after_s(interval_s)) if interval_ms else ON_CHANGE
            revision = zlib.crc32(msgspec.json.encode([entry.keys, interval_ms]))
            enrolment = Enrolment(spans[0].start_ms, timing, entry.keys, revision)
            name = f"load of {entry.keys[0]} every {interval_ms} ms"
            yield CollectingSource(name, {topic: "copied"}, spans, [enrolment], is_load=True)


def _outside(periods: Iterable[LoadedPeriod], times_ms: range) -> Iterator[LoadedPeriod]:
    for period in periods:
        if period.start_ms < times_ms.start:
            yield period._replace(end_ms=min(period.end_ms, times_ms.start))
        if period.end_ms > times_ms.stop:
            yield period._replace(start_ms=max(period.start_ms, times_ms.stop))


def _grouped(by_key: PeriodsByKey) -> list[LoadedKeys]:
    groups = defaultdict[tuple[LoadedPeriod, ...], list[str]](list)
    for key in sorted(by_key):
        groups[tuple(by_key[key])].append(key)
    return [LoadedKeys(keys, list(periods)) for periods, keys in groups.items() if periods]
