"""Makes the collection of a device follow its readings when a correction gives them another key or time. Pure.

Sources record the keys and times that they have delivered, and their logs are never rewritten. So readers apply the
archive's moves to the sources first. Read first: `timelines.py`.
"""

import zlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.model.signals.spans import CollectingSource, Derivation, Enrolment, Span
from headworks.model.signals.validity import UNKNOWN
from headworks.signals.timelines import NEVER_MS, Departures, enrolled_spans


class Move(msgspec.Struct, frozen=True, omit_defaults=True):
    """The readings of `old_key` from `start_ms` to `last_ms` have moved, and stood for the time until `end_ms`.

    These times are from before the shift. If the period `is_shared`, the old key has kept other readings in it.
    """

    old_key: str
    new_key: str
    start_ms: int
    last_ms: int
    end_ms: int
    shift_ms: int = 0
    is_shared: bool = False
    correction: int = 0


class _Collection(NamedTuple):
    """The enrolments of one key in the source with this number, in order. They include the shift of its spans."""

    source: int
    shift_ms: int
    enrolments: list[Enrolment]

    def at(self, time_ms: int) -> list[Enrolment]:
        """The enrolment that applies at this time, if any, dated to it."""
        earlier = [entry for entry in self.enrolments if entry.from_ms <= time_ms]
        return [replace(entry, from_ms=time_ms) for entry in earlier[-1:]]

    def within(self, start_ms: int, end_ms: int, shift_ms: int = 0) -> _Collection:
        """The part in a period, shifted."""
        inner = [entry for entry in self.enrolments if start_ms < entry.from_ms < end_ms]
        entries = [*self.at(start_ms), *inner, Enrolment(end_ms, None, [])]
        shifted = [replace(entry, from_ms=entry.from_ms + shift_ms) for entry in entries]
        return _Collection(self.source, self.shift_ms + shift_ms, shifted)

    def outside(self, start_ms: int, end_ms: int) -> _Collection:
        """The parts before and after a period. If it is empty, the current enrolment is merely repeated there."""
        before = [entry for entry in self.enrolments if entry.from_ms < start_ms]
        dropped = [Enrolment(start_ms, None, [])] if start_ms < end_ms else []
        after = [entry for entry in self.enrolments if entry.from_ms > end_ms]
        return self._replace(enrolments=[*before, *dropped, *self.at(end_ms), *after])


def after_moves(sources: Sequence[CollectingSource], topic: str, moves: Sequence[Move]) -> list[CollectingSource]:
    """The sources as if they had delivered the corrected readings. `moves` are in the order of their corrections.

    Loads are not among the `sources`, because a correction rewrites their periods.
    """
    if not moves:
        return list(sources)
    moved = _MovedKeys(sources, topic, {key for move in moves for key in (move.old_key, move.new_key)})
    for _, simultaneous in groupby(moves, attrgetter("correction")):
        moved.apply(list(simultaneous))
    return list(moved.sources())


def former_keys(moves: Sequence[Move], key: str, period: range) -> list[tuple[str, range]]:
    """The other keys that the readings of a period have had, each with its times."""
    traced, former = {(key, period)}, set[tuple[str, range]]()
    for _, simultaneous in groupby(reversed(moves), attrgetter("correction")):
        keys = {name for name, _ in traced}
        relevant = [move for move in simultaneous if move.new_key in keys or move.old_key in keys]
        arrived = {
            (move.old_key, part)
            for name, times in traced
            for move in relevant
            if move.new_key == name and (part := _before_move(times, move))
        }
        for move in (move for move in relevant if not move.is_shared):
            traced = {(name, part) for name, times in traced for part in _unmoved(name, times, move)}
        traced |= arrived
        former |= {item for item in arrived if item[0] != key}
    return sorted(former, key=lambda item: (item[1].start, item[0]))


def _before_move(times: range, move: Move) -> range:
    return range(max(times.start - move.shift_ms, move.start_ms), min(times.stop - move.shift_ms, move.end_ms))


def _unmoved(key: str, times: range, move: Move) -> Iterable[range]:
    if key != move.old_key:
        return [times]
    before, after = range(times.start, min(times.stop, move.start_ms)), range(max(times.start, move.end_ms), times.stop)
    return filter(None, [before, after])


class _MovedKeys:
    """Takes some keys out of their sources, and returns them in copies of these."""

    def __init__(self, sources: Sequence[CollectingSource], topic: str, keys: set[str]) -> None:
        self._sources, self._topic = [source for source in sources if source.spans], topic
        self._collections = {key: list[_Collection]() for key in sorted(keys)}
        self._departures_ms = defaultdict[str, list[int]](list)
        self._shifted_spans = dict[tuple[int, int], list[Span]]()
        for number, source in enumerate(self._sources):
            by_key = defaultdict[str, list[Enrolment]](list)
            for entry in sorted(source.enrolments, key=attrgetter("from_ms", "revision")):
                for key in keys.intersection(entry.keys):
                    by_key[key].append(replace(entry, keys=[]))
            for key, entries in by_key.items():
                self._collections[key].append(_Collection(number, 0, entries))
        self._original_count = len(self._sources)
        derived = [collections for collections in self._collections.values() if not collections]
        for source in [source for source in self._sources if source.topics[topic] != "copied"]:
            self._sources.append(replace(source, marks_nulls=False))
            for collections in derived:  # as `Timelines` assumes of a key that no source has enrolled
                collections.append(_Collection(len(self._sources) - 1, 0, [Enrolment(0, UNKNOWN, [])]))

    def apply(self, moves: Sequence[Move]) -> None:
        """The moves of one correction are simultaneous, so that it can swap keys."""
        carried = [
            [item.within(move.start_ms, move.end_ms, move.shift_ms) for item in self._collections[move.old_key]]
            for move in moves
        ]
        departures_ms = [
            [at + move.shift_ms for at in self._departures_ms[move.old_key] if move.start_ms < at < move.end_ms]
            for move in moves
        ]
        for move in (move for move in moves if not move.is_shared):
            kept = [item.outside(move.start_ms, move.end_ms) for item in self._collections[move.old_key]]
            self._collections[move.old_key] = kept
            self._departures_ms[move.old_key].append(move.start_ms)
        ends_ms = [self._handover_ms(move) for move in moves]
        for move, collections, end_ms, carried_ms in zip(moves, carried, ends_ms, departures_ms, strict=True):
            start_ms = move.start_ms + move.shift_ms
            own = [item.outside(end_ms, end_ms) for item in self._collections[move.new_key]]  # their kind resumes
            arrived = (item.within(start_ms, end_ms) for item in collections)
            self._collections[move.new_key] = [*own, *(item for item in arrived if _has_timing(item))]
            own_ms = [at for at in self._departures_ms[move.new_key] if not start_ms <= at < end_ms]
            self._departures_ms[move.new_key] = [*own_ms, *(at for at in carried_ms if at < end_ms)]

    def _handover_ms(self, move: Move) -> int:
        """After the last moved reading, the new key's own collection takes over. The old one would hide its outages."""
        after_ms, end_ms = move.last_ms + move.shift_ms + 1, move.end_ms + move.shift_ms
        for item in self._collections[move.new_key]:
            spans = enrolled_spans(self._spans(item.source, item.shift_ms), item.within(after_ms, end_ms).enrolments)
            later = (span.start_ms for span in spans if span.end_ms > after_ms)
            end_ms = min(end_ms, max(after_ms, next(later, NEVER_MS)))
        return end_ms

    def _spans(self, number: int, shift_ms: int) -> list[Span]:
        if (number, shift_ms) not in self._shifted_spans:
            self._shifted_spans[number, shift_ms] = [
                replace(span, start_ms=span.start_ms + shift_ms, end_ms=span.end_ms + shift_ms)
                for span in sorted(self._sources[number].spans, key=attrgetter("start_ms"))
            ]
        return self._shifted_spans[number, shift_ms]

    def sources(self) -> Iterator[CollectingSource]:
        """The original sources without the keys, and the copies. Keys share a copy, because it has all the spans."""
        for source in self._sources[: self._original_count]:
            entries = [
                replace(entry, keys=[key for key in entry.keys if key not in self._collections])
                for entry in source.enrolments
            ]
            yield replace(source, enrolments=entries)
        copies = defaultdict[tuple[int, int, int], list[Enrolment]](list)
        for key, collections in self._collections.items():
            counts = Counter[tuple[int, int]]()
            for number, shift_ms, entries in collections:
                counts[number, shift_ms] += 1
                copies[number, shift_ms, counts[number, shift_ms]] += (replace(item, keys=[key]) for item in entries)
        for (number, shift_ms, _), entries in copies.items():
            source, spans = self._sources[number], self._spans(number, shift_ms)
            timing_of = partial(source.timing_in, source.topics[self._topic])
            entries[:] = [replace(entry, timing=entry.timing and timing_of(entry.timing)) for entry in entries]
            topics: dict[str, Derivation] = {self._topic: "copied"}  # so that it does not count for derived keys
            yield replace(source, name=_name(source.name, entries), topics=topics, spans=spans, enrolments=entries)
        if entries := [Enrolment(at, None, [key]) for key, times in self._departures_ms.items() for at in times]:
            yield Departures(_name("departures", entries), {self._topic: "copied"}, [Span(0, 0)], entries)


def _has_timing(collection: _Collection) -> bool:
    return any(entry.timing is not None for entry in collection.enrolments)


def _name(source_name: str, enrolments: Iterable[Enrolment]) -> str:
    """The name is part of `Timelines.fingerprint`."""
    return f"{source_name} moved {zlib.crc32(msgspec.json.encode(enrolments))}"
