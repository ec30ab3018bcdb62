"""Reports the newest stored record of each key, and the status of the source, to the system process.

See `model/signals/device_readings.py` for the protocol, and `headworks/signals/` for the receiver.
"""

import os
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import closing, suppress
from itertools import repeat, takewhile
from operator import attrgetter, contains
from typing import Any, NamedTuple, cast

import msgspec
from msgspec.structs import replace

from headworks.errors import Denied, Error, NotFound, Refused
from headworks.foundation.latest_by_name import are_too_many
from headworks.model.signals.device_readings import (
    BYTES_MAX,
    FROZEN_S,
    HEARTBEAT_S,
    KEY_BYTES_MAX,
    PATH,
    RECORD_BYTES_MAX,
    RECORDS_MAX,
    SIZE_LIMIT,
    STOPPED,
    BatchedUpdate,
    Cadence,
    DeviceReceipt,
    DeviceUpdate,
    LatestBatch,
    LatestRecord,
    LatestRecords,
    SourceStatus,
    TopicMark,
)
from headworks.model.signals.validity import Recovery
from headworks.records.doubtful_readings import PARTIAL, with_quality_field, without_missing
from headworks.records.event_order import HISTORICAL, RETAINED, is_imported
from headworks.records.frames import Frame
from headworks.signals.intervals import after_gap, message_gap_s
from headworks.stage.signals.late_records import CurrentRecords
from headworks.stage.signals.topic_tail import shape_of, shapes_of, written_since
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Headers, Record
from headworks.unit.calls import Endpoint, call_once

TIMEOUT_S = 2.0
SILENCE_FRACTION = 0.1  # heartbeats slow down as a silence grows, so that each device is found overdue in time
UNNOTICED_S = 2.0  # for which records may have been arriving before `observe` notices that an outage has ended
_NO_CADENCE = Cadence()


class _Columns(NamedTuple):
    """The records of a batch that count as readings."""

    keys: list[bytes]
    values: list[bytes]
    headers: list[Headers]
    times_ms: list[int]
    numbers: Sequence[int]

    @classmethod
    def of(cls, frame: Frame, first_number: int) -> _Columns:
        keys = cast(list[bytes], frame.keys) if all(frame.keys) else [key or b"" for key in frame.keys]
        values = cast(list[bytes], frame.values)
        numbers = range(first_number, first_number + len(frame))
        columns = cls(keys, values, frame.headers, frame.timestamps_ms, numbers)
        if all(values) and max(map(len, values)) <= RECORD_BYTES_MAX and max(map(len, keys)) <= KEY_BYTES_MAX:
            return columns
        return columns.picked([index for index, record in enumerate(frame) if _is_reading(record)])

    def picked(self, indexes: list[int]) -> _Columns:
        return _Columns._make([_picked(column, indexes) for column in self])


class _Newest(NamedTuple):
    """The last live and the last retained reading of each key and shape in a batch, in their order."""

    keys: list[str]
    shapes: list[int]
    values: list[bytes]
    times_ms: list[int]
    numbers: Sequence[int]
    stored_s: float
    cadences: list[Cadence]  # empty if the gaps between records mean nothing
    retained: list[bool]

    def records(self) -> list[LatestRecord]:
        fields = self.keys, self.shapes, self.values, self.times_ms, self.numbers, repeat(self.stored_s)
        return list(map(LatestRecord, *fields, self.cadences or repeat(_NO_CADENCE), self.retained))

    def batch(self) -> LatestBatch:
        shapes = self.shapes[0] if self.shapes.count(self.shapes[0]) == len(self.shapes) else self.shapes
        least_score = min(map(attrgetter("score"), self.cadences), default=0.0)
        packed = msgspec.msgpack.encode((self.values, self.times_ms, list(self.numbers), self.cadences))
        return LatestBatch(self.keys, shapes, self.numbers[-1], self.stored_s, least_score, packed)


class DeviceFeed:
    """One thread adds records, and another sends them. A third restores those of earlier runs, with `connect`."""

    def __init__(
        self,
        topic: str,
        source: str,
        units: dict[str, str],
        clock: Callable[[], float] = time.monotonic,
        *,
        connect: Callable[[], KafkaClient] | None = None,
    ) -> None:
        self._connect = connect
        self.mark: TopicMark | None = None  # set it only when all records before it have been added
        self._restored: list[LatestRecord] | None = None
        self._restoring: threading.Thread | None = None
        self._template = DeviceUpdate(os.urandom(8).hex(), 0, topic, source, units, [])
        self.has_fixed_fields = False  # see `LiveSource`
        self.wants_values = False  # see `DeviceReceipt`
        self._shapes: dict[bytes | None, int] = {}  # by key, if the fields are fixed
        self._clock = clock
        self._latest = LatestRecords()
        self._current = CurrentRecords(self._held_values)
        self._unconfirmed: dict[int, LatestBatch] = {}  # the last batches, each by the number that precedes it
        self._last_reading = 0  # its number
        self._lock = threading.Lock()
        self._number = self._confirmed = 0
        self._sent_at = 0.0
        self._active_at = now_s = clock()
        self._status = SourceStatus(started_s=now_s, connected_s=now_s)
        self._sent_status: SourceStatus | None = None
        self._offered = now_s, self._status  # the time and the status of the last `due_update`
        self._observed_at = now_s
        self._source_connected_s = 0.0
        self._reconnection: Recovery | None = None  # of a new connection, until the outage is over

    def add(self, records: Sequence[Record]) -> None:
        """Note records that the topic has stored."""
        first_number = self._number + 1
        self._number += len(records)
        self._active_at = now_s = self._clock()
        if records:
            frame = Frame.of(records)
            if PARTIAL[0] in frame.header_names:
                frame = Frame.of(list(map(without_missing, records)))
            if not self._status.is_exhaustive:  # otherwise the source reads each value in its true order
                frame = Frame.of(self._current.select(frame, round(time.time() * 1000)))
            if not frame:
                return
            columns = _Columns.of(frame, first_number)
            if len(columns.keys) < len(frame) and any(item.value and not _is_reading(item) for item in records):
                self._note_dropped(SIZE_LIMIT, now_s)
            if HISTORICAL[0] in frame.header_names:
                columns = columns.picked(
                    [at for at, headers in enumerate(columns.headers) if HISTORICAL not in headers]
                )
            if columns.keys:
                with self._lock:
                    self._store(self._newest(columns, now_s, has_retained=bool(frame.retained)))

    def _held_values(self, key: bytes) -> list[tuple[int, bytes]]:
        with self._lock:
            records = self._latest.of_key(key.decode("utf-8", "replace"))
        return [(record.time_ms, record.value) for record in records if not record.is_retained]

    def _store(self, newest: _Newest) -> None:
        batch = None if any(newest.retained) else newest.batch()
        if batch is None or newest.cadences:  # the next cadences would unpack it
            evicted = self._latest.update(newest.records())
        else:
            evicted = self._latest.update_packed([batch])
        if evicted:
            self._note_dropped(self._latest.evicting_limit, newest.stored_s)
        if batch is not None:
            self._unconfirmed[self._last_reading] = batch
        if batch is None or evicted or self._are_too_many(self._unconfirmed.values()):
            self._unconfirmed.clear()
        self._last_reading = newest.numbers[-1]

    def _are_too_many(self, batches: Collection[LatestBatch]) -> bool:
        """Whether the latest records had better be sent in their place."""
        size_bytes = sum(len(batch.packed) for batch in batches)
        return size_bytes > BYTES_MAX // 2 or are_too_many([len(batch.keys) for batch in batches], len(self._latest))

    def _note_dropped(self, limit: str, now_s: float) -> None:
        self._template = replace(self._template, dropped_s=self._template.dropped_s | {limit: now_s})

    def _newest(self, columns: _Columns, now_s: float, *, has_retained: bool) -> _Newest:
        shapes = self._shapes_in(columns)
        retained = list(map(contains, columns.headers, repeat(RETAINED))) if has_retained else [False] * len(shapes)
        if len(set(columns.keys)) < len(shapes):
            identities = zip(columns.keys, shapes, retained, strict=True)
            indexes = sorted(dict(zip(identities, range(len(shapes)), strict=True)).values())
            columns = columns.picked(indexes)
            shapes, retained = _picked(shapes, indexes), _picked(retained, indexes)
        keys = list(map(bytes.decode, columns.keys, repeat("utf-8"), repeat("replace")))
        values, times_ms = columns.values, columns.times_ms
        cadences = list[Cadence]()
        if not (self.has_fixed_fields and self._status.is_subscription):
            cadences = list(map(_cadence_after, self._latest.get_all(keys, shapes), values, times_ms, repeat(now_s)))
            if any(columns.headers):
                values = list(map(with_quality_field, values, columns.headers))
        return _Newest(keys, shapes, values, times_ms, columns.numbers, now_s, cadences, retained)

    def _shapes_in(self, columns: _Columns) -> list[int]:
        if not self.has_fixed_fields:
            return shapes_of(columns.values)
        try:
            return list(map(self._shapes.__getitem__, columns.keys))
        except KeyError:
            return list(map(self._fixed_shape, columns.keys, columns.values))

    def _fixed_shape(self, key: bytes | None, value: bytes) -> int:
        if (shape := self._shapes.get(key)) is None:
            if len(self._shapes) >= RECORDS_MAX:
                self._shapes.clear()
            shape = self._shapes[key] = shape_of(key, value)
        return shape

    def observe(self, status: SourceStatus) -> None:
        """Note the source's current status, whose `connected_s` and `recovery` describe its own connection.

        A connection may survive an outage of the topic or a freeze of this process. Its messages are then only late.
        """
        previous, now_s = self._status, self._clock()
        was_interrupted = bool(previous.outage) or now_s - self._observed_at > FROZEN_S
        self._observed_at = now_s
        if status.connected_s > self._source_connected_s:
            self._source_connected_s = status.connected_s
            self._reconnection = "none" if self._reconnection == "none" else status.recovery
        connected_s, recovery, lost_s = previous.connected_s, previous.recovery, previous.lost_s
        if not status.outage and self._reconnection is not None:
            connected_s, recovery = self._source_connected_s, self._reconnection
            lost_s = connected_s if recovery == "none" else lost_s
            self._reconnection = None
            self._active_at = now_s
        elif not status.outage and was_interrupted:
            connected_s, recovery = max(connected_s, now_s - UNNOTICED_S), "values"
            self._active_at = now_s
        self._status = replace(
            status, started_s=previous.started_s, connected_s=connected_s, recovery=recovery, lost_s=lost_s
        )

    def stop(self) -> None:
        """Make the next update the last one."""
        self._status = replace(self._status, outage=STOPPED, is_stopped=True)

    def restore(self, mark: TopicMark) -> None:
        """Read the records of earlier runs for the next update. After an error, the next receipt asks again."""
        assert self._connect is not None
        shape_in = self._fixed_shape if self.has_fixed_fields else shape_of
        try:
            with closing(self._connect()) as client:
                records = written_since(client, self._template.topic, mark, shape_in)
        except Denied, NotFound:  # an edge node may not read a shared topic
            records = []
        except Error:
            return
        epoch_s, before_s = self._clock() - time.time(), self._status.started_s - 0.001
        self._restored = [
            LatestRecord(
                (record.key or b"").decode("utf-8", "replace"),
                shape_in(record.key, record.value),
                with_quality_field(record.value, record.headers),
                record.timestamp_ms,
                0,
                min(before_s, epoch_s + record.timestamp_ms / 1000),
                is_retained=RETAINED in record.headers,
            )
            for record in records
            if record.value and _is_reading(record)
            if mark.producer_id >= 0 or not is_imported(record)
        ]

    def update_after(self, number: int) -> DeviceUpdate:
        """The records that a receiver lacks if it has those up to `number`."""
        return self.batched_after(number, may_batch=False)[0]

    def batched_after(self, number: int, *, may_batch: bool = True) -> BatchedUpdate:
        """Like `update_after`, but with batches instead of records if they are still at hand."""
        mark = self.mark  # before the records, which must cover it
        restored = self._restored if self._connect else []
        records, batches = list[LatestRecord](), list[LatestBatch]()
        with self._lock:
            self._forget_batches(number)
            if may_batch and number in self._unconfirmed:
                batches = list(self._unconfirmed.values())
            elif number < self._last_reading:
                records = list(takewhile(lambda record: record.number > number, reversed(self._latest)))
        update = replace(self._template, after=number, records=records[::-1], mark=mark, restored=restored)
        return replace(update, status=self._status, sent_s=self._clock()), batches

    def _forget_batches(self, confirmed: int) -> None:
        self._unconfirmed = {after: batch for after, batch in self._unconfirmed.items() if after >= confirmed}

    def due_update(self) -> bytes:
        """The encoded changes, or a heartbeat if one is due; otherwise empty. They remain due until `confirm`."""
        now_s = self._clock()
        update, batches = self.batched_after(self._confirmed)
        has_news = bool(update.records or batches) or update.status != self._sent_status or self._restored is not None
        if not has_news and now_s < self._sent_at + self._heartbeat_s(now_s):
            return b""
        self._offered = now_s, self._status
        return msgspec.msgpack.encode((update, batches) if batches else update)

    def send(self) -> None:
        """Send the due update in a request of its own, if the system process is available."""
        endpoint = Endpoint()
        if endpoint.path and endpoint.token and (update := self.due_update()):
            with suppress(Error, OSError):
                self.post(update)

    def post(self, update: bytes) -> None:
        """Send the last `due_update`. Raises OSError or Unavailable, but ignores a rejection."""
        with suppress(Denied, NotFound, Refused):
            response = call_once(Endpoint(), "POST", PATH, update, TIMEOUT_S)
            self.confirm(msgspec.json.decode(response, type=DeviceReceipt))

    def confirm(self, receipt: DeviceReceipt) -> None:
        """Note the response to the last `due_update`."""
        self._confirmed = receipt.number
        self.wants_values = receipt.wants_values
        with self._lock:
            self._forget_batches(receipt.number)
        self._sent_at, self._sent_status = self._offered
        if receipt.missing_since is None:
            self._restored = None
        elif self._restored is None and not (self._restoring and self._restoring.is_alive()):
            self._restoring = threading.Thread(target=self.restore, args=(receipt.missing_since,), daemon=True)
            self._restoring.start()

    def _heartbeat_s(self, now_s: float) -> float:
        if self._status.is_exhaustive or not self._number:
            return HEARTBEAT_S
        return min(HEARTBEAT_S, SILENCE_FRACTION * (now_s - self._active_at))


def _is_reading(record: Record) -> bool:
    return 0 < len(record.value or b"") <= RECORD_BYTES_MAX and len(record.key or b"") <= KEY_BYTES_MAX


def _picked(column: Sequence[Any], indexes: list[int]) -> list[Any]:
    return list(map(column.__getitem__, indexes))


def _cadence_after(previous: LatestRecord | None, value: bytes, time_ms: int, now_s: float) -> Cadence:
    if previous is None:
        return _NO_CADENCE
    gap_s = message_gap_s(now_s - previous.stored_s, (time_ms - previous.time_ms) / 1000)
    return after_gap(previous.cadence, gap_s, is_repetition=value == previous.value)
