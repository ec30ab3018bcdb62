"""The outbox: a bounded buffer of a unit's unsent messages. Pure.

*States* (ready, status, health) are not queued: the latest one wins, and is resent on each new connection.

*Values* are queued in order. On overflow the oldest are dropped, and their count is reported. While connected, the
oldest are first kept as encoded messages, which are smaller, so a platform that is briefly busy loses none. After a
reconnect, only the latest reading of each name is sent, even if it was sent before. A stage's batches stay in columns
while the platform accepts that form and keeps up.

*Reports* are kept until the platform acknowledges them.

`channel.py` sends the messages. `reading` enforces the limits in `model/report_limits.py`.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import repeat, starmap
from math import isfinite
from operator import index
from typing import Any, NamedTuple, Union

from headworks.errors import Refused
from headworks.foundation.latest_by_name import LatestByName
from headworks.model.report_limits import KINDS, value_fault

VALUES_MAX = 100_000
BACKLOG_BYTES_MAX = 32 << 20  # additional buffer for a slow but connected platform: about 700,000 readings
NAMES_MAX = 10_000  # names whose latest reading is kept
REPORTS_MAX = 1000
REPORTS_BYTES_MAX = 16 << 20
MESSAGE_BYTES_MAX = 60_000
BATCH_SIZE, COLUMN_SIZE = 500, 1000  # readings in one message, as rows and as columns
SHOWN_MAX = 60  # characters of a name in an error message

_SCALAR_TYPES = frozenset({float, int, bool, str, type(None)})
Scalar = Union[float, int, bool, str, None]
Reading = tuple[str, Scalar, float, str]  # name, value, time, quality


class ReadingColumns(NamedTuple):
    """Several readings. The lists have the same length."""

    names: list[str]
    values: list[Scalar]
    times: list[float]
    qualities: list[str]

    def rows(self) -> Iterator[Reading]:
        """The readings in order."""
        return zip(self.names, self.values, self.times, self.qualities)

    def parts(self, size: int) -> list[ReadingColumns]:
        """Consecutive parts of at most this size."""
        firsts = range(0, len(self.names), size)
        return [ReadingColumns._make(column[first : first + size] for column in self) for first in firsts]


class Report(NamedTuple):
    """A report that awaits acknowledgement."""

    id: str
    data: bytes


class Outbox:
    """Not thread-safe; the channel holds a lock."""

    def __init__(self) -> None:
        self._states: dict[str, dict[str, Any]] = {}
        self._unsent: dict[str, None] = {}  # unsent states, in order of their last change
        self._values: deque[Reading] = deque()
        self._columns: deque[ReadingColumns] = deque()  # newer than `_values`
        self._column_count = 0  # of their readings
        self.may_send_columns = False  # on the current connection
        self._latest_readings = LatestByName[Reading]()
        self.reports: deque[Report] = deque()
        self._report_bytes = 0
        self._unreported_drops = 0
        self._was_connected = self._is_connected = False
        self._backlog: deque[tuple[list[bytes], int]] = deque()  # older than `_values`: see `_pop_oldest_batch`
        self._backlog_bytes = 0
        self.names_max = NAMES_MAX
        self.overflowed = 0  # the part of `lost` that is due to overflow
        self.lost = 0  # total readings and reports dropped or rejected
        self.encode_values: Callable[[Any], bytes] = encode_json  # a stage has a faster encoder

    def state(self, kind: str, **fields: Any) -> None:
        """Set a state, replacing any earlier one of its kind."""
        self._states[kind] = {"type": kind, **fields}
        self._unsent.pop(kind, None)
        self._unsent[kind] = None

    def amend(self, kind: str, **fields: Any) -> None:
        """Change a state for later connections. The caller informs the current system process in another way."""
        self._states[kind] = {"type": kind, **fields}

    def value(self, reading: Reading) -> None:
        """Queue a reading that the function `reading` has validated."""
        self._note_latest(reading)
        self._queue(reading)

    def values(self, readings: ReadingColumns) -> None:
        """Like `value` for each reading."""
        count = len(readings.names)
        if not self._latest_readings.replace(readings.names, readings.rows):
            for reading in readings.rows():
                self._note_latest(reading)
        if len(self._values) + self._column_count + count > VALUES_MAX:
            for reading in readings.rows():
                self._queue(reading)
            return
        self._columns += readings.parts(COLUMN_SIZE)
        self._column_count += count
        if not self.may_send_columns:
            self._queue_columns_as_rows()

    def forget_latest_readings(self) -> None:
        """Do not resend the earlier readings on a new connection."""
        self._latest_readings = LatestByName()

    def _note_latest(self, reading: Reading) -> None:
        latest = self._latest_readings.entries
        if reading[0] in latest or len(latest) < self.names_max:
            latest[reading[0]] = reading

    def _queue(self, reading: Reading) -> None:
        if self._columns:
            self._queue_columns_as_rows()
        if len(self._values) >= VALUES_MAX:
            self._make_room()
        self._values.append(reading)

    def _queue_columns_as_rows(self) -> None:
        while self._columns:
            self._values += self._columns.popleft().rows()
        self._column_count = 0

    def _make_room(self) -> None:
        if not self._is_connected:
            self._values.popleft()
            self._count_dropped()
            return
        self._backlog.append(self._pop_oldest_batch())
        self._backlog_bytes += sum(map(len, self._backlog[-1][0]))
        while self._backlog_bytes > BACKLOG_BYTES_MAX:
            self._drop_oldest_messages()

    def _drop_oldest_messages(self) -> None:
        messages, count = self._backlog.popleft()
        self._backlog_bytes -= sum(map(len, messages))
        self._count_dropped(count)

    def report(self, report: Report) -> None:
        """Queue a report, dropping the oldest ones on overflow."""
        self.reports.append(report)
        self._report_bytes += len(report.data)
        while len(self.reports) > REPORTS_MAX or (len(self.reports) > 1 and self._report_bytes > REPORTS_BYTES_MAX):
            self.confirmed(self.reports[0].id)
            self._count_dropped()

    def refused(self, id: str) -> None:
        """Drop a report that the platform has rejected."""
        self.confirmed(id)
        self.lost += 1

    def confirmed(self, id: str) -> None:
        """Remove an acknowledged report, unless an overflow has already dropped it."""
        if self.reports and self.reports[0].id == id:
            self._report_bytes -= len(self.reports.popleft().data)

    def _count_dropped(self, count: int = 1) -> None:
        self.lost += count
        self.overflowed += count
        self._unreported_drops += count

    def begin(self) -> None:
        """Prepare for a new connection by resending the states and the latest readings.

        On a reconnect, older readings are stale and would delay the latest ones, so only their count is sent.
        """
        self._unsent = dict.fromkeys(self._states)
        self.may_send_columns = False
        self._queue_columns_as_rows()
        if self._was_connected:
            newest = {reading[0]: reading for reading in self._values}
            self._unreported_drops += len(self._values) - len(newest)
            latest = {reading[0]: reading for reading in self._latest_readings.values()}
            self._values = deque((latest | newest).values())
        self._was_connected = self._is_connected = True

    def end(self) -> None:
        """Drop the backlog after a disconnect."""
        self._is_connected = False
        while self._backlog:
            self._drop_oldest_messages()

    @property
    def waiting(self) -> int:
        """The number of readings and reports."""
        return len(self._values) + self._column_count + sum(count for _, count in self._backlog) + len(self.reports)

    @property
    def is_empty(self) -> bool:
        """Whether there are no messages to send. Reports are sent separately."""
        return not (self._unsent or self._values or self._columns or self._backlog or self._unreported_drops)

    def take(self) -> list[bytes]:
        """Remove and return the next messages, each within the size limit."""
        messages = [encode_json(self._states[kind]) for kind in self._unsent]
        self._unsent = {}
        if self._unreported_drops:
            messages.append(encode_json({"type": "dropped", "count": self._unreported_drops}))
            self._unreported_drops = 0
        if self._backlog:
            encoded, _ = self._backlog.popleft()
            self._backlog_bytes -= sum(map(len, encoded))
            messages += encoded
        elif self._values:
            messages += self._pop_oldest_batch()[0]
        elif self._columns:
            readings = self._columns.popleft()
            self._column_count -= len(readings.names)
            messages += _encode_columns(readings, self.encode_values)
        return messages

    def _pop_oldest_batch(self) -> tuple[list[bytes], int]:
        """Dequeue the oldest readings, and return their messages and their count."""
        count = min(BATCH_SIZE, len(self._values))
        return _encode_readings(list(starmap(self._values.popleft, repeat((), count))), self.encode_values), count


def reading(name: str, value: Any, at: float, quality: str) -> Reading:
    """Validate and normalize a reading. Raises Refused for a name or value that the platform would reject."""
    if type(value) not in _SCALAR_TYPES:
        value = _to_scalar(name, value)
    if isinstance(value, float) and not isfinite(value):
        value, quality = None, "bad"  # JSON has no NaN or infinity
    if fault := value_fault(name, value):
        raise Refused(f"cannot set `{name[:SHOWN_MAX]}`", hint=fault)
    return name, value, at, quality


def _to_scalar(name: str, value: Any) -> Scalar:
    """Convert a number-like or string-like value (enum member, numpy, Decimal) to a built-in type."""
    if isinstance(value, str):
        return str.__str__(value)
    with suppress(TypeError):
        return index(value)
    if not isinstance(value, (bytes, bytearray)):  # float() would parse them
        with suppress(TypeError, ValueError, OverflowError):
            return float(value)
    hint = f"{KINDS}; set each field as a separate value, or send json.dumps(…)"
    raise Refused(f"cannot set `{name[:SHOWN_MAX]}` to a {type(value).__name__}", hint=hint)


def _encode_readings(readings: list[Reading], encode: Callable[[Any], bytes]) -> list[bytes]:
    message = encode({"type": "values", "values": readings})
    if len(message) <= MESSAGE_BYTES_MAX or len(readings) == 1:
        return [message]
    half = len(readings) // 2
    return _encode_readings(readings[:half], encode) + _encode_readings(readings[half:], encode)


def _encode_columns(readings: ReadingColumns, encode: Callable[[Any], bytes]) -> list[bytes]:
    shared = {"times": _single_if_equal(readings.times), "qualities": _single_if_equal(readings.qualities)}
    message = encode({"type": "columns", "names": readings.names, "values": readings.values, **shared})
    if len(message) <= MESSAGE_BYTES_MAX or len(readings.names) == 1:
        return [message]
    halves = readings.parts((len(readings.names) + 1) // 2)
    return [message for half in halves for message in _encode_columns(half, encode)]


def _single_if_equal(column: list[Any]) -> Any:
    return column[0] if column[0] == column[-1] and column.count(column[0]) == len(column) else column


def encode_json(value: Any) -> bytes:
    """A lone surrogate becomes a question mark."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode("utf-8", "replace")
