"""Reads the newest record of each key and shape from the end of a topic.

A source uses it to find the records that a crash has kept from the device table (`feed.py`), and a rule to find the
current values (`stage/alarms/current_values.py`).
"""

import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec

from headworks.model.signals.device_readings import RECORDS_MAX, TopicMark
from headworks.records.doubtful_readings import without_missing
from headworks.records.event_order import HISTORICAL, RETAINED, order_ms
from headworks.records.frames import Frame
from headworks.stage.signals.late_records import CurrentRecords
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient, RecordBatch, StoredBatch
from headworks.streams.log.record_batch import Record

SHAPES_MAX = 1000  # with which a late record is compared
ShapeOf = Callable[[bytes | None, bytes], int]
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def shape_of(_key: bytes | None, value: bytes) -> int:
    """See `LatestRecord.shape`."""
    try:
        return zlib.crc32(",".join(_decode_fields(value)).encode())
    except msgspec.DecodeError, ValueError, RecursionError:
        return 0


def shapes_of(values: Sequence[bytes]) -> list[int]:
    """`shape_of` for each value."""
    try:
        names = list(map(",".join, map(_decode_fields, values)))
        shapes = {text: zlib.crc32(text.encode()) for text in set(names)}
    except msgspec.DecodeError, ValueError, RecursionError:
        return [shape_of(None, value) for value in values]
    return list(map(shapes.__getitem__, names))


class NewestRecords:
    """`records` is in the order of the topic. At the limit, the oldest are dropped."""

    def __init__(self, shape: ShapeOf = shape_of) -> None:
        self._shape = shape
        self.records = dict[tuple[bytes, int], Record]()
        self._shapes = set[int]()
        self._current = CurrentRecords(self._held_values)

    def _held_values(self, key: bytes) -> list[tuple[int, bytes]]:
        records = filter(None, (self.records.get((key, shape)) for shape in self._shapes))
        return [(order_ms(item), item.value) for item in records if item.value and RETAINED not in item.headers]

    def add(self, records: Sequence[Record]) -> None:
        """A tombstone has the shape -1. Retained, historical and late records replace no live one."""
        newest, shape = self.records, self._shape
        live = [without_missing(record) for record in records if HISTORICAL not in record.headers]
        for record in self._current.select(Frame.of(live)) if live else ():
            identity = record.key or b"", -1 if record.value is None else shape(record.key, record.value)
            if RETAINED in record.headers and RETAINED not in newest.get(identity, record).headers:
                continue
            newest.pop(identity, None)
            newest[identity] = record
            if len(self._shapes) < SHAPES_MAX:
                self._shapes.add(identity[1])
        if len(newest) > 2 * RECORDS_MAX:
            self.records = dict(list(newest.items())[-RECORDS_MAX:])


def edge_offsets(client: KafkaClient, topic: str, edge: int) -> dict[int, int]:
    """By partition. `edge` is `START`, `END` or a timestamp."""
    return {number: offset for (_, number), offset in offsets_at(client, topic, edge, None).items()}


def batches_between(
    client: KafkaClient, topic: str, firsts: Mapping[int, int], ends: Mapping[int, int]
) -> Iterator[RecordBatch]:
    """One partition after the other."""
    for number, first in firsts.items():
        offset = first
        while offset < ends[number] and (batches := list(client.fetch({(topic, number): offset}, 1000))):
            yield from batches
            offset = batches[-1].following


def written_since(client: KafkaClient, topic: str, mark: TopicMark, shape: ShapeOf) -> list[Record]:
    """The newest records of the mark's producer. If that is unknown, those of all producers."""
    starts, ends = edge_offsets(client, topic, START), edge_offsets(client, topic, END)
    is_recreated = any(offset > ends.get(number, 0) for number, offset in mark.offsets.items())
    firsts = {
        number: max(start, 0 if is_recreated else mark.offsets.get(number, 0)) for number, start in starts.items()
    }
    newest = NewestRecords(shape)
    for batch in batches_between(client, topic, firsts, ends):
        if not isinstance(batch, StoredBatch) or mark.producer_id in (-1, batch.header.producer_id):
            newest.add(batch.records)
    return list(newest.records.values())
