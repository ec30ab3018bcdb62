"""The Produce API, which appends record batches to partitions.

With `acks` 0 there is no response. 1 and -1 are equivalent: the response is sent once the records are synced, or as the
topic's `durability` specifies. Batches remain opaque bytes in the frame. An idempotent producer that retries a batch
gets the original offset. Transactional records are accepted only for partitions added to the transaction.

Omitted: versions 0 to 2 are read and answered with UNSUPPORTED_VERSION; version 12 and later (KIP-890).
"""

import struct
from collections.abc import Sequence
from itertools import groupby
from typing import Any, NamedTuple

from headworks.streams.protocol.api import Api, Chunks
from headworks.streams.protocol.fields import malformed, read_uvarint, skip_tags, write_uvarint

FIRST_USABLE = 3
_SHORT = struct.Struct(">h")
_INT = struct.Struct(">i")
_PLAIN_START = struct.Struct(">hii")  # acks, timeout, topics
_PLAIN_BATCH = struct.Struct(">ii")  # number of the partition, size of the records
_PARTITION_RESPONSE = struct.Struct(">ihqqq")
_NO_ERRORS = b"\x01\x00\x00"  # no faults, no message, no tags
_END = b"\x00\x00\x00\x00\x00"  # throttle time, tags

TopicPartition = tuple[str, int]  # a topic and the number of a partition


class ProduceRequest(NamedTuple):
    """Batches by partition. They are views of the frame, and valid only as long as it is."""

    transaction: str | None
    acks: int
    batches: list[tuple[TopicPartition, memoryview]]


class PartitionOutcome(NamedTuple):
    """The result of writing to one partition."""

    place: TopicPartition
    error: int = 0
    offset: int = -1
    append_time_ms: int = -1
    log_start: int = -1
    message: str | None = None
    faults: Sequence[tuple[int, str]] = ()  # the index and error message of each offending record


ProduceResponse = list[PartitionOutcome]  # in the order of the request


class Produce(Api, key=0, versions=(0, 11), flexible=9):
    """Has a handwritten codec, because it carries all incoming records."""

    @classmethod
    def read(cls, frame: memoryview, at: int, version: int) -> ProduceRequest:
        try:
            return _read_flexible(frame, at) if version >= cls.flexible else _read_plain(frame, at, version)
        except (struct.error, IndexError, UnicodeDecodeError) as error:
            raise malformed(str(error)) from error

    @classmethod
    def write(cls, response: Any, version: int) -> Chunks:
        topics = _by_topic(response)
        return [_write_flexible(topics) if version >= cls.flexible else _write_plain(topics, version)]


def _by_topic(response: ProduceResponse) -> list[tuple[str, ProduceResponse]]:
    if len(response) == 1:  # fast path for the common case
        return [(response[0].place[0], response)]
    return [(topic, list(outcomes)) for topic, outcomes in groupby(response, key=lambda outcome: outcome.place[0])]


def _read_slice(frame: memoryview, at: int, size: int) -> tuple[memoryview, int]:
    end = at + max(size, 0)
    if end > len(frame):
        raise malformed("a value is longer than the message")
    return frame[at:end], end


def _read_flexible(frame: memoryview, at: int) -> ProduceRequest:
    size, at = read_uvarint(frame, at)
    name, at = _read_slice(frame, at, size - 1)
    transaction = str(name, "utf-8") if size else None
    acks = _SHORT.unpack_from(frame, at)[0]
    topics, at = read_uvarint(frame, at + 6)
    batches: list[tuple[TopicPartition, memoryview]] = []
    for _ in range(topics - 1):
        size, at = read_uvarint(frame, at)
        name, at = _read_slice(frame, at, size - 1)
        topic = str(name, "utf-8")
        partitions, at = read_uvarint(frame, at)
        for _ in range(partitions - 1):
            number = _INT.unpack_from(frame, at)[0]
            size, at = read_uvarint(frame, at + 4)
            records, at = _read_slice(frame, at, size - 1)
            batches.append(((topic, number), records))
            at = skip_tags(frame, at)
        at = skip_tags(frame, at)
    return ProduceRequest(transaction, acks, batches)


def _read_plain(frame: memoryview, at: int, version: int) -> ProduceRequest:
    transaction = None
    if version >= FIRST_USABLE:
        size = _SHORT.unpack_from(frame, at)[0]
        name, at = _read_slice(frame, at + 2, size)
        transaction = None if size < 0 else str(name, "utf-8")
    acks, _, topics = _PLAIN_START.unpack_from(frame, at)
    at += _PLAIN_START.size
    batches: list[tuple[TopicPartition, memoryview]] = []
    for _ in range(topics):
        name, at = _read_slice(frame, at + 2, _SHORT.unpack_from(frame, at)[0])
        topic = str(name, "utf-8")
        partitions = _INT.unpack_from(frame, at)[0]
        at += 4
        for _ in range(partitions):
            number, size = _PLAIN_BATCH.unpack_from(frame, at)
            records, at = _read_slice(frame, at + 8, size)
            batches.append(((topic, number), records))
    return ProduceRequest(transaction, acks, batches)


def _write_flexible(topics: list[tuple[str, ProduceResponse]]) -> bytearray:
    out = bytearray()
    write_uvarint(out, len(topics) + 1)
    for name, partitions in topics:
        _write_text(out, name)
        write_uvarint(out, len(partitions) + 1)
        for (_, number), error, offset, append_time_ms, log_start, message, faults in partitions:
            out += _PARTITION_RESPONSE.pack(number, error, offset, append_time_ms, log_start)
            if not error:
                out += _NO_ERRORS
                continue
            write_uvarint(out, len(faults) + 1)
            for index, fault in faults:
                out += _INT.pack(index)
                _write_text(out, fault)
                out.append(0)
            _write_text(out, message)
            out.append(0)
        out.append(0)
    out += _END
    return out


def _write_text(out: bytearray, text: str | None) -> None:
    if text is None:
        out.append(0)
    else:
        encoded = text.encode()
        write_uvarint(out, len(encoded) + 1)
        out += encoded


def _plain_text(text: str | None) -> bytes:
    encoded = (text or "").encode()
    return _SHORT.pack(-1 if text is None else len(encoded)) + encoded


def _write_plain(topics: list[tuple[str, ProduceResponse]], version: int) -> bytearray:
    out = bytearray(_INT.pack(len(topics)))
    for name, partitions in topics:
        out += _plain_text(name) + _INT.pack(len(partitions))
        for (_, number), error, offset, append_time_ms, log_start, message, faults in partitions:
            packed = _PARTITION_RESPONSE.pack(number, error, offset, append_time_ms, log_start)
            out += packed if version >= 5 else packed[:22] if version >= 2 else packed[:14]
            if version >= 8:
                out += _INT.pack(len(faults))
                for index, fault in faults:
                    out += _INT.pack(index) + _plain_text(fault)
                out += _plain_text(message)
    if version:
        out += b"\x00\x00\x00\x00"  # throttle time
    return out
