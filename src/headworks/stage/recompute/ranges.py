"""Time ranges, their rounding to windows, and the comparison of their old and new rows. Pure."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from headworks.errors import Refused
from headworks.model.records.field_types import FLOAT64
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.expressions import Origin, result_origins
from headworks.records.sql.text import normalized
from headworks.stage.windowing.window_grid import WindowGrid
from headworks.streams.log.record_batch import Record

NEVER_MS = 2**62
ROUNDINGS_MAX = 1000
BUCKETS_MAX = 262_139  # a prime, so that regular intervals use all buckets
_TIME = Origin(FLOAT64, ("time",))
_QUALIFIED_TIME = re.compile(r"\.\W*time\b", re.IGNORECASE)  # possibly that of a lookup or an earlier record


class TimeRange(NamedTuple):
    """The start is inclusive and the end exclusive. The default is all time."""

    start_ms: int = 0
    end_ms: int = NEVER_MS

    def overlaps(self, other: TimeRange) -> bool:
        """Whether some time is in both."""
        return self.start_ms < other.end_ms and other.start_ms < self.end_ms

    def select(self, records: Iterable[Record]) -> list[Record]:
        """The records in the range."""
        start_ms, end_ms = self
        return [record for record in records if start_ms <= record.timestamp_ms < end_ms]


ALL_TIME = TimeRange()


class TimeCounts:
    """The number of rows at each timestamp. Timestamps share buckets, which bounds the memory."""

    def __init__(self, times_ms: Iterable[int]) -> None:
        self._counts = Counter(time_ms % BUCKETS_MAX for time_ms in times_ms)

    @classmethod
    def of_buckets(cls, buckets: Mapping[int, int]) -> TimeCounts:
        """From counts by the remainder of the timestamp modulo `BUCKETS_MAX`."""
        counts = cls(())
        counts._counts.update(buckets)
        return counts

    @property
    def total(self) -> int:
        """The number of rows."""
        return self._counts.total()

    def rows_missing_from(self, other: TimeCounts) -> int:
        """A lower bound for the rows that have no counterpart with the same timestamp."""
        return 0 if self._counts.items() == other._counts.items() else (self._counts - other._counts).total()

    def has_times_of(self, other: TimeCounts) -> bool:
        """Whether both have the same timestamps, however often."""
        return self._counts.keys() == other._counts.keys()


def round_down(time_ms: int, grids: Sequence[WindowGrid]) -> int:
    """The last time, up to this one, at which a window of every grid starts."""
    for _ in range(ROUNDINGS_MAX):
        rounded_ms = min((grid.bounds(time_ms)[0] for grid in grids), default=time_ms)
        if rounded_ms == time_ms or rounded_ms <= 0:
            return max(rounded_ms, 0)
        time_ms = rounded_ms
    raise _misaligned_windows()


def round_up(time_ms: int, grids: Sequence[WindowGrid]) -> int:
    """The first time, from this one on, at which a window of every grid ends."""
    for _ in range(ROUNDINGS_MAX):
        rounded_ms = max((grid.bounds(time_ms - 1)[1] for grid in grids), default=time_ms)
        if rounded_ms == time_ms:
            return time_ms
        time_ms = rounded_ms
    raise _misaligned_windows()


def _misaligned_windows() -> Refused:
    return Refused("cannot recompute: the windows have no common boundary", hint="select one branch with --target")


def keeps_time(spec: StageSpec) -> bool:
    """Whether each result certainly has the timestamp of its input, or one in the same window."""
    if spec.program or spec.plugin or "time" in dict(spec.fields) or spec.payload_format == "influx":
        return False
    origin = result_origins(normalized(spec.sql), {"time": _TIME}).get("time") if spec.sql else None
    return origin is None or (origin == _TIME and not _QUALIFIED_TIME.search(spec.sql))
