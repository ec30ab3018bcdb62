"""Holds the readings that an archive lacks, which a topic has in any order. Many of them go to a temporary file."""

import tempfile
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import IO, NamedTuple

import msgspec

from headworks.history.files.file_names import DAY_MS
from headworks.history.series.points import Content, Points, Signal, joined

MEMORY_BYTES_MAX = 32 << 20
_decode = msgspec.msgpack.Decoder(tuple[bytes, bytes, list[str | None] | None, Content, bytes]).decode


class _Spilled(NamedTuple):
    offset: int
    size_bytes: int


class Spool:
    """Call `close` afterwards."""

    def __init__(self) -> None:
        self._parts = defaultdict[Signal, dict[int, list[Points | _Spilled]]](dict)  # by day
        self.contents = defaultdict[Signal, Content](lambda: Content.NOTHING)  # also of readings that were not added
        self._size_bytes = 0
        self._file: IO[bytes] | None = None

    def add(self, points: Mapping[Signal, Points]) -> None:
        """Add readings that have arrived after the earlier ones."""
        for signal, own in points.items():
            for day, part in _by_day(own):
                self._size_bytes += part.size_bytes
                kept = part if self._size_bytes <= MEMORY_BYTES_MAX else self._spill(part)
                self._parts[signal].setdefault(day, []).append(kept)

    def note(self, signal: Signal, content: Content) -> None:
        """Record what some readings contain, whatever their times."""
        self.contents[signal] = max(self.contents[signal], content)

    def discard(self, signal: Signal) -> None:
        """Forget a signal."""
        self._parts.pop(signal, None)
        self.contents.pop(signal, None)

    def days(self, signal: Signal) -> Mapping[int, object]:
        """Its keys are the days on which a signal has readings."""
        return self._parts.get(signal, {})

    def points(self, signal: Signal, day: int) -> Points:
        """The readings of a UTC day."""
        return joined(map(self._restored, self._parts.get(signal, {}).get(day, ())))

    def close(self) -> None:
        """Delete the file."""
        if self._file is not None:
            self._file.close()

    def _spill(self, points: Points) -> _Spilled:
        if self._file is None:
            self._file = tempfile.TemporaryFile(prefix="hw-trend-")  # noqa: SIM115
        data = msgspec.msgpack.encode((points.times_ms.tobytes(), points.values.tobytes(), *points[2:]))
        return _Spilled(self._file.seek(0, 2), self._file.write(data))

    def _restored(self, part: Points | _Spilled) -> Points:
        if isinstance(part, Points):
            return part
        assert self._file is not None
        self._file.seek(part.offset)
        times_ms, values, texts, content, uncertain = _decode(self._file.read(part.size_bytes))
        return Points(array("q", times_ms), array("d", values), texts, content, uncertain)


def _by_day(points: Points) -> Iterator[tuple[int, Points]]:
    start = 0
    while start < len(points.times_ms):
        day = points.times_ms[start] // DAY_MS
        end = bisect_left(points.times_ms, (day + 1) * DAY_MS, start)
        yield day, points.part(start, end)
        start = end
