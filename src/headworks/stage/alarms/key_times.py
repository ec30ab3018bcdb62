"""The newest timestamp of each key of a rule, by which a late record is recognized.

Read next: `key_intervals.py`, `late_runs.py`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from operator import itemgetter

import msgspec

from headworks.stage.alarms.frame_subjects import shortened
from headworks.stage.alarms.key_intervals import GAP_MS_MIN, KeyInterval
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, NewestTimes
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

    def newest_ms(self, key: bytes) -> int:
        """Returns 0 for a key without a current record."""
        return self.by_key.get(shortened(key), 0)

    def next_due_at(self, key: bytes) -> int:
        """See `KeyInterval`."""
        return self._intervals.get(shortened(key), KeyInterval()).due_at

    def note(self, short_keys: Sequence[bytes], times_ms: Sequence[int], now: float) -> None:
        """Note the timestamps of one or more current records."""
        newest_ms, intervals = self.by_key, self._intervals
        oldest_ms = min(chain(times_ms, map(newest_ms.get, short_keys, times_ms)))
        if max(times_ms) - oldest_ms <= GAP_MS_MIN:
            newest_ms.update(zip(short_keys, times_ms, strict=True))
            return
        for key, time_ms in zip(short_keys, times_ms, strict=True):
            if (gap_ms := time_ms - newest_ms.get(key, time_ms)) > GAP_MS_MIN:
                intervals[key] = intervals.get(key, KeyInterval()).after_gap(gap_ms // 1000, now)
            newest_ms[key] = time_ms

    def set_back(self, key: bytes, time_ms: int) -> None:
        """Follow a key's clock, and store that at the next `save`."""
        self.by_key[shortened(key)] = time_ms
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
