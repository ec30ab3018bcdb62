"""The file format of the redo log: a header, then one frame per sync. Pure.

Each checkpoint starts a new generation with a random id. Frames begin with that id, so neither the frames of an earlier
generation nor the records inside a frame can be mistaken for one. Specification: docs/contributors/formats/topics.md.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import google_crc32c

FRAMES_START = 4096  # appends never rewrite the header's block
GENERATION_BYTES = 8
_MAGIC = b"hwr1"
_HEADER = struct.Struct(">4s8s16sI")
_FRAME = struct.Struct(">8sI")
_EXTENT = struct.Struct(">qqqHI")
_CRC_BYTES = 4


class RedoHeader(NamedTuple):
    """The current generation, with the boot and the home in which it began."""

    generation: bytes
    boot_id: bytes
    restore: int  # the CRC32 of the home's restore id

    def encode(self) -> bytes:
        return _sealed(_HEADER.pack(_MAGIC, *self))


class Extent(NamedTuple):
    """Whole record batches, with their position in a segment."""

    partition: str  # the name of its directory
    base_offset: int
    position: int
    end_offset: int
    data: bytes

    @property
    def end_position(self) -> int:
        return self.position + len(self.data)


class RedoContent(NamedTuple):
    """The extents of the valid frames, oldest first."""

    extents: list[Extent]
    size_bytes: int  # up to the end of the last valid frame
    is_damaged: bool  # the header is invalid, or a frame other than the last


def _sealed(body: bytes) -> bytes:
    return body + int(google_crc32c.value(body)).to_bytes(_CRC_BYTES, "big")


def decode_header(data: bytes) -> RedoHeader | None:
    """The header at the start of `data`; None if it is invalid."""
    body = data[: _HEADER.size]
    if not body.startswith(_MAGIC) or not data.startswith(_sealed(body)):
        return None
    return RedoHeader(*_HEADER.unpack(body)[1:])


def encode_frame(generation: bytes, extents: Iterable[Extent]) -> bytes:
    """Extents that become durable together."""
    parts: list[bytes] = []
    for partition, base_offset, position, end_offset, data in extents:
        name = partition.encode()
        parts += _EXTENT.pack(base_offset, position, end_offset, len(name), len(data)), name, data
    return _sealed(b"".join([_FRAME.pack(generation, sum(map(len, parts))), *parts]))


def decode(data: bytes) -> RedoContent:
    """Read a whole file. A frame is written only after its predecessor is durable, so only the last can be torn."""
    header = decode_header(data)
    if header is None:
        return RedoContent([], FRAMES_START, is_damaged=True)
    extents, expected, is_damaged = list[Extent](), FRAMES_START, False
    start = data.find(header.generation, expected)
    while 0 <= start <= len(data) - _FRAME.size:
        end = start + _FRAME.size + _FRAME.unpack_from(data, start)[1]
        is_valid = data.startswith(_sealed(data[start:end]), start)
        if is_valid:
            extents += _extents(data, start + _FRAME.size, end)
            is_damaged, expected = is_damaged or start != expected, end + _CRC_BYTES
        start = data.find(header.generation, expected if is_valid else start + 1)
    return RedoContent(extents, expected, is_damaged)


def _extents(data: bytes, start: int, end: int) -> Iterator[Extent]:
    while start < end:
        base_offset, position, end_offset, name_bytes, size = _EXTENT.unpack_from(data, start)
        data_start = start + _EXTENT.size + name_bytes
        name, start = data[data_start - name_bytes : data_start].decode(), data_start + size
        yield Extent(name, base_offset, position, end_offset, data[data_start:start])
