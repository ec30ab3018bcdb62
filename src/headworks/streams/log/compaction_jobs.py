"""Compaction jobs: deciding when to compact a partition, and installing the result.

Compaction is slow, so it is a `CompactionJob`: `run` in any thread, then `finish` in the thread that owns the log. A
partition has at most one job at a time. The active segment is never compacted, so it is rolled when it is due.

Called by `log.py`. Read next: `compaction.py` (the rules), `log_cleaner.py` (replacing files) and `retention.py`
(deletion by age and size).
"""

from collections import defaultdict
from pathlib import Path
from typing import Protocol

from headworks.errors import Corrupt, Unavailable
from headworks.foundation.timeline import Moment
from headworks.streams.log.compaction import CompactionRules, is_dirty_enough
from headworks.streams.log.log_cleaner import CleanableSegment, LogCleaner
from headworks.streams.log.partition import Partition
from headworks.streams.log.producer_state import AbortedTransaction
from headworks.streams.log.retention import segment_age_ms
from headworks.streams.log.topic_settings import LONG_MAX

RIPE_BYTES, RIPE_MS = 256 * 1024, 3600 * 1000  # below both, the active segment is not rolled for compaction


class MaintenanceJob(Protocol):
    """Slow work on one partition: a `CompactionJob` or a `RepairJob`."""

    def run(self, *, gently: bool = False) -> None:
        """Do the slow part, in any thread. `gently` yields to other threads, which serve clients."""

    def cancel(self) -> None:
        """Make `run` raise `JobCancelled` soon, unless it is almost done. Thread-safe."""

    def finish(self) -> int:
        """Complete the job in the thread that owns the log, even if `run` raised. Return the bytes reclaimed."""


class CompactionJob:
    """A compaction that is due."""

    def __init__(self, partition: Partition, cleaning: LogCleaner) -> None:
        self.partition, self.cleaning = partition, cleaning
        partition.cleaning = True

    def run(self, *, gently: bool = False) -> None:
        """Write the compacted segments. May run in any thread."""
        try:
            self.cleaning.run(gently=gently)
        except Corrupt as error:
            base = int(Path(error.detail["file"]).stem)
            self.partition.damage[base] = error  # without this, every retry would reread the whole log
            raise

    def cancel(self) -> None:
        """End `run` at the next batch."""
        self.cleaning.is_cancelled = True

    def finish(self) -> int:
        """Install the output of `run` and return the bytes reclaimed. Must be called even if `run` raised."""
        partition, cleaning = self.partition, self.cleaning
        partition.cleaning = False
        if partition.closed:
            return 0
        sources_exist = all(base in partition.segments.bases for merged in cleaning.merged for base in merged.bases)
        if not cleaning.done or not sources_exist:
            cleaning.discard()
            return 0
        state, segments = partition.state, partition.segments
        if cleaning.merged:
            segments.release_finished()  # not every file system can replace an open file
            try:
                cleaning.put_in_place()
            except Unavailable, OSError:
                partition.close()  # reopening keeps the old files or completes the swap
                raise
        for merged in cleaning.merged:
            for base in merged.bases:
                segments.forget(base)
                state.counts.pop(base, None)
            segments.bases = [base for base in segments.bases if base not in merged.bases[1:]]
            state.counts[merged.bases[0]] = merged.records
        state.cleaned_to = cleaning.cleaned_to
        state.producers.forget_markers(cleaning.markers_gone)
        partition.snapshot()
        partition.save_state()
        return cleaning.removed_bytes


def due_compaction(partition: Partition, now_ms: int, now: Moment | None = None) -> CompactionJob | None:
    """Return a job if compaction is due. `now` adds the history of the clock to `now_ms`."""
    settings, now = partition.settings, now or Moment.at(now_ms / 1000)
    if not settings.compact or partition.cleaning or partition.broken or partition.damage:
        return None
    if partition.is_old(now_ms) or now_ms - partition.began_ms > settings.compaction_lag_max_ms:
        partition.roll()
    parts = _parts(partition, now)
    sizes = {part.base: part.size for part in parts}
    cleaned_to = partition.state.cleaned_to
    overdue = settings.compaction_lag_max_ms < LONG_MAX and any(
        part.base >= cleaned_to and segment_age_ms(partition, part.base, now) > settings.compaction_lag_max_ms
        for part in parts
    )
    if not overdue and not is_dirty_enough(sizes, cleaned_to, settings.dirty_ratio_min):
        if _should_roll(partition, len(parts), now_ms):
            partition.roll()  # a later check compacts it, once it is synced
        return None
    producers = partition.state.producers
    aborted: dict[int, list[AbortedTransaction]] = defaultdict(list)
    for transaction in producers.aborted:
        aborted[transaction.producer_id].append(transaction)
    rules = CompactionRules(now_ms, settings.delete_retention_ms, dict(aborted), producers.last_offsets(), now=now)
    return CompactionJob(partition, LogCleaner(partition.folder, parts, cleaned_to, settings.segment_bytes, rules))


def _should_roll(partition: Partition, parts: int, now_ms: int) -> bool:
    """Whether to roll the active segment so that it can be compacted too.

    `parts` counts the cleanable segments. Rolling is pointless while others wait for their lag or a transaction.
    """
    segments, settings = partition.segments, partition.settings
    if parts < len(segments.bases) - 1 or not segments.active.size:
        return False
    lag_ms = settings.compaction_lag_min_ms
    if now_ms - partition.began_ms <= max(lag_ms, RIPE_MS) and (lag_ms or segments.active.size < RIPE_BYTES):
        return False
    sizes = {base: segments.size_of(base) for base in segments.bases}
    return is_dirty_enough(sizes, partition.state.cleaned_to, settings.dirty_ratio_min)


def _parts(partition: Partition, now: Moment) -> list[CleanableSegment]:
    """The finished segments whose records are all durable, stable and past the minimum lag."""
    segments, lag_ms = partition.segments, partition.settings.compaction_lag_min_ms
    parts: list[CleanableSegment] = []
    for base, end in zip(segments.bases, segments.bases[1:], strict=False):
        if base >= min(partition.disk.point_base, partition.safe_base) or (
            lag_ms and segment_age_ms(partition, base, now) < lag_ms
        ):
            break
        parts.append(CleanableSegment(base, segments.size_of(base), end))
    return parts
