"""The control batch that commits or aborts a transaction in a partition. Pure."""

import struct

import google_crc32c

from headworks.streams.log.record_batch import HEADER_SIZE, Buffer, unpack


def end_marker(header_of: tuple[int, int], *, commit: bool, coordinator_epoch: int, now_ms: int) -> bytes:
    """Build the marker for a (producer id, epoch), at offset 0."""
    producer_id, producer_epoch = header_of
    key = struct.pack(">hh", 0, 1 if commit else 0)
    value = struct.pack(">hi", 0, coordinator_epoch)
    record = b"\x00\x00\x00" + bytes([len(key) * 2]) + key + bytes([len(value) * 2]) + value + b"\x00"
    body = bytes([len(record) * 2]) + record
    after = struct.pack(">hiqqqhii", 0x30, 0, now_ms, now_ms, producer_id, producer_epoch, -1, 1) + body
    return struct.pack(">qiibI", 0, HEADER_SIZE - 12 + len(body), 0, 2, google_crc32c.value(after)) + after


def read_end_marker(batch: Buffer) -> tuple[bool, int] | None:
    """Decode a marker into (is commit, coordinator epoch). Return None for other control batches."""
    record = unpack(batch)[0]
    if record.key is None or record.value is None or len(record.key) < 4 or len(record.value) < 6:
        return None
    kind = struct.unpack_from(">h", record.key, 2)[0]
    return (kind == 1, struct.unpack_from(">i", record.value, 2)[0]) if kind in {0, 1} else None
