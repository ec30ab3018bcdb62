"""Divides a batch among the `key` patterns of a topic's rules in one pass, instead of one pass for each rule."""

import threading
from collections import defaultdict
from fnmatch import fnmatchcase
from itertools import compress, count
from typing import Any
from weakref import WeakValueDictionary

from headworks.records.frames import Frame
from headworks.stage.alarms.frame_subjects import part_of, subjects_of

PATTERNS_MAX, KEYS_MAX = 500, 50_000  # beyond these, they are forgotten and learned again
PART_FRACTION_MAX = 0.5  # a part copies its columns, which pays only if it is small


class KeyPatterns:
    """Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._patterns = set[str]()
        self._matches = dict[bytes, tuple[str, ...]]()  # by shortened key
        self._inexact = set[str]()  # the patterns that some key matches only if case is ignored

    def narrowed(self, batch: Frame, pattern: str) -> Frame:
        """At least the records whose key matches, if necessary ignoring case, since a rule warns of those."""
        with self._lock:
            if pattern not in self._patterns:
                self._patterns = {pattern, *self._patterns} if len(self._patterns) < PATTERNS_MAX else {pattern}
                self._matches = {}
        return batch.once("parts", lambda: self._parts(batch)).get(pattern, batch)

    def is_exact(self, pattern: str) -> bool:
        """Whether each record of a part that `narrowed` has returned matches the pattern."""
        return pattern not in self._inexact

    def _parts(self, batch: Frame) -> dict[str, Frame]:
        with self._lock:
            if len(self._matches) > KEYS_MAX:
                self._matches = {}
            patterns, known = self._patterns, self._matches
        short_keys = subjects_of(batch).short_keys
        if None in (of_records := list(map(known.get, short_keys))):
            for index, short_key in enumerate(short_keys):
                if short_key not in known:
                    known[short_key] = self._matching(patterns, batch.keys[index] or b"")
                of_records[index] = known[short_key]
        by_matches = defaultdict[Any, list[int]](list)
        for index in compress(count(), of_records):
            by_matches[of_records[index]].append(index)
        indexes: dict[str, list[int]] = {pattern: [] for pattern in patterns}
        for matches, members in by_matches.items():
            for pattern in matches:
                indexes[pattern] += members
        return {
            pattern: part_of(batch, sorted(members))
            for pattern, members in indexes.items()
            if len(members) <= PART_FRACTION_MAX * len(batch)
        }

    def _matching(self, patterns: set[str], key: bytes) -> tuple[str, ...]:
        text = key.decode(errors="replace")
        exact = [item for item in patterns if fnmatchcase(text, item)]
        inexact = [item for item in patterns - {*exact} if fnmatchcase(text.casefold(), item.casefold())]
        self._inexact.update(inexact)
        return (*exact, *inexact)


_by_topic = WeakValueDictionary[str, KeyPatterns]()
_by_topic_lock = threading.Lock()


def patterns_of(topic_id: str) -> KeyPatterns:
    """The instance that the rules of a topic share in this process."""
    with _by_topic_lock:
        return _by_topic.setdefault(topic_id, KeyPatterns())
