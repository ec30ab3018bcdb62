"""Finds the time from which `latest` is right although the input of a recompute lacks its beginning. Pure."""

from collections.abc import Sequence

from headworks.records.sql.latest import LatestCall
from headworks.stage.recompute.ranges import NEVER_MS, TimeRange
from headworks.stage.transforms.reading_series import readings_in
from headworks.streams.log.record_batch import Record


class LatestWarmUp:
    """A call is warm from its first reading on, or once any missing reading would be too old."""

    def __init__(self, calls: Sequence[LatestCall]) -> None:
        self._calls = dict[bytes | None, list[LatestCall]]()
        for call in calls:
            self._calls.setdefault(call.key.encode(), []).append(call)
        self._oldest_ms = NEVER_MS
        self._first_ms = dict[LatestCall, int]()

    def observe(self, records: Sequence[Record]) -> None:
        """Note input records, in time order."""
        for record in records:
            self._oldest_ms = min(self._oldest_ms, record.timestamp_ms)
            for call in self._calls.get(record.key, ()):
                if call not in self._first_ms and readings_in(record, [call.field.casefold()]):
                    self._first_ms[call] = record.timestamp_ms

    def cold_until(self) -> dict[bytes | None, int]:
        """For each key, the last time at which a result may depend on a reading before the input."""
        if self._oldest_ms == NEVER_MS:
            return {}
        return {key: max(map(self._warm_from_ms, calls)) - 1 for key, calls in self._calls.items()}

    def _warm_from_ms(self, call: LatestCall) -> int:
        return min(self._first_ms.get(call, NEVER_MS), self._oldest_ms + call.age_ms_max + 1)

    def precedes(self, records: Sequence[Record], period: TimeRange) -> bool:
        """Whether a record before a range has a reading that results in the range can use."""
        return any(
            0 < period.start_ms - record.timestamp_ms <= call.age_ms_max
            for record in (records if self._calls else ())
            for call in self._calls.get(record.key, ())
        )
