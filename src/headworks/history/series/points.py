"""The readings of a signal as columns, and the selection of signals. Pure."""

from array import array
from bisect import bisect_left
from collections.abc import Generator, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import IntEnum
from itertools import chain, pairwise
from math import isfinite, nan
from typing import Any, NamedTuple

from headworks.history.files.file_names import DAY_MS
from headworks.model.signals.device_values import number_or_text
from headworks.model.signals.validity import is_outage_marker

CACHE_BYTES_MAX, ENTRY_BYTES = 64 << 20, 500
FOREIGN = object()  # in place of the value in a bad record that lacks the field
_BOOLEANS = {"true": True, "false": False}  # as a column of another type stores them
type Steps[T] = Generator[None, None, T]  # yields wherever its caller may pause


class Signal(NamedTuple):
    """`field` may be a dotted path. `node` is empty unless the topic is `per_node`."""

    key: str
    field: str
    node: str = ""


class Content(IntEnum):
    """The value type of some readings. The highest decides, so text in a numeric field is invalid."""

    NOTHING = 0
    INVALID = 1
    TEXT = 2
    BOOLEAN = 3
    NUMBER = 4

    @property
    def type_name(self) -> str:
        """A signal without a valid reading counts as a number."""
        return self.name.lower() if self >= Content.TEXT else "number"


class Rules(NamedTuple):
    """How a topic's records are interpreted. See `CollectingSource.marks_nulls`."""

    per_node: bool = False
    null_marking_keys: frozenset[str] = frozenset()


DEFAULT_RULES = Rules()


class Wanted(NamedTuple):
    """The fields of these keys, or without any, of all keys with the prefix."""

    fields: tuple[str, ...]
    keys: tuple[str, ...] = ()
    prefix: str = ""

    @classmethod
    def of(cls, signals: Sequence[Signal]) -> Wanted:
        """Includes at least these signals."""
        return cls(tuple(sorted({item.field for item in signals})), tuple(sorted({item.key for item in signals})))


class Points(NamedTuple):
    """Sorted by time, and then by arrival. A value is NaN if the reading is invalid, or has an entry in `texts`.

    `uncertain` has a 1 for each uncertain reading, or is empty.
    """

    times_ms: array[int]
    values: array[float]
    texts: list[str | None] | None = None
    content: Content = Content.NOTHING
    uncertain: bytes = b""

    def part(self, start: int, end: int) -> Points:
        """The readings at these positions."""
        if start == 0 and end == len(self.times_ms):
            return self
        if max(0, start) >= end:
            return NO_POINTS
        texts = self.texts and self.texts[start:end]
        return Points(self.times_ms[start:end], self.values[start:end], texts, self.content, self.uncertain[start:end])

    def within(self, period: range) -> Points:
        """The readings of a period."""
        return self.part(bisect_left(self.times_ms, period.start), bisect_left(self.times_ms, period.stop))

    def last(self) -> Points:
        """Only the last reading, if there is one."""
        return self.part(len(self.values) - 1, len(self.values))

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory."""
        return ENTRY_BYTES + 16 * len(self.values) + sum(64 + len(text) for text in self.texts or () if text)


NO_POINTS = Points(array("q"), array("d"))


def day_span(day: int) -> range:
    """The milliseconds of a UTC day."""
    return range(day * DAY_MS, (day + 1) * DAY_MS)


def points_of(times_ms: Iterable[int], values: Sequence[Any]) -> Points:
    """Convert sorted values of any type. NaN and `FOREIGN` stand for invalid readings."""
    with suppress(TypeError, OverflowError):
        if isfinite(sum(numbers := array("d", values))):
            is_boolean = all(type(value) is bool for value in values)
            return Points(array("q", times_ms), numbers, None, Content.BOOLEAN if is_boolean else Content.NUMBER)
    converted, texts, contents = zip(*map(_converted, values), strict=True)
    has_texts = Content.TEXT in contents
    return Points(array("q", times_ms), array("d", converted), list(texts) if has_texts else None, max(contents))


def _converted(value: Any) -> tuple[float, str | None, Content]:
    """An archive stores numbers as strings once their column has had a word."""
    if type(value) is str and not is_outage_marker(value):
        value = _BOOLEANS[value] if value in _BOOLEANS else number_or_text(value)
        if type(value) is str:
            return nan, value, Content.TEXT
    with suppress(OverflowError):
        if isinstance(value, int | float | Decimal) and isfinite(value):
            return float(value), None, Content.BOOLEAN if type(value) is bool else Content.NUMBER
    return nan, None, Content.NOTHING if value is FOREIGN else Content.INVALID


def joined(parts: Iterable[Points]) -> Points:
    """The readings of all parts, which are in order of arrival."""
    filled = [part for part in parts if part.times_ms]
    if len(filled) <= 1:
        return filled[0] if filled else NO_POINTS
    times_ms, values, texts = array("q"), array("d"), None
    for part in filled:
        times_ms += part.times_ms
        values += part.values
    if any(part.texts for part in filled):
        texts = list(chain.from_iterable(part.texts or [None] * len(part.values) for part in filled))
    uncertain = b""
    if any(part.uncertain for part in filled):
        uncertain = b"".join(part.uncertain or bytes(len(part.values)) for part in filled)
    if any(later.times_ms[0] < earlier.times_ms[-1] for earlier, later in pairwise(filled)):
        order = sorted(range(len(times_ms)), key=times_ms.__getitem__)
        times_ms, values = array("q", map(times_ms.__getitem__, order)), array("d", map(values.__getitem__, order))
        texts = texts and list(map(texts.__getitem__, order))
        uncertain = uncertain and bytes(map(uncertain.__getitem__, order))
    return Points(times_ms, values, texts, max(part.content for part in filled), uncertain)


class PointsCache:
    """Keeps the points of recently read chunks and files, so that an update or a zoom decodes few records."""

    def __init__(self, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._entries = dict[Hashable, tuple[Mapping[Signal, Points], int]]()  # least recently used first
        self._size_bytes = 0

    def get(self, key: Hashable) -> Mapping[Signal, Points] | None:
        """A key must identify both the records and the signals."""
        if key not in self._entries:
            return None
        points, _ = self._entries[key] = self._entries.pop(key)
        return points

    def put(self, key: Hashable, points: Mapping[Signal, Points]) -> None:
        """Two requests may have read the same points."""
        if key in self._entries:
            return
        size_bytes = ENTRY_BYTES + sum(item.size_bytes for item in points.values())
        self._entries[key] = points, size_bytes
        self._size_bytes += size_bytes
        while self._size_bytes > self._bytes_max and self._entries:
            self._size_bytes -= self._entries.pop(next(iter(self._entries)))[1]
