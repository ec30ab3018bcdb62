"""Hands the columns of a batch from the worker that has written it to the workers that read it, in shared memory.

Unpacking a record takes several times as long as copying it. A reader still fetches the batch, so only the log
decides which records it gets, and with which offsets. It then looks the columns up by a digest of the batch's content.
If they are missing, overwritten or half written, it unpacks the batch.

Each writer has a ring buffer in an anonymous file, which ends with its process. An empty file `frames-PID-FD` in a
directory of the home announces it. The buffer begins with a table of its newest entries. Linux only.
"""

import os
import struct
import threading
import time
from contextlib import suppress
from hashlib import blake2b
from math import inf
from pathlib import Path

import google_crc32c
import msgspec

from headworks.native.files import open_descriptor, read_at, write_at
from headworks.native.memory import anonymous_file
from headworks.streams.log.record_batch import HEADER_SIZE, BatchHeader, Columns, Headers, PackedRecords
from headworks.streams.log.record_columns import RecordColumns

RECORDS_MIN = 200  # a smaller batch is unpacked about as fast
RING_BYTES, ENTRIES_MAX = 4 << 20, 64  # a few seconds of a large plant
RESCAN_S = 5.0  # between searches for new writers
LABEL, PREFIX = "headworks-frames", "frames-"
_ENTRY = struct.Struct("<16sIII")  # the digest, and the start, size and CRC32C of the columns
_TABLE_BYTES = ENTRIES_MAX * _ENTRY.size
_decode = msgspec.msgpack.Decoder(tuple[list[bytes | None], list[bytes | None], Headers, list[int]]).decode


class Handover:
    """Thread-safe. It does nothing until `open` is called."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._directory: Path | None = None
        self._ring: int | None = None
        self._written, self._position = 0, _TABLE_BYTES
        self._rings = list[int]()  # of all writers
        self._scanned_at = -inf

    def open(self, directory: Path) -> None:
        """Exchange batches with the processes that use the same directory."""
        self._directory = directory

    def offer(self, packed: PackedRecords, columns: RecordColumns) -> None:
        """`columns` are the records of `packed`, and all have the same headers."""
        if self._directory is None or packed.records < RECORDS_MIN:
            return
        with suppress(OSError, UnicodeError):  # a header's name need not be valid text
            data = msgspec.msgpack.encode((columns.keys, columns.values, columns.headers[0], columns.timestamps_ms))
            if len(data) <= RING_BYTES // 2:
                self._write(self._directory, _digest(packed), data)

    def _write(self, directory: Path, digest: bytes, data: bytes) -> None:
        with self._lock:
            if self._ring is None:
                self._ring = anonymous_file(LABEL)
                (directory / f"{PREFIX}{os.getpid()}-{self._ring}").touch()
            start = self._position if self._position + len(data) <= RING_BYTES else _TABLE_BYTES
            entry = _ENTRY.pack(digest, start, len(data), google_crc32c.value(data))
            write_at(self._ring, data, start)
            write_at(self._ring, entry, self._written % ENTRIES_MAX * _ENTRY.size)
            self._written += 1
            self._position = start + len(data)

    def columns_of(self, header: BatchHeader, batch: bytes) -> Columns | None:
        """The records of a fetched batch, if a writer still has them."""
        if self._directory is None or header.records < RECORDS_MIN:
            return None
        body = batch[HEADER_SIZE:]
        times_ms = header.base_timestamp_ms, header.max_timestamp_ms
        data = self._find(self._directory, _digest(PackedRecords(body, header.records, *times_ms, header.codec)))
        if data is None or header.has_log_append_time:
            return None
        keys, values, headers, timestamps_ms = _decode(data)
        offsets = list(range(header.base_offset, header.base_offset + len(keys)))
        return Columns(keys, values, [headers] * len(keys), timestamps_ms, offsets)

    def _find(self, directory: Path, digest: bytes) -> bytes | None:
        with self._lock, suppress(OSError):
            if time.monotonic() - self._scanned_at > RESCAN_S:
                self._scan(directory)
            for ring in self._rings:
                table = read_at(ring, _TABLE_BYTES, 0)
                if (at := table.find(digest)) >= 0 and at % _ENTRY.size == 0:
                    _, start, size, checksum = _ENTRY.unpack_from(table, at)
                    data = read_at(ring, min(size, RING_BYTES), start)
                    return data if data and google_crc32c.value(data) == checksum else None
        return None

    def _scan(self, directory: Path) -> None:
        """Also releases the buffers of writers that have ended, and removes their announcements."""
        self._scanned_at = time.monotonic()
        while self._rings:
            os.close(self._rings.pop())
        for announcement in directory.glob(f"{PREFIX}*-*"):
            pid, _, descriptor = announcement.name.removeprefix(PREFIX).partition("-")
            path = f"/proc/{pid}/fd/{descriptor}"
            with suppress(OSError):
                if os.readlink(path).startswith(f"/memfd:{LABEL}"):
                    self._rings.append(open_descriptor(path, os.O_RDONLY))
                    continue
            announcement.unlink(missing_ok=True)


def _digest(packed: PackedRecords) -> bytes:
    """Of everything on which the records depend, except their first offset."""
    return blake2b(b"%d %d %d %d " % packed[1:] + packed.body, digest_size=16).digest()


handover = Handover()
