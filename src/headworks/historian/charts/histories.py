"""Opens the history of a topic on this node for `history/series/reader.py`: its archive, its rest, and its validity."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Unavailable
from headworks.foundation.redact import Redactor
from headworks.historian.charts.recent import RecentScan, Search
from headworks.historian.collecting_sources import collecting_sources
from headworks.history.archives import ParquetArchive, archive_of_topic
from headworks.history.coverage import Gap, describe_gaps
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.journal import Journal
from headworks.history.series.points import Points, PointsCache, Rules, Signal, Steps, Wanted, day_span, joined
from headworks.history.series.reader import SeriesReader, Sources
from headworks.history.series.segments import Validity
from headworks.history.topic_coverage import TopicCoverage
from headworks.model.signals.spans import CollectingSource
from headworks.model.specs import PlatformSpec
from headworks.operations.applied_spec import applied_spec
from headworks.operations.topics.connection import connected
from headworks.signals.labels import topic_labels
from headworks.signals.mixed_keys import mixed_periods
from headworks.signals.moves import Move
from headworks.signals.timelines import MEMORY_MS, Timelines
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topic_lookup import partitions_of
lazy from headworks.historian.charts.archive_scan import archive_samples  # `ParquetArchive` has checked the extra
lazy from headworks.history.series.archive_points import table_points, with_keys
lazy from headworks.history.series.archived_days import ArchivedDays
lazy from headworks.history.snapshot import ArchiveSnapshot

REUSE_FACTOR, REUSE_S_MAX = 20, 30.0  # of the time that fetching a topic's spans has taken
_DOUBTS = ("replayed", "recreated")  # gaps of these causes have no known start, and may lack nothing


class Collection(NamedTuple):
    """The sources of a topic, which are current `until` a time on the monotonic clock."""

    sources: Sequence[CollectingSource] = ()
    null_marking_keys: frozenset[str] = frozenset()
    until: float = 0.0
    warning: str = ""


class Location(NamedTuple):
    """A topic, an archive, or a topic with its archive."""

    topic: str
    archive: ParquetArchive | None
    per_node: bool = False
    common_keys: bool = False

    @classmethod
    def of(cls, client: Client, platform: PlatformSpec, topic: str, *, with_archive: bool = True) -> Location:
        """Raises Refused if the archive cannot be read."""
        labels = topic_labels(platform.units.values(), platform.topics.values(), topic)
        archive = archive_of_topic(client.home, platform, topic) if with_archive else None
        return cls(topic, archive, labels.per_node, labels.common_keys)


class Resources(NamedTuple):
    """The state that `Histories` keeps between requests."""

    collection: Collection
    cache: PointsCache
    redactor: Redactor


class Opened(NamedTuple):
    """The signals that a `Search` has found, in order. There may be more. `samples` are values of their records."""

    reader: SeriesReader
    signals: list[Signal]
    has_more: bool
    samples: list[str]
    moves: Sequence[Move] = ()


class Histories:
    """Keeps recently decoded readings for the next request."""

    def __init__(self, client: Client) -> None:
        self.client, self.cache = client, PointsCache()
        self.secrets = KnownSecrets(client.home, lambda: stored_units(client.home))
        self._collections = dict[str, Collection]()  # by topic

    def open(self, topic: str, signals: Sequence[Signal], period: range) -> Steps[SeriesReader]:
        """A reader of the period up to now. The caller closes it."""
        location = Location.of(self.client, applied_spec(self.client), topic)
        now_ms = round(time.time() * 1000)
        period = range(period.start, max(period.start, min(period.stop, now_ms)))
        return (yield from self.search(location, Search.of(signals), period, now_ms)).reader

    def search(self, location: Location, search: Search, period: range, now_ms: int) -> Steps[Opened]:
        """`open` for the signals that match."""
        resources = Resources(self.collection(location.topic), self.cache, self.secrets.redactor())
        opening = Opening(location, search, period, resources)
        if not location.topic:
            return (yield from opening.run(None, now_ms))
        with connected(self.client) as (cluster, _):
            partitions_of(cluster, location.topic)  # unlike other requests, it fails at once for an unknown topic
            return (yield from opening.run(cluster, now_ms))

    def collection(self, topic: str) -> Collection:
        """That of a large plant is reused for a while. A chart does without it while the system process is down."""
        started_at = time.monotonic()
        self._collections = {name: item for name, item in self._collections.items() if item.until > started_at}
        if topic and topic not in self._collections:
            with suppress(Unavailable):
                sources = collecting_sources(self.client, topic)
                marking_keys = frozenset(Timelines(sources, topic).null_marking_keys)
                reuse_s = min(REUSE_S_MAX, REUSE_FACTOR * (time.monotonic() - started_at))
                self._collections[topic] = Collection(sources, marking_keys, started_at + reuse_s)
        warning = "outages are not shown, because the system process is unavailable" if topic else ""
        return self._collections.get(topic, Collection(warning=warning))


class Opening:
    """Raises FileNotFoundError if a file vanishes."""

    def __init__(self, location: Location, search: Search, period: range, resources: Resources) -> None:
        collection, cache, redactor = resources
        self._location, self._search, self._period = location, search, period
        self._cache, self._redactor = cache, redactor
        self._context = range(period.start - MEMORY_MS, period.stop + MEMORY_MS)
        self._sources, self._warnings = list(collection.sources), [collection.warning]
        self._rules = Rules(location.per_node, collection.null_marking_keys)
        self._recent = RecentScan(search, period, self._rules, cache, redactor)
        self._snapshot: ArchiveSnapshot | None = None
        self._days: ArchivedDays | None = None
        self._gaps, self._expired_ms = list[Gap](), 0

    def run(self, cluster: KafkaClient | None, now_ms: int) -> Steps[Opened]:
        """Without a cluster, read only the archive."""
        topic, archive, *_ = self._location
        with ExitStack() as cleanup:
            cleanup.callback(lambda: self._recent.spool.close())  # noqa: PLW0108 (`_follow` may replace the scan)
            if archive is not None:
                snapshot = yield from self._history(archive, cluster) if cluster else self._files(archive)
                yield from self._open_days(snapshot)
            elif cluster is not None:
                coverage = TopicCoverage(cluster, topic)
                self._expired_ms = coverage.complete_from_ms
                self._recent.expect(self._enrolled())
                yield from self._recent.scan_topic(cluster, coverage, self._validity(self._recent.selects))
            opened = self._opened(now_ms)
            cleanup.pop_all()
        return opened

    def _follow(self, journal: Journal) -> None:
        """Apply the loads and corrections to the sources, before any reading is scanned."""
        topic = self._location.topic
        self._sources = journal.sources(self._sources, topic)
        if journal.moves:
            marking_keys = Timelines([source for source in self._sources if source.marks_nulls], topic).keys
            self._rules = self._rules._replace(null_marking_keys=frozenset(marking_keys))
            self._recent.spool.close()
            self._recent = RecentScan(self._search, self._period, self._rules, self._cache, self._redactor)

    def _files(self, archive: ParquetArchive) -> Steps[ArchiveSnapshot]:
        with archive.snapshot(self._context) as snapshot:
            self._follow(snapshot.journal)
        yield from snapshot.fill_index()
        self._recent.expect(self._enrolled())
        return snapshot

    def _history(self, archive: ParquetArchive, cluster: KafkaClient) -> Steps[ArchiveSnapshot]:
        """The topic goes first, before retention deletes its records."""
        topic = self._location.topic
        with archive.history(self._context, cluster, topic) as snapshot:
            self._follow(snapshot.journal)
        yield from snapshot.fill_index()
        self._recent.expect(self._enrolled())
        yield from self._recent.scan_parts(cluster, snapshot.topic_parts(cluster, topic))
        self._gaps, self._expired_ms = snapshot.gaps(self._context), snapshot.complete_from_ms()
        return snapshot

    def _open_days(self, snapshot: ArchiveSnapshot) -> Steps[None]:
        days = ArchivedDays(snapshot.summarised_days(), self._rules, self._cache)
        self._snapshot, self._days, period = snapshot, days, self._period
        for span in () if self._is_known else map(day_span, sorted(days.files)):
            if part := range(max(span.start, period.start), min(span.stop, period.stop)):
                for field, prefix in self._search.fields_and_prefixes:
                    self._recent.note((yield from days.signals(field, prefix, part)))
        if self._search.has_samples:
            self._recent.samples[:0] = archive_samples(snapshot, self._redactor)

    @property
    def _is_known(self) -> bool:
        """Whether the signals that can match need not be looked for in the archive."""
        search = self._search
        return bool(search.signals or (search.wanted.keys and (search.node is not None or not self._location.per_node)))

    def _enrolled(self) -> Iterator[Signal]:
        """The signals that may have a value although they have no reading in the period."""
        search, per_node = self._search, self._location.per_node
        for source in () if search.signals else self._sources:
            keys = {key for enrolment in source.enrolments for key in enrolment.keys}
            for key in filter(self._recent.selects, keys):
                yield from (Signal(key, field, source.origin if per_node else "") for field in search.wanted.fields)

    def _validity(self, selects: Callable[[str], bool], signals: Sequence[Signal] = ()) -> Validity:
        """A value ends at each edge of a gap, because a lost record may have superseded it."""
        gaps = [range(gap.start_ms, gap.end_ms) for gap in self._gaps if gap.cause not in _DOUBTS]
        edges_ms = [edge for gap in gaps for edge in (gap.start, gap.stop)]
        states = self._states(signals)
        if states is None:
            edges_ms.append(self._expired_ms)
        timelines = Timelines(self._sources, self._location.topic, edges_ms, selects)
        return Validity(timelines, gaps, self._expired_ms, states or {}, self._location.per_node)

    def _states(self, signals: Sequence[Signal]) -> dict[Signal, Points] | None:
        """The last readings that have expired, if they were kept."""
        if self._snapshot is None or not self._expired_ms or not signals:
            return None
        if self._expired_ms < self._period.start - MEMORY_MS - DAY_MS:
            return {}
        if (tables := self._snapshot.last_states()) is None:
            return None
        wanted = Wanted.of(signals)
        found = [table_points(with_keys(rows, wanted), wanted.fields, self._rules, is_sorted=False) for rows in tables]
        parts = {signal: [points[signal] for points in found if signal in points] for signal in signals}
        return {signal: joined(own) for signal, own in parts.items() if own}

    def _opened(self, now_ms: int) -> Opened:
        signals = self._recent.signals()
        validity = self._validity({signal.key for signal in signals}.__contains__, signals)
        sources = Sources(self._recent.spool, self._days, self._redactor.known, self._redactor.numbers)
        reader = SeriesReader(sources, validity, self._period, now_ms)
        reader.warnings += filter(None, [*self._warnings, self._mixing_warning(signals), *self._archive_warnings()])
        moves = self._snapshot.journal.moves_in_effect if self._snapshot else []
        return Opened(reader, signals, self._recent.has_more, self._recent.samples, moves)

    def _mixing_warning(self, signals: Sequence[Signal]) -> str:
        location, period = self._location, self._period
        if location.per_node or location.common_keys:
            return ""
        mixed = mixed_periods(self._sources, {signal.key for signal in signals}.__contains__)
        keys = [
            key for key in mixed if any(period.start < part.stop and part.start < period.stop for part in mixed[key])
        ]
        if not keys:
            return ""
        subject = min(keys) + (f" and {len(keys) - 1:,} more" if keys[1:] else "")
        return f"the readings of {subject} are from several nodes; set `per_node: true` on {location.topic}"

    def _archive_warnings(self) -> Iterable[str]:
        topic, archive, *_ = self._location
        gaps = [gap for gap in self._gaps if gap.overlaps(self._period)]
        return archive.warning if archive else "", f"the history of {topic} has {describe_gaps(gaps)}" if gaps else ""
