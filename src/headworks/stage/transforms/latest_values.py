"""Finds the values of `latest(key, field, max_age)` for each record, as an ASOF JOIN would.

The other key's reading may come later in the topic, so a record waits. Its values are fixed by the first of these:

* A record of its own key, or of one that the query refers to, is more than `late` newer.
* Too many records have followed it.
* It has waited for `late` of real time, and the topic has nothing more to read.

The first two depend only on the topic's content. The third keeps a quiet topic moving, and gives the same values unless
a reading is more than `late` behind. Such a reading causes a warning.

A waiting record is not stored: the stage's position stays before it (`lookahead.py`). So the readings in memory are
ahead of the stored ones, and a journal holds the difference.
"""

import heapq
from collections import OrderedDict, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec

from headworks.foundation.durations import span
from headworks.model.escaping import encode_json
from headworks.records.sql.latest import LatestCall
from headworks.records.truncation import is_marker
from headworks.records.typed_records import decode_fields
from headworks.stage.notices import Notices
from headworks.stage.transforms.reading_series import ReadingSeries, readings_in
from headworks.stage.transforms.state_store import Entries
from headworks.streams.log.record_batch import Record

DEFAULT_LATE_S = 5.0
AHEAD_RECORDS_MAX, AHEAD_BYTES_MAX = 100_000, 64 << 20  # after a waiting record
SeriesName = tuple[str, str]  # a key and a case-folded field
_Heap = list[tuple[int, int]]  # times and offsets; a record that no longer waits stays until it reaches the top
_encode = msgspec.msgpack.Encoder().encode
_decode_name = msgspec.msgpack.Decoder(tuple[str, str, int | None]).decode


class _Waiting(NamedTuple):
    key: bytes | None
    time_ms: int
    read_at: float
    records_before: int
    bytes_before: int


class _Change(NamedTuple):
    """A change of the stored entries, and the offset of the record that caused it."""

    offset: int
    key: bytes
    value: bytes | None


class LatestValues:
    """Takes the records of one partition in order. `needs_values` is false for keys that cannot have a result.

    Not thread-safe, but other threads may read `warning`.
    """

    def __init__(
        self, calls: Sequence[LatestCall], late_s: float, needs_values: Callable[[bytes | None], bool]
    ) -> None:
        self.calls = calls
        self.late_s = late_s or DEFAULT_LATE_S
        self._late_ms = round(self.late_s * 1000)
        self.needs_values = needs_values
        self._names = [(call.key, call.field.casefold()) for call in calls]
        self._names_by_key = dict[bytes | None, list[SeriesName]]()
        for name in dict.fromkeys(self._names):
            self._names_by_key.setdefault(name[0].encode(), []).append(name)
        self._notices = Notices()
        self.restore({})

    @property
    def warning(self) -> str:
        """The readings that are missing, or came too late."""
        empty = [name for name, series in self._series.items() if series.asked_ms >= 0 and not series.values]
        missing = [f"no record so far has the key `{key}` and the field `{field}`" for key, field in empty[:3]]
        return "; ".join(filter(None, (*missing, str(self._notices))))

    # --- storage

    def restore(self, entries: Mapping[bytes, bytes]) -> None:
        """Continue from stored entries, without any waiting record. Those of other fields will be deleted."""
        self._journal = deque[_Change]()
        self._offset = -1
        self._records = self._bytes = 0
        self._waiting = OrderedDict[int, _Waiting]()
        self._by_time: _Heap = []
        self._by_key = dict[bytes | None, _Heap]()
        self._values = OrderedDict[int, list[Any] | None]()  # by offset, until the record is written
        restored = {name: ReadingSeries(partial(self._store_reading, name)) for name in self._names}
        for entry, stored in entries.items():
            key, field, time_ms = _decode_name(entry)
            if (series := restored.get((key, field))) is None:
                self._journal.append(_Change(self._offset, entry, None))
            elif time_ms is None:
                series.asked_ms, series.too_old = msgspec.msgpack.decode(stored)
            else:
                series.restore(time_ms, (decode_fields(stored) or {})["value"])
        self._series = restored

    def save(self, entries: Entries, position: int) -> None:
        """Bring the entries to their state after the records before this offset."""
        for change in self._journal:
            if change.offset >= position:
                break
            entries.put(change.key, change.value)

    def forget(self, position: int) -> None:
        """The records before this offset have been written."""
        while self._journal and self._journal[0].offset < position:
            self._journal.popleft()
        while self._values and next(iter(self._values)) < position:
            self._values.popitem(last=False)

    def _store_reading(self, name: SeriesName, time_ms: int) -> None:
        values = self._series[name].values
        stored = encode_json({"value": values[time_ms]}) if time_ms in values else None
        self._journal.append(_Change(self._offset, _encode((*name, time_ms)), stored))

    def _store_marks(self, name: SeriesName) -> None:
        series = self._series[name]
        self._journal.append(_Change(self._offset, _encode((*name, None)), _encode((series.asked_ms, series.too_old))))

    # --- waiting

    def feed(self, record: Record, now: float) -> None:
        """Take the next record. `now` is in seconds, on the clock of `expire`."""
        self._offset = record.offset
        if is_marker(record):
            self.expire(float("inf"))
            for series in self._series.values():
                series.clear()
            return
        names = self._names_by_key.get(record.key)
        candidates = self._by_time if names else self._by_key.get(record.key, [])
        while candidates and candidates[0][0] < record.timestamp_ms - self._late_ms:
            self._resolve(candidates[0][1])
        if names:
            self._add_readings(record, names)
        if self.needs_values(record.key):
            self._wait(record, now)
        self._records += 1
        self._bytes += len(record.key or b"") + len(record.value or b"")
        self._resolve_while(self._is_far_behind)

    def is_waiting(self, offset: int) -> bool:
        """Whether the values of a record are still unknown."""
        return offset in self._waiting

    @property
    def due_at(self) -> float:
        """After this time, `expire` has work to do."""
        return next(iter(self._waiting.values())).read_at + self.late_s if self._waiting else float("inf")

    def expire(self, now: float) -> None:
        """End the waits that have lasted long enough. All available records must have been fed."""
        self._resolve_while(lambda waiting: waiting.read_at + self.late_s < now)

    def values_of(self, record: Record) -> Sequence[Any]:
        """The result of each call, for a record that is no longer waiting."""
        return self._values.get(record.offset) or [None] * len(self.calls)

    def _wait(self, record: Record, now: float) -> None:
        self._waiting[record.offset] = _Waiting(record.key, record.timestamp_ms, now, self._records, self._bytes)
        self._values[record.offset] = None
        for heap in (self._by_time, self._by_key.setdefault(record.key, [])):
            heapq.heappush(heap, (record.timestamp_ms, record.offset))

    def _is_far_behind(self, waiting: _Waiting) -> bool:
        has_too_many = self._records - waiting.records_before > AHEAD_RECORDS_MAX
        return has_too_many or self._bytes - waiting.bytes_before > AHEAD_BYTES_MAX

    def _resolve_while(self, is_due: Callable[[_Waiting], bool]) -> None:
        while self._waiting and is_due(self._waiting[offset := next(iter(self._waiting))]):
            self._resolve(offset)

    def _resolve(self, offset: int) -> None:
        waiting = self._waiting.pop(offset)
        pairs = zip(self._names, self.calls, strict=True)
        self._values[offset] = [self._value(name, waiting.time_ms, call.age_ms_max) for name, call in pairs]
        for heap in (self._by_time, self._by_key[waiting.key]):
            while heap and heap[0][1] not in self._waiting:
                heapq.heappop(heap)
        if not self._by_key[waiting.key]:
            del self._by_key[waiting.key]
        if len(self._by_time) > 2 * AHEAD_RECORDS_MAX:
            self._by_time[:] = sorted(entry for entry in self._by_time if entry[1] in self._waiting)

    # --- readings

    def _value(self, name: SeriesName, time_ms: int, age_ms_max: int) -> Any:
        series = self._series[name]
        if time_ms > series.asked_ms:
            series.asked_ms = time_ms
            self._store_marks(name)
        if series.has_dropped(time_ms):
            self._notices.add(
                f"dropped {name[0]}",
                f"`latest` was null for a record that is older than all kept readings of `{name[0]}`; "
                "check the clocks, and use `hw stage recompute` to correct stored results",
            )
        return series.as_of(time_ms, age_ms_max)

    def _add_readings(self, record: Record, names: Sequence[SeriesName]) -> None:
        """A record without a field leaves its earlier reading in place."""
        columns = readings_in(record, [field for _, field in names])
        time_ms = record.timestamp_ms
        for name in names:
            if name[1] not in columns:
                continue
            series, value = self._series[name], columns[name[1]]
            marks = series.asked_ms, series.too_old
            is_repeated = time_ms in series.values and series.values[time_ms] == value
            if time_ms <= series.asked_ms and not is_repeated:
                self._report_late(name[0])
                series.asked_ms = 0  # or one record from the future would make all readings late
            series.add(time_ms, value, time_ms - self._late_ms)
            if marks != (series.asked_ms, series.too_old):
                self._store_marks(name)

    def _report_late(self, key: str) -> None:
        self._notices.add(
            f"late {key}",
            f"a reading of `{key}` arrived after the wait of {span(self.late_s)}, so `latest` used an older one "
            "or null; check the clocks or increase `late`, and use `hw stage recompute` to correct stored results",
        )
