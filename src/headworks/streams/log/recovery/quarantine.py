"""Moves the corrupt batches of a journal aside, so that all other records stay readable.

Journals hold copies of stored data or of unit output, so corruption should cost only the affected records and never
prevent a start. Topics are not copies, so there an operator decides; see `repair.py`.

`scan_journal` finds the *holes* in a segment: byte ranges that are no longer valid batches, with their former offsets.
An empty batch replaces each hole, so no offset is missing and every reader can skip it. Readers create that batch in
memory (`streams/log/journal_reader.py`). The journal's next writer persists it (`quarantine_damage`) and saves the
corrupt bytes in `<first offset>+<records>.damaged`, until an operator removes them.

Listed by `host/damage_list.py`.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.files import replacing
from headworks.native.files import open_descriptor, read_at, remove_files, sync_data
from headworks.streams.log.record_batch import BatchHeader, read_header
from headworks.streams.log.recovery.scan import (
    CHUNK_BYTES,
    DamagedBatch,
    Read,
    ScannedBatch,
    next_valid_batch,
    scan,
    scan_past_damage,
)
from headworks.streams.log.segment import INDEX, TIMES, base_offsets, path_of, reading
lazy from headworks.streams.log.compaction import rewrite_batch

SUFFIX = ".damaged"
REQUEST_NAME = "heal"  # if this file exists, the next writer checks all segments
TO_THE_END = -1
KEPT_BYTES_MAX = 64 << 20  # of quarantined bytes per journal


class DamagedRange(NamedTuple):
    """A range of corrupt batches, written at about `time_ms`. `end` is the position after it, or `TO_THE_END`."""

    position: int
    end: int
    offsets: range
    time_ms: int

    def batch(self) -> ScannedBatch:
        """Build the empty batch that replaces this range and spans its offsets."""
        first, last_delta, time_ms = self.offsets.start, len(self.offsets) - 1, self.time_ms
        data = rewrite_batch(BatchHeader(first, 0, 0, 2, 0, 0, last_delta, time_ms, time_ms, -1, -1, -1, 0), [], None)
        header = read_header(data)
        assert header is not None
        return ScannedBatch(header, self.position, data)


class QuarantinedFile(NamedTuple):
    """A file of corrupt bytes, and the number of records that they held."""

    file: Path
    records: int


def scan_journal(read: Read, base_offset: int, end_offset: int) -> Iterator[ScannedBatch | DamagedRange]:
    """Yield the batches and corrupt ranges of a journal segment, from its start.

    All offsets below `end_offset` were written; it is -1 if unknown. Journals have no gaps, so a batch that leaves one
    counts as corrupt.
    """
    position, valid_end, offset, hole, time_ms = 0, 0, base_offset, -1, -1
    while position >= 0:
        start, position = position, -1
        for batch in scan(read, start, offset):
            if isinstance(batch, DamagedBatch) or (hole < 0 and batch.header.base_offset != offset):
                hole = batch.position if hole < 0 else hole
                position = next_valid_batch(read, batch.position + 1, offset, -1)
                break
            if hole >= 0:
                before_ms = batch.header.base_timestamp_ms if time_ms < 0 else time_ms
                yield DamagedRange(hole, batch.position, range(offset, batch.header.base_offset), before_ms)
                hole = -1
            yield batch
            valid_end = batch.position + batch.header.size
            offset, time_ms = batch.header.last_offset + 1, batch.header.max_timestamp_ms
    if hole >= 0 or offset < end_offset:
        end = end_offset if end_offset >= 0 else _end_of(read(hole, CHUNK_BYTES), offset)
        yield DamagedRange(valid_end, TO_THE_END, range(offset, max(offset, end)), max(0, time_ms))


def _end_of(damaged: bytes, offset: int) -> int:
    """Estimate the end offset of a journal's corrupt tail from its own header."""
    header = read_header(damaged)
    is_plausible = (
        header is not None and header.base_offset == offset and header.records == header.last_offset_delta + 1
    )
    return header.last_offset + 1 if header is not None and is_plausible and header.records > 0 else offset + 1


def valid_size(directory: Path, base: int, trusted_bytes: int) -> int:
    """The size up to which the newest segment must not be truncated.

    A torn write can only be last in a file, so invalid bytes that precede valid batches are corruption instead.
    """
    path = path_of(directory, base)
    if not path.exists() or path.stat().st_size <= trusted_bytes:
        return trusted_bytes
    seen_damage, end = False, trusted_bytes
    with path.open("rb", buffering=0) as file:
        for batch in scan_past_damage(reading(file.fileno()), trusted_bytes, base):
            if isinstance(batch, DamagedBatch):
                seen_damage = True
            elif seen_damage:
                end = batch.position + batch.header.size
    return end


def quarantine_damage(directory: Path, end_offset: int) -> None:
    """Replace the corrupt ranges of the newest segment or, on request, of all segments.

    The caller is the journal's writer. All offsets below `end_offset` were written; it is -1 if unknown.
    """
    request, bases = directory / REQUEST_NAME, base_offsets(directory)
    for base, end in zip(bases, [*bases[1:], end_offset], strict=True):
        if base == bases[-1] or request.exists():
            _repair_segment(directory, base, end)
    request.unlink(missing_ok=True)


def _repair_segment(directory: Path, base: int, end_offset: int) -> None:
    path = path_of(directory, base)
    with path.open("rb", buffering=0) as old:
        read = reading(old.fileno())
        if not any(isinstance(piece, DamagedRange) for piece in scan_journal(read, base, end_offset)):
            return
        with replacing(path, durable=True, mode=0o640) as new:
            for piece in scan_journal(read, base, end_offset):
                if isinstance(piece, DamagedRange):
                    _save_damaged_bytes(directory, piece, old.fileno())
                if isinstance(piece, ScannedBatch) or piece.offsets:
                    new.write(piece.data if isinstance(piece, ScannedBatch) else piece.batch().data)
            new.flush()
            old.close()  # Windows could not replace it
            for suffix in (INDEX, TIMES):  # first, or a reader would apply the old index to the new file
                remove_files(path_of(directory, base, suffix))


def _save_damaged_bytes(directory: Path, hole: DamagedRange, fd: int) -> None:
    end = os.fstat(fd).st_size if hole.end == TO_THE_END else hole.end
    if sum(saved.file.stat().st_size for saved in quarantined_files(directory)) > KEPT_BYTES_MAX:
        end = hole.position  # the name still records what is lost
    position = hole.position
    with os.fdopen(_create(directory / f"{hole.offsets.start:020d}+{len(hole.offsets)}{SUFFIX}"), "wb") as out:
        while position < end and (data := read_at(fd, min(CHUNK_BYTES, end - position), position)):
            out.write(data)
            position += len(data)
        out.flush()
        sync_data(out.fileno())  # the journal is about to lose these bytes


def _create(path: Path) -> int:
    return open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o640)


def quarantined_files(directory: Path) -> list[QuarantinedFile]:
    """The quarantine files in a journal's directory, oldest records first."""
    try:
        names = sorted(name for name in os.listdir(directory) if name.endswith(SUFFIX))
    except OSError:
        return []
    counts = [(name, name.removesuffix(SUFFIX).partition("+")[2]) for name in names]
    return [QuarantinedFile(directory / name, int(count)) for name, count in counts if count.isdigit()]
