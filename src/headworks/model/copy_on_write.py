"""Copy-on-write containers, which keep the state cheap to copy even with a million schedules.

Each turn of the loop copies the state and changes a few entries. With many thousands of entries, copying plain dicts
would dominate the turn.

Used by `State` in model/state.py; `TimerQueue` also by `host/output/output.py`.
"""

from collections.abc import ItemsView, Iterable, Iterator, Mapping, MutableMapping, ValuesView
from heapq import heapify, heappop, heappush
from itertools import chain
from math import inf

_PAGES = 256  # a power of two
_PLAIN_MAX = 2048  # above this size, copying a plain dict costs more than paged lookups


def copy_of[V](entries: MutableMapping[str, V]) -> MutableMapping[str, V]:
    """Copy a mapping. A small one stays an ordered dict, and a large one becomes a `CopyOnWriteDict`."""
    if isinstance(entries, CopyOnWriteDict):
        return entries.copy()
    return CopyOnWriteDict(entries) if len(entries) > _PLAIN_MAX else dict(entries)


class CopyOnWriteDict[V](MutableMapping[str, V]):
    """An unordered dict, split into pages. Copies share each page until they write to it."""

    __slots__ = ("_mine", "_pages", "_size")

    def __init__(self, entries: Mapping[str, V] | Iterable[tuple[str, V]] = ()) -> None:
        self._pages: list[dict[str, V]] = [{} for _ in range(_PAGES)]
        self._mine = set(range(_PAGES))  # pages that are not shared
        self._size = 0
        self.update(entries)

    def copy(self) -> CopyOnWriteDict[V]:
        """Return a copy that shares all pages."""
        other = CopyOnWriteDict[V].__new__(CopyOnWriteDict)
        other._pages, other._mine, other._size = self._pages.copy(), set(), self._size
        self._mine = set()
        return other

    def __getitem__(self, key: str) -> V:
        return self._pages[hash(key) % _PAGES][key]

    def get(self, key: str, default: V | None = None) -> V | None:  # type: ignore[override]
        return self._pages[hash(key) % _PAGES].get(key, default)

    def __contains__(self, key: object) -> bool:
        return key in self._pages[hash(key) % _PAGES]

    def __setitem__(self, key: str, value: V) -> None:
        page = self._writable(key)
        before = len(page)
        page[key] = value
        self._size += len(page) - before

    def __delitem__(self, key: str) -> None:
        del self._writable(key)[key]
        self._size -= 1

    def _writable(self, key: str) -> dict[str, V]:
        number = hash(key) % _PAGES
        if number not in self._mine:
            self._pages[number] = self._pages[number].copy()
            self._mine.add(number)
        return self._pages[number]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(self._pages)

    def __len__(self) -> int:
        return self._size

    def values(self) -> ValuesView[V]:
        """A view that iterates over the pages, avoiding a lookup per key."""
        return _Values(self, self._pages)

    def items(self) -> ItemsView[str, V]:
        """A view that iterates over the pages, avoiding a lookup per key."""
        return _Items(self, self._pages)

    def __repr__(self) -> str:
        return repr(dict(self.items()))


class _Values[V](ValuesView[V]):
    def __init__(self, entries: CopyOnWriteDict[V], pages: list[dict[str, V]]) -> None:
        super().__init__(entries)
        self._pages = pages

    def __iter__(self) -> Iterator[V]:
        return chain.from_iterable(page.values() for page in self._pages)


class _Items[V](ItemsView[str, V]):
    def __init__(self, entries: CopyOnWriteDict[V], pages: list[dict[str, V]]) -> None:
        super().__init__(entries)
        self._pages = pages

    def __iter__(self) -> Iterator[tuple[str, V]]:
        return chain.from_iterable(page.items() for page in self._pages)


class TimerQueue:
    """A priority queue of names by due time."""

    __slots__ = ("_at", "_coming")

    def __init__(self) -> None:
        self._at: MutableMapping[str, float] = {}
        self._coming: list[tuple[float, str]] | None = []  # a heap; entries that disagree with `_at` are stale

    def copy(self) -> TimerQueue:
        """Return a copy, which takes over the heap. The original is rarely used again, and rebuilds it if so."""
        other = TimerQueue()
        other._at = copy_of(self._at)
        other._coming, self._coming = self._coming, None
        return other

    def put(self, name: str, at: float) -> None:
        """Schedule a name, replacing its previous due time."""
        self._at[name] = at
        heappush(self._heap(), (at, name))

    def drop(self, name: str) -> None:
        """Cancel a name's timer, if any."""
        self._at.pop(name, None)

    def at(self, name: str) -> float:
        """The due time of a name, or infinity."""
        return self._at.get(name, inf)

    def take(self, now: float) -> list[str]:
        """Remove and return all names that are due."""
        due = []
        while (first := self.first()) is not None and first <= now:
            name = heappop(self._heap())[1]
            due.append(name)
            self.drop(name)
        return due

    def first(self) -> float | None:
        """The earliest due time."""
        heap = self._heap()
        while heap and self._at.get(heap[0][1]) != heap[0][0]:
            heappop(heap)
        return heap[0][0] if heap else None

    def __len__(self) -> int:
        return len(self._at)

    def _heap(self) -> list[tuple[float, str]]:
        if self._coming is None or len(self._coming) > 64 + 4 * len(self._at):
            self._coming = [(at, name) for name, at in self._at.items()]
            heapify(self._coming)
        return self._coming
