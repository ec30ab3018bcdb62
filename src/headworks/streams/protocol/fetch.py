"""The Fetch API, which reads records from an offset.

The request long-polls until `bytes_min` are available or `wait_ms` has elapsed. The response holds whole batches: the
first may begin before the requested offset and may exceed the limits, so that a reader always makes progress. Nothing
above the high watermark is served, but an offset between it and the log end is not an error. With `isolation` 1, the
response ends at the last stable offset and lists the aborted transactions in its range.

From version 13 on, requests and responses name topics by their ids.

Omitted: fetch sessions (the session id is 0, so clients always list all partitions) and follower fetching.
"""

import struct
from functools import partial
from typing import Any, NamedTuple
from uuid import UUID

from headworks.streams.protocol.api import Api, Chunks
from headworks.streams.protocol.fields import ENTRIES_MAX, malformed, read_uvarint, skip_tags, write_uvarint

BY_ID = 13  # the first version that names topics by id
WITHOUT_REPLICA = 15  # the first version without a replica id

_START = struct.Struct(">iiib")  # max wait, min bytes, max bytes, isolation
_SESSION = struct.Struct(">ii")
_SHORT = struct.Struct(">h")
_INT = struct.Struct(">i")
# partition, [leader epoch], offset, [last epoch, skipped], [log start, skipped], max bytes
_PARTITIONS = {4: struct.Struct(">iqi"), 5: struct.Struct(">iq8xi"), 9: struct.Struct(">iiq8xi")}
_PARTITIONS[12] = struct.Struct(">iiq12xix")  # the last byte is the number of tagged fields
_PARTITION_RESPONSE = struct.Struct(">ihqq")
_EMPTY = struct.Struct(">ihqqqBiBx")  # a whole flexible partition without records
_LONG = struct.Struct(">q")
_ABORTED = struct.Struct(">qq")
TopicKey = str | UUID  # the name of a topic or, from version 13 on, its id


class RequestedPartition(NamedTuple):
    """A reader's position in a partition. `leader_epoch` is -1 if unknown."""

    number: int
    leader_epoch: int
    offset: int
    bytes_max: int


_requested = partial(tuple.__new__, RequestedPartition)


class FetchRequest(NamedTuple):
    """`session` is (id, epoch); epoch -1 requests no session."""

    wait_ms: int
    bytes_min: int
    bytes_max: int
    isolation: int
    session: tuple[int, int]
    topics: list[tuple[TopicKey, list[RequestedPartition]]]


class FetchedPartition(NamedTuple):
    """Whole batches of one partition. `aborted`: (producer id, first offset)."""

    number: int
    error: int = 0
    high_watermark: int = -1
    stable: int = -1
    log_start: int = -1
    aborted: list[tuple[int, int]] | None = None
    records: bytes = b""


class FetchResponse(NamedTuple):
    """The fetched partitions, in request order."""

    topics: list[tuple[TopicKey, list[FetchedPartition]]]
    error: int = 0


class Fetch(Api, key=1, versions=(4, 18), flexible=12):
    """Has a handwritten codec, because it carries all outgoing records."""

    @classmethod
    def read(cls, frame: memoryview, at: int, version: int) -> FetchRequest:
        try:
            return _read(bytes(frame), at, version)
        except (struct.error, IndexError, ValueError) as error:
            raise malformed(str(error)) from error

    @classmethod
    def write(cls, response: Any, version: int) -> Chunks:
        return _write_flexible(response) if version >= cls.flexible else _write_plain(response, version)


def _count(data: bytes, at: int, flexible: bool) -> tuple[int, int]:
    if flexible:
        count, at = read_uvarint(data, at)
        count -= 1
    else:
        count, at = _INT.unpack_from(data, at)[0], at + 4
    if count > min(len(data) - at, ENTRIES_MAX):
        raise malformed(f"invalid array length {count}")
    return count, at


def _topic(data: bytes, at: int, version: int) -> tuple[TopicKey, int]:
    if version >= BY_ID:
        return UUID(bytes=data[at : at + 16]), at + 16
    if version >= Fetch.flexible:
        size, at = read_uvarint(data, at)
        size -= 1
    else:
        size, at = _SHORT.unpack_from(data, at)[0], at + 2
    return data[at : at + max(size, 0)].decode(), at + max(size, 0)


def _read(data: bytes, at: int, version: int) -> FetchRequest:
    """Ignores the trailing fields (forgotten topics, rack), which only unsupported features use."""
    flexible = version >= 12
    at += 0 if version >= WITHOUT_REPLICA else 4
    wait_ms, bytes_min, bytes_max, isolation = _START.unpack_from(data, at)
    at += _START.size
    session = (0, -1)
    if version >= 7:
        session = _SESSION.unpack_from(data, at)
        at += 8
    topics: list[tuple[TopicKey, list[RequestedPartition]]] = []
    count_topics, at = _count(data, at, flexible)
    for _ in range(count_topics):
        topic, at = _topic(data, at, version)
        count, at = _count(data, at, flexible)
        partitions, at = _partitions(data, at, count, version)
        if flexible:
            at = skip_tags(data, at)
        topics.append((topic, partitions))
    return FetchRequest(wait_ms, bytes_min, bytes_max, isolation, session, topics)


def _partitions(data: bytes, at: int, count: int, version: int) -> tuple[list[RequestedPartition], int]:
    """A consumer lists all its partitions in each request, so entries of equal size are unpacked without a loop."""
    flexible = version >= 12
    form = _PARTITIONS[12 if flexible else 9 if version >= 9 else 5 if version >= 5 else 4]
    entries = data[at : at + max(count, 0) * form.size]
    is_untagged = not flexible or not entries[form.size - 1 :: form.size].strip(b"\0")
    if version >= 9 and is_untagged and len(entries) == count * form.size:
        return list(map(_requested, form.iter_unpack(entries))), at + len(entries)
    partitions = []
    for _ in range(count):
        fields = form.unpack_from(data, at)
        partitions.append(_requested(fields if version >= 9 else (fields[0], -1, *fields[1:])))
        at = skip_tags(data, at + form.size - 1) if flexible else at + form.size
    return partitions, at


def _write_flexible(response: FetchResponse) -> Chunks:
    out = bytearray(_INT.pack(0) + _SHORT.pack(response.error) + _INT.pack(0))
    chunks: Chunks = [out]
    write_uvarint(out, len(response.topics) + 1)
    for topic, partitions in response.topics:
        if isinstance(topic, UUID):
            out += topic.bytes
        else:
            encoded = topic.encode()
            write_uvarint(out, len(encoded) + 1)
            out += encoded
        write_uvarint(out, len(partitions) + 1)
        for fetched in partitions:
            number, error, high_watermark, stable, log_start, aborted, records = fetched
            if not records and not aborted:
                out += _EMPTY.pack(number, error, high_watermark, stable, log_start, aborted is not None, -1, 1)
                continue
            out += _PARTITION_RESPONSE.pack(number, error, high_watermark, stable)
            out += _LONG.pack(log_start)
            write_uvarint(out, 0 if fetched.aborted is None else len(fetched.aborted) + 1)
            for pair in fetched.aborted or ():
                out += _ABORTED.pack(*pair)
                out.append(0)
            out += _INT.pack(-1)  # no preferred read replica
            write_uvarint(out, len(fetched.records) + 1)
            if fetched.records:
                out = bytearray()
                chunks += (fetched.records, out)
            out.append(0)
        out.append(0)
    out.append(0)
    return chunks


def _write_plain(response: FetchResponse, version: int) -> Chunks:
    out = bytearray(_INT.pack(0))
    if version >= 7:
        out += _SHORT.pack(response.error) + _INT.pack(0)
    chunks: Chunks = [out]
    out += _INT.pack(len(response.topics))
    for topic, partitions in response.topics:
        assert isinstance(topic, str)
        encoded = topic.encode()
        out += _SHORT.pack(len(encoded)) + encoded + _INT.pack(len(partitions))
        for fetched in partitions:
            out += _PARTITION_RESPONSE.pack(fetched.number, fetched.error, fetched.high_watermark, fetched.stable)
            if version >= 5:
                out += _LONG.pack(fetched.log_start)
            out += _INT.pack(-1 if fetched.aborted is None else len(fetched.aborted))
            for pair in fetched.aborted or ():
                out += _ABORTED.pack(*pair)
            if version >= 11:
                out += _INT.pack(-1)
            out += _INT.pack(len(fetched.records))
            if fetched.records:
                out = bytearray()
                chunks += (fetched.records, out)
    return chunks
