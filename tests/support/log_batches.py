"""Record batches as producers send them, for the tests of the log."""

import gzip
import struct
from collections.abc import Sequence
from pathlib import Path

import cramjam
import google_crc32c

from headworks.streams.log.record_batch import HEADER_SIZE, Record, pack, read_header, seal, unpack

NOW_MS = 1_700_000_000_000


def values(*texts: str, key: bytes | None = b"k", at_ms: int = NOW_MS) -> list[Record]:
    return [Record(key, text.encode(), (), at_ms) for text in texts]


def resealed(batch: bytearray) -> bytes:
    """The batch with its CRC recomputed."""
    struct.pack_into(">I", batch, 17, google_crc32c.value(bytes(batch[21:])))
    return bytes(batch)


def sent_by(
    producer: tuple[int, int], sequence: int, records: Sequence[Record], *, transactional: bool = False
) -> bytes:
    """A batch of an idempotent producer (id, epoch)."""
    return seal(pack(records), 0, (*producer, sequence), 0x10 if transactional else 0)


def compressed(records: Sequence[Record], codec: int) -> bytes:
    """A batch as producers compress it: 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
    plain = seal(pack(records), 0)
    work = (bytes, gzip.compress, cramjam.snappy.compress_raw, cramjam.lz4.compress, cramjam.zstd.compress)
    batch = bytearray(plain[:HEADER_SIZE] + bytes(work[codec](plain[HEADER_SIZE:])))
    struct.pack_into(">i", batch, 8, len(batch) - 12)
    struct.pack_into(">h", batch, 21, codec)
    return resealed(batch)


def records_in(path: Path) -> list[Record]:
    """The records of a log file, without their batches."""
    data, at, records = path.read_bytes(), 0, list[Record]()
    while (header := read_header(data, at)) is not None:
        records += unpack(data[at : at + header.size])
        at += header.size
    return records
