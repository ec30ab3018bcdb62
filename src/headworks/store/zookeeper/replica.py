"""All entries of the store at one revision, in memory.

Reads and comparisons need no per-key requests, because ZooKeeper only has to confirm that the replica is current. Each
commit, local or remote, advances it by one revision. Events carry the previous entry, so a failed commit can be undone.

The replica also determines which znodes the readable tree has: the entries and their ancestors.

Next: `draft.py`.
"""

from bisect import bisect_left, bisect_right, insort
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from headworks.store.types import Entry, Event, List, ListResult
from headworks.store.validation import below
from headworks.store.watches import parents

ENTRY_BYTES = 300  # memory overhead per entry, in addition to its key and value


class Replica:
    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.entries: dict[str, Entry] = {}
        self.size_bytes = 0
        self._keys: list[str] = []
        self._leased: defaultdict[int, set[str]] = defaultdict(set)
        self._below: Counter[str] = Counter()  # the number of entries below each prefix
        for entry in entries:
            self._set(entry.key, entry)

    def list(self, want: List, rev: int) -> ListResult:
        """One page of the state."""
        start, end = below(want.prefix)
        first = bisect_left(self._keys, start)
        if want.after is not None:
            first = max(first, bisect_right(self._keys, want.after))
        last = bisect_left(self._keys, end)
        upto = last if want.limit is None else min(last, first + want.limit)
        return ListResult(tuple(self.entries[key] for key in self._keys[first:upto]), rev, upto < last)

    def leased(self, lease: int) -> Sequence[Entry]:
        """The entries of a lease."""
        return [self.entries[key] for key in sorted(self._leased.get(lease, ()))]

    def all_leased(self) -> Sequence[Entry]:
        """The entries of all leases."""
        return [entry for lease in self._leased for entry in self.leased(lease)]

    def has_znode(self, path: str) -> bool:
        """Whether the readable tree has this path, as an entry or as an ancestor of one."""
        return path in self.entries or self._below[path] > 0

    def apply(self, events: Iterable[Event]) -> None:
        """Apply the events of the next revision."""
        for event in events:
            self._set(event.key, None if event.deleted else event.entry)

    def undo(self, events: Sequence[Event]) -> None:
        """Revert previously applied events."""
        for event in reversed(events):
            self._set(event.key, event.prev)

    def _set(self, key: str, entry: Entry | None) -> None:
        prev = self.entries.get(key)
        if prev is not None:
            self.size_bytes -= _size(prev)
            if prev.lease:
                self._leased[prev.lease].discard(key)
                if not self._leased[prev.lease]:
                    del self._leased[prev.lease]
        if entry is not None:
            self.entries[key] = entry
            self.size_bytes += _size(entry)
            if entry.lease:
                self._leased[entry.lease].add(key)
        if prev is None and entry is not None:
            insort(self._keys, key)
            self._below.update(parents(key))
        elif prev is not None and entry is None:
            del self.entries[key]
            del self._keys[bisect_left(self._keys, key)]
            for parent in parents(key):
                self._below[parent] -= 1
                if not self._below[parent]:
                    del self._below[parent]


def _size(entry: Entry) -> int:
    return len(entry.key) + len(entry.value) + ENTRY_BYTES
