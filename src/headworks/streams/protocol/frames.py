"""Framing: splits a byte stream into requests, and wraps responses. Pure.

    request   length 4 · API key 2 · version 2 · correlation 4 · client id (length 2, text) · [tags] · body
    response  length 4 · correlation 4 · [tags] · body

In flexible versions both headers have tags, except for the ApiVersions response, which a client reads before it knows
the supported versions. The client id always uses the non-compact encoding.

A `FrameBuffer` allocates nothing between frames. Complete frames are returned without copying. Only a partial frame
gets a buffer, which grows as data arrives, so that a client cannot reserve memory by announcing a size. Frames are
views, valid until the next call.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from headworks.errors import Refused
from headworks.streams.protocol.api import Api, ApiVersions, Chunks
from headworks.streams.protocol.fields import malformed, skip_tags

FRAME_BYTES_MAX = 100 * 1024 * 1024
BUFFER_BYTES_MIN = 16 * 1024
_LENGTH = struct.Struct(">i")
_HEADER = struct.Struct(">hhih")
_RESPONSE_HEADER = struct.Struct(">ii")


class RequestHeader(NamedTuple):
    """The header of a request. The body begins at `body`."""

    key: int
    version: int
    correlation: int
    client: str
    body: int


class FrameBuffer:
    """Splits one connection's stream into frames."""

    __slots__ = ("_buffer", "_have", "_usual", "bytes_max")

    def __init__(self) -> None:
        self._buffer: bytearray | None = None
        self._have = 0
        self._usual = BUFFER_BYTES_MIN  # the largest frame so far: the next one is probably as large
        self.bytes_max = FRAME_BYTES_MAX  # of one frame

    def space(self) -> memoryview | None:
        """The buffer for the rest of a partial frame, or None if there is none."""
        return None if self._buffer is None else memoryview(self._buffer)[self._have :]

    def filled(self, count: int) -> memoryview | None:
        """Account for `count` bytes received into `space`, which must be released. Returns the frame if complete."""
        assert self._buffer is not None
        self._have += count
        if self._have < len(self._buffer):
            return None
        size = 4 + self._size(self._buffer, 0)
        if self._have == size:
            frame = memoryview(self._buffer)[4:]
            self._buffer = None
            self._usual = max(self._usual, size)
            return frame
        self._buffer += bytes(self._capacity(size) - self._have)
        return None

    def frames(self, data: memoryview) -> Iterator[memoryview]:
        """Yield the complete frames in `data`, which must start at a frame boundary, and buffer the remainder."""
        at, end = 0, len(data)
        while end - at >= 4:
            size = 4 + self._size(data, at)
            if end - at < size:
                break
            yield data[at + 4 : at + size]
            at += size
        if at < end:
            self._have = end - at
            size = 4 + self._size(data, at) if self._have >= 4 else 4
            self._buffer = bytearray(self._capacity(size))
            self._buffer[: self._have] = data[at:]

    def _capacity(self, size: int) -> int:
        return min(size, max(self._usual, 2 * self._have))

    def _size(self, data: bytearray | memoryview, at: int) -> int:
        size: int = _LENGTH.unpack_from(data, at)[0]
        if not 0 < size <= self.bytes_max:
            raise malformed(f"invalid frame size of {size} bytes")
        return size


def read_request_header(frame: memoryview, kinds: dict[int, type[Api]]) -> RequestHeader:
    """Parse a request header. Raises `Refused("unsupported")` for an unknown key; the caller checks the version."""
    try:
        key, version, correlation, size = _HEADER.unpack_from(frame)
        at = _HEADER.size
        client = bytes(frame[at : at + size]).decode() if size > 0 else ""
        at += max(size, 0)
        kind = kinds.get(key)
        if kind is None:
            raise Refused(f"cannot handle the request: API key {key} is not supported", code="unsupported")
        if version >= kind.flexible:
            at = skip_tags(frame, at)
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise malformed(f"truncated header ({error})") from error
    return RequestHeader(key, version, correlation, client, at)


def response_frame(kind: type[Api], version: int, correlation: int, body: Chunks) -> Chunks:
    """Prefix a response body with its length and header."""
    tags = b"\x00" if version >= kind.flexible and kind is not ApiVersions else b""
    size = 4 + len(tags) + sum([len(chunk) for chunk in body])
    return [_RESPONSE_HEADER.pack(size, correlation) + tags, *body]
