"""Partition state: what a partition knows about its content: producers, transactions, counts, its start.

Everything but the start is a view that follows from the headers in the log. `state.json` only saves the time to read
them all: it holds the view at one offset, and the rest is replayed. It is written when the log is on the disk up to
that offset, never earlier, because a view of records that a power failure took away would be wrong. Without it, or when
it is damaged, all headers are read. It also lists the segments, so that a missing one is noticed:
`recovery/inventory.py`. A checkpoint every few thousand batches keeps the replay short, however old the segment is.

The start of the log moves when a client deletes records, or when retention does. It cannot be derived, so it is written
to `log-start` before files are removed. That file is allocated with the first record, so that deletion needs no space.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks import disk_reserve
from headworks.disk_space import DISK_FULL
from headworks.files import replace
from headworks.streams.log.producer_state import CONTROL, LogPosition, ProducerStates
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.inventory import SCHEMA, START_NAME, STATE_NAME, Inventory
from headworks.streams.log.segments import ANY, LogSegments
from headworks.streams.log.transaction_marker import read_end_marker

CHECKPOINT_BATCHES = 4096
BATCHES_PER_ENTRY = 4  # a state with many producers, aborted transactions or segments is saved less often


class PartitionState:
    """Updated after each batch that is written."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.producers = ProducerStates()
        self.counts: dict[int, int] = {}  # records of each segment, without markers
        self.log_start = 0
        self.cleaned_to = 0  # up to where compaction has come; 0 after a replay, which only means more work
        self.replayed = False  # the last snapshot did not know everything
        self._snapshot: tuple[int, dict[str, Any]] | None = None  # not yet saved
        self._checkpoint: tuple[int, dict[str, Any]] | None = None  # likewise, and newer than that
        self._batches = 0  # since either was taken

    @classmethod
    def load(cls, folder: Path, segments: LogSegments, inventory: Inventory) -> PartitionState:
        """What the last snapshot says, and what came after it."""
        self = cls(folder)
        self.log_start = inventory.log_start
        offset = self._restore(segments, inventory.state)
        self.replayed = offset < segments.active.next_offset
        if self.replayed:
            for place, header in segments.headers(segments.locate(offset, ANY)):
                if place not in segments.bad:
                    self._replay(segments, place, header)
        return self

    def _restore(self, segments: LogSegments, data: dict[str, Any] | None) -> int:
        """Take the snapshot if it can be true; the offset from which to replay."""
        try:
            if data is not None and data["offset"] <= segments.active.next_offset:
                self.producers = ProducerStates.decode(data)
                self.counts = {
                    int(base): count for base, count in data["counts"].items() if int(base) in segments.bases
                }
                self.cleaned_to = int(data["cleaned_to"])
                return int(data["offset"])
        except (ValueError, KeyError, TypeError):
            pass
        (self.folder / STATE_NAME).unlink(missing_ok=True)
        self.producers, self.counts = ProducerStates(), {}
        return segments.bases[0]

    def _replay(self, segments: LogSegments, place: LogPosition, header: BatchHeader) -> None:
        if not header.attributes & CONTROL:
            self.add(header, place, header.max_timestamp_ms)
            return
        ended = read_end_marker(
            segments.read(place, LogPosition(place.base, place.position + header.size), header.size).data
        )
        if ended:
            self.end(header, commit=ended[0], coordinator_epoch=ended[1], now_ms=header.max_timestamp_ms)

    def add(self, header: BatchHeader, place: LogPosition, now_ms: int) -> None:
        """A batch of records was written at `place`."""
        self._batches += 1
        self.counts[place.base] = self.counts.get(place.base, 0) + header.records
        if header.producer_id >= 0:
            self.producers.add(header, place, now_ms)

    def end(self, header: BatchHeader, *, commit: bool, coordinator_epoch: int, now_ms: int) -> None:
        """A marker was written."""
        self._batches += 1
        self.producers.end(header, commit=commit, coordinator_epoch=coordinator_epoch, now_ms=now_ms)

    def count(self, segments: LogSegments, log_start: int) -> int:
        """The records from `log_start` on."""
        hidden = 0
        if log_start > segments.bases[0]:
            for _, header in segments.headers(LogPosition(segments.bases[0], 0)):
                if header.base_offset >= log_start:
                    break
                if not header.attributes & CONTROL:
                    hidden += min(header.records, log_start - header.base_offset)
        return sum(count for base, count in self.counts.items() if base not in segments.lost) - hidden

    @property
    def is_unsaved(self) -> bool:
        """Whether a view waits for a sync of the segments."""
        return self._snapshot is not None or self._checkpoint is not None

    def snapshot(self, segments: LogSegments, damaged: Iterable[int] = ()) -> None:
        """Keep the view at the end of the log until `save` may write it."""
        self._snapshot, self._checkpoint = self._view(segments, damaged), None

    def checkpoint(self, segments: LogSegments, damaged: Iterable[int], synced: int) -> None:
        """Save the view periodically. Unlike in `save`, `synced` must come from a sync: the high watermark can be
        ahead of the disk, and after a power cut the file would list records that do not exist.
        """
        entries = len(self.producers.known) + len(self.producers.aborted) + len(self.counts)
        if self._checkpoint is None and self._batches >= max(CHECKPOINT_BATCHES, BATCHES_PER_ENTRY * entries):
            self._checkpoint = self._view(segments, damaged)
        if self._checkpoint and self._checkpoint[0] <= synced:
            self._snapshot, self._checkpoint = self._checkpoint, None
            self.save(synced)

    def _view(self, segments: LogSegments, damaged: Iterable[int]) -> tuple[int, dict[str, Any]]:
        self._batches = 0
        offset = segments.active.next_offset
        counts = {str(base): count for base, count in self.counts.items()}
        sizes = {str(base): segments.must_have(base) for base in segments.bases}
        facts = {
            "schema": SCHEMA,
            "offset": offset,
            "counts": counts,
            "sizes": sizes,
            "damaged": sorted(damaged),
            "cleaned_to": self.cleaned_to,
        }
        return offset, {**facts, **self.producers.encode()}

    def save(self, synced: int) -> None:
        """Write the snapshot if the log is on the disk up to there."""
        if self._snapshot and self._snapshot[0] <= synced:
            data, self._snapshot = json.dumps(self._snapshot[1]).encode(), None
            try:
                replace(self.folder / STATE_NAME, data, durable=False)
            except OSError:
                return  # the next start will read more headers

    def start_at(self, offset: int) -> None:
        """Records below `offset` are deleted, durably. OSError leaves the start as it was."""
        if offset == self.log_start:
            return
        path, data = self.folder / START_NAME, str(offset).encode()
        try:
            replace(path, data, durable=True)
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
            if path.exists() and (size := path.stat().st_size):
                with path.open("r+b", buffering=0) as file:  # a write within one sector is atomic
                    file.write(data.ljust(size))
                    os.fdatasync(file.fileno())
            else:
                disk_reserve.replace(path, data, durable=True)
        self.log_start = offset

    def allocate_start(self) -> None:
        """Create `log-start` if it is missing, so that it can be overwritten on a full disk."""
        if not (self.folder / START_NAME).exists():
            with suppress(OSError):
                replace(self.folder / START_NAME, str(self.log_start).encode(), durable=False)
