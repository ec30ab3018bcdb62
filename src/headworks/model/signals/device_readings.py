"""The messages with which a live source reports its status and the latest record of each key.

Records stay encoded until someone asks for them, because most are replaced unseen. A stage numbers its updates, and
each response has the highest number that the system process holds. So after a crash of that process, the stage resends
exactly what the snapshot lacks. If the stage has crashed too, its next run reads that from the topic, from the
snapshot's `TopicMark` on.

A body is a `DeviceUpdate` or a `BatchedUpdate`.

Read next: `stage/signals/feed.py` and `signals/table.py`.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat
from operator import attrgetter
from typing import cast

import msgspec

from headworks.foundation.latest_by_name import HeldBatches
from headworks.model.signals.named_values import ValueNaming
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
    poll_s: float = 0.0  # the interval of a source whose polls need not return the same devices
    delayed: frozenset[str] = frozenset()  # the devices whose newer input has long been waiting to be read
    is_delayed: bool = False  # likewise, but the input may be of any device
    value_naming: ValueNaming | None = None  # of a source whose records have its named values
    streams_values: bool = False  # it also sends them as such, and they take precedence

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


class LatestBatch(msgspec.Struct, frozen=True, array_like=True, weakref=True):
    """The live records of one commit, at most one of each key and shape. Most batches are never unpacked."""

    keys: list[str]
    shapes: int | list[int]  # a single one applies to all records
    last_number: int
    stored_s: float
    least_score: float  # of the cadences
    packed: bytes  # the values, times, numbers and cadences; the last are empty if there are none

    def each_shape(self) -> list[int]:
        """The shape of each record."""
        return [self.shapes] * len(self.keys) if isinstance(self.shapes, int) else self.shapes

    def records(self) -> list[LatestRecord]:
        """Empty if `packed` is damaged."""
        try:
            values, times_ms, numbers, cadences = _unpack(self.packed)
        except msgspec.DecodeError, UnicodeDecodeError:
            return []
        fields = self.keys, self.each_shape(), values, times_ms, numbers, repeat(self.stored_s)
        return list(map(LatestRecord, *fields, cadences or repeat(Cadence())))


_unpack = msgspec.msgpack.Decoder(tuple[list[bytes], list[int], list[int], list[Cadence]]).decode


def newest_records(batches: Iterable[LatestBatch]) -> list[LatestRecord]:
    """The last record of each key and shape, oldest first."""
    records = [record for batch in batches for record in batch.records()]
    last = dict(zip(map(attrgetter("key", "shape"), records), range(len(records)), strict=True))
    return list(map(records.__getitem__, sorted(last.values())))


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
    status: SourceStatus | None = None  # a stored snapshot may lack it
    sent_s: float = 0.0  # on the monotonic clock
    mark: TopicMark | None = None
    restored: list[LatestRecord] | None = []  # those after `missing_since`; None until the stage has read them
    dropped_s: dict[str, float] = {}  # by limit: when it last dropped a record


BatchedUpdate = tuple[DeviceUpdate, list[LatestBatch]]  # the batches take the place of `records`


class DeviceReceipt(msgspec.Struct, frozen=True):
    """The `after` of the stream's next update, and the mark after which records of an earlier stream may be missing."""

    number: int
    missing_since: TopicMark | None = None
    accepts_batches: bool = True  # a stage of 0.6.0 otherwise sends single records
    wants_values: bool = True  # someone watches the stage's named values; 0.6.0 cannot derive them


_Identity = str | tuple[str, int]
_KEY, _SHAPE, _VALUE, _IS_RETAINED = map(attrgetter, ("key", "shape", "value", "is_retained"))


class LatestRecords:
    """The latest record of each key and shape. At a limit, the least recently updated ones are evicted.

    An update mostly waits for memory, so a key has few objects of its own. A record with the usual shape is stored
    under its key alone, and keys with the same shapes share their entry in `by_key`. A batch of known keys stands in
    for its records until someone reads one, as in `foundation/latest_by_name.py`.
    """

    def __init__(self) -> None:
        self._entries: dict[_Identity, LatestRecord | LatestBatch] = {}
        self._batches = HeldBatches[LatestBatch]()
        self._usual_shapes = (0,)  # only that of the first record
        self._bytes_bound = 0  # at least `size_bytes`, because it includes replaced records
        self.evicting_limit = ""  # of the last eviction
        self.by_key: dict[str, tuple[int, ...]] = {}  # the shapes, oldest first

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[LatestRecord]:
        return iter(self._records.values())

    def __reversed__(self) -> Iterator[LatestRecord]:
        return reversed(self._records.values())

    @property
    def size_bytes(self) -> int:
        """Of the keys and values."""
        return _size_bytes(list(self))

    @property
    def _records(self) -> dict[_Identity, LatestRecord]:
        """The entries, with all batches unpacked."""
        if self._batches.sizes:
            self._unpack_batches()
        return cast("dict[_Identity, LatestRecord]", self._entries)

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
        records = self._records
        return [records[self._identity(key, shape)] for shape in self.by_key.get(key, ())]

    def update(self, records: Sequence[LatestRecord]) -> int:
        """Add records, and return how many were evicted. A retained message counts as older than any live one."""
        self._bytes_bound += _size_bytes(records)
        self._add_all(records)
        return self._evict()

    def update_packed(self, batches: Sequence[LatestBatch]) -> int:
        """`update` with the records of batches."""
        for batch in batches:
            self._bytes_bound += len(batch.packed)
            self._add_batch(batch)
        return self._evict()

    def _add_batch(self, batch: LatestBatch) -> None:
        entries, count = self._entries, len(self._entries)
        is_usual = batch.shapes == self._usual_shapes[0]
        identities = batch.keys if is_usual else self._identities(batch.keys, batch.each_shape())
        entries.update(zip(identities, repeat(batch)))
        self._batches.add(batch, len(batch.keys))
        if len(entries) > count:
            self._bytes_bound += sum(map(len, batch.keys))
            while len(entries) > count:  # `_add_all` must see that they are new
                entries.popitem()
            self._unpack_batches()
        elif self._batches.exceed(count):
            self._unpack_batches()

    def _unpack_batches(self) -> None:
        for batch in self._batches.take():
            records = batch.records()
            self._add_all(records)
            for key, shape in zip(batch.keys[len(records) :], batch.each_shape()[len(records) :], strict=False):
                self._discard(key, shape)  # the batch is damaged

    def _add_all(self, records: Sequence[LatestRecord]) -> None:
        stored = self._records
        if records and not stored:
            self._usual_shapes = (records[0].shape,)
        identities = self._identities(list(map(_KEY, records)), list(map(_SHAPE, records)))
        if any(map(_IS_RETAINED, records)):
            for identity, record in zip(identities, records, strict=True):
                self._add(identity, record)
            return
        replaced = list(map(stored.pop, identities, repeat(None)))
        count = len(stored)
        stored.update(zip(identities, records, strict=True))
        if len(stored) - count < len(records):  # a repeated key belongs at the position of its last record
            for identity in identities:
                stored[identity] = stored.pop(identity)
        if len(stored) != len(self.by_key) or not all(replaced):  # otherwise each key still has its only shape
            for record in records:
                self._note_shape(record)

    def _add(self, identity: _Identity, record: LatestRecord) -> None:
        stored = self._records
        if record.is_retained and not stored.get(identity, record).is_retained:
            return
        stored.pop(identity, None)
        stored[identity] = record
        self._note_shape(record)
        if record.is_retained and len(self.by_key[record.key]) > 1:
            retained_first = sorted(self.of_key(record.key), key=lambda item: not item.is_retained)
            self.by_key[record.key] = tuple(map(_SHAPE, retained_first))

    def _note_shape(self, newest: LatestRecord) -> None:
        shapes = self.by_key.get(newest.key, ())
        if not shapes or shapes[-1] != newest.shape:
            shapes = (*_without(shapes, newest.shape), newest.shape)
            self.by_key[newest.key] = self._usual_shapes if shapes == self._usual_shapes else shapes

    def _evict(self) -> int:
        if self._bytes_bound > BYTES_MAX:
            self._bytes_bound = self.size_bytes
        count = len(self)
        while len(self) > RECORDS_MAX or self._bytes_bound > BYTES_MAX:
            self.evicting_limit = RECORDS_LIMIT if len(self) > RECORDS_MAX else BYTES_LIMIT
            for record in list(islice(self, count // 100 + 1)):
                self.remove(record)
        return count - len(self)

    def remove(self, record: LatestRecord) -> None:
        """Remove the record with this key and shape, if there is one."""
        if (old := self.get(record.key, record.shape)) is not None:
            self._bytes_bound -= len(old.key) + len(old.value)
            self._discard(old.key, old.shape)

    def _discard(self, key: str, shape: int) -> None:
        self._entries.pop(self._identity(key, shape), None)
        if shapes := _without(self.by_key.get(key, ()), shape):
            self.by_key[key] = shapes
        else:
            self.by_key.pop(key, None)


def _size_bytes(records: Sequence[LatestRecord]) -> int:
    return sum(map(len, map(_KEY, records))) + sum(map(len, map(_VALUE, records)))


def _without(shapes: tuple[int, ...], shape: int) -> tuple[int, ...]:
    return tuple([other for other in shapes if other != shape])
