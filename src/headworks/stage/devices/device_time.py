"""Device time: a record is timestamped by its device only if that is plausible, and keeps its arrival time."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from headworks.connectors.fields import ARRIVAL, TIMESTAMPTZ
from headworks.foundation.durations import duration_text
from headworks.model.device_values import UNSET_BEFORE_MS

ARRIVAL_TYPES = {ARRIVAL: TIMESTAMPTZ}
AHEAD_S_MAX = 300.0  # less than any error of a time zone
AGE_S_MAX = 30 * 86400.0


def stamp(fields: dict[str, Any], device_ms: int, arrival_ms: int, age_s_max: float = AGE_S_MAX) -> tuple[int, str]:
    """Add `ARRIVAL` to the fields of a record. Returns the record's timestamp, which is the arrival time if the
    device's is implausible, and in that case also the reason.
    """
    fields[ARRIVAL] = _as_datetime(arrival_ms)
    if device_ms - arrival_ms > AHEAD_S_MAX * 1000:
        return arrival_ms, f"more than {duration_text(AHEAD_S_MAX)} in the future"
    if device_ms < UNSET_BEFORE_MS:
        return arrival_ms, "from a clock that was never set"
    if arrival_ms - device_ms > age_s_max * 1000:
        return arrival_ms, f"more than {duration_text(age_s_max)} old"
    return device_ms, ""


@lru_cache(maxsize=8)
def _as_datetime(time_ms: int) -> datetime:
    """Cached, because the records of a batch arrive together."""
    return datetime.fromtimestamp(time_ms / 1000, UTC)
