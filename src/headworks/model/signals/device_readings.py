"""The messages with which a live source reports its status and the latest record of each key.

Records stay encoded until someone asks for them, because most are replaced unseen. A stage numbers its updates, and
each response has the highest number that the system process holds. So after a crash of that process, the stage resends
exactly what the snapshot lacks. If the stage has crashed too, its next run reads that from the topic, from the
snapshot's `TopicMark` on. Read next: `stage/signals/feed.py` and `signals/table.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat
from operator import attrgetter

import msgspec

from headworks.model.signals.validity import Recovery

PATH = "/v1/self/stage/devices"
RECORDS_MAX, BYTES_MAX = 120_000, 32 << 20  # of one stage
RECORD_BYTES_MAX, KEY_BYTES_MAX = 64 << 10, 1000
RECORDS_LIMIT, BYTES_LIMIT, SIZE_LIMIT = "records", "bytes", "size"  # the names of these three limits
HEARTBEAT_S = 10.0  # the longest time between updates
FROZEN_S = 2.5 * HEARTBEAT_S  # a stage that is silent for longer has not been collecting
CONNECTING, STOPPED = "the source has not connected yet", "the stage is not running"  # outages


class Cadence(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The evidence for a usual interval (`signals/intervals.py`). `repeats`: a message has equalled the one before."""

    interval_s: float = 0.0
    score: float = 0.0
    repeats: bool = False
    proven_s: float = 0.0  # the last interval that had the highest score; only the system process sets this and
    overruns: int = 0  # the number of times that the device was overdue since it last kept that interval
    estimates: int = 0  # the number of times that a gap has replaced `interval_s`


class DeviceFault(msgspec.Struct, frozen=True, omit_defaults=True):
    """A failure that the source itself has detected."""

    reason: str
    is_unreachable: bool = False  # otherwise the device responds with bad readings
    gateway: str = ""  # its address, if the gateway has failed instead
    is_confirmed: bool = True  # False while it is unknown which of the two has failed


class SourceStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The facts from which `signals/states.py` derives states. Times are on the monotonic clock."""

    outage: str = ""  # why the source reaches no device
    faults: dict[str, DeviceFault] = {}  # by device
    is_list: bool = False  # each fault is a condition of its own
    is_exhaustive: bool = False  # each run reads every device, and so detects its failure
    is_starting: bool = False  # some devices have not been tried yet
    reports_changes: bool = False  # silence is normal
    every_s: float = 0.0  # the interval of polls or samples
    delay_s: float = 0.0  # by which a timeout or a commit can delay the record of a working device
    started_s: float = 0.0
    connected_s: float = 0.0  # the start, or the end of the last outage
    device_count: int = 0  # of a polled source
    recovery: Recovery = "none"  # of the outage that ended at `connected_s`
    is_stopped: bool = False  # the run's last report
    lost_s: float = 0.0  # the end of the last outage whose messages were not recovered
    may_drop_records: bool = False  # `reports_changes` is set only because the stage filters

    @property
    def is_subscription(self) -> bool:
        """Whether the source detects each failure itself, and the gaps between records mean nothing."""
        return self.is_exhaustive and self.reports_changes


class LatestRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`shape` is a hash of the field names: a device may send different fields in different messages."""

    key: str
    shape: int
    value: bytes
    time_ms: int
    number: int
    stored_s: float = 0.0  # on the monotonic clock
    cadence: Cadence = Cadence()
    is_retained: bool = False  # a broker has kept the message for an unknown time


class TopicMark(msgspec.Struct, frozen=True, array_like=True):
    """The offsets before which the updates cover a stage's records. `producer_id` is -1 if it is unknown."""

    offsets: dict[int, int]
    producer_id: int = -1


class DeviceUpdate(msgspec.Struct, frozen=True):
    """The records of a stream that are numbered above `after`, oldest first. Each start of a stage is a new stream."""

    stream: str
    after: int
    topic: str
    source: str
    units: dict[str, str]
    records: list[LatestRecord]
    status: SourceStatus | None = None  # None from a stage that has kept running through an update
    sent_s: float = 0.0  # on the monotonic clock
    mark: TopicMark | None = None
    restored: list[LatestRecord] | None = []  # those after `missing_since`; None until the stage has read them
    dropped_s: dict[str, float] = {}  # by limit: when it last dropped a record


class DeviceReceipt(msgspec.Struct, frozen=True):
    """The `after` of the stream's next update, and the mark after which records of an earlier stream may be missing."""

    number: int
    missing_since: TopicMark | None = None


_Identity = str | tuple[str, int]
_KEY, _SHAPE, _VALUE, _IS_RETAINED = map(attrgetter, ("key", "shape", "value", "is_retained"))


class LatestRecords:
    """The latest record of each key and shape. At a limit, the least recently updated ones are evicted.

    An update mostly waits for memory, so a key has few objects of its own. A record with the usual shape is stored
    under its key alone, and keys with the same shapes share their entry in `by_key`.
    """

    def __init__(self) -> None:
        self._records: dict[_Identity, LatestRecord] = {}
        self._usual_shapes = (0,)  # only that of the first record
        self.size_bytes = 0
        self.evicting_limit = ""  # of the last eviction
        self.by_key: dict[str, tuple[int, ...]] = {}  # the shapes, oldest first

    def __iter__(self) -> Iterator[LatestRecord]:
        return iter(self._records.values())

    def __reversed__(self) -> Iterator[LatestRecord]:
        return reversed(self._records.values())

    def _identity(self, key: str, shape: int) -> _Identity:
        return key if shape == self._usual_shapes[0] else (key, shape)

    def _identities(self, keys: Sequence[str], shapes: Sequence[int]) -> Sequence[_Identity]:
        are_usual = shapes.count(self._usual_shapes[0]) == len(shapes)
        return keys if are_usual else list(map(self._identity, keys, shapes))

    def get(self, key: str, shape: int) -> LatestRecord | None:
        """The record with this key and shape."""
        return self._records.get(self._identity(key, shape))

    def get_all(self, keys: Sequence[str], shapes: Sequence[int]) -> list[LatestRecord | None]:
        """`get` for each key and shape."""
        return list(map(self._records.get, self._identities(keys, shapes)))

    def of_key(self, key: str) -> list[LatestRecord]:
        """The record of each shape, oldest first."""
        return [self._records[self._identity(key, shape)] for shape in self.by_key.get(key, ())]

    def update(self, records: Sequence[LatestRecord]) -> int:
        """Add records, and return how many were evicted. A retained message counts as older than any live one."""
        if records and not self._records:
            self._usual_shapes = (records[0].shape,)
        identities = self._identities(list(map(_KEY, records)), list(map(_SHAPE, records)))
        added = dict(zip(identities, records, strict=True))
        if len(added) == len(records) and not any(map(_IS_RETAINED, records)):
            self._add_distinct(added)
        else:
            for identity, record in zip(identities, records, strict=True):
                self._add(identity, record)
        count = len(self._records)
        while len(self._records) > RECORDS_MAX or self.size_bytes > BYTES_MAX:
            self.evicting_limit = RECORDS_LIMIT if len(self._records) > RECORDS_MAX else BYTES_LIMIT
            for record in list(islice(self, count // 100 + 1)):
                self.remove(record)
        return count - len(self._records)

    def _add_distinct(self, added: dict[_Identity, LatestRecord]) -> None:
        """`_add` for live records."""
        replaced = list(map(self._records.pop, added, repeat(None)))
        self._records.update(added)
        self.size_bytes += _value_bytes(added.values()) - _value_bytes(filter(None, replaced))
        if len(self._records) == len(self.by_key) and all(replaced):  # each key still has its only shape
            return
        for record, old in zip(added.values(), replaced, strict=True):
            if old is None:
                self.size_bytes += len(record.key)
            self._note_shape(record)

    def _add(self, identity: _Identity, record: LatestRecord) -> None:
        if record.is_retained and not self._records.get(identity, record).is_retained:
            return
        old = self._records.pop(identity, None)
        self._records[identity] = record
        self.size_bytes += len(record.value) + (len(record.key) if old is None else -len(old.value))
        self._note_shape(record)
        if record.is_retained and len(self.by_key[record.key]) > 1:
            retained_first = sorted(self.of_key(record.key), key=lambda item: not item.is_retained)
            self.by_key[record.key] = tuple(map(_SHAPE, retained_first))

    def _note_shape(self, newest: LatestRecord) -> None:
        shapes = self.by_key.get(newest.key, ())
        if not shapes or shapes[-1] != newest.shape:
            shapes = (*_without(shapes, newest.shape), newest.shape)
            self.by_key[newest.key] = self._usual_shapes if shapes == self._usual_shapes else shapes

    def remove(self, record: LatestRecord) -> None:
        """Remove the record with this key and shape, if there is one."""
        if (old := self._records.pop(self._identity(record.key, record.shape), None)) is not None:
            self.size_bytes -= len(old.key) + len(old.value)
            if shapes := _without(self.by_key[old.key], old.shape):
                self.by_key[old.key] = shapes
            else:
                del self.by_key[old.key]


def _value_bytes(records: Iterable[LatestRecord]) -> int:
    return sum(map(len, map(_VALUE, records)))


def _without(shapes: tuple[int, ...], shape: int) -> tuple[int, ...]:
    return tuple([other for other in shapes if other != shape])
