"""Makes the guesses about a counter independent of the requested range. Pure. Read first: `counters.py`.

A guess depends on earlier ones, and such a chain has no limit. So time is divided into fixed *epochs* of two weeks,
each with a `Counter` of its own, which begins with the last reading before the previous epoch. The first of these two
extra weeks establishes the pace, and the second finds the levels to which the counter can still return.

Two counters rarely disagree about a step across their boundary. Each then books its share of its own guess.
"""

from collections.abc import Callable

from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.counters import EXCURSION_MS_MAX, Counter, Rise
from headworks.history.reports.pace import PACE_DAYS
from headworks.model.signals.counters import Pace, Reading

EPOCH_MS = PACE_DAYS * DAY_MS + EXCURSION_MS_MAX
LOOKBACK_MS_MAX = 2 * EPOCH_MS


def epoch_at(time_ms: int) -> range:
    """Epochs begin at midnight UTC, so no run crosses their boundaries."""
    start_ms = time_ms - time_ms % EPOCH_MS
    return range(start_ms, start_ms + EPOCH_MS)


def lookback_start_ms(time_ms: int) -> int:
    """The steps from `time_ms` on depend on the readings since this time, and on the last one before it."""
    return epoch_at(time_ms).start - EPOCH_MS


class EpochCounters[Owner]:
    """Passes readings to the counters of the epochs that overlap a span. `create` takes an epoch."""

    def __init__(self, span: range, create: Callable[[range], Counter[Owner]]) -> None:
        self._create, self._end_ms = create, span.stop
        self._next_ms = epoch_at(span.start).start  # of the first epoch that has had no counter
        self._counters = dict[int, Counter[Owner]]()  # by the end of their epochs
        self._last: Reading | None = None

    def add(self, entry: Reading | Rise, owner: Owner) -> None:
        """See `Counter`."""
        reading = entry if isinstance(entry, Reading) else entry.last
        while self._next_ms < self._end_ms and self._next_ms - EPOCH_MS <= reading.time_ms:
            epoch = epoch_at(self._next_ms)
            self._next_ms = epoch.stop
            self._counters[epoch.stop] = self._create(epoch)
            if self._last is not None:
                self._counters[epoch.stop].add(self._last, owner)
        for end_ms, counter in list(self._counters.items()):
            counter.add(entry, owner)
            if not counter.is_open_before(end_ms):
                del self._counters[end_ms]
        self._last = reading

    def is_open(self) -> bool:
        """Whether further readings can change a step in the span."""
        if self._last is None or self._last.time_ms < self._end_ms:
            return True
        return any(counter.is_open_before(self._end_ms) for counter in self._counters.values())

    def settle(self, following: Reading) -> bool:
        """Book all steps, given the reading that is added next. Returns whether no guess is open."""
        return {counter.settle(following) for counter in self._counters.values()} == {self._last}

    def ordinary_step_max(self, time_ms: int) -> float:
        """After `settle`, in the epoch of the last reading: no step up to this size is a leap on this day."""
        return min(counter.ordinary_step_max(time_ms) for counter in self._counters.values())

    def add_pace(self, time_ms: int, pace: Pace) -> None:
        """Account for steps that the caller books."""
        for counter in self._counters.values():
            counter.pace.add(time_ms, pace)

    def skip_to(self, reading: Reading) -> None:
        """See `Counter`. The reading must lie in the epoch of the last one."""
        for counter in self._counters.values():
            counter.skip_to(reading)
        self._last = reading

    def finish(self) -> None:
        """See `Counter`."""
        for counter in self._counters.values():
            counter.finish()
        self._last = None
