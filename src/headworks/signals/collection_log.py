"""The collection spans of one node's sources. Pure. Read next: `timelines.py`.

A source already reports its status every few seconds, so recording spans costs it nothing. `CollectionRecorder` turns
these reports into a log, and servers keep a copy of each node's log. Every change gets the next revision, except for
the growth of an open span.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from headworks.model.signals.device_readings import FROZEN_S
from headworks.model.signals.spans import CollectingSource, CollectingSources, Enrolment, Span
from headworks.model.signals.validity import Recovery, Timing
from headworks.model.stage.specs import SHARED
from headworks.signals.collection_topics import TopicGraph
from headworks.signals.intervals import TOLERANCE
from headworks.signals.rechecks import Bookmark, PeerIntervals
from headworks.signals.states import StageDevices

SOURCES_MAX = 1000  # of one node
SPANS_MAX, ENROLMENTS_MAX, ENROLLED_KEYS_MAX = 20_000, 20_000, 300_000  # of one source
CLOCK_STEP_MS_MIN = 5000
LEARNING_INTERVALS = 10  # a learned interval also applies to so many earlier readings


class CollectionLog(msgspec.Struct):
    """The sources by name. Revisions follow the wall clock, so those of a replaced node continue to rise."""

    sources: dict[str, CollectingSource] = {}
    revision: int = 0

    def next_revision(self, now_ms: int) -> int:
        """Note a change."""
        self.revision = max(self.revision + 1, now_ms)
        return self.revision

    @property
    def alive_ms(self) -> int:
        """A time up to which all open spans have lasted; 0 if there are none."""
        return min((source.spans[-1].end_ms for source in self.sources.values() if source.is_open), default=0)

    def extend(self, alive_ms: int) -> None:
        """Apply evidence that all open spans have lasted up to this time."""
        for source in self.sources.values():
            if source.is_open and alive_ms > source.spans[-1].end_ms:
                source.spans[-1] = replace(source.spans[-1], end_ms=alive_ms)

    def changes_after(self, revision: int) -> list[CollectingSource]:
        """All sources, each with its last span and its newer entries."""
        return [
            replace(
                source,
                spans=[*(span for span in source.spans[:-1] if span.revision > revision), *source.spans[-1:]],
                enrolments=[entry for entry in source.enrolments if entry.revision > revision],
            )
            for source in self.sources.values()
        ]

    def of_edge_node(self, changes: CollectingSources, node: str, writable: Iterable[str]) -> CollectingSources:
        """An edge node can speak only for itself, and for the shared topics that it may write or once could."""
        allowed = {f"{SHARED}:{topic}" for topic in writable}.union(*(item.topics for item in self.sources.values()))
        sources = [
            replace(source, topics={name: source.topics[name] for name in allowed & {*source.topics}}, origin=node)
            for source in changes.sources
            if not source.is_load
        ]
        return CollectingSources(sources, changes.revision)

    def merge(self, changes: CollectingSources) -> None:
        """Update a copy. It keeps what the node has lost, because the node's records have been delivered too."""
        for source in self.sources.values():
            source.is_open = False
        for source in (source for source in changes.sources if source.spans):
            known = self.sources.get(source.name, CollectingSource(source.name))
            spans = {span.start_ms: span for span in known.spans}
            for span in source.spans:  # the last one must stay last, even after a clock was set back
                spans.pop(span.start_ms, None)
                spans[span.start_ms] = span
            enrolments = {entry.revision: entry for entry in (*known.enrolments, *source.enrolments)}
            self.sources[source.name] = replace(source, spans=[*spans.values()], enrolments=[*enrolments.values()])
        self.revision = changes.revision
        self.prune()

    def prune(self) -> None:
        """Enforce the limits."""
        by_age = sorted(self.sources.values(), key=lambda source: source.spans[-1].end_ms)
        for source in by_age[:-SOURCES_MAX]:
            del self.sources[source.name]
        for source in self.sources.values():
            if len(source.spans) > SPANS_MAX:
                source.spans = _without_shortest(source.spans)
            if len(source.enrolments) > ENROLMENTS_MAX or _key_count(source.enrolments) > ENROLLED_KEYS_MAX:
                source.enrolments = _newest(source.enrolments)


class CollectionRecorder:
    """Writes the log of this node. Monotonic times are those of the `DeviceTable`.

    After a restart, every span has ended at its last evidence. A stage that has kept running then reopens its span.
    """

    def __init__(self, log: CollectionLog, now_ms: int) -> None:
        self.log = log
        self._heard_s = dict[str, float]()  # by source, like the following attributes
        self._clock_offsets_ms = dict[str, int]()
        self._enrolled_ms = {name: source.spans[-1].end_ms for name, source in log.sources.items()}
        self._enrolments = dict[str, dict[str, Enrolment]]()  # the current one of each key
        self._examined = dict[str, tuple[Bookmark, PeerIntervals]]()
        for source in log.sources.values():
            self._close(source, now_ms)

    def observe(self, stage_name: str, stage: StageDevices, now_s: float, now_ms: int) -> None:
        """Account for a stage's report. `now_s` and `now_ms` are the same instant."""
        if (status := stage.header.status) is None:
            return
        name, offset_ms = _source_name(stage_name, stage), now_ms - round(now_s * 1000)
        connection, sent_ms = f"{stage.header.stream}/{status.connected_s}", _wall_ms(stage.header.sent_s, offset_ms)
        source = self.log.sources.get(name)
        is_same = source is not None and source.connection == connection
        has_stepped = abs(offset_ms - self._clock_offsets_ms.get(name, offset_ms)) >= CLOCK_STEP_MS_MIN
        self._heard_s[name], self._clock_offsets_ms[name] = now_s, offset_ms
        if status.outage:
            if source is not None and source.is_open:
                last = source.spans[-1]
                if is_same and not has_stepped and sent_ms - last.end_ms <= FROZEN_S * 1000:  # reported at once
                    source.spans[-1] = replace(last, end_ms=max(last.end_ms, sent_ms))
                self._close(source, now_ms)
            return
        if source is None or not is_same:
            span = Span(_wall_ms(status.connected_s, offset_ms), sent_ms, status.recovery)
            self._begin(name, span, connection, now_ms)
        elif has_stepped:  # the skipped time was not collected; for example, the machine has booted with an old time
            self._begin(name, Span(sent_ms, sent_ms, "values"), connection, now_ms)
        else:
            last = source.spans[-1]
            revision = last.revision if source.is_open else self.log.next_revision(now_ms)
            source.spans[-1] = replace(last, end_ms=max(last.end_ms, sent_ms), revision=revision)
            source.is_open = True

    def close_silent(self, now_s: float, now_ms: int) -> None:
        """End the spans of the stages that no longer report."""
        for name, source in self.log.sources.items():
            if source.is_open and now_s - self._heard_s[name] > FROZEN_S:
                self._close(source, now_ms)

    def enrol(self, stages: Mapping[str, StageDevices], graph: TopicGraph, now_ms: int) -> None:
        """Record the devices and topics of each source. It examines each device that has sent, so call it rarely."""
        for stage_name, stage in stages.items():
            if (source := self.log.sources.get(_source_name(stage_name, stage))) is None:
                continue
            topics = source.topics | graph.reached_from({stage.header.topic: "copied"})
            marks_nulls = stage.status.is_exhaustive and not stage.status.is_subscription
            if (topics, marks_nulls) != (source.topics, source.marks_nulls):
                source.topics, source.marks_nulls = topics, marks_nulls
                self.log.next_revision(now_ms)
            self._enrol_keys(source, stage, now_ms)
        self.log.prune()

    def retire(self, key: str, topic: str, now_ms: int) -> None:
        """Stop expecting a sampled device until it sends again. An empty `topic` stands for all."""
        for name, source in self.log.sources.items():
            entries = (entry for entry in source.enrolments if key in entry.keys)
            last = max(entries, key=attrgetter("from_ms", "revision"), default=None)
            if last and last.timing and last.timing.kind == "sampled" and topic in ("", name.partition(" ")[2]):
                entry = Enrolment(max(now_ms, last.from_ms), None, [key], self.log.next_revision(now_ms))
                source.enrolments.append(entry)
                if name in self._enrolments:
                    self._enrolments[name][key] = entry

    def _enrol_keys(self, source: CollectingSource, stage: StageDevices, now_ms: int) -> None:
        """A change is dated to the previous examination, so that it covers the first reading of a new device."""
        if source.name not in self._enrolments:
            self._enrolments[source.name] = _current(source.enrolments)
            self._examined.pop(source.name, None)
        current, since_ms = self._enrolments[source.name], self._enrolled_ms[source.name]
        self._enrolled_ms[source.name] = now_ms
        changes, keys = defaultdict[tuple[int, Timing | None], list[str]](list), stage.collected_keys()
        for key in self._possibly_retimed(source.name, stage, keys):
            timing, known = stage.timing(key), current.get(key)
            if known is None or known.timing is None:
                changes[max(since_ms, known.from_ms if known else 0), timing].append(key)
            elif known.timing.kind == "unknown" and timing.kind != "unknown":
                learning_ms = round(LEARNING_INTERVALS * timing.interval_s * 1000)
                changes[max(known.from_ms, since_ms - learning_ms), timing].append(key)
            elif not _is_alike(timing, known.timing):
                changes[max(known.from_ms, since_ms), timing].append(key)
        if source.is_open and stage.status.is_exhaustive and not stage.status.is_starting:
            for key in (key for key in current.keys() - keys if current[key].timing is not None):
                changes[max(current[key].from_ms, _dropped_ms(source.spans)), None].append(key)
        for (from_ms, new_timing), changed in changes.items():
            entry = Enrolment(from_ms, new_timing, sorted(changed), self.log.next_revision(now_ms))
            source.enrolments.append(entry)
            current.update(dict.fromkeys(changed, entry))
        if len(current) > ENROLLED_KEYS_MAX:
            del self._enrolments[source.name]

    def _possibly_retimed(self, name: str, stage: StageDevices, keys: set[str]) -> set[str]:
        """The timing of a device changes only with its records, with its peers, or with the whole source."""
        bookmark, earlier_peers = self._examined.get(name, (Bookmark(), {}))
        peers = stage.peer_intervals() if stage.learns_intervals else {}
        self._examined[name] = stage.bookmark(), peers
        if stage.has_uniform_timing:
            timing, current = stage.timing(""), self._enrolments[name]
            return {key for key in keys if key not in current or current[key].timing != timing}
        changed = stage.changed_since(bookmark) if peers == earlier_peers else None
        return keys if changed is None else keys.intersection(map(attrgetter("key"), changed))

    def _begin(self, name: str, span: Span, connection: str, now_ms: int) -> None:
        source = self.log.sources.setdefault(name, CollectingSource(name))
        self._close(source, now_ms)
        self._enrolled_ms.setdefault(name, span.start_ms)
        source.spans.append(replace(span, revision=self.log.next_revision(now_ms)))
        source.is_open, source.connection = True, connection

    def _close(self, source: CollectingSource, now_ms: int) -> None:
        if source.is_open:
            source.spans[-1] = replace(source.spans[-1], revision=self.log.next_revision(now_ms))
            source.is_open = False


def _source_name(stage_name: str, stage: StageDevices) -> str:
    return f"{stage_name} {stage.header.topic}"


def _dropped_ms(spans: list[Span]) -> int:
    """When the keys that the last span lacks have ended. A source does not fill their part of the outage before it."""
    is_filled = len(spans) > 1 and spans[-1].recovery == "history"
    return spans[-2].end_ms if is_filled else spans[-1].start_ms


def _wall_ms(monotonic_s: float, offset_ms: int) -> int:
    return round(monotonic_s * 1000) + offset_ms


def _is_alike(timing: Timing, known: Timing) -> bool:
    """A learned interval drifts a little with each message."""
    return timing.kind == known.kind and abs(timing.hold_s - known.hold_s) <= TOLERANCE * known.hold_s


def _current(enrolments: Iterable[Enrolment]) -> dict[str, Enrolment]:
    return {key: entry for entry in sorted(enrolments, key=attrgetter("from_ms", "revision")) for key in entry.keys}


def _key_count(enrolments: Iterable[Enrolment]) -> int:
    return sum(len(entry.keys) for entry in enrolments)


def _without_shortest(spans: list[Span]) -> list[Span]:
    """Drop a tenth of the spans. Their time then counts as an outage, whereas joining them would hide one."""
    inner = sorted(range(1, len(spans) - 1), key=lambda number: spans[number].end_ms - spans[number].start_ms)
    dropped, kept = set(inner[: len(spans) - SPANS_MAX * 9 // 10]), list[Span]()
    for number, span in enumerate(spans):
        if number not in dropped:
            recovery: Recovery = "none" if number - 1 in dropped else span.recovery
            kept.append(replace(span, recovery=recovery))
    return kept


def _newest(enrolments: list[Enrolment]) -> list[Enrolment]:
    """The latest entries within half the limits. The current kinds of keys are kept rather than superseded ones.

    Readings before a key's first remaining entry then have an unknown kind.
    """
    current = _current(enrolments)
    superseded_left = max(ENROLLED_KEYS_MAX // 2 - len(current), ENROLLED_KEYS_MAX // 10)
    kept, count = list[Enrolment](), 0
    for entry in reversed(enrolments):
        current_keys = [key for key in entry.keys if current[key] is entry]
        superseded_left -= len(entry.keys) - len(current_keys)
        keys = entry.keys if superseded_left >= 0 else current_keys
        count += len(keys)
        if count > ENROLLED_KEYS_MAX // 2 or len(kept) == ENROLMENTS_MAX // 2:
            break
        if keys:
            kept.append(replace(entry, keys=keys))
    return kept[::-1]
