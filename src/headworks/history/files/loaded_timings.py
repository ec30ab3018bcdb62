"""The kinds and intervals of loaded readings, which the journal stores. Pure. Read next: `changes/timings.py`.

Each field of a key has a few periods, and those with equal periods share an entry. A load extends the period of the
previous one, so years of daily loads need no more space than the first.
"""

import zlib
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import pairwise, product
from typing import NamedTuple

import msgspec

from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing
from headworks.signals.intervals import overdue_after_s

PERIODS_MAX = 16  # of a signal
ON_CHANGE_MS = 0  # in place of an interval
JOINED_MS_MAX = DAY_MS - 1  # between two exports that follow each other


class LoadedPeriod(NamedTuple):
    """The loaded readings of a signal from this period have this interval."""

    start_ms: int
    end_ms: int
    interval_ms: int


class LoadedKeys(msgspec.Struct):
    """The periods apply to each of the fields of each key. They are in order, and do not overlap."""

    keys: list[str]
    periods: list[LoadedPeriod]
    fields: list[str] = []


class TimingsChange(msgspec.Struct):
    """The periods of the signals that a load or correction has changed."""

    before: list[LoadedKeys] = []
    after: list[LoadedKeys] = []


Signal = tuple[str, str]  # a key, and a field in lower case
Periods = tuple[LoadedPeriod, ...]


def periods_by_signal(entries: Iterable[LoadedKeys]) -> dict[Signal, Periods]:
    """The periods of each field of each key."""
    by_signal = dict[Signal, Periods]()
    for entry in entries:
        by_signal |= dict.fromkeys(product(entry.keys, entry.fields), tuple(entry.periods))
    return by_signal


def with_periods(entries: Iterable[LoadedKeys], added: Mapping[Signal, Sequence[LoadedPeriod]]) -> list[LoadedKeys]:
    """The added periods override the stored ones."""
    by_signal, overridden = periods_by_signal(entries), cache(_overridden)
    for signal, periods in added.items():
        by_signal[signal] = overridden(by_signal.get(signal, ()), tuple(periods))
    return _grouped(by_signal)


def _overridden(kept: Periods, added: Periods) -> Periods:
    for new in added:
        kept = (*_outside(kept, range(new.start_ms, new.end_ms)), new)
    return tuple(bounded(kept))


def without_keys(entries: Iterable[LoadedKeys], keys: Container[str], times_ms: range) -> list[LoadedKeys]:
    """Forget the periods of some keys that lie entirely within these times."""
    by_signal = periods_by_signal(entries)
    for signal, periods in by_signal.items():
        if signal[0] in keys:
            by_signal[signal] = tuple(
                item for item in periods if item.start_ms < times_ms.start or item.end_ms > times_ms.stop
            )
    return _grouped(by_signal)


def without_times(entries: Iterable[LoadedKeys], vacated: Iterable[tuple[str, range]]) -> list[LoadedKeys]:
    """Cut some times out of the periods of each key."""
    by_signal, times_of = periods_by_signal(entries), defaultdict[str, list[range]](list)
    for key, times_ms in vacated:
        times_of[key].append(times_ms)
    for signal in by_signal:
        for times_ms in times_of.get(signal[0], ()):
            by_signal[signal] = tuple(_outside(by_signal[signal], times_ms))
    return _grouped(by_signal)


def timings_change(before: Iterable[LoadedKeys], after: Iterable[LoadedKeys]) -> TimingsChange:
    """The undo record, which `reverted` takes."""
    old, new = periods_by_signal(before), periods_by_signal(after)
    changed = [signal for signal in old.keys() | new.keys() if old.get(signal) != new.get(signal)]
    return TimingsChange(*(_grouped({signal: side.get(signal, ()) for signal in changed}) for side in (old, new)))


def reverted(entries: Iterable[LoadedKeys], change: TimingsChange) -> list[LoadedKeys]:
    """Restore the times that a change has affected. The others keep what later loads have recorded."""
    by_signal, old, new = map(periods_by_signal, (entries, change.before, change.after))
    restored = cache(_restored)
    for signal in old.keys() | new.keys():
        by_signal[signal] = restored(by_signal.get(signal, ()), old.get(signal, ()), new.get(signal, ()))
    return _grouped(by_signal)


def _restored(current: Periods, before: Periods, after: Periods) -> Periods:
    edges_ms = sorted({edge for period in (*before, *after) for edge in (period.start_ms, period.end_ms)})
    for start_ms, end_ms in pairwise(edges_ms):
        if (former_ms := _interval_at(before, start_ms)) != _interval_at(after, start_ms):
            current = tuple(_outside(current, range(start_ms, end_ms)))
            if former_ms is not None:
                current += (LoadedPeriod(start_ms, end_ms, former_ms),)
    return tuple(bounded(current, gap_ms_max=0))


def _interval_at(periods: Periods, time_ms: int) -> int | None:
    return next((period.interval_ms for period in periods if period.start_ms <= time_ms < period.end_ms), None)


def bounded(periods: Iterable[LoadedPeriod], gap_ms_max: int = JOINED_MS_MAX) -> list[LoadedPeriod]:
    """Join periods with the same interval, unless a longer gap separates them. Beyond the limit, join the closest."""
    joined = list[LoadedPeriod]()
    for period in sorted(periods):
        last = joined[-1] if joined else None
        if last and last.interval_ms == period.interval_ms and period.start_ms - last.end_ms <= gap_ms_max:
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
    """The loads as `Timelines` takes them. The revisions change only with the signals, so that days stay cached."""
    for entry in (entry for entry in entries if entry.fields):
        for interval_ms in sorted({period.interval_ms for period in entry.periods}):
            spans = [Span(start_ms, end_ms) for start_ms, end_ms, own_ms in entry.periods if own_ms == interval_ms]
            interval_s = interval_ms / 1000
            timing = Timing("sampled", interval_s, overdue_after_s(interval_s)) if interval_ms else ON_CHANGE
            revision = zlib.crc32(msgspec.json.encode([entry.keys, entry.fields, interval_ms]))
            enrolment = Enrolment(spans[0].start_ms, timing, entry.keys, revision)
            name = f"load of {entry.keys[0]} every {interval_ms} ms"
            yield CollectingSource(name, {topic: "copied"}, spans, [enrolment], is_load=True, fields=entry.fields)


def _outside(periods: Iterable[LoadedPeriod], times_ms: range) -> Iterator[LoadedPeriod]:
    for period in periods:
        if period.start_ms < times_ms.start:
            yield period._replace(end_ms=min(period.end_ms, times_ms.start))
        if period.end_ms > times_ms.stop:
            yield period._replace(start_ms=max(period.start_ms, times_ms.stop))


def _grouped(by_signal: Mapping[Signal, Periods]) -> list[LoadedKeys]:
    fields_of = defaultdict[tuple[str, Periods], list[str]](list)
    for key, field in sorted(by_signal):
        fields_of[key, by_signal[key, field]].append(field)
    keys_of = defaultdict[tuple[Periods, tuple[str, ...]], list[str]](list)
    for (key, periods), fields in fields_of.items():
        keys_of[periods, tuple(fields)].append(key)
    return [LoadedKeys(keys, list(periods), list(fields)) for (periods, fields), keys in keys_of.items() if periods]
