"""Windows: collects records by their own time, and tells which windows are complete. Pure.

    windows = Windows(length_ms=60_000, late_ms=10_000)
    windows.add(partition, offset, time_ms)       # the window of a record; None when it came too late
    windows.complete(reading)                     # windows to close, the oldest first
    windows.closed(window)

A window is complete when later records show that its time and `late` have passed. While partitions are read at
different speeds, as after a downtime, the one that is furthest behind decides. One that was read to its end does not:
it may be silent for days. When all were read to their ends and no record came for the length of a window and `late`,
all windows are complete.

A device with a wrong clock must not close the windows of all others. So a record from the future does not show that
time has passed, and its window stays open until its time has come.

A stage can go on after a crash because two things are stored with the records of each closed window: up to which time
windows are closed, and the offsets of the oldest records that still belong to open ones. Records that are read again
and belong to closed windows are left out.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import NamedTuple

AHEAD_MS = 60_000  # clocks may differ so much


class Mark(NamedTuple):
    """What a partition needs beside its offset: windows before `closed_ms` are closed, with records before `seen`."""

    closed_ms: int = 0
    seen: int = 0

    def __str__(self) -> str:
        return f"{self.closed_ms}:{self.seen}"

    @classmethod
    def parse(cls, text: str) -> Mark:
        """What `str` has made; nothing closed for an empty text."""
        closed, colon, seen = text.partition(":")
        return cls(int(closed), int(seen)) if colon else cls()


class Windows:
    """Open windows are named by their beginning, in milliseconds since 1970."""

    def __init__(self, length_ms: int, late_ms: int, marks: Mapping[int, Mark]) -> None:
        self._length_ms, self._late_ms = length_ms, late_ms
        self._marks = dict(marks)
        self._open: dict[int, dict[int, int]] = {}  # window → partition → its first offset there
        self._times: dict[int, int] = {}  # by partition: the newest time
        self.closed_ms = min((one.closed_ms for one in marks.values()), default=0)
        self.late = 0  # records that came too late

    def add(self, partition: int, offset: int, time_ms: int, now_ms: float = inf) -> int | None:
        """The window of a record; None when that is closed."""
        if time_ms <= now_ms + AHEAD_MS:
            self._times[partition] = max(time_ms, self._times.get(partition, 0))
        window = time_ms - time_ms % self._length_ms
        if window + self._length_ms <= self._closed_in(partition):
            self.late += offset >= self.seen(partition)
            return None
        first = self._open.setdefault(window, {})
        first[partition] = min(offset, first.get(partition, offset))
        return window

    def seen(self, partition: int) -> int:
        """An earlier process has read the records before this offset."""
        return self._marks.get(partition, Mark()).seen

    def _closed_in(self, partition: int) -> int:
        """Another instance may have had this partition before, and have been further."""
        return max(self.closed_ms, self._marks.get(partition, Mark()).closed_ms)

    def complete(self, behind: Mapping[int, bool], silent_ms: int, now_ms: float = inf) -> list[int]:
        """The windows to close now. `behind`: by partition, whether more records are there already; `silent_ms`: so
        long no record came.
        """
        if not any(behind.values()) and silent_ms >= self._length_ms + self._late_ms:
            return sorted(one for one in self._open if one <= now_ms + AHEAD_MS)
        times = [self._times.get(number, 0) for number, is_behind in behind.items() if is_behind]
        now = min(times) if times else max(self._times.values(), default=0)
        return sorted(one for one in self._open if one + self._length_ms + self._late_ms <= now)

    def close(self, window: int) -> None:
        """The window takes no more records, nor does any before it."""
        self._open.pop(window, None)
        self.closed_ms = max(self.closed_ms, window + self._length_ms)

    def places(self, following: Mapping[int, int]) -> dict[int, tuple[int, Mark]]:
        """By partition, where to read on after a crash: at the first record of an open window. `following`: the offset
        after the last record that was read.
        """
        firsts = {number: [first[number] for first in self._open.values() if number in first] for number in following}
        return {
            number: (min([*firsts[number], offset]), Mark(self._closed_in(number), offset))
            for number, offset in following.items()
        }
