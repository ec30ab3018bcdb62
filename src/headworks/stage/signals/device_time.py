"""Device time: a record is timestamped by its device only if that is plausible, and keeps its arrival time."""

import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from headworks.connector_api.fields import ARRIVAL, TIMESTAMPTZ
from headworks.foundation.durations import CLOCK_UNSET_BEFORE, duration_text
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.records.typed_records import decode_fields
from headworks.streams.log.record_batch import Record

ARRIVAL_TYPES = {ARRIVAL: TIMESTAMPTZ}
AHEAD_S_MAX = 300.0  # less than any error of a time zone
LIVE_AGE_S_MAX = 30 * 86400.0  # an older reading is history, even if its device has sent no newer one
SKEW_MS_MAX = 5_000  # of a clock whose timestamps order its records


@dataclass(slots=True)
class KeyOrder:
    """Finds ascending times for the records of one key, which its source receives in their true order."""

    newest_ms: int = 0
    uses_arrival: bool = False

    def advance(self, time_ms: int, arrival_ms: int, delay_s: float) -> int:
        """The order time of the next record, which may have taken `delay_s` to arrive.

        Old timestamps that ascend may be a backlog, and keep their intervals.

        A record stamped 11:00 that arrives at 12:00 keeps 11:00 if its predecessor has 10:59. If that has 11:59, the
        clock was set back, so records are ordered by arrival until their timestamps are current again.
        """
        if -SKEW_MS_MAX <= arrival_ms - time_ms <= SKEW_MS_MAX + 1000 * delay_s:
            self.uses_arrival = False
        elif time_ms <= self.newest_ms or time_ms > arrival_ms:
            self.uses_arrival = True
        if (order_ms := arrival_ms if self.uses_arrival else time_ms) > self.newest_ms:
            self.newest_ms = order_ms
        return self.newest_ms


def stamp(fields: dict[str, Any], device_ms: int, arrival_ms: int, age_s_max: float | None = None) -> tuple[int, str]:
    """Add `ARRIVAL` to the fields of a record. Returns the record's timestamp, which is the arrival time if the
    device's is implausible, and in that case also the reason.

    Clocks without a battery also start in 1980 or 2000. Only an explicit `age_s_max` admits those years.
    """
    fields[ARRIVAL] = _as_datetime(arrival_ms)
    if device_ms - arrival_ms > AHEAD_S_MAX * 1000:
        return arrival_ms, f"more than {duration_text(AHEAD_S_MAX)} in the future"
    if device_ms < (UNSET_BEFORE_MS if age_s_max else CLOCK_UNSET_BEFORE * 1000):
        return arrival_ms, "from a clock that was never set"
    if age_s_max and arrival_ms - device_ms > age_s_max * 1000:
        return arrival_ms, f"more than {duration_text(age_s_max)} old"
    return device_ms, ""


def arrival_ms_of(record: Record) -> int | None:
    """The arrival time that `stamp` has stored, unless a later stage has dropped it."""
    if record.value and ARRIVAL.encode() in record.value:
        text = (decode_fields(record.value) or {}).get(ARRIVAL)
        with suppress(ValueError, OverflowError):
            return round(datetime.fromisoformat(str(text)).timestamp() * 1000)
    return None


def is_past_reading(record: Record) -> bool:
    """Whether a record was already too old on arrival to describe the present."""
    arrival_ms = arrival_ms_of(record) or time.time() * 1000
    return arrival_ms - record.timestamp_ms > LIVE_AGE_S_MAX * 1000


@lru_cache(maxsize=8)
def _as_datetime(time_ms: int) -> datetime:
    """Cached, because the records of a batch arrive together."""
    return datetime.fromtimestamp(time_ms / 1000, UTC)
