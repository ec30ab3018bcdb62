"""How far the changes of a server are stored. It is the note of the stage's position, so it commits with them. Pure.

One time for all variables is not enough. A change from 10:00:00.9 may be stored while that of another variable from
10:00:00.5 has yet to be sampled. So the note has a *floor*, before which every change has arrived, and the last source
time of each variable that has changed since. Source times are on the server's clock.
"""

import re
import struct
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from operator import itemgetter

import msgspec

from headworks.records.event_order import HISTORICAL
from headworks.streams.log.record_batch import Record

NOTED_MAX = 300  # variables, so that a note fits into the 4,096 bytes of Kafka's offset metadata
_ENTRY = struct.Struct("<Ii")  # the checksum of a key, and its time relative to the floor
_NOTE = re.compile(r"history=(\d{1,15}),(-?\d{1,15}),(-?\d{1,15}),(-?\d{1,15}),([\w=-]*)", re.ASCII)
_DISTANCE_MS_MAX = 2**31 - 1


class _Times(msgspec.Struct, gc=False):
    source_time: datetime | None
    arrival_time: datetime


_decode_times = msgspec.json.Decoder(_Times).decode


def epoch_ms(time: datetime) -> int:
    """Rounded like the timestamp of a record."""
    return round(time.timestamp() * 1000)


@dataclass(frozen=True)
class Progress:
    """`collected_ms` is on this machine's clock, and `ahead_ms` is the lead of the server's."""

    collected_ms: int = 0  # the start of an outage that follows; 0 before the first reading
    ahead_ms: int = 0
    floor_ms: int = 0
    omitted_ms: int = 0  # the latest of the times that did not fit into a note
    times_ms: dict[int, int] = field(default_factory=dict)  # by checksum; before the floor if its device's clock lags

    @classmethod
    def of_note(cls, note: str) -> Progress:
        """Without progress if a stage without `backfill` has written the note."""
        if not (match := _NOTE.fullmatch(note)):
            return cls()
        collected_ms, ahead_ms, floor_ms, omitted_ms = map(int, match.groups()[:4])
        try:
            times_ms = {key: floor_ms + distance for key, distance in _ENTRY.iter_unpack(urlsafe_b64decode(match[5]))}
        except ValueError, struct.error:
            return cls()
        return cls(collected_ms, ahead_ms, floor_ms, omitted_ms, times_ms)

    @property
    def note(self) -> str:
        """At the limit, the newest times are kept."""
        entries = sorted(self.times_ms.items(), key=itemgetter(1), reverse=True)
        omitted_ms = max([self.omitted_ms, *(time_ms for _, time_ms in entries[NOTED_MAX : NOTED_MAX + 1])])
        packed = b"".join(
            _ENTRY.pack(key, max(-_DISTANCE_MS_MAX, min(_DISTANCE_MS_MAX, time_ms - self.floor_ms)))
            for key, time_ms in entries[:NOTED_MAX]
        )
        numbers = f"{self.collected_ms},{self.ahead_ms},{self.floor_ms},{omitted_ms}"
        return f"history={numbers},{urlsafe_b64encode(packed).decode()}"

    def stored_between(self, key: bytes) -> tuple[int, int]:
        """The source times up to which a variable is certainly stored, and possibly. They differ only at the limit."""
        if (time_ms := self.times_ms.get(zlib.crc32(key))) is not None:
            return time_ms, time_ms
        return self.floor_ms, max(self.floor_ms, self.omitted_ms)

    def after(self, records: Iterable[Record], ahead_ms: int, delay_ms: int) -> Progress:
        """The progress once these records are stored. A change may take `delay_ms` to arrive."""
        progress, collected_ms = self, self.collected_ms
        recent, lagging = dict[int, int](), dict[int, int]()
        for record in records:
            times, key = _decode_times(record.value or b""), zlib.crc32(record.key or b"")
            if record.headers[-1][0] == HISTORICAL[0]:
                if times.source_time:  # the history is read in order, but another variable may have the same time
                    recent[key] = epoch_ms(times.source_time)
                    collected_ms = max(collected_ms, recent[key] - progress.ahead_ms - 1)
                continue
            if progress.ahead_ms != ahead_ms:
                progress = replace(progress, ahead_ms=ahead_ms)
            collected_ms = epoch_ms(times.arrival_time)
            recent[key] = source_ms = epoch_ms(times.source_time) if times.source_time else collected_ms + ahead_ms
            is_change = record.timestamp_ms != collected_ms
            if is_change and source_ms < collected_ms + ahead_ms - delay_ms:
                lagging[key] = source_ms
        return progress._advanced(collected_ms, delay_ms, recent, lagging)

    def until(self, collected_ms: int, ahead_ms: int, delay_ms: int) -> Progress:
        """The progress if nothing further has arrived up to this time."""
        return replace(self, ahead_ms=ahead_ms)._advanced(collected_ms, delay_ms, {}, {})

    def _advanced(self, collected_ms: int, delay_ms: int, recent: dict[int, int], lagging: dict[int, int]) -> Progress:
        floor_ms = collected_ms + self.ahead_ms - delay_ms
        still_lagging = {key for key, time_ms in self.times_ms.items() if time_ms < self.floor_ms}
        times_ms = {
            key: time_ms
            for key, time_ms in (self.times_ms | recent).items()
            if time_ms >= floor_ms or key in lagging or key in still_lagging
        }
        omitted_ms = self.omitted_ms if self.omitted_ms > floor_ms else 0
        return Progress(collected_ms, self.ahead_ms, floor_ms, omitted_ms, times_ms)
