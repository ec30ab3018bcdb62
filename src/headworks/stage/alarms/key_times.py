"""The newest timestamp of each key of a rule, by which a late record is recognized.

Read next: `key_intervals.py`, `late_runs.py`.
"""

from collections.abc import Iterable
from itertools import compress, repeat
from math import inf
from operator import gt, itemgetter

import msgspec

from headworks.records.frames import Frame
from headworks.stage.alarms.frame_subjects import TimedRecords, shortened, timed_records
from headworks.stage.alarms.key_intervals import GAP_MS_MIN, KeyInterval
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, NewestTimes
from headworks.stage.alarms.verdicts import DECISIVE, BatchVerdicts
from headworks.stage.transforms.state_store import StateStore

ENTRY = b"times"
SAVE_S_MIN, KEYS_SAVED_PER_S = 10.0, 20  # the more keys, the less often their timestamps are stored


class KeyTimes:
    """Continues from the contents of the store. `by_key` has shortened keys, and `now` is on the rule's clock."""

    def __init__(self, store: StateStore) -> None:
        self._store = store
        stored = store.entries.get(ENTRY)
        times = msgspec.msgpack.decode(stored, type=NewestTimes) if stored else NewestTimes()
        self.by_key = times.by_key
        self._intervals = {key: item for key, item in zip(times.by_key, times.intervals, strict=False) if item}
        self._save_at = 0.0
        # All timestamps lie between these, so a batch that is just newer has no late record and ends no long gap.
        self._lower_bound_ms: float = min(self.by_key.values(), default=inf)
        self._upper_bound_ms = max(self.by_key.values(), default=0)
        self._lookups = 0

    def newest_ms(self, key: bytes) -> int:
        """Returns 0 for a key without a current record."""
        return self.by_key.get(shortened(key), 0)

    def interval(self, key: bytes) -> KeyInterval:
        """Zeros for a key that reports often, or has reported only once."""
        return self._intervals.get(shortened(key), KeyInterval())

    def late_keys(self, timed: TimedRecords) -> list[bytes]:
        """The subjects of the records that are older than the newest of their key."""
        if timed.min_ms >= self._upper_bound_ms:
            return []
        newest_ms = map(self.by_key.get, timed.short_keys, repeat(0))
        return list(compress(timed.keys, map(gt, newest_ms, timed.times_ms)))

    def note_healthy(self, verdicts: BatchVerdicts, batch: Frame, notable: Iterable[int], now: float) -> None:
        """Note the timestamps of the records that have a verdict and are not `notable`."""
        is_timed = verdicts.mask(*DECISIVE)
        for number in notable:
            is_timed[number] = False
        if timed := timed_records(batch, verdicts.subjects, is_timed):
            self.note_all(timed, now)

    def note_all(self, timed: TimedRecords, now: float) -> None:
        """`note` for each record."""
        oldest_ms = min(self._lower_bound_ms, timed.min_ms)
        if timed.max_ms - oldest_ms > GAP_MS_MIN:
            oldest_ms = min(timed.min_ms, *map(self.by_key.get, timed.newest_ms, timed.newest_ms.values()))
            self._renew_lower_bound(len(timed.newest_ms))
        if timed.max_ms - oldest_ms > GAP_MS_MIN:
            for short_key, time_ms in zip(timed.short_keys, timed.times_ms, strict=True):
                self.note(short_key, time_ms, now)
        else:
            self.by_key.update(timed.newest_ms)
            self._widen_bounds(timed.min_ms, timed.max_ms)

    def note(self, short_key: bytes, time_ms: int, now: float) -> None:
        """Note the timestamp of a current record."""
        if (gap_ms := time_ms - self.by_key.get(short_key, time_ms)) > GAP_MS_MIN:
            self._intervals[short_key] = self._intervals.get(short_key, KeyInterval()).after_gap(gap_ms // 1000, now)
        self.by_key[short_key] = time_ms
        self._widen_bounds(time_ms, time_ms)

    def _widen_bounds(self, min_ms: int, max_ms: int) -> None:
        self._lower_bound_ms = min(self._lower_bound_ms, min_ms)
        self._upper_bound_ms = max(self._upper_bound_ms, max_ms)

    def _renew_lower_bound(self, lookups: int) -> None:
        """This visits all keys, so it waits until an outdated bound has cost as many lookups."""
        self._lookups += lookups
        if self._lookups >= len(self.by_key):
            self._lookups = 0
            self._lower_bound_ms = min(self.by_key.values(), default=inf)

    def set_back(self, key: bytes, time_ms: int) -> None:
        """Follow a key's clock, and store that at the next `save`."""
        self.by_key[shortened(key)] = time_ms
        self._widen_bounds(time_ms, time_ms)
        self._save_at = 0.0

    def forget(self, key: bytes) -> None:
        """The key's next record is current, whatever its time."""
        self.by_key.pop(shortened(key), None)
        self._intervals.pop(shortened(key), None)

    def clear(self) -> None:
        """Forget all keys."""
        self.by_key.clear()
        self._intervals.clear()

    def limit(self, keys_max: int) -> None:
        """Keep only the most recently active keys if there are more than `keys_max`."""
        if len(self.by_key) > keys_max:
            self.by_key = self._most_recent()
            self._intervals = {key: item for key, item in self._intervals.items() if key in self.by_key}

    def save(self, now: float) -> None:
        """Store them if that is due. Doing so with every batch would multiply the writes of a rule without alarms."""
        if now >= self._save_at and (self.by_key or ENTRY in self._store.entries):
            times = self._most_recent()
            intervals = list(map(self._intervals.get, times)) if self._intervals else []
            self._store.put(ENTRY, msgspec.msgpack.encode(NewestTimes(by_key=times, intervals=intervals)))
            self._save_at = now + max(SAVE_S_MIN, len(self.by_key) / KEYS_SAVED_PER_S)

    def _most_recent(self) -> dict[bytes, int]:
        if len(self.by_key) <= TIMED_KEYS_MAX:
            return self.by_key
        return dict(sorted(self.by_key.items(), key=itemgetter(1))[-TIMED_KEYS_MAX:])
