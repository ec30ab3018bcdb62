"""The recovery point: the position up to which a partition's newest segment is known to be intact.

It is stored in a file of `POINT_SIZE` bytes, overwritten without a sync after each append. That survives a process
crash, and a stale point only lengthens the next scan. It holds the written size, which is valid until the machine
reboots, and the synced size, which is always valid.
"""

import struct
from typing import NamedTuple

import google_crc32c

_POINT = struct.Struct(">4sqqq16sq")

POINT_SIZE = _POINT.size + 4

_MAGIC = b"hwp2"


class RecoveryPoint(NamedTuple):
    """The intact size, in bytes of its `.log` file, of the segment that starts at `base_offset`."""

    base_offset: int
    written: int
    synced: int
    boot_id: bytes  # the kernel boot during which `written` is valid
    end_offset: int = -1  # the next offset when this point was written

    def encode(self) -> bytes:
        body = _POINT.pack(_MAGIC, *self)
        return body + _crc(body)

    def trusted(self, base_offset: int, boot_id: bytes) -> int:
        """The number of bytes of this segment that must be intact."""
        if self.base_offset != base_offset:
            return 0
        return self.written if self.boot_id == boot_id else self.synced

    def promised_end(self, boot_id: bytes) -> int:
        """The offset after the last record that must be intact, or -1 if unknown."""
        return self.end_offset if self.written == self.synced or self.boot_id == boot_id else -1


def _crc(body: bytes) -> bytes:
    return int(google_crc32c.value(body)).to_bytes(4, "big")


def decode_point(data: bytes) -> RecoveryPoint | None:
    """Decode a recovery point. Return None if it is missing or torn."""
    body = data[: _POINT.size]
    if len(data) != POINT_SIZE or _crc(body) != data[_POINT.size :]:
        return None
    magic, *fields = _POINT.unpack(body)
    return RecoveryPoint(*fields) if magic == _MAGIC else None
