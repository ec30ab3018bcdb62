"""Scans a segment for intact batches. Pure, except for the read function.

A writer that crashes leaves a torn batch at the end of its newest segment, and a power failure may leave worse. The
tail is therefore scanned and truncated at the first invalid batch, which was never acknowledged. Everything before the
*recovery point* (`recovery_point.py`) must be intact; an invalid batch there is corruption, which is located and
reported, never skipped or truncated.

`scan_past_damage` also finds the valid batches after a corrupt range. Used by `streams/log/segment.py`.
"""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from headworks.errors import Corrupt
from headworks.streams.log.record_batch import BATCH_BYTES_MAX, HEADER_SIZE, BatchHeader, fault, read_header

CHUNK_BYTES = 1024 * 1024
OFFSETS_MAX = 2**31 - 1  # of one segment
_START = b"\0\0\0\0\x02"  # the leader epoch and magic byte, identical in every stored header
_START_FROM = 12

Read = Callable[[int, int], bytes]  # (position, size) -> up to `size` bytes; fewer only at the end of the file


class ScannedBatch(NamedTuple):
    """A valid batch and its position."""

    header: BatchHeader
    position: int
    data: bytes


class DamagedBatch(NamedTuple):
    """The position of an invalid batch, and its defect."""

    position: int
    reason: str


def scan(read: Read, position: int, next_offset: int, end_offset: int = -1) -> Iterator[ScannedBatch | DamagedBatch]:
    """Yield the batches from `position` on, stopping after the first `DamagedBatch`.

    Offsets must increase from `next_offset`, and stay below `end_offset` if that is known.
    """
    buffer, at = b"", 0
    while True:
        header = read_header(buffer, at)
        if header is None or len(buffer) - at < header.size:
            buffer, at = read(position, CHUNK_BYTES), 0
            if not buffer:
                return
            header = read_header(buffer)
            if header is None:
                yield DamagedBatch(position, f"header truncated to {len(buffer)} bytes")
                return
            if len(buffer) < header.size <= BATCH_BYTES_MAX:
                buffer = read(position, header.size)
        data = buffer[at : at + max(0, header.size)]
        reason = fault(header, data)
        if not reason and header.base_offset < next_offset:
            reason = f"offset {header.base_offset} instead of at least {next_offset}"
        elif not reason and header.base_offset - next_offset > OFFSETS_MAX:
            reason = f"offset {header.base_offset} is too far beyond {next_offset}"
        elif not reason and header.last_offset >= end_offset >= 0:
            reason = f"offset {header.last_offset} is beyond the last offset {end_offset - 1}"
        elif not reason and header.leader_epoch:
            reason = f"leader epoch {header.leader_epoch} instead of 0"
        if reason:
            yield DamagedBatch(position, reason)
            return
        yield ScannedBatch(header, position, data)
        next_offset = header.last_offset + 1
        position += header.size
        at += header.size


def scan_past_damage(
    read: Read, position: int, next_offset: int, end_offset: int = -1
) -> Iterator[ScannedBatch | DamagedBatch]:
    """Like `scan`, but resume at the next valid batch after each `DamagedBatch`."""
    while position >= 0:
        for batch in scan(read, position, next_offset, end_offset):
            yield batch
            if isinstance(batch, DamagedBatch):
                position = next_valid_batch(read, batch.position + 1, next_offset, end_offset)
                break
            next_offset = batch.header.last_offset + 1
        else:
            return


def next_valid_batch(read: Read, position: int, next_offset: int, end_offset: int) -> int:
    """The position of the next valid batch, or -1 if there is none."""
    while len(chunk := read(position, CHUNK_BYTES)) >= HEADER_SIZE:
        at = chunk.find(_START, _START_FROM)
        while at >= 0:
            start = position + at - _START_FROM
            if int.from_bytes(chunk[at - _START_FROM : at - 4], "big") - next_offset in range(OFFSETS_MAX):
                header = read_header(read(start, HEADER_SIZE))
                size = header.size if header and header.size <= BATCH_BYTES_MAX else 0
                if size and isinstance(next(scan(read, start, next_offset, end_offset), None), ScannedBatch):
                    return start
            at = chunk.find(_START, at + 1)
        position += len(chunk) - HEADER_SIZE + 1
    return -1


def offsets_text(offsets: range) -> str:
    """Format a range of offsets for a message."""
    return f"offset {offsets[0]}" if len(offsets) == 1 else f"offsets {offsets[0]} to {offsets[-1]}"


def damage_error(path: object, bad: DamagedBatch, lost: range | None = None) -> Corrupt:
    """Build the error for a corrupt batch, with its file, position and, if known, the unreadable offsets."""
    offsets = f"; {offsets_text(lost)} cannot be read" if lost else ""
    detail: dict[str, Any] = {"first": lost[0], "end": lost[-1] + 1} if lost else {}
    return Corrupt(
        f"cannot read {path}: the record batch at byte {bad.position} is corrupt ({bad.reason}){offsets}",
        hint="restore the file from a backup, or move its directory aside to start with an empty log",
        file=str(path),
        position=bad.position,
        **detail,
    )
