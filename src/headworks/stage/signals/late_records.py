"""Keeps delayed readings from replacing newer ones, but follows a clock that was set back.

Both make the records of a key late. But a delayed sample stays alone, a backlog gains on its arrival time, and a
current record ends either. Only a clock keeps its pace. `alarms/late_runs.py` is less strict, because a rule must not
miss the only message of a latched fault.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from headworks.connector_api.fields import ARRIVAL
from headworks.model.signals.device_readings import RECORDS_MAX
from headworks.model.signals.device_values import example
from headworks.model.signals.validity import QUALITY_NAMES
from headworks.records.event_order import HISTORICAL, RETAINED, is_imported, is_late, order_ms
from headworks.records.frames import Frame
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.stage.notices import Notices
from headworks.stage.signals.clock_offsets import CONFIRMED_AFTER_MS, JITTER_MS, ClockOffsets
from headworks.stage.signals.device_time import AHEAD_S_MAX, SKEW_MS_MAX, arrival_ms_of
from headworks.streams.client.dead_letters import has_redriven
from headworks.streams.log.record_batch import Record

IRREGULAR_RECORDS_MIN = 5  # that show a clock which has stopped, or whose records have varying delays
RECENT_MAX = 32  # records of one key and batch, with which a late one is compared
TOLERATED_S = 300.0  # for which all records of a key may be late without a warning
KEYS_MAX = 1000  # with such a warning
_NO_READINGS = frozenset({ARRIVAL, *QUALITY_NAMES})

HeldValues = Callable[[bytes], Iterable[tuple[int, bytes]]]  # the times and values that a key has so far


@dataclass(slots=True)
class _Series:
    """Consecutive late records of a key, by the times of the first."""

    time_ms: int
    arrival_ms: int
    count: int = 1


class LateSeries:
    """Finds the keys whose clock was set back."""

    def __init__(self) -> None:
        self._series = dict[bytes, _Series]()

    def __bool__(self) -> bool:
        return bool(self._series)

    def end(self, key: bytes) -> None:
        """Note a record that is not late."""
        self._series.pop(key, None)

    def is_set_back(self, record: Record, newest_ms: int, seen_ms: int) -> bool:
        """Note a late record. `seen_ms` stands in for its arrival time, if it has none.

        A key has reported at 12:00. A record stamped 11:01 arrives at 12:01. If one stamped 11:02 arrives at 12:02, the
        clock is an hour slow. If that one is stamped 11:30 or 10:30, both were delayed.
        """
        key, time_ms, arrival_ms = record.key or b"", order_ms(record), arrival_ms_of(record)
        has_arrived_before = arrival_ms is not None and arrival_ms < newest_ms - AHEAD_S_MAX * 1000
        if has_arrived_before or HISTORICAL in record.headers or is_imported(record) or has_redriven([record]):
            return False
        arrival_ms = arrival_ms or seen_ms
        series = self._series.get(key)
        if series is None or not 0 <= time_ms - series.time_ms <= arrival_ms - series.arrival_ms + JITTER_MS:
            if len(self._series) >= RECORDS_MAX:
                self._series.clear()
            self._series[key] = _Series(time_ms, arrival_ms)
            return False
        series.count += 1
        elapsed_ms = arrival_ms - series.arrival_ms
        keeps_pace = time_ms - series.time_ms >= elapsed_ms - JITTER_MS
        return elapsed_ms >= CONFIRMED_AFTER_MS and (keeps_pace or series.count >= IRREGULAR_RECORDS_MIN)


class CurrentRecords:
    """Selects the records that replace current values. A retained message has no known time, and is left alone."""

    def __init__(self, held: HeldValues) -> None:
        self._held = held
        self._newest_ms = dict[bytes | None, int]()
        self._series = LateSeries()

    def select(self, frame: Frame, seen_ms: int | None = None) -> Sequence[Record]:
        """The records without the fields that have newer values. Pass `seen_ms` if they have just arrived."""
        newest_ms = self._newest_ms
        if len(newest_ms) > 2 * RECORDS_MAX:
            newest_ms.clear()
        if self._series or frame.retained or HISTORICAL[0] in frame.header_names:
            return self._select_each(frame, 0, seen_ms)
        for index, (key, time_ms) in enumerate(zip(frame.keys, frame.times_ms, strict=True)):
            if time_ms < newest_ms.get(key, 0):
                return self._select_each(frame, index, seen_ms)
            newest_ms[key] = time_ms
        return frame

    def _select_each(self, frame: Frame, first: int, seen_ms: int | None) -> list[Record]:
        """The records before `first` are known to be in order."""
        selected, recent = list[Record](), dict[bytes, deque[tuple[int, bytes]]]()
        for index, record in enumerate(frame):
            key = record.key or b""
            if RETAINED in record.headers or HISTORICAL in record.headers or record.value is None:
                selected.append(record)
            elif index < first or self._advance(record, seen_ms):
                selected.append(record)
                recent.setdefault(key, deque(maxlen=RECENT_MAX)).append((order_ms(record), record.value))
            elif rest := self._remainder(record, [*self._held(key), *recent.get(key, ())]):
                selected.append(rest)
                recent.setdefault(key, deque(maxlen=RECENT_MAX)).append((order_ms(rest), rest.value or b""))
        return selected

    def _advance(self, record: Record, seen_ms: int | None) -> bool:
        """Make a record the newest of its key. Returns false if it is late."""
        time_ms, newest_ms, now_ms = order_ms(record), self._newest_ms.get(record.key, 0), time.time() * 1000
        was_ahead = newest_ms > now_ms and abs(now_ms - time_ms) <= SKEW_MS_MAX
        is_behind = is_late(time_ms, newest_ms) and not was_ahead
        if is_behind and not self._series.is_set_back(record, newest_ms, seen_ms or time_ms):
            return False
        self._series.end(record.key or b"")
        self._newest_ms[record.key] = time_ms
        return True

    def _remainder(self, record: Record, held: Iterable[tuple[int, bytes]]) -> Record | None:
        """The fields of a late record that no newer one has. Times beyond the newest are those of a former clock."""
        fields = decode_fields(record.value, decimals=True) or {}
        unreplaced = fields.keys() - _NO_READINGS
        for time_ms, value in held:
            if order_ms(record) < time_ms <= self._newest_ms[record.key]:
                unreplaced -= (decode_fields(value) or {}).keys()
        if not unreplaced:
            return None
        kept = {name: value for name, value in fields.items() if name in unreplaced or name in _NO_READINGS}
        return record if len(kept) == len(fields) else record._replace(value=encode_exact(kept))


class LateKeys:
    """Warns of keys whose records are all late. A burst of late ones is normal."""

    def __init__(self, notices: Notices) -> None:
        self._notices = notices
        self._since = dict[bytes, float]()

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._since)

    def observe(self, key: bytes, *, is_late: bool) -> None:
        """Note a record of a key."""
        if not is_late:
            self._since.pop(key, None)
            return
        now = time.monotonic()
        if now - self._since.setdefault(key, now) > TOLERATED_S:
            name = example(key.decode(errors="replace"))
            self._notices.add("late", f"all recent records of the key {name} were skipped as late; check its clock")
        if len(self._since) > KEYS_MAX:
            del self._since[next(iter(self._since))]


class ClocksSetBack:
    """The keys whose clock a rule has followed into the past, until their timestamps are current again."""

    def __init__(self) -> None:
        self._keys = dict[bytes, None]()
        self._offsets = ClockOffsets(0.0)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._keys)

    def __str__(self) -> str:
        return str(self._offsets)

    def add(self, key: bytes, time_ms: int, age_s: float) -> None:
        """Note the latest timestamp of such a key, which arrived `age_s` ago."""
        self._keys[key] = None
        self.observe(key, time_ms, age_s)
        if len(self._keys) > KEYS_MAX:
            del self._keys[next(iter(self._keys))]

    def observe(self, key: bytes, time_ms: int, age_s: float = 0.0) -> None:
        """Note a record of any key."""
        if key in self._keys:
            name = key.decode(errors="replace")
            self._offsets.observe(name, time_ms, round((time.time() - age_s) * 1000))
            if name not in self._offsets:
                del self._keys[key]
