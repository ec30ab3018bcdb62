"""History retention of the embedded engine: the last hour or 10,000 revisions, whichever is more, up to 64 MiB.

The age of revisions comes from marks recorded periodically while the store is being written. Marks persist across
restarts (`revision_times.py`). A new owner delays its first mark so as not to slow startup, and skips it if the
previous owner has just recorded one, so frequent restarts add no cost.

Next: `writer.py`.
"""

from collections import deque

from headworks.store.sqlite.revision_times import Mark, RevisionTimes

MARK_EVERY_S = 60.0
START_S = 5.0
HISTORY_BYTES_MAX = 64 << 20


class Retention:
    """`ages` persists the marks. `now` is this owner's start time."""

    def __init__(self, keep_s: float, keep_revs: int, ages: RevisionTimes | None = None, now: float = 0.0) -> None:
        self._keep_s = keep_s
        self.keep_revs = keep_revs
        self.keep_bytes = HISTORY_BYTES_MAX
        self._ages = ages
        self._marks = deque(ages.read(now) if ages else ())
        self._every_s = min(MARK_EVERY_S, keep_s / 4)
        self.first_at = now + min(START_S, self._every_s) if ages else now  # earliest time for a mark

    def is_due(self, now: float) -> bool:
        """Whether it is time for another mark."""
        return now >= self.first_at and (not self._marks or now - self._marks[-1].at >= self._every_s)

    def mark(self, now: float, rev: int) -> int:
        """Record the current revision, and return the revision up to which history may be compacted."""
        self._marks.append(Mark(now, rev))
        while len(self._marks) > 1 and self._marks[1].at <= now - self._keep_s:
            self._marks.popleft()
        if self._ages:
            self._ages.write(self._marks)
        oldest = self._marks[0]
        if oldest.at > now - self._keep_s:
            return 0
        return max(0, min(oldest.rev, rev - self.keep_revs))
