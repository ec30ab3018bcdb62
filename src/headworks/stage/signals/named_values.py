"""Streams the readings of devices as named values, but only when the device table is not enough.

The system process derives named values from the records of `feed.py`. Those are transformed and wait for a commit, so a
source also streams its readings while someone watches them, and while its records are late or differ from them.
Otherwise it only holds the readings of the last seconds, which the table may still lack when a stream begins.

Read next: `signals/named_values.py`, the receiver's side.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.model.signals.device_readings import RECORD_BYTES_MAX, RECORDS_MAX, SourceStatus
from headworks.model.signals.named_values import ValueNaming, within_limits
from headworks.model.signals.validity import RATED_HEADER, UNCERTAIN_HEADER, invalid_fields
from headworks.stage.run_context import current_run
from headworks.streams.log.record_batch import Record
from headworks.unit.outbox import Outbox, ReadingColumns, encode_json

LATE_S = 3.0  # a record that is not committed by then starts the stream
HELD_S = 8.0  # longer than it takes to notice that, or a watcher
HELD_BATCHES_MAX = 10_000
LINGER_S = 10.0  # for which a stream outlasts its cause, so that the table has caught up
_UNLIMITED = frozenset({float, bool, type(None)})
Readings = Callable[[], ReadingColumns]  # most are never built


class NamedValues:
    """One thread adds readings, and another calls `observe`."""

    def __init__(self, naming: ValueNaming, clock: Callable[[], float] = time.monotonic) -> None:
        self.naming = naming
        self.are_in_records = True  # False if the records are transformed, or sampled from the readings
        self._clock = clock
        self._talker = current_run().unit.talker
        self._lock = threading.Lock()
        self._held = deque[tuple[float, Readings]](maxlen=HELD_BATCHES_MAX)
        self._is_streaming = False
        self._needed_until_s = -inf

    def add(self, readings: Readings) -> None:
        """Unlike `Unit.value`, this trusts that names are valid and numbers are finite."""
        with self._lock:
            if self._is_streaming or not self.are_in_records:
                self._publish(readings())
            else:
                self._held.append((self._clock(), readings))

    def add_polls(self, records: Sequence[Record], every_s: float) -> None:
        """Add the records of polled devices, each of which is next due in `every_s`."""
        if not all(map(_is_derivable, records)):
            self._need_stream(every_s)
        self.add(partial(_polled_readings, self.naming, records))

    def observe(self, status: SourceStatus, *, is_needed: bool) -> SourceStatus:
        """Begin or end the stream, and add that to a status. Call it before each report of the devices."""
        if not self.are_in_records:
            return status
        if is_needed:
            self._need_stream(0.0)
        with self._lock:
            now_s = self._clock()
            was_streaming = self._is_streaming
            self._is_streaming = now_s < self._needed_until_s
            if self._is_streaming and self._held:
                self._publish_held()
            elif was_streaming and not self._is_streaming:  # a new connection would resend outdated readings
                self._talker.put(Outbox.forget_latest_readings)
            while self._held and self._held[0][0] < now_s - HELD_S:
                self._held.popleft()
        return replace(status, value_naming=self.naming, streams_values=self._is_streaming)

    def _need_stream(self, duration_s: float) -> None:
        with self._lock:
            self._needed_until_s = max(self._needed_until_s, self._clock() + duration_s + LINGER_S)

    def _publish_held(self) -> None:
        """Only the latest reading of each name, because a reader may have seen it in the table."""
        latest = {row[0]: row for _, readings in self._held for row in readings().rows()}
        self._held.clear()
        if latest:
            self._publish(ReadingColumns._make(map(list, zip(*latest.values(), strict=True))))

    def _publish(self, readings: ReadingColumns) -> None:
        if not _UNLIMITED.issuperset(map(type, readings.values)):
            readings = readings._replace(values=list(map(within_limits, readings.values)))

        def put(outbox: Outbox) -> None:
            outbox.encode_values = _encode
            outbox.names_max = RECORDS_MAX  # no file has them after a crash of the system process
            outbox.values(readings)

        self._talker.put(put)


def _is_derivable(record: Record) -> bool:
    """Whether the device table gets the values of a poll, and their qualities."""
    if len(record.value or b"") > RECORD_BYTES_MAX:
        return False
    return record.headers[-1][0] != RATED_HEADER or UNCERTAIN_HEADER not in dict(record.headers)


def _polled_readings(naming: ValueNaming, records: Sequence[Record]) -> ReadingColumns:
    columns = ReadingColumns([], [], [], [])
    for record in records:
        key = (record.key or b"").decode()
        readings = naming.readings(key, record.value or b"", record.timestamp_ms)
        uncertain = {f"{key}.{field}" for field in invalid_fields(dict(record.headers).get(UNCERTAIN_HEADER) or b"[]")}
        columns.names.extend(readings)
        for name, (value, at, _) in readings.items():
            columns.values.append(value)
            columns.times.append(at)
            columns.qualities.append("bad" if value is None else "uncertain" if name in uncertain else "good")
    return columns


def _encode(message: Any) -> bytes:
    try:
        return msgspec.json.encode(message)
    except TypeError, UnicodeEncodeError:  # a subclass of a built-in type, or a lone surrogate
        return encode_json(message)
