"""The format of `__consumer_offsets`, which stores each group's committed offsets. Pure.

Keys and values use Kafka's encoding, so standard lag tools can read them. The same topic holds group metadata; see
`broker/coordinator/stored_records.py`.
"""

import struct
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

OFFSETS_TOPIC = "__consumer_offsets"

OFFSETS_CONFIGS = {"cleanup.policy": "compact", "segment.bytes": str(16 * 1024 * 1024)}


class CommittedOffset(NamedTuple):
    """A group's committed offset in one partition."""

    group: str
    topic: str
    partition: int
    offset: int
    metadata: str = ""
    committed_ms: int = 0
    leader_epoch: int = -1  # of the last record read; -1 if the consumer did not report it


def _text(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


@lru_cache(maxsize=1024)
def key_of(group: str, topic: str, partition: int) -> bytes:
    """Encode the record key of a committed offset."""
    return struct.pack(">h", 1) + _text(group) + _text(topic) + struct.pack(">i", partition)


def value_of(position: CommittedOffset) -> bytes:
    """Encode the record value of a committed offset."""
    start = struct.pack(">hqi", 3, position.offset, position.leader_epoch)
    return start + _text(position.metadata) + struct.pack(">q", position.committed_ms)


def read_committed_offset(key: bytes, value: bytes) -> CommittedOffset | None:
    """Decode a committed offset. Return None for other records, such as group metadata."""
    if struct.unpack_from(">h", key)[0] not in {0, 1}:
        return None
    group, at = _read_string(key, 2)
    topic, at = _read_string(key, at)
    (partition,) = struct.unpack_from(">i", key, at)
    version, offset = struct.unpack_from(">hq", value)
    leader_epoch = struct.unpack_from(">i", value, 10)[0] if version >= 3 else -1
    metadata, at = _read_string(value, 14 if version >= 3 else 10)
    committed_ms = struct.unpack_from(">q", value, at)[0]
    return CommittedOffset(group, topic, partition, offset, metadata, committed_ms, leader_epoch)


def keys_in(data: bytes) -> Iterator[tuple[str, str, int]]:
    """Yield (group, topic, partition) for each key that is recognisable in corrupt data."""
    at = -1
    while (at := data.find(b"\0\1", at + 1)) >= 0:
        try:
            group, after = _read_string(data, at + 2)
            topic, after = _read_string(data, after)
            (partition,) = struct.unpack_from(">i", data, after)
        except struct.error, UnicodeDecodeError:
            continue
        if data.startswith(key_of(group, topic, partition), at):
            yield group, topic, partition


def _read_string(data: bytes, at: int) -> tuple[str, int]:
    (size,) = struct.unpack_from(">h", data, at)
    return data[at + 2 : at + 2 + size].decode(), at + 2 + size


@lru_cache(maxsize=1024)
def group_partition(group: str, partitions: int) -> int:
    """The partition of `__consumer_offsets` that holds a group: Java's hash of its name."""
    number = 0
    for unit in struct.iter_unpack(">H", group.encode("utf-16-be")):
        number = (number * 31 + unit[0]) & 0xFFFFFFFF
    signed = number - (1 << 32) if number >> 31 else number
    return abs(signed) % partitions if signed != -(1 << 31) else 0
