"""A partition: an ordered sequence of records, written by one thread and read by many clients.

Appends go straight to the page cache. The *high watermark* follows once they are durable (but see `commit_decided`),
and clients see nothing above it. With `durability = group`, all pending appends share the next sync; `each` syncs
inside `append`; `none` does not wait. Acknowledged records survive kill -9 and, except with `none`, a power failure.

Only the owner thread calls into this module, except that the sync thread calls `sync`; see `partition_sync.py`.

Read next: `segments.py` (storage), `validation.py` and `producer_state.py` (write checks), `joined_writes.py` (write
coalescing) and `log.py` (all partitions).
"""

import errno
from collections.abc import Callable, Sequence
from pathlib import Path

from headworks.errors import Corrupt, Error, NotFound, Refused, Unavailable
from headworks.streams.log.deleted_spans import DeletedSpans, StagePositions
from headworks.streams.log.isolation import COMMITTED, UNCOMMITTED, Fetched, visible_records
from headworks.streams.log.joined_writes import (
    WRITE_BYTES_MAX,
    AppendResult,
    ValidatedBatches,
    assign_offsets,
    group_batches,
)
from headworks.streams.log.log_cleaner import finish_replacement
from headworks.streams.log.open_files import exhausted, is_exhausted
from headworks.streams.log.partition_state import PartitionState
from headworks.streams.log.partition_sync import MAGIC_POSITION, ConditionalBatch, LogEnd, PartitionSync
from headworks.streams.log.producer_state import LogPosition, OpenTransaction
from headworks.streams.log.record_batch import BatchHeader, Buffer, Record, pack, read_header, seal
from headworks.streams.log.recovery.inventory import Inventory
from headworks.streams.log.recovery.known_damage import damaged_segments, removed_segments
from headworks.streams.log.segment import Truncation
from headworks.streams.log.segments import LogSegments
from headworks.streams.log.topic_settings import TopicSettings
from headworks.streams.log.transaction_marker import end_marker
from headworks.streams.log.validation import LEADER_EPOCH, set_offset, validate
from headworks.streams.log.waiting_calls import Call, WaitingCalls

COORDINATOR_EPOCH = 0  # the transaction coordinator never moves
CHANGED = {errno.ENOENT, errno.ESTALE}  # another program changed the files while they were closed


class Partition:
    """A writable partition. Obtain it from `Log.partition`."""

    read_only = False

    def __init__(
        self, directory: Path, settings: TopicSettings, request_sync: Callable[[Partition], None], *, internal: bool
    ) -> None:
        self.folder, self.settings, self.internal = directory, settings, internal
        self.number = int(directory.name.rpartition("-")[2])
        self.broken = ""
        self.refusal = ""  # why producers must wait: see `broker/disk_pressure.py`
        self.closed = False
        self.cleaning = False  # a compaction is running; see `compaction_jobs.py`
        self.sync_requested = False  # queued for the sync thread
        self.rolled = False  # a segment was rolled since the last `Log.advance`
        self.in_use = True  # see `open_files.py`
        self.stage_positions: Callable[[], StagePositions] = StagePositions
        self._request_sync = request_sync
        self._waiting, self._waiting_for_disk = WaitingCalls(), WaitingCalls()
        self.disk = PartitionSync(directory, lambda: self._written)
        try:
            finish_replacement(directory)
            inventory = Inventory(directory)
            self.segments = LogSegments(directory, inventory)
        except BaseException:
            self.disk.close()
            raise
        try:
            self._begin(inventory)
        except BaseException:
            self.disk.close()
            self.segments.close()
            raise

    def _begin(self, inventory: Inventory) -> None:
        """Load the existing segments."""
        directory, point = self.folder, inventory.point
        self.disk.point_base = point.base_offset if point else self.segments.bases[0]
        self.truncation: Truncation | None = self.segments.truncation
        self.damage = damaged_segments(self.segments, inventory)  # known corruption, by segment
        self._seen_ns = 0  # the directory's mtime at the last check
        self.began_ms = self.segments.active.first_timestamp_ms  # approximate time of the active segment's first record
        self._written = LogEnd(self.segments.active.next_offset, self.segments.end_position, self.segments.active)
        self._flushed = self._written
        self.state = PartitionState.load(directory, self.segments, inventory)
        self.log_start = max(self.state.log_start, self.segments.bases[0])
        self.deleted = DeletedSpans(directory, self.log_start)
        self._hw = self._stable = (0, LogPosition(-1, 0))
        end_position = self.segments.end_position
        is_synced = point and (point.base_offset, point.synced) == end_position
        if (is_synced or end_position == (0, 0)) and not self.truncation:  # an empty partition has nothing to sync yet
            self.disk.synced = self.disk.durable = self._written
        else:
            self.sync()
        self._advance_watermarks(self._written)
        if self.state.replayed:  # so that the replayed batches may be deleted before the next snapshot
            self.snapshot()
            self.state.save(self.end)

    def snapshot(self) -> None:
        """Take a state snapshot, to be saved once the log is synced that far."""
        self.state.snapshot(self.segments, self.damage)

    def save_state(self) -> None:
        """Write the snapshot now if the segments are synced that far, otherwise after the sync that this requests."""
        self.state.save(self.high_watermark if self.settings.durability == "none" else self.segments_end)
        if self.state.is_unsaved:
            self.request_sync()

    # --- state ------------------------------------------------------------------------------------------------------

    @property
    def leader_epoch(self) -> int:
        return LEADER_EPOCH

    @property
    def end(self) -> int:
        """The log end offset, which the next record will get."""
        return self._written.end

    @property
    def high_watermark(self) -> int:
        """The offset below which records are visible to clients."""
        return self._hw[0]

    @property
    def synced_end(self) -> int:
        """The offset below which records are durable, in their segment or in the redo log."""
        return self.disk.durable.end if self.disk.durable else 0

    @property
    def segments_end(self) -> int:
        """The offset below which the segments themselves are synced. `state.json` must not describe later records."""
        return self.disk.synced.end if self.disk.synced else 0

    @property
    def fits_redo_log(self) -> bool:
        """Whether the next sync may go through the redo log."""
        is_waiting = self.settings.durability != "group" or self.state.is_unsaved  # for a sync of the segment
        return not is_waiting and self.disk.has_small_tail(self._written)

    @property
    def last_stable_offset(self) -> int:
        """The offset below which no record belongs to an open transaction."""
        return self._stable[0]

    @property
    def safe_base(self) -> int:
        """Segments before this base offset are durable and contain no open transaction."""
        return self._stable[1].base

    @property
    def size_bytes(self) -> int:
        return sum(self.segments.size_of(base) for base in self.segments.bases)

    def count(self) -> int:
        """The number of records, excluding markers."""
        return self.state.count(self.segments, self.log_start)

    # --- writing ----------------------------------------------------------------------------------------------------

    def append(self, batches: Buffer, *, now_ms: int) -> AppendResult:
        """Append a producer's record batches. A writable buffer is patched in place."""
        return self._append_one(self.validate(batches, now_ms=now_ms), now_ms, sync=True)

    def _append_one(
        self, batches: ValidatedBatches, now_ms: int, *, sync: bool, after: Sequence[Partition] = ()
    ) -> AppendResult:
        (outcome,) = self._append([batches], now_ms, sync=sync, after=after)
        if isinstance(outcome, Error):
            raise outcome
        return outcome

    def validate(self, batches: Buffer, *, now_ms: int) -> ValidatedBatches:
        """Prepare batches for `append_all`. Raise `Refused` if they may not be written."""
        if self.internal:
            raise Refused(f"cannot write to {self.folder.name}: it is an internal topic", code="read_only")
        if self.refusal:
            raise Unavailable(f"cannot write to {self.folder.name}: {self.refusal}", code="disk")
        data = memoryview(batches)
        return ValidatedBatches(
            memoryview(bytearray(data)) if data.readonly else data, validate(data, self.settings, now_ms)
        )

    def append_all(self, writes: Sequence[ValidatedBatches], *, now_ms: int) -> list[AppendResult | Error]:
        """Write the batches of several producers in this order; return the result of each."""
        bytes_max = 0 if self.settings.durability == "each" else min(WRITE_BYTES_MAX, self.settings.segment_bytes)
        return [outcome for group in group_batches(writes, bytes_max) for outcome in self._append(group, now_ms)]

    def _append(
        self, group: list[ValidatedBatches], now_ms: int, *, sync: bool = True, after: Sequence[Partition] = ()
    ) -> list[AppendResult | Error]:
        time_ms = now_ms if self.settings.append_time else -1
        try:
            self._check_writable()
            outcomes, data, headers = assign_offsets(group, self.state.producers, self.end, time_ms, self.log_start)
            if headers:
                self._make_room(len(data), now_ms)
                position = self.segments.end_position
                self._write(data, headers, after)
                for header in headers:
                    self.state.add(header, position, now_ms)
                    position = LogPosition(position.base, position.position + header.size)
                if sync:
                    self.request_sync()
        except Unavailable as error:
            return [error] * len(group)
        return outcomes

    def write(
        self,
        records: Sequence[Record],
        *,
        now_ms: int,
        coordinator: bool = False,
        sync: bool = True,
        after: Sequence[Partition] = (),
    ) -> AppendResult:
        """Write records as one batch.

        `coordinator` marks the broker's own writes, which alone may go to internal topics. Only their size is checked,
        and without `sync` they become durable with the next write or `request_sync`. The batch survives a power failure
        only if the current records of the partitions in `after` do.
        """
        data = memoryview(bytearray(seal(pack(records), 0)))
        if not coordinator:
            return self.append(data, now_ms=now_ms)
        header = read_header(data) if len(data) <= self.settings.max_message_bytes else None
        headers = [header] if header else validate(data, self.settings, now_ms)
        return self._append_one(ValidatedBatches(data, headers), now_ms, sync=sync, after=after)

    def end_transaction(
        self, producer_id: int, epoch: int, *, commit: bool, now_ms: int, coordinator_epoch: int = COORDINATOR_EPOCH
    ) -> AppendResult:
        """Write the marker that ends a transaction. A duplicate is harmless."""
        offset = self._write_marker((producer_id, epoch), commit, coordinator_epoch, now_ms)
        self.request_sync()
        return AppendResult(offset, offset, -1, self.log_start, False)

    def commit_decided(self, producer_id: int, epoch: int, *, now_ms: int) -> None:
        """Like `end_transaction`, for a commit marker that the broker would rewrite at startup.

        A marker at the high watermark would get the same offset again, so it is exposed without a sync.
        """
        if self._write_marker((producer_id, epoch), True, COORDINATOR_EPOCH, now_ms) == self.high_watermark:
            self._advance_watermarks(self._written)
        else:
            self.request_sync()

    def _write_marker(self, ids: tuple[int, int], commit: bool, coordinator_epoch: int, now_ms: int) -> int:
        self._check_writable()
        self.state.producers.check_end(*ids, coordinator_epoch)
        data = memoryview(bytearray(end_marker(ids, commit=commit, coordinator_epoch=coordinator_epoch, now_ms=now_ms)))
        self._make_room(len(data), now_ms)
        header = read_header(data)
        assert header is not None
        header = set_offset(data, 0, header, self._written.end, -1)
        self._write(data, [header])
        self.state.end(header, commit=commit, coordinator_epoch=coordinator_epoch, now_ms=now_ms)
        return header.base_offset

    def _check_writable(self) -> None:
        if self.broken:
            raise Unavailable(f"cannot write to {self.folder.name}: {self.broken}", hint="restart the broker")

    def _make_room(self, size: int, now_ms: int) -> None:
        """Roll the active segment if it is full or too old."""
        if self.segments.active.size + size > self.settings.segment_bytes or self.is_old(now_ms):
            self.roll()
        if not self.segments.active.size:
            self.began_ms = now_ms
            self.state.allocate_start()

    def is_old(self, now_ms: int) -> bool:
        """Whether the active segment is due to roll because of its age.

        Record timestamps are ignored; otherwise a client that backfills old data would start a segment with each write.
        """
        self.began_ms = min(self.began_ms, now_ms)  # the clock may have been set back
        return self.segments.active.size > 0 and now_ms - self.began_ms > self.settings.segment_ms

    def roll(self) -> None:
        """Start a new segment, unless the active one is empty."""
        if not self.segments.active.size:
            return
        if self.disk.conditional:  # readers would report an invalid batch in a finished segment as corrupt
            self._sync_or_break()
        try:
            self.disk.rolled(self.segments.roll())
        except OSError as error:
            raise self._disk_error(error) from error
        self.rolled = True
        self._written = LogEnd(self._written.end, self.segments.end_position, self.segments.active)
        self.snapshot()
        self.request_sync()
        self.request_late_sync()

    def _write(self, data: memoryview, headers: list[BatchHeader], after: Sequence[Partition] = ()) -> None:
        self.in_use = True
        if after:
            data[MAGIC_POSITION] = 0
        try:
            self.segments.active.extend(data, headers)
        except OSError as error:
            raise self._disk_error(error) from error
        if after:
            prerequisites = {other.disk: other.end for other in after}
            self.disk.conditional.append(ConditionalBatch(self.segments.active, self._written.place, prerequisites))
        self._written = LogEnd(headers[-1].last_offset + 1, self.segments.end_position, self.segments.active)

    def _disk_error(self, error: OSError, action: str = "write to") -> Unavailable:
        if is_exhausted(error):
            return exhausted(f"{action} {self.folder.name}", error)
        if error.errno in CHANGED:
            self.abandon()
        return Unavailable(
            f"cannot {action} {self.folder}: {error.strerror}",
            hint="check the free disk space",
            code="disk",
            file=str(self.folder),
        )

    def request_sync(self) -> None:
        """Make the written records durable, according to the topic's `durability`."""
        durability = self.settings.durability
        if durability == "group":
            if not self.sync_requested:
                self.sync_requested = True
                self._request_sync(self)
        elif durability == "each":
            self.flush()
        else:
            self._advance_watermarks(self._written)

    def flush(self) -> None:
        """Sync now, and advance the high watermark."""
        self.advance(self._sync_or_break())

    def _sync_or_break(self) -> LogEnd:
        try:
            return self.sync()
        except OSError as error:
            self.broken = f"fsync failed ({error.strerror})"
            raise Unavailable(f"cannot sync {self.folder}: {error.strerror}", code="broken") from error

    def request_late_sync(self) -> None:
        """Request the sync of each maintenance round that replaces per-write syncs under `durability = none`."""
        if self.settings.durability == "none" and self._written != self._flushed and not self.sync_requested:
            self._flushed = self._written
            self.sync_requested = True
            self._request_sync(self)

    # --- becoming durable -------------------------------------------------------------------------------------------

    @property
    def is_calm(self) -> bool:
        """Whether at most two clients are waiting and no sync is running."""
        return len(self._waiting) <= 2 and not self.disk.lock.locked()

    def sync(self) -> LogEnd:
        """Sync all writes so far, from any thread. After an OSError, the state of the disk is unknown."""
        return self.disk.sync()

    @property
    def descriptors(self) -> int:
        """The number of open files."""
        return self.segments.descriptors

    def release(self) -> bool:
        """Close all files until they are needed. Return False during a sync."""
        if not self.disk.lock.acquire(blocking=False):
            return False
        try:
            self.disk.release()
            self.segments.release()
        finally:
            self.disk.lock.release()
        return True

    def advance(self, written: LogEnd) -> None:
        """Apply the result of a finished sync."""
        if (written.end, written.place) > self._hw:
            self._advance_watermarks(written)
        self.state.save(self.segments_end)
        if not self.broken:
            self.state.checkpoint(self.segments, self.damage, self.segments_end)
        self._waiting_for_disk.reached(written.end)

    def _advance_watermarks(self, written: LogEnd) -> None:
        """Raise the high watermark and the last stable offset, and run the callbacks that wait for it."""
        before = self._hw[0], self._stable[0]
        self._hw = (written.end, written.place)
        self._find_stable()
        self._waiting.reached(written.end)
        if before != (self._hw[0], self._stable[0]):
            self._waiting.changed()

    def _find_stable(self) -> None:
        unstable = self.state.producers.unstable(self._hw[0])
        if unstable and unstable.first_offset < self._hw[0]:
            self._stable = (unstable.first_offset, unstable.place)
        else:
            self._stable = self._hw

    def when(self, offset: int, call: Call) -> None:
        """Run `call` once the high watermark reaches `offset`."""
        if offset <= self._hw[0]:
            call()
        else:
            self._waiting.at(offset, call)

    def when_synced(self, call: Call) -> None:
        """Run `call` once all writes so far are as durable as the topic requires."""
        if self.closed or self.synced_end == self.end or self.settings.durability == "none":
            call()
        else:
            self._waiting_for_disk.at(self.end, call)
            self.request_sync()

    def on_advance(self, call: Call) -> Call:
        """Run `call` when the high watermark or last stable offset next rises. Return a function that cancels it."""
        return self._waiting.on_change(call)

    # --- reading ----------------------------------------------------------------------------------------------------

    def read(self, offset: int, bytes_max: int, *, isolation: int = UNCOMMITTED) -> Fetched:
        """Fetch complete batches, starting with the one that contains `offset`.

        The first batch may exceed `bytes_max`. The result is empty between the high watermark and the log end.
        """
        end, limit = self._stable if isolation else self._hw
        if not self.log_start <= offset <= self._written.end:
            raise self._out_of_range(offset)
        if offset >= end:
            return Fetched(b"", self._hw[0], self._stable[0], self.log_start, [])
        self.in_use = True
        try:
            data, following = self.segments.fetch(offset, limit, end, bytes_max)
        except OSError as error:
            raise self._disk_error(error, "read") from error
        aborted: list[tuple[int, int]] = []
        if isolation and self.state.producers.aborted:
            aborted = self.state.producers.aborted_in(offset, following)
        return Fetched(data, self._hw[0], self._stable[0], self.log_start, aborted)

    def records(self, offset: int, bytes_max: int = 1 << 20, *, isolation: int = COMMITTED) -> list[Record]:
        """Verify and decode records from `offset` on. The result is empty only if there is nothing to read yet."""
        while True:
            fetched = self.read(offset, bytes_max, isolation=isolation)
            if not fetched.records:
                return []
            try:
                records, next_offset = visible_records(fetched.records, offset, fetched.aborted if isolation else [])
            except Corrupt as error:
                raise Corrupt(f"{error.message}, in {self.folder}", **error.detail) from error
            if records:
                return records
            offset = next_offset

    def _out_of_range(self, offset: int) -> NotFound:
        return NotFound(
            f"cannot read offset {offset} of {self.folder.name}: the valid range is {self.log_start} to {self.end}",
            code="offset_out_of_range",
            first=self.log_start,
            end=self.end,
        )

    def offset_at(self, timestamp_ms: int, *, isolation: int = UNCOMMITTED) -> tuple[int, int] | None:
        """The timestamp and offset of the first record at or after `timestamp_ms`."""
        end, limit = self._stable if isolation else self._hw
        return self.segments.first_not_older(timestamp_ms, range(self.log_start, end), limit)

    def newest(self) -> tuple[int, int] | None:
        """(timestamp, offset) of the record with the largest timestamp."""
        newest_ms = max((self.segments.newest_ms(base) for base in self.segments.bases), default=-1)
        if newest_ms < 0:
            return None
        end, limit = self._hw
        return self.segments.first_not_older(newest_ms, range(self.log_start, end), limit, markers=True)

    # --- maintenance ------------------------------------------------------------------------------------------------

    def delete_records(self, before: int) -> int:
        """Delete the records below `before` (-1 for the last stable offset), and return the new log start offset.

        Needs no free space. Whole segments are removed before this returns; after an error, a retry completes the job.
        """
        before = self.last_stable_offset if before == -1 else before
        if not 0 <= before <= self.last_stable_offset:
            raise self._out_of_range(before)
        try:
            if before > self.log_start:
                self._store_start(before)
                self.log_start = before
            self.drop_unused_segments()  # first, in case the next segment needs their inodes
            if self.log_start == self.end and self.size_bytes:
                self.roll()  # so that no deleted bytes remain on disk
                self.flush()  # a segment is removed only after its successor is durable
                self.drop_unused_segments()
        except OSError as error:
            raise self._disk_error(error, "delete records of") from error
        return self.log_start

    def drop_unused_segments(self) -> None:
        """Remove segments that lie before the start of the log."""
        bases = self.segments.bases
        self.save_state()  # the state cannot be replayed from deleted segments
        self._store_start(self.log_start)  # first, or they would be reported as lost
        while len(bases) > 1 and bases[1] <= self.log_start and bases[0] < self.safe_base:
            self.state.counts.pop(bases[0], None)
            self.damage.pop(bases[0], None)
            self.segments.drop(bases[0])
        self.deleted.save()  # the disk may have been full

    def _store_start(self, offset: int) -> None:
        offsets = range(max(self.state.log_start, self.segments.bases[0]), offset)
        if offsets and not self.internal:
            self.deleted.add(offsets, self.segments, self.state.producers, self.stage_positions())
        self.state.start_at(offset)

    def check_files(self) -> None:
        """Detect removed files, and close the partition if they cannot be rewritten."""
        self.folder.mkdir(exist_ok=True)
        changed_ns = self.folder.stat().st_mtime_ns
        if changed_ns != self._seen_ns:
            try:
                self.damage |= removed_segments(self.segments)
            except OSError as error:
                if error.errno not in CHANGED:
                    raise
                self.abandon()  # reopening reports what is missing
            self._seen_ns = changed_ns

    def transactions(self) -> list[OpenTransaction]:
        """The open transactions, oldest first."""
        return self.state.producers.transactions()

    def close(self) -> None:
        """Sync, save the producer state, and close."""
        try:
            if not self.broken:
                self.advance(self.sync())
                self.snapshot()
                self.state.save(self.end)
        finally:
            self.abandon()

    def abandon(self) -> None:
        """Close without syncing, as when the topic is deleted. Waiting callbacks run and find `closed` set."""
        with self.disk.lock:
            if self.closed:
                return
            self.closed = True
            self.broken = self.broken or "it is closed"
            self.disk.close()
            self.segments.close()
        for call in (*self._waiting.take_all(), *self._waiting_for_disk.take_all()):
            call()
