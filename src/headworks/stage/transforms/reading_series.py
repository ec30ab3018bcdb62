"""The recent readings of one field of one key, in time order. Pure. Read next: `latest_values.py`."""

import math
from bisect import bisect_right, insort
from collections.abc import Callable, Collection
from decimal import Decimal
from typing import Any

from headworks.model.signals.validity import QUALITY, is_outage_marker
from headworks.records.doubtful_readings import rating_of
from headworks.records.sql.rows import plain_value
from headworks.records.sql.statements import ALONE, columns_of
from headworks.records.typed_records import decode_fields
from headworks.streams.log.record_batch import Record

READINGS_KEPT = 1000  # at least, for records that are late themselves
SET_BACK_READINGS = 10  # so many in a row before the oldest show that the key's clock was set back


class ReadingSeries:
    """`on_change` is called with the time of each reading that is added or removed.

    `asked_ms` is the newest time for which a value was requested. `too_old` counts the latest readings that were
    older than the whole series.
    """

    def __init__(self, on_change: Callable[[int], object]) -> None:
        self._on_change = on_change
        self._times_ms = list[int]()
        self.values = dict[int, Any]()  # by time; read-only for callers
        self.asked_ms = -1
        self.too_old = 0

    def restore(self, time_ms: int, value: Any) -> None:
        """Add a reading that was stored."""
        if time_ms not in self.values:
            insort(self._times_ms, time_ms)
        self.values[time_ms] = value

    def add(self, time_ms: int, value: Any, needed_from_ms: int) -> None:
        """Add or replace a reading. Those that a record from `needed_from_ms` on can use are always kept."""
        self.too_old = self.too_old + 1 if self.has_dropped(time_ms) else 0
        if self.too_old >= SET_BACK_READINGS:
            self.clear()
        elif self.too_old:
            return
        self.restore(time_ms, value)
        self._on_change(time_ms)
        while len(self._times_ms) > READINGS_KEPT and self._times_ms[1] <= needed_from_ms:
            oldest_ms = self._times_ms.pop(0)
            del self.values[oldest_ms]
            self._on_change(oldest_ms)

    def clear(self) -> None:
        """Remove all readings."""
        removed, self._times_ms = self._times_ms, []
        self.values.clear()
        self.too_old = 0
        for time_ms in removed:
            self._on_change(time_ms)

    def has_dropped(self, time_ms: int) -> bool:
        """Whether readings up to this time may have been removed."""
        return len(self._times_ms) >= READINGS_KEPT and time_ms < self._times_ms[0]

    def as_of(self, time_ms: int, age_ms_max: int) -> Any:
        """The value of the last reading up to a time; None if there is none, or if it is too old."""
        index = bisect_right(self._times_ms, time_ms)
        if index and time_ms - self._times_ms[index - 1] <= age_ms_max:
            return self.values[self._times_ms[index - 1]]
        return None


def readings_in(record: Record, names: Collection[str]) -> dict[str, Any]:
    """The new readings of these case-folded columns. All are None if the record is bad or has no values at all.

    An invalid reading is None too. Any other null field counts as a missing one, because a recompute from an archive
    cannot distinguish them.
    """
    fields = {} if record.value is None else decode_fields(record.value)
    if fields is None:
        fields = {ALONE: plain_value(record)}
    pairs = zip(map(str.casefold, columns_of(fields)), fields.values(), strict=True)
    given = {name: value for name, value in pairs if value is not None}
    values = {name: _usable(value) for name, value in given.items()}
    rating = rating_of(record)
    if rating.quality == "bad":
        values = dict.fromkeys(names) | {QUALITY: given.get(QUALITY, "bad")}
    elif all(value is None for value in values.values()):
        return dict.fromkeys(names)
    values = dict.fromkeys(rating.invalid) | values | dict.fromkeys(rating.substitutes)
    values["time"] = record.timestamp_ms / 1000
    return {name: values[name] for name in names if name in values}


def _usable(value: Any) -> Any:
    if isinstance(value, Decimal):
        value = float(value)
    is_infinite = value in ("Infinity", "-Infinity") or (isinstance(value, float) and not math.isfinite(value))
    return None if is_infinite or is_outage_marker(value) or isinstance(value, bytes) else value
