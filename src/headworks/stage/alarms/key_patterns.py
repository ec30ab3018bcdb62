"""Divides a batch among the `key` patterns of a topic's rules in one pass, instead of one pass for each rule."""

from collections import defaultdict
from fnmatch import fnmatchcase
from itertools import compress, count
from typing import Any

from headworks.records.frames import Frame
from headworks.stage.alarms.frame_subjects import part_of, subjects_of

PATTERNS_MAX, KEYS_MAX = 20_000, 50_000  # beyond these, they are forgotten and learned again
WILDCARDS = frozenset("*?[")
PART_FRACTION_MAX = 0.5  # a part copies its columns, which pays only if it is small


class KeyPatterns:
    """The patterns of the rules that one thread runs."""

    def __init__(self) -> None:
        self._patterns = set[str]()
        self._literals = defaultdict[str, list[str]](list)  # the patterns without wildcards, by their case-folded text
        self._globs = list[str]()
        self._matches = dict[bytes, tuple[str, ...]]()  # by shortened key
        self._inexact = set[str]()  # the patterns that some key matches only if case is ignored

    def narrowed(self, batch: Frame, pattern: str) -> Frame:
        """At least the records whose key matches, if necessary ignoring case, since a rule warns of those."""
        self.add(pattern)
        return batch.once(self, lambda: self._parts(batch)).get(pattern, batch)

    def add(self, pattern: str) -> None:
        """Include a pattern from the next batch on."""
        if pattern in self._patterns:
            return
        if len(self._patterns) >= PATTERNS_MAX:
            self._patterns, self._literals, self._globs = set(), defaultdict(list), []
        self._patterns.add(pattern)
        self._matches = {}
        (self._literals[pattern.casefold()] if WILDCARDS.isdisjoint(pattern) else self._globs).append(pattern)

    def is_exact(self, pattern: str) -> bool:
        """Whether each record of a part that `narrowed` has returned matches the pattern."""
        return pattern not in self._inexact

    def _parts(self, batch: Frame) -> dict[str, Frame]:
        if len(self._matches) > KEYS_MAX:
            self._matches = {}
        known = self._matches
        short_keys = subjects_of(batch).short_keys
        if None in (of_records := list(map(known.get, short_keys))):
            for index, short_key in enumerate(short_keys):
                if short_key not in known:
                    known[short_key] = self._matching(batch.keys[index] or b"")
                of_records[index] = known[short_key]
        by_matches = defaultdict[Any, list[int]](list)
        for index in compress(count(), of_records):
            by_matches[of_records[index]].append(index)
        indexes: dict[str, list[int]] = {pattern: [] for pattern in self._patterns}
        for matches, members in by_matches.items():
            for pattern in matches:
                indexes[pattern] += members
        return {
            pattern: part_of(batch, sorted(members))
            for pattern, members in indexes.items()
            if len(members) <= PART_FRACTION_MAX * len(batch)
        }

    def _matching(self, key: bytes) -> tuple[str, ...]:
        text = key.decode(errors="replace")
        candidates = [*self._literals.get(text.casefold(), ()), *self._globs]
        exact = [item for item in candidates if fnmatchcase(text, item)]
        inexact = [item for item in {*candidates} - {*exact} if fnmatchcase(text.casefold(), item.casefold())]
        self._inexact.update(inexact)
        return (*exact, *inexact)
