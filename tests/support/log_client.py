"""Adapts an in-process log to the interface of `broker_clients.py`, so the broker's suite runs without a broker."""

import time
from collections.abc import Callable, Sequence
from typing import Any

import cramjam

from headworks.errors import Refused
from headworks.streams.log.consumer_offsets import (
    OFFSETS_CONFIGS,
    OFFSETS_TOPIC,
    CommittedOffset,
    key_of,
    read_committed_offset,
    value_of,
)
from headworks.streams.log.isolation import COMMITTED, UNCOMMITTED
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record, pack, seal
from support.broker_clients import Member, Seen
from support.log_batches import sent_by

CODECS: dict[str, tuple[int, Callable[[bytes], bytes]]] = {
    "gzip": (1, lambda body: bytes(cramjam.gzip.compress(body))),
    "snappy": (2, lambda body: bytes(cramjam.snappy.compress_raw(body))),
    "lz4": (3, lambda body: bytes(cramjam.lz4.compress(body))),
    "zstd": (4, lambda body: bytes(cramjam.zstd.compress(body))),
}


def _batch(records: Sequence[Record], compression: str | None) -> bytes:
    packed = pack(records)
    if compression is None:
        return seal(packed, 0)
    number, compress = CODECS[compression]
    return seal(packed._replace(body=compress(packed.body)), 0, attributes=number)


def now_ms() -> int:
    return round(time.time() * 1000)


class GroupOffsets:
    """The committed offsets of a group, kept in the log as by the broker."""

    def __init__(self, log: Log, name: str) -> None:
        self.log, self.name = log, name
        if OFFSETS_TOPIC not in log.topics:
            log.create(OFFSETS_TOPIC, partitions=1, configs=OFFSETS_CONFIGS, internal=True)

    def committed(self, topic: str, number: int) -> int | None:
        """The next offset to read; None when this group has never committed one."""
        latest, records, at = None, self.log.partition(OFFSETS_TOPIC), 0
        while some := records.records(at):
            for record in some:
                if record.key == key_of(self.name, topic, number) and record.value:
                    latest = read_committed_offset(record.key, record.value)
            at = some[-1].offset + 1
        return latest.offset if latest else None

    def commit(self, topic: str, number: int, offset: int) -> None:
        position = CommittedOffset(self.name, topic, number, offset, "", now_ms())
        record = Record(key_of(self.name, topic, number), value_of(position), (), now_ms())
        self.log.partition(OFFSETS_TOPIC).write([record], now_ms=now_ms(), coordinator=True)
        self.log.flush()


class InProcessMember:
    """Reads all partitions of a topic, from where its group stopped."""

    def __init__(self, log: Log, group: str, topic: str, committed: bool) -> None:
        self.log, self.topic, self.group = log, topic, GroupOffsets(log, group)
        self.isolation = COMMITTED if committed else UNCOMMITTED
        self.places = {number: self.group.committed(topic, number) or 0 for number in self.assigned()}

    def take(self) -> list[Seen]:
        seen: list[Seen] = []
        for number in self.places:
            records = self.log.partition(self.topic, number).records(self.places[number], isolation=self.isolation)
            for key, value, headers, at_ms, offset in records:
                header_pairs = tuple((name, text or b"") for name, text in headers)
                seen.append(Seen(number, offset, key, value, header_pairs, at_ms))
                self.places[number] = offset + 1
        return seen

    def assigned(self) -> set[int]:
        return set(range(self.log.topic(self.topic).partitions))

    def commit(self) -> None:
        for number, offset in self.places.items():
            self.group.commit(self.topic, number, offset)

    def close(self) -> None:
        """There is no coordinator to notify."""


class InProcess:
    compressions = tuple(CODECS)  # clients compress, the log keeps batches as they come

    def __init__(self, log: Log) -> None:
        self.log = log
        self.producers: dict[str, tuple[int, int]] = {}

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        headers, at_ms = tuple(how.get("headers", ())), how.get("timestamp_ms") or now_ms()
        new_records = [Record(key, value, headers, at_ms) for key, value in records]
        try:
            batch = _batch(new_records, how.get("compression"))
            done = self.log.partition(topic, how.get("partition", 0)).append(batch, now_ms=now_ms())
        except Refused as error:
            raise RuntimeError(str(error)) from error
        self.log.flush()
        return list(range(done.base_offset, done.last_offset + 1))

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        producer, epoch = self.producers.get(name) or (self.log.new_producer_id(), -1)
        self.producers[name] = me = producer, epoch + 1
        partition, records = self.log.partition(topic), [Record(None, value, (), now_ms()) for value in values]
        partition.append(sent_by(me, 0, records, transactional=True), now_ms=now_ms())
        partition.end_transaction(*me, commit=commit, coordinator_epoch=0, now_ms=now_ms())
        self.log.flush()

    def move(self, name: str, member: Member, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        raise NotImplementedError("positions move with records through the broker only")

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        return InProcessMember(self.log, group, topic, committed)
