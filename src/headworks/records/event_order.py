"""Decides whether a record is late for its key. Stages, counters and alert rules share this definition.

Records are ordered by their timestamps. A source that knows the true order, as an OPC UA subscription does, adds
`ORDER_HEADER` to a record whose timestamp would misplace it. Stages pass the header on, and a replay keeps it.

`IMPORTED_HEADER` marks the rows of a file, whose timestamps say nothing about the clock of their device.
Neither does the arrival time of a message that a broker has retained, or has queued during an outage.

`HISTORICAL` marks a reading that its source has fetched or received after the fact, with the device's time. It belongs
to the history, but is no current value, and no evidence about the clock either.

`WRONG_CLOCK` marks a reading that may belong to another time than its timestamp. Its values are not in doubt, so it
ends alarms like any other, but totals get a note. See `stage/signals/clock_offsets.py`.
"""

import time
from collections.abc import Sequence
from itertools import chain

from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

ORDER_HEADER = "hw-order-time"  # in milliseconds since the epoch
INSTANT_HEADER = "hw-instant"  # likewise; the meaning of a local time that occurs twice
IMPORTED_HEADER = "hw-imported"
RETAINED = ("hw-retained", b"1")  # a header and its value
QUEUED_HEADER = "hw-queued"  # the length of the outage in milliseconds
HISTORICAL = ("hw-historical", b"1")
STILL_CURRENT = ("hw-historical", b"current")  # the last such reading, if the device has confirmed it
WRONG_CLOCK = ("hw-clock", b"wrong")
DEVICE_TIME_HEADER = "hw-device-time"  # the device's time in ISO 8601, if the arrival time has replaced it
_EXACT_TIME_HEADERS = frozenset({ORDER_HEADER, INSTANT_HEADER, DEVICE_TIME_HEADER})  # void if the time changes
_TIME_HEADERS = _EXACT_TIME_HEADERS | {IMPORTED_HEADER, QUEUED_HEADER, RETAINED[0], HISTORICAL[0], WRONG_CLOCK[0]}
CLOCK_AHEAD_MS_MAX = 60_000
_DAY_MS = 86_400_000
_DIGITS_MAX = 18


def order_ms(record: Record) -> int:
    """The time that orders a record among those of its key."""
    for name, value in record.headers:
        if name == ORDER_HEADER and value and value.isdigit() and len(value) <= _DIGITS_MAX:
            return int(value)
    return record.timestamp_ms


def instant_ms(record: Record) -> int:
    """The time that decides what a local time in a record means if it occurs twice."""
    value = dict(record.headers).get(INSTANT_HEADER)
    return int(value) if value and value.isdigit() and len(value) <= _DIGITS_MAX else record.timestamp_ms


def queued_ms(record: Record) -> int:
    """By how much a record's timestamp may be late, because it waited in its sender's queue."""
    value = dict(record.headers).get(QUEUED_HEADER)
    return int(value) if value and value.isdigit() and len(value) <= _DIGITS_MAX else 0


def is_imported(record: Record) -> bool:
    """Whether a record was imported from a file, here or upstream."""
    return any(name == IMPORTED_HEADER for name, _ in record.headers)


def time_headers_in(records: Sequence[Record]) -> frozenset[str]:
    """The names of this module's headers that any of the records has."""
    columns = RecordColumns.of(records)
    headers = columns.headers[:1] if columns.has_same_headers else set(columns.headers)
    return _TIME_HEADERS.intersection(name for name, _ in chain.from_iterable(headers))


def with_time_headers(source: Record, result: Record) -> Record:
    """Restore the headers about a record's time in a result whose transform has replaced its headers."""
    names = _TIME_HEADERS if result.timestamp_ms == source.timestamp_ms else _TIME_HEADERS - _EXACT_TIME_HEADERS
    lost = {name: value for name, value in source.headers if name in names and name not in dict(result.headers)}
    return result._replace(headers=(*result.headers, *lost.items())) if lost else result


def is_late(time_ms: int, newest_ms: int) -> bool:
    """Whether a timestamp precedes the newest of its key. False if the sender's clock has evidently been set back: to
    1970, or from the future. Otherwise one wrong timestamp would block a key for years.
    """
    if time_ms >= newest_ms or time_ms < UNSET_BEFORE_MS <= newest_ms:
        return False
    future_ms = time.time() * 1000 + CLOCK_AHEAD_MS_MAX
    return newest_ms <= future_ms or time_ms > max(future_ms, newest_ms - _DAY_MS)
