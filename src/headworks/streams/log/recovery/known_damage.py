"""Tracks the corrupt and missing segments that the broker has encountered in a partition.

That covers corruption found by recovery, by compaction or before the last restart; files removed while the broker runs;
and all corruption in internal topics, which it reads in full at startup. The broker reports these in
`runtime/broker/troubles`, for `hw status`. `damage_search.py` finds corruption in old records that are never read.
"""

from collections.abc import Iterator

from headworks.errors import Corrupt
from headworks.streams.log.producer_state import LogPosition
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import BATCH_BYTES_MAX, Record, unpack
from headworks.streams.log.recovery.inventory import Inventory, LostSegment
from headworks.streams.log.recovery.scan import DamagedBatch, scan_past_damage
from headworks.streams.log.segment import path_of, reading
from headworks.streams.log.segments import LogSegments


def damaged_segments(segments: LogSegments, inventory: Inventory) -> dict[int, Corrupt]:
    """Recheck the suspect segments of a newly opened partition, since their files may have been restored."""
    known = inventory.state["damaged"] if inventory.state else []
    errors: dict[int, Corrupt] = {}
    with Reader(segments.folder) as reader:
        for base in sorted(
            {*known, *segments.lost, *(position.base for position in segments.bad)} & set(segments.bases)
        ):
            lost = segments.lost.get(base)
            is_missing = lost is not None and lost.found < 0
            error = lost.error(segments.folder) if lost and is_missing else reader.check_segment(base, gaps=True)[1]
            if error is not None:
                errors[base] = error
                segments.bad.add(LogPosition(base, error.detail["position"]))
    return errors


def removed_segments(segments: LogSegments) -> dict[int, Corrupt]:
    """Detect segments whose files were removed since the partition was opened.

    The active segment is still open, so it is rewritten without loss.
    """
    errors: dict[int, Corrupt] = {}
    for base, following in zip(segments.bases, [*segments.bases[1:], segments.active.next_offset], strict=True):
        if base in segments.lost or path_of(segments.folder, base).exists():
            continue
        if base == segments.active.base_offset:
            segments.active.restore()
            continue
        lost = LostSegment(base, segments.must_have(base), following, -1)
        segments.miss(lost)
        errors[base] = lost.error(segments.folder)
    return errors


def read_with_damage(segments: LogSegments, damage: dict[int, Corrupt]) -> Iterator[Record | bytes]:
    """Yield all records of an internal topic in order, adding an error to `damage` for each corrupt segment.

    Corrupt ranges are yielded as raw bytes, in which the keys of the lost records may still be recognisable.
    """
    for base in segments.bases:
        path, position = path_of(segments.folder, base), 0
        if not path.exists():  # already reported by `damaged_segments`
            continue
        with path.open("rb", buffering=0) as file, Reader(segments.folder) as reader:
            read = reading(file.fileno())
            for batch in scan_past_damage(read, 0, base):
                if isinstance(batch, DamagedBatch):
                    error = reader.check_segment(base, gaps=True)[1]
                    damage |= {base: error} if error else {}
                    continue
                if position < batch.position:
                    yield read(position, min(batch.position - position, BATCH_BYTES_MAX))
                yield from unpack(batch.data)
                position = batch.position + batch.header.size
            if rest := read(position, BATCH_BYTES_MAX):
                yield rest
