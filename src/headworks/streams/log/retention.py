"""Retention, which deletes the oldest segments of a partition once they exceed its time or size limit.

The active segment is never deleted, so it is rolled when it is due; otherwise an idle partition would keep old records
indefinitely. Ages ignore clock steps (`foundation/timeline.py`). Called by `log.py`. Read next: `compaction_jobs.py`.
"""

from bisect import bisect_right
from itertools import islice

from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.foundation.timeline import Moment
from headworks.streams.log.deleted_spans import StagePositions
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import CONTROL
from headworks.streams.log.segments import ANY

GRACE_MS = 5 * 60 * 1000  # records that were already old when written stay this long, or `retention.ms` if shorter
COUNTED_BATCHES_MAX = 10_000  # beyond these, every offset counts as a record


class Readers:
    """The hooks by which retention consults a partition's readers. This base class represents no readers."""

    def needed_from(self, partition: Partition) -> int | None:
        """The first offset that must outlive the time limit; None if there is no such offset."""
        return None

    def stage_positions(self, partition: Partition) -> StagePositions:
        """The positions at which deleted records are divided into spans."""
        return StagePositions()

    def before_deletion(self, partition: Partition, start: int) -> None:
        """Called before the records below `start` are deleted."""


NO_READERS = Readers()


def apply_retention(partition: Partition, now_ms: int, now: Moment | None = None, readers: Readers = NO_READERS) -> int:
    """Delete segments beyond the time and size limits, and return their number. `now` adds the clock's history."""
    now = now or Moment.at(now_ms / 1000)
    segments = partition.segments
    partition.state.producers.forget(log_start=partition.log_start, now_ms=now_ms, now=now)
    partition.deleted.save()
    if partition.cleaning:
        return 0
    has_unused_segments = len(segments.bases) > 1 and segments.bases[1] <= partition.log_start
    if has_unused_segments:  # `delete_records` could not delete them at once
        partition.drop_unused_segments()
    if not partition.settings.delete:
        return 0
    keep_ms = partition.settings.retention_ms
    grace_ms = min(keep_ms, GRACE_MS)

    def is_expired(base: int) -> bool:
        return 0 <= keep_ms < segment_age_ms(partition, base, now)

    def is_needed(end: int) -> bool:
        needed_from = readers.needed_from(partition)
        return needed_from is not None and needed_from < end

    def is_in_grace_period(base: int) -> bool:
        written_ms = segments.written_ms(base)
        unchanged_ms = now.age_s(written_ms / 1000) * 1000
        is_from_future = written_ms > now_ms and unchanged_ms <= 0
        return unchanged_ms < grace_ms and not is_from_future

    def can_active_segment_expire() -> bool:
        if not segments.active.size or not is_expired(segments.active.base_offset):
            return False
        return now_ms - partition.began_ms >= grace_ms and not is_needed(partition.end)

    if partition.is_old(now_ms) or can_active_segment_expire():
        partition.roll()
    removed = apply_size_limit(partition, readers)
    while (oldest := segments.oldest) < partition.safe_base and is_expired(oldest):
        if is_in_grace_period(oldest) or is_needed(segments.bases[1]):
            break
        _drop_first(partition, readers)
        removed += 1
    return removed


def segment_age_ms(partition: Partition, base: int, now: Moment) -> float:
    """The age of a segment's newest record.

    If its timestamp lies in the future or comes from an unset clock, the segment's last write counts instead.
    """
    newest_s = partition.segments.newest_ms(base) / 1000
    written_s = partition.segments.written_ms(base) / 1000
    is_plausible = CLOCK_UNSET_BEFORE <= newest_s < written_s
    return now.age_s(newest_s if is_plausible else written_s) * 1000


def apply_size_limit(partition: Partition, readers: Readers = NO_READERS) -> int:
    """Delete the oldest segments of a partition that exceeds its size limit, and return their number."""
    segments, limit = partition.segments, partition.settings.retention_bytes
    if limit < 0 or not partition.settings.delete or partition.cleaning:
        return 0
    removed, total = 0, partition.size_bytes
    while segments.oldest < partition.safe_base and total - segments.size_of(segments.oldest) >= limit:
        total -= segments.size_of(segments.bases[0])
        _drop_first(partition, readers)
        removed += 1
    return removed


def _drop_first(partition: Partition, readers: Readers) -> None:
    start = max(partition.log_start, partition.segments.bases[1])
    readers.before_deletion(partition, start)
    partition.log_start = start
    partition.drop_unused_segments()


def count_records(partition: Partition, first: int, end: int, batches_max: int = COUNTED_BATCHES_MAX) -> int:
    """The records in a range of offsets, without transaction markers and aborted records."""
    if first >= end:
        return 0
    segments = partition.segments
    count = 0
    is_aborted = partition.state.producers.abort_test(range(first, end))
    for _, header in islice(segments.headers(segments.locate(first, ANY)), batches_max):
        if header.base_offset >= end:
            return count
        if not header.attributes & CONTROL and not is_aborted(header):
            count += min(header.records, header.last_offset + 1 - first)
        first = header.last_offset + 1
    return count + max(0, end - first)


def segments_from(partition: Partition, offset: int) -> list[int]:
    """The base offsets of the segment that holds an offset and of all later ones."""
    bases = partition.segments.bases
    return bases[max(0, bisect_right(bases, offset) - 1) :]
