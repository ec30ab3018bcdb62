"""The state of a partition: its producers, transactions, record counts and log start offset.

Everything but the log start can be derived from the batch headers. `state.json` is only a snapshot at one offset, from
which the rest is replayed. It is never written before the log is synced up to that offset, because it must not describe
records that a power failure could lose. If it is missing or corrupt, all headers are read. It also lists the segments,
so that `recovery/inventory.py` can detect a missing one. A checkpoint every few thousand batches keeps the replay
short.

The log start moves when a client or retention deletes records. It cannot be derived, so it is written to `log-start`
before files are removed. That file is allocated with the first record, so that deletion needs no free space.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.foundation import disk_reserve
from headworks.foundation.disk_space import DISK_FULL
from headworks.foundation.files import replace
from headworks.native.files import sync_data
from headworks.streams.log.producer_state import CONTROL, LogPosition, ProducerStates
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.inventory import SCHEMA, START_NAME, STATE_NAME, Inventory
from headworks.streams.log.segments import ANY, LogSegments
from headworks.streams.log.transaction_marker import read_end_marker

CHECKPOINT_BATCHES = 4096
BATCHES_PER_ENTRY = 4  # a state with many producers, aborted transactions or segments is saved less often


class PartitionState:
    """The state of one partition, updated after each written batch."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self.producers = ProducerStates()
        self.counts: dict[int, int] = {}  # records of each segment, without markers
        self.log_start = 0
        self.cleaned_to = 0  # the end of the compacted range; a full replay resets it, which only costs extra work
        self.replayed = False  # the log extended beyond the last snapshot
        self._snapshot: tuple[int, dict[str, Any]] | None = None  # not yet saved
        self._checkpoint: tuple[int, dict[str, Any]] | None = None  # also unsaved, and newer than the snapshot
        self._batches = 0  # since either was taken

    @classmethod
    def load(cls, directory: Path, segments: LogSegments, inventory: Inventory) -> PartitionState:
        """Restore the last snapshot and replay the batches after it."""
        self = cls(directory)
        self.log_start = inventory.log_start
        offset = self._restore(segments, inventory.state)
        self.replayed = offset < segments.active.next_offset
        if self.replayed:
            for position, header in segments.headers(segments.locate(offset, ANY)):
                if position not in segments.bad:
                    self._replay(segments, position, header)
        return self

    def _restore(self, segments: LogSegments, data: dict[str, Any] | None) -> int:
        """Restore the snapshot if it is consistent with the log. Return the offset from which to replay."""
        try:
            if data is not None and data["offset"] <= segments.active.next_offset:
                self.producers = ProducerStates.decode(data)
                self.counts = {
                    int(base): count for base, count in data["counts"].items() if int(base) in segments.bases
                }
                self.cleaned_to = int(data["cleaned_to"])
                return int(data["offset"])
        except ValueError, KeyError, TypeError:
            pass
        (self.folder / STATE_NAME).unlink(missing_ok=True)
        self.producers, self.counts = ProducerStates(), {}
        return segments.bases[0]

    def _replay(self, segments: LogSegments, location: LogPosition, header: BatchHeader) -> None:
        if not header.attributes & CONTROL:
            self.add(header, location, header.max_timestamp_ms)
            return
        marker = read_end_marker(
            segments.read(location, LogPosition(location.base, location.position + header.size), header.size).data
        )
        if marker:
            self.end(header, commit=marker[0], coordinator_epoch=marker[1], now_ms=header.max_timestamp_ms)

    def add(self, header: BatchHeader, place: LogPosition, now_ms: int) -> None:
        """Account for a record batch written at `place`."""
        self._batches += 1
        self.counts[place.base] = self.counts.get(place.base, 0) + header.records
        if header.producer_id >= 0:
            self.producers.add(header, place, now_ms)

    def end(self, header: BatchHeader, *, commit: bool, coordinator_epoch: int, now_ms: int) -> None:
        """Account for a transaction marker."""
        self._batches += 1
        self.producers.end(header, commit=commit, coordinator_epoch=coordinator_epoch, now_ms=now_ms)

    def count(self, segments: LogSegments, log_start: int) -> int:
        """The number of records from `log_start` on."""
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
        """Whether a snapshot is waiting for the segments to be synced."""
        return self._snapshot is not None or self._checkpoint is not None

    def snapshot(self, segments: LogSegments, damaged: Iterable[int] = ()) -> None:
        """Capture the state at the log end, to be written by `save`."""
        self._snapshot, self._checkpoint = self._view(segments, damaged), None

    def checkpoint(self, segments: LogSegments, damaged: Iterable[int], synced: int) -> None:
        """Save a snapshot periodically.

        Unlike in `save`, `synced` must come from a real sync. The high watermark can be ahead of the disk, and after a
        power failure the file would list records that do not exist.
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
        """Write the snapshot if the log is synced up to its offset."""
        if self._snapshot and self._snapshot[0] <= synced:
            data, self._snapshot = json.dumps(self._snapshot[1]).encode(), None
            try:
                replace(self.folder / STATE_NAME, data, durable=False)
            except OSError:
                return  # the next start will read more headers

    def start_at(self, offset: int) -> None:
        """Durably move the log start to `offset`. After an OSError, it is unchanged."""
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
                    sync_data(file.fileno())
            else:
                disk_reserve.replace(path, data, durable=True)
        self.log_start = offset

    def allocate_start(self) -> None:
        """Create `log-start` if it is missing, so that it can be overwritten on a full disk."""
        if not (self.folder / START_NAME).exists():
            with suppress(OSError):
                replace(self.folder / START_NAME, str(self.log_start).encode(), durable=False)
