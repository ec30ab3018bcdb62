"""`hw topic repair`: discards the corrupt or missing ranges of a partition, so that readers can continue past them.

Only an operator may decide that, since a backup may still have the records. The request is an empty file in the
partition's directory, which the broker notices within seconds or at startup.

Corrupt segments are rewritten. As after a compaction, an empty batch spans the unreadable offsets, so readers skip them
and no offset is missing. The slow part runs in a thread, and the partition is reopened afterwards. Read
`streams/log/compaction_jobs.py` first.
"""

from collections.abc import Iterator
from itertools import pairwise

from headworks.streams.log.compaction import rewrite_batch
from headworks.streams.log.log_cleaner import JobCancelled, replace_segments, write_replacement
from headworks.streams.log.partition import Partition
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.scan import ScannedBatch, scan_past_damage
from headworks.streams.log.segment import path_of, reading

REQUEST_NAME = "give-up"


class RepairJob:
    """The repair of one partition."""

    def __init__(self, partition: Partition, now_ms: int) -> None:
        self.partition, self._now_ms = partition, now_ms
        partition.cleaning = True
        partition.roll()  # the active segment may be corrupt too
        partition.flush()
        bases = partition.segments.bases
        self._segments = list(pairwise(bases))
        self._gaps = partition.settings.compact or partition.state.cleaned_to > 0
        self._fresh: list[int] = []
        self._done = False
        self._is_cancelled = False

    def run(self, *, gently: bool = False) -> None:
        """Verify all segments and rewrite the corrupt ones. Ignores `gently`, because readers are waiting."""
        directory = self.partition.folder
        with Reader(directory) as reader:
            for base, end in self._segments:
                if self._is_cancelled:
                    raise JobCancelled
                if not path_of(directory, base).exists():
                    write_replacement(directory, base, [self._empty(base, end)])
                elif reader.check_segment(base, gaps=self._gaps)[1]:
                    write_replacement(directory, base, self._left(base, end))
                else:
                    continue
                self._fresh.append(base)
        self._done = True

    def cancel(self) -> None:
        """End `run` at the next segment. The request remains, so the next broker repeats the repair."""
        self._is_cancelled = True

    def _left(self, base: int, end: int) -> Iterator[bytes]:
        offset = base
        with path_of(self.partition.folder, base).open("rb", buffering=0) as file:
            for batch in scan_past_damage(reading(file.fileno()), 0, base):
                if isinstance(batch, ScannedBatch):
                    if offset < batch.header.base_offset:
                        yield self._empty(offset, batch.header.base_offset)
                    yield batch.data
                    offset = batch.header.last_offset + 1
        if offset < end:
            yield self._empty(offset, end)

    def _empty(self, first: int, end: int) -> bytes:
        """Build an empty batch that spans the offsets from `first` up to `end`.

        It is retained as long as new records, because a group positioned before the log start may skip to the log end.
        """
        time_ms = self._now_ms
        return rewrite_batch(
            BatchHeader(first, 0, 0, 2, 0, 0, end - first - 1, time_ms, time_ms, -1, -1, -1, 0), [], None
        )

    def finish(self) -> int:
        """Install the output of `run`. Always reports 0 bytes reclaimed."""
        partition = self.partition
        partition.cleaning = False
        if self._done and not partition.closed:
            partition.close()
            replace_segments(partition.folder, [[base] for base in self._fresh])
            (partition.folder / REQUEST_NAME).unlink(missing_ok=True)
        return 0
