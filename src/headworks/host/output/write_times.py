"""The times at which a raw file has grown, so that lines keep their timestamps while they wait for the journal.

The collector's write sets the file's mtime. Noting that costs a small fraction of a write to the journal.
"""

from bisect import bisect_left, bisect_right

NOTES_MAX = 256


class WriteTimes:
    """For one raw file."""

    def __init__(self) -> None:
        self._sizes = list[int]()
        self._times = list[float]()

    def __bool__(self) -> bool:
        return bool(self._sizes)

    def note(self, size: int, modified_at: float) -> None:
        """Record the file's current size and mtime."""
        if not self._sizes or (size > self._sizes[-1] and len(self._sizes) < NOTES_MAX):
            self._sizes.append(size)
            self._times.append(modified_at)

    def written_at(self, end: int, latest: float) -> float:
        """When the bytes before `end` were complete, which was no later than `latest`."""
        index = bisect_left(self._sizes, end)
        return min(self._times[index], latest) if index < len(self._times) else latest

    def discard(self, position: int) -> None:
        """Forget the writes that end at or before a position."""
        count = bisect_right(self._sizes, position)
        del self._sizes[:count], self._times[:count]
