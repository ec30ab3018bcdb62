"""For how long each stored reading was valid. Every reader of the history asks here. Pure.

A reading is valid until the first of: the next reading, the end of its collection, its `Lifetime`, and a gap in the
history. A device without recorded spans has no outages, so history from before them keeps its results.

Spans are exact to about a minute, and a device's clock may be off. So an outage also affects the readings in its first
minutes, up to its *cut*. For example, a source crashes at 10:00:50, with its last evidence from 10:00:00, and returns
at 11:00. The cut is at 10:05. A change from 10:00:30 is not held, whereas one from 10:30 has been recovered or loaded,
and counts. A sampled signal needs no evidence while its readings arrive on time, nor does any signal between two
readings in quick succession. A reading from the last seconds of an outage may belong to either span, so it is held
only from the end of the outage on.
"""

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice, pairwise
from operator import attrgetter
from typing import NamedTuple

from headworks.model.history.reports import MEMORY_S
from headworks.model.signals.spans import CollectingSource, Derivation, Enrolment, Span
from headworks.model.signals.validity import NON_SIGNALS, ON_CHANGE, UNKNOWN, Timing

NEVER_MS = 2**62
MEMORY_MS = MEMORY_S * 1000  # for which a value that is reported on change lasts
EVIDENCE_MS = 300_000  # after the recorded end of a span, in which its readings may lie
EARLY_MS = 10_000  # by which the first readings of a span may precede it
SUCCESSION_MS = 1000  # two readings that are this close show that the source was collecting between them


class Lifetime(NamedTuple):
    """A reading lasts for `hold_ms`, or until the next one if that follows within `bridged_ms`, despite any outage.

    If it `survives` outages, it counts again after them. One that `is_inferred` also ends with its loads.
    """

    hold_ms: int = MEMORY_MS
    bridged_ms: int = 0
    survives: bool = False
    is_inferred: bool = False

    @classmethod
    def of(cls, timing: Timing) -> Lifetime:
        """The lifetime that follows from a signal's kind."""
        if timing.kind != "sampled":
            return cls(bridged_ms=SUCCESSION_MS, is_inferred=True)
        hold_ms = round(timing.hold_s * 1000)
        return cls(hold_ms, hold_ms, survives=True, is_inferred=True)


class Outage(NamedTuple):
    """Time without collection. If values `resume`, the source has received all changes afterwards.

    One that `is_presumed` is merely the time after the latest news of a source, or after the end of the loads.
    """

    start_ms: int
    end_ms: int
    resumes: bool = False
    is_presumed: bool = False
    follows_load: bool = False

    @property
    def cut_ms(self) -> int:
        """See the module's docstring."""
        return min(self.start_ms + EVIDENCE_MS, max(self.start_ms, self.end_ms - EARLY_MS))

    def affects(self, lifetime: Lifetime) -> bool:
        """A limited lifetime ends soon enough without a presumption."""
        if self.follows_load and not lifetime.is_inferred:
            return False
        return not self.is_presumed or lifetime.hold_ms >= MEMORY_MS


class Timeline:
    """The outages and timings of one device. `timings` has the time from which each applies, in order."""

    def __init__(
        self, outages: Sequence[Outage], timings: Sequence[tuple[int, Timing]], gap_edges: Sequence[int]
    ) -> None:
        self.outages, self._timings, self._gap_edges = outages, timings, gap_edges
        self._cuts_ms = [outage.cut_ms for outage in outages]
        self._timing_starts_ms = [start_ms for start_ms, _ in timings]
        ended = (outage for outage in outages if outage.end_ms < NEVER_MS and not outage.is_presumed)
        self._tails = [(max(outage.cut_ms, outage.end_ms - EARLY_MS), outage.end_ms) for outage in ended]
        self._tail_ends_ms = [end_ms for _, end_ms in self._tails]

    def timing_at(self, time_ms: int) -> Timing:
        """The kind of a reading from this time."""
        index = bisect_right(self._timing_starts_ms, time_ms)
        return self._timings[index - 1][1] if index else UNKNOWN

    def calm_until_ms(self, reading_ms: int) -> int:
        """Up to this time, readings have the timing of this one, and only their `Lifetime` limits their validity."""
        outage, timing, gap = (
            bisect_right(times_ms, reading_ms) for times_ms in (self._cuts_ms, self._timing_starts_ms, self._gap_edges)
        )
        starts_ms = [item.start_ms for item in self.outages[outage : outage + 1]]
        starts_ms.append(self._tail_after(reading_ms)[0])
        return min(
            [NEVER_MS, *starts_ms, *self._timing_starts_ms[timing : timing + 1], *self._gap_edges[gap : gap + 1]]
        )

    def _tail_after(self, time_ms: int) -> tuple[int, int]:
        """The last seconds of the first outage that ends after a time."""
        index = bisect_right(self._tail_ends_ms, time_ms)
        return self._tails[index] if index < len(self._tails) else (NEVER_MS, NEVER_MS)

    def is_steady_at(self, time_ms: int) -> bool:
        """Whether a source was collecting the device, and a value of any age may have been valid."""
        is_enrolled = bool(self._timings) and self._timing_starts_ms[0] < time_ms
        has_ended = any(outage.end_ms == NEVER_MS and outage.start_ms < time_ms for outage in self.outages[-1:])
        return is_enrolled and not has_ended and self.timing_at(time_ms).kind != "sampled"

    def is_presumed_from(self, time_ms: int) -> bool:
        """Whether the news of a source that is still running end at this time."""
        return any(
            item.is_presumed and not item.follows_load and item.start_ms == time_ms for item in self.outages[-1:]
        )

    def timings_within(self, period: range) -> set[Timing]:
        """The kinds of the readings of a period."""
        return set(map(self.timing_at, [period.start, *_within(self._timing_starts_ms, period)]))

    def boundaries_within(self, period: range) -> list[tuple[int, int]]:
        """Between two readings that none of these periods touches, only the `Lifetime` limits the validity."""
        first, end = (bisect_left(self._cuts_ms, at) for at in (period.start, period.stop + EVIDENCE_MS))
        of_outages = [(outage.start_ms, outage.cut_ms) for outage in self.outages[first:end]]
        first, end = (bisect_left(self._tail_ends_ms, at) for at in (period.start, period.stop + EARLY_MS))
        of_outages += self._tails[first:end]
        return [*of_outages, *((time_ms, time_ms) for time_ms in _within(self._timing_starts_ms, period))]

    def is_valid_at(self, reading_ms: int, time_ms: int, lifetime: Lifetime) -> bool:
        """Whether a good reading still counts when its device sends another field."""
        tail_start_ms, tail_end_ms = self._tail_after(time_ms)
        time_ms = tail_end_ms if tail_start_ms <= time_ms else time_ms
        return any(end_ms > time_ms for _, end_ms in self.valid_parts(reading_ms, time_ms + 1, lifetime))

    def valid_parts(self, reading_ms: int, next_ms: int, lifetime: Lifetime) -> list[tuple[int, int]]:
        """The periods in which a good reading is valid, given the time of the next reading or `NEVER_MS`."""
        is_bridged = next_ms - reading_ms <= lifetime.bridged_ms
        index = bisect_right(self._gap_edges, reading_ms)  # a lost record may have superseded the value
        end_ms = min([next_ms, *self._gap_edges[index : index + 1]])
        if is_bridged:
            return [(reading_ms, end_ms)]
        start_ms, end_ms = reading_ms, min(end_ms, reading_ms + lifetime.hold_ms)
        tail_start_ms, tail_end_ms = self._tail_after(reading_ms)
        if tail_start_ms <= reading_ms and not lifetime.survives:
            start_ms = tail_end_ms
        parts = list[tuple[int, int]]()
        for number in range(bisect_right(self._cuts_ms, reading_ms), len(self.outages)):
            outage = self.outages[number]
            if outage.start_ms >= end_ms:
                break
            if outage.affects(lifetime):
                parts.append((start_ms, outage.start_ms))
                start_ms = outage.end_ms if outage.resumes or lifetime.survives else NEVER_MS
            if start_ms >= end_ms:
                break
        return [part for part in (*parts, (start_ms, end_ms)) if part[0] < part[1]]


class Departures(CollectingSource):
    """Not a source. At each enrolment, a correction has taken away the reading that ended a key's previous value."""


class _Source:
    """A source as it affects one topic. `spans` are sorted, and have absorbed the outages that were filled."""

    def __init__(self, recorded: CollectingSource, derivation: Derivation) -> None:
        self.recorded, self.derivation = recorded, derivation
        self.fields = frozenset(recorded.fields)
        self.spans = list[Span]()
        for span in sorted(recorded.spans, key=attrgetter("start_ms")):
            if self.spans and (span.recovery == "history" or span.start_ms <= self.spans[-1].end_ms):
                last = self.spans.pop()
                self.spans.append(Span(last.start_ms, max(last.end_ms, span.end_ms), last.recovery))
            else:
                self.spans.append(span)
        self.enrolments = sorted(recorded.enrolments, key=attrgetter("from_ms", "revision"))


_Membership = tuple[tuple[int, int], ...]  # the numbers of a key's sources and enrolments


class Timelines:
    """The timelines of a topic's devices. Each source has the topic's `Derivation` under the name `topic`."""

    def __init__(
        self,
        sources: Iterable[CollectingSource] = (),
        topic: str = "",
        gap_edges: Iterable[int] = (),
        selects: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._sources = [_Source(source, source.topics[topic]) for source in sources if source.spans]
        self._gap_edges = sorted(set(gap_edges))
        self._memberships = defaultdict[str, list[tuple[int, int]]](list)
        for number, source in enumerate(self._sources):
            for index, entry in enumerate(source.enrolments):
                for key in filter(selects, entry.keys):
                    self._memberships[key].append((number, index))
        self._timelines = dict[tuple[_Membership, str | None, frozenset[str]], Timeline]()

    @property
    def keys(self) -> Iterable[str]:
        """The devices that a source has enrolled."""
        return self._memberships.keys()

    @cached_property
    def null_marking_keys(self) -> list[str]:
        """The devices in whose bad records only the nulls are invalid. See `CollectingSource.marks_nulls`."""
        marking = {number for number, source in enumerate(self._sources) if source.recorded.marks_nulls}
        return sorted(key for key, entries in self._memberships.items() if any(at in marking for at, _ in entries))

    def of(self, key: str, origin: str | None = None, fields: frozenset[str] = frozenset()) -> Timeline:
        """`origin` is the edge node of a device in a `per_node` topic, or empty if it has none.

        `fields`, in lower case, are those that are read. A source collects whole devices, but a load only its fields.
        """
        entries = self._memberships.get(key, ())
        membership = tuple(entry for entry in entries if self._has_origin(self._sources[entry[0]], origin))
        if (membership, origin, fields) not in self._timelines:
            self._timelines[membership, origin, fields] = self._build(membership, origin, fields)
        return self._timelines[membership, origin, fields]

    def is_enrolled(self, key: str, time_ms: int, *, copied: bool = False) -> bool:
        """Whether a source had a device at this time, even in an outage. If `copied`, no stage changes its records."""
        latest = dict[_Source, Enrolment]()
        for number, index in self._memberships.get(key, ()):
            source = self._sources[number]
            if source.enrolments[index].from_ms <= time_ms and (source.derivation == "copied" or not copied):
                latest[source] = source.enrolments[index]
        return any(
            not source.recorded.is_load or any(span.start_ms <= time_ms < span.end_ms for span in source.spans)
            for source, entry in latest.items()
            if entry.timing is not None
        )

    def fingerprint(self, period: range) -> list[object]:
        """Equal fingerprints mean equal boundaries and timings within the period."""
        start_ms, end_ms = period.start - 2 * EVIDENCE_MS, period.stop + 2 * EVIDENCE_MS
        parts = list[object]()
        for source in self._sources:
            first = bisect_left(source.spans, start_ms, key=attrgetter("end_ms"))
            near = islice(source.spans, first, bisect_left(source.spans, end_ms, key=attrgetter("start_ms")))
            spans = [(max(span.start_ms, start_ms), min(span.end_ms, end_ms)) for span in near]
            count = bisect_left(source.enrolments, end_ms, key=attrgetter("from_ms"))
            if spans or count:
                revisions = sum(entry.revision for entry in islice(source.enrolments, count)) % NEVER_MS
                derivation = source.derivation, source.recorded.window_s
                parts.append((source.recorded.name, source.recorded.origin, derivation, spans, count, revisions))
        return parts

    @staticmethod
    def _has_origin(source: _Source, origin: str | None) -> bool:
        return origin is None or source.recorded.origin == origin

    def _build(self, membership: _Membership, origin: str | None, fields: frozenset[str]) -> Timeline:
        enrolled = defaultdict[_Source, list[Enrolment]](list)
        for number, index in membership:
            enrolled[self._sources[number]].append(self._sources[number].enrolments[index])
        departures = [enrolled.pop(source) for source in list(enrolled) if isinstance(source.recorded, Departures)]
        loads = {source: entries for source, entries in enrolled.items() if source.recorded.is_load}
        live = {source: entries for source, entries in enrolled.items() if source not in loads}
        loaded = _loaded_periods(loads, fields - NON_SIGNALS)
        timings = _timings(live, loaded)
        if not live:  # a stage may have derived this key from those of its sources
            deriving = (source for source in self._sources if source.derivation != "copied")
            live = {source: [Enrolment(0, UNKNOWN, [])] for source in deriving if self._has_origin(source, origin)}
            timings = _timings({source: live[source] for source in live if source.recorded.window_s}, loaded)
        outages = _outages(live, [span for span, _ in loaded])
        for at_ms in (entry.from_ms for entries in departures for entry in entries):
            if not any(outage.start_ms <= at_ms < outage.end_ms for outage in outages):
                insort(outages, Outage(at_ms, at_ms + 1))
        return Timeline(outages, timings, self._gap_edges)


def _within(times_ms: Sequence[int], period: range) -> Sequence[int]:
    return times_ms[bisect_right(times_ms, period.start) : bisect_left(times_ms, period.stop)]


def _loaded_periods(loads: dict[_Source, list[Enrolment]], fields: frozenset[str]) -> list[tuple[Span, Timing]]:
    """The strictest timing of some fields, or without any, of the whole key.

    That is the shortest interval. A value is held until further notice only while loads cover all the fields.
    """
    starting = defaultdict[int, list[tuple[int, _Source]]](list)
    for source in (source for source in loads if not fields or fields & source.fields):
        for span in source.spans:
            starting[span.start_ms].append((span.end_ms, source))
    edges_ms = sorted({*starting, *(end_ms for entries in starting.values() for end_ms, _ in entries)})
    periods, active = list[tuple[Span, Timing]](), list[tuple[int, _Source]]()
    for start_ms, end_ms in pairwise(edges_ms):
        active = [entry for entry in (*active, *starting.get(start_ms, ())) if entry[0] > start_ms]
        timings = (loads[source][-1].timing or UNKNOWN for _, source in active)
        if sampled := [timing for timing in timings if timing.kind == "sampled"]:
            timing = min(sampled, key=attrgetter("interval_s"))
        elif active and not fields.difference(*(source.fields for _, source in active)):
            timing = ON_CHANGE
        else:
            continue
        if periods and (periods[-1][0].end_ms, periods[-1][1]) == (start_ms, timing):
            periods[-1] = Span(periods[-1][0].start_ms, end_ms), timing
        else:
            periods.append((Span(start_ms, end_ms), timing))
    return periods


def _timings(live: dict[_Source, list[Enrolment]], loaded: Sequence[tuple[Span, Timing]]) -> list[tuple[int, Timing]]:
    """The latest enrolment applies, and a load overrides it for its own period."""
    enrolments = [(entry, source) for source, entries in live.items() for entry in entries]
    enrolments.sort(key=lambda item: (item[0].from_ms, item[0].revision))
    changes = [
        (entry.from_ms, source.recorded.timing_in(source.derivation, entry.timing))
        for entry, source in enrolments
        if entry.timing is not None
    ]
    timings = dict(changes)
    if timings:  # the device's clock may be slow
        timings[changes[0][0] - EVIDENCE_MS] = timings[changes[0][0]]
    for span, loaded_timing in loaded:
        following = timings.get(max(filter(span.end_ms.__ge__, timings), default=NEVER_MS), UNKNOWN)
        timings = {time_ms: timing for time_ms, timing in timings.items() if not span.start_ms <= time_ms < span.end_ms}
        timings |= {span.start_ms: loaded_timing, span.end_ms: following}
    return sorted(timings.items())


def _outages(live: dict[_Source, list[Enrolment]], loaded: Sequence[Span]) -> list[Outage]:
    spans = [span for source, entries in live.items() for span in enrolled_spans(source.spans, entries)]
    spans.sort(key=attrgetter("start_ms"))
    until_ms = spans[0].start_ms if spans else NEVER_MS
    outages = list(_after_loads(loaded, until_ms))
    for span in spans:
        if span.start_ms > until_ms:
            outages.append(Outage(until_ms, span.start_ms, resumes=span.recovery != "none"))
        until_ms = max(until_ms, span.end_ms)
    if spans:
        is_open = any(source.recorded.is_open and source.spans[-1].end_ms == until_ms for source in live)
        outages.append(Outage(until_ms, NEVER_MS, is_presumed=is_open))
    return outages


def _after_loads(loaded: Sequence[Span], collected_ms: int) -> Iterator[Outage]:
    """The time that no load covers, until a source takes over. Consecutive loads have been joined into one span."""
    until_ms = None
    for span in (*sorted(loaded, key=attrgetter("start_ms")), Span(NEVER_MS, NEVER_MS)):
        if until_ms is not None and until_ms < (end_ms := min(span.start_ms, collected_ms)):
            yield Outage(until_ms, end_ms, is_presumed=True, follows_load=True)
        until_ms = max(span.end_ms, span.end_ms if until_ms is None else until_ms)


def enrolled_spans(spans: Sequence[Span], entries: Sequence[Enrolment]) -> Iterator[Span]:
    """The parts of a source's sorted spans in which it had a key."""
    for entry, following in pairwise([*entries, Enrolment(NEVER_MS, None, [])]):
        if entry.timing is None:
            continue
        first = bisect_left(spans, entry.from_ms, key=attrgetter("end_ms"))
        for span in islice(spans, first, None):
            if span.start_ms >= following.from_ms:
                break
            recovery = span.recovery if span.start_ms >= entry.from_ms else "none"
            yield Span(max(span.start_ms, entry.from_ms), min(span.end_ms, following.from_ms), recovery)
