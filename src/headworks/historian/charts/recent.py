"""Reads the records that an archive lacks into a spool, and collects the signals that match a search.

Chunks are cached by their content, so an update or a zoom decodes few records.
"""

from bisect import insort
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

from headworks.foundation.redact import Redactor
from headworks.historian.charts.request import NAME_CHARS_MAX, SERIES_MAX
from headworks.historian.charts.topic_scan import GROUP_RECORDS, SAMPLE_BYTES_MAX, SAMPLES, SEARCHED_KEYS_MAX
from headworks.history.series.points import (
    NO_POINTS,
    Content,
    Points,
    PointsCache,
    Rules,
    Signal,
    Steps,
    Wanted,
    joined,
)
from headworks.history.series.record_points import record_points, with_keys
from headworks.history.series.segments import SignalValidity, Validity
from headworks.history.series.spool import Spool
from headworks.history.topic_chunks import Chunk, IsMissing, OffsetRanges, TopicPart, chunks_in, offset_ranges
from headworks.history.topic_coverage import TopicCoverage
from headworks.signals.timelines import MEMORY_MS, NEVER_MS
from headworks.streams.client.interface import KafkaClient

EXPECTED_MAX = 4 * SERIES_MAX  # devices without a reading in the period, whose earlier ones are looked for
MATCHED_KEYS_MAX, SAMPLES_MAX = 100_000, 100
LOOKBACK_MS, LOOKBACK_FACTOR = 60_000, 8  # the first step back from the period, and the growth of the next ones
AHEAD_MS = 86_400_000  # after the period, in which a sampled signal's next reading can bridge an outage


class Search(NamedTuple):
    """These `signals`, or else the wanted ones whose key matches the `pattern` and is among the `names`, if any."""

    wanted: Wanted
    signals: tuple[Signal, ...] = ()
    pattern: str = ""
    names: tuple[str, ...] = ()
    node: str | None = None
    has_samples: bool = False

    @classmethod
    def of(cls, signals: Sequence[Signal]) -> Search:
        """Exactly these signals."""
        return cls(Wanted.of(signals), tuple(dict.fromkeys(signals)))

    @property
    def fields_and_prefixes(self) -> list[tuple[str, str]]:
        """Each matching signal has one of these fields, and a key with its prefix."""
        prefixes = self.wanted.keys if len(self.wanted.keys) == 1 else [self.wanted.prefix]
        return [(field, prefix) for field in self.wanted.fields for prefix in prefixes]


class RecentScan:
    """Keeps the first `SERIES_MAX` devices by name. The owner closes the `spool`."""

    def __init__(self, search: Search, period: range, rules: Rules, cache: PointsCache, redactor: Redactor) -> None:
        self._search, self._period, self._rules, self._cache, self._redactor = search, period, rules, cache, redactor
        self.spool, self.samples, self.has_more = Spool(), list[str](), False
        self.selects = lru_cache(MATCHED_KEYS_MAX)(self._selects)
        self._present = set[Signal](search.signals)  # those with a reading in the period
        self._devices = list[tuple[str, str]]()  # their keys and nodes, in order
        self._expected = set[Signal]()
        self._latest_ms = dict[Signal, int]()  # of the readings before the period

    def signals(self) -> list[Signal]:
        """Those that may have a value in the period."""
        return list(self._search.signals) or sorted(filter(self._is_kept, self._present | self._expected))

    def expect(self, signals: Iterable[Signal]) -> None:
        """Include signals that may have a value from before the period."""
        search = self._search
        named = (Signal(key, field, search.node or "") for key in search.wanted.keys for field in search.wanted.fields)
        matching = sorted(filter(self._is_kept, {*signals, *named}))
        self._expected = set(matching[: EXPECTED_MAX * len(search.wanted.fields)])

    def note(self, signals: Iterable[Signal]) -> None:
        """Include signals that have a reading in the period."""
        for signal in sorted(set(signals) - self._present):
            if self._is_kept(signal):
                self._present.add(signal)
                if (signal.key, signal.node) not in self._devices:
                    insort(self._devices, (signal.key, signal.node))
            elif self._matches(signal):
                self.has_more = True
        if len(self._devices) > SERIES_MAX:
            del self._devices[SERIES_MAX:]
            for signal in [signal for signal in self._present if not self._is_kept(signal)]:
                self._present.remove(signal)
                self.spool.discard(signal)
            self.has_more = True

    def scan_parts(self, cluster: KafkaClient, parts: Iterable[TopicPart]) -> Steps[None]:
        """Read the parts of a topic that its archive lacks."""
        for ranges, times, is_missing in parts:
            for chunk in _chunks(cluster, ranges, is_missing):
                self._add(self._points(chunk, self._search.wanted), times)
                yield

    def scan_topic(self, cluster: KafkaClient, topic: TopicCoverage, validity: Validity) -> Steps[None]:
        """Read a topic without an archive. Go back from the period until each signal's last reading is known.

        The steps end at round times, so that the next update finds most of them in the cache.
        """
        since_ms, step_ms = self._period.start, LOOKBACK_MS
        ranges = offset_ranges(cluster, topic.name, since_ms)
        yield from self.scan_parts(cluster, [(ranges, range(-NEVER_MS, NEVER_MS), None)])
        validities = {signal: SignalValidity(validity, signal, self._period, NEVER_MS) for signal in self.signals()}
        while lacking := [item for item in validities if self._lacks(item, validities[item], since_ms)]:
            since_ms, later = since_ms - since_ms % step_ms, ranges
            step_ms *= LOOKBACK_FACTOR
            ranges = offset_ranges(cluster, topic.name, since_ms)
            between = {part: range(offsets.start, later.get(part, offsets).start) for part, offsets in ranges.items()}
            if any(between.values()):
                identity = topic.id, since_ms, tuple((part, offsets.stop) for part, offsets in between.items())
                for signal, last in (yield from self._last_readings(cluster, between, lacking, identity)).items():
                    if last.times_ms[0] > self._latest_ms.get(signal, -1):
                        self._latest_ms[signal] = last.times_ms[0]
                        self.spool.add({signal: last})
                    self.spool.note(signal, last.content)
        yield from self._sample_types(cluster, topic.name)

    def _sample_types(self, cluster: KafkaClient, topic: str) -> Steps[None]:
        """Look for earlier numbers of the signals that have only texts. See `SeriesReader.settled`."""
        step_ms, previous = LOOKBACK_MS, None
        while step_ms < LOOKBACK_FACTOR * MEMORY_MS and Content.TEXT in self.spool.contents.values():
            since_ms = max(0, self._period.start - step_ms - self._period.start % step_ms)
            ranges = offset_ranges(cluster, topic, since_ms)
            for partition, offsets in ranges.items() if ranges != previous else ():
                for chunk in islice(chunks_in(cluster, {partition: offsets}, None), 1):
                    for signal, own in self._points(chunk, self._search.wanted).items():
                        if signal in self.spool.contents:
                            self.spool.note(signal, own.content)
                yield
            step_ms, previous = step_ms * LOOKBACK_FACTOR, ranges

    def _lacks(self, signal: Signal, validity: SignalValidity, since_ms: int) -> bool:
        """Whether a reading before this time may be the one that is valid at the start of the period."""
        reachable = range(max(0, self._period.start - MEMORY_MS), since_ms)
        return bool(reachable) and self._latest_ms.get(signal, -1) < since_ms and validity.may_hold(reachable)

    def _last_readings(
        self, cluster: KafkaClient, ranges: OffsetRanges, signals: Sequence[Signal], identity: Hashable
    ) -> Steps[Mapping[Signal, Points]]:
        """The latest reading of each signal at these offsets, if it has one."""
        key, wanted = (identity, tuple(signals), self._rules), Wanted.of(signals)
        if (cached := self._cache.get(key)) is not None:
            return cached
        found = dict[Signal, Points]()
        for chunk in _chunks(cluster, ranges):
            points = self._points(chunk, wanted)
            for signal in points.keys() & signals:
                found[signal] = joined([found.get(signal, NO_POINTS), points[signal].last()]).last()
            yield
        self._cache.put(key, found)
        return found

    def _add(self, points: Mapping[Signal, Points], times: range) -> None:
        period = self._period
        if not self._search.signals:
            inside = range(max(period.start, times.start), min(period.stop, times.stop))
            self.note(signal for signal, own in points.items() if own.content and own.within(inside).values)
        for signal in filter(self._is_kept, points):
            self.spool.note(signal, points[signal].content)
            own = points[signal].within(times)
            if before_ms := own.within(range(-NEVER_MS, period.start)).times_ms:
                self._latest_ms[signal] = max(before_ms[-1], self._latest_ms.get(signal, -1))
            first_ms = before_ms[-1] if before_ms else period.start
            self.spool.add({signal: own.within(range(first_ms, period.stop + AHEAD_MS))})

    def _points(self, chunk: Chunk, wanted: Wanted) -> Mapping[Signal, Points]:
        key = chunk.digest, wanted, self._rules
        keys = (
            [key.encode() for key in wanted.keys] if len(wanted.keys) <= SEARCHED_KEYS_MAX and all(wanted.keys) else []
        )
        points = self._cache.get(key)
        if self._search.has_samples and (points is None or not self.samples):
            self._sample(chunk, keys)
        if points is None:
            parts = dict[Signal, list[Points]]()
            for group in chunk.groups(GROUP_RECORDS, keys):
                for signal, own in record_points(group, wanted, self._rules).items():
                    parts.setdefault(signal, []).append(own)
            points = {signal: joined(own) for signal, own in parts.items()}
            if chunk.is_cacheable:
                self._cache.put(key, points)
        return points

    def _sample(self, chunk: Chunk, keys: Sequence[bytes]) -> None:
        records = with_keys(next(chunk.groups(SAMPLES, keys), []), self._search.wanted)
        matching = (
            value for key, value, *_ in records[-SAMPLES:] if self.selects((key or b"").decode(errors="replace"))
        )
        values = [value for value in matching if value and len(value) <= SAMPLE_BYTES_MAX]
        self.samples = [*self.samples, *(self._redactor.known(item.decode(errors="replace")) for item in values)]
        del self.samples[:-SAMPLES_MAX]

    def _selects(self, key: str) -> bool:
        """A pattern must not reveal a secret."""
        search, name = self._search, self._redactor.known(key)
        if search.signals:
            return key in search.wanted.keys
        is_named = not search.names or name[:NAME_CHARS_MAX] in search.names
        return is_named and (not search.pattern or (bool(key) and fnmatchcase(name, search.pattern)))

    def _matches(self, signal: Signal) -> bool:
        if self._search.signals:
            return signal in self._present
        return self._search.node in (None, signal.node) and self.selects(signal.key)

    def _is_kept(self, signal: Signal) -> bool:
        is_shown = len(self._devices) < SERIES_MAX or (signal.key, signal.node) <= self._devices[SERIES_MAX - 1]
        return is_shown and self._matches(signal)


def _chunks(cluster: KafkaClient, ranges: OffsetRanges, is_missing: IsMissing | None = None) -> Iterator[Chunk]:
    """No chunk spans partitions, so that appending to one does not change the chunks of another."""
    for partition, offsets in ranges.items():
        yield from chunks_in(cluster, {partition: offsets}, is_missing)
