"""Presents a journal that another process writes as a read-only topic partition.

This exposes requests, events and logs as topics without copying them, and without blocking their writers. Writers send
no notifications: `refresh` polls cheaply, and `Log.refresh` calls it for each journal that has readers. The class
implements the read half of `Partition`'s API. Read next: `reader.py`.
"""

from pathlib import Path
from typing import NoReturn

from headworks.errors import Corrupt, NotFound, Refused
from headworks.streams.log.isolation import COMMITTED, UNCOMMITTED, Fetched, visible_records
from headworks.streams.log.joined_writes import AppendResult, ValidatedBatches
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.open_files import exhaustion_reported
from headworks.streams.log.producer_state import OpenTransaction
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.segment import base_offsets, path_of, size_of
from headworks.streams.log.validation import LEADER_EPOCH
from headworks.streams.log.waiting_calls import Call, WaitingCalls


class JournalPartition:
    """A journal with the read API of a partition. Obtain it from `Log.partition`."""

    read_only = True
    internal = True
    closed = False
    broken = ""
    leader_epoch = LEADER_EPOCH
    number = 0
    descriptors = 1  # the file that was read last

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self.in_use = True  # see `open_files.py`
        self._reader = JournalReader(directory)
        self._waiting = WaitingCalls()
        self._seen: tuple[int, int] = (-1, -1)
        self.high_watermark = 0  # until `Log.partition` first calls `refresh`

    @property
    def log_start(self) -> int:
        return self._reader.first_offset()

    @property
    def end(self) -> int:
        return self.high_watermark

    @property
    def last_stable_offset(self) -> int:
        return self.high_watermark

    @property
    def size_bytes(self) -> int:
        return size_of(self.folder)

    def count(self) -> int:
        """The number of retained records."""
        return self.high_watermark - self.log_start

    @property
    def watched(self) -> bool:
        """Whether a client waits for new records."""
        return bool(self._waiting)

    def release(self) -> bool:
        """Close the file until it is needed."""
        self._reader.close()
        return True

    @exhaustion_reported("inspect a journal")
    def refresh(self) -> None:
        """Check whether the journal has grown, and run the waiting callbacks."""
        newest = max(base_offsets(self.folder), default=-1)
        try:
            seen = (newest, path_of(self.folder, newest).stat().st_size if newest >= 0 else 0)
        except FileNotFoundError:  # removed concurrently
            return
        if seen == self._seen:
            return
        try:
            end = self._reader.next_offset()
        except Corrupt:
            self._waiting.changed()
            raise
        self._seen = seen
        if end <= self.high_watermark:
            return
        self.high_watermark = end
        self._waiting.reached(end)
        self._waiting.changed()

    def when(self, offset: int, call: Call) -> None:
        """Run `call` once the high watermark reaches `offset`."""
        if offset <= self.high_watermark:
            call()
        else:
            self._waiting.at(offset, call)

    def on_advance(self, call: Call) -> Call:
        """Run `call` at the next advance. Return a function that cancels it."""
        return self._waiting.on_change(call)

    @exhaustion_reported("read a journal")
    def read(self, offset: int, bytes_max: int, *, isolation: int = UNCOMMITTED) -> Fetched:
        """Fetch complete batches from `offset` on, or raise `NotFound` if it is out of range."""
        first = self.log_start
        if not first <= offset <= self.high_watermark:
            raise NotFound(
                f"cannot read offset {offset} of {self.folder}: the valid range is {first} to {self.high_watermark}",
                code="offset_out_of_range",
                first=first,
                end=self.high_watermark,
            )
        data = b""
        if offset < self.high_watermark:
            batches = self._reader.batches(offset, bytes_max)
            data = b"".join([batch.data for batch in batches if batch.header.base_offset < self.high_watermark])
        return Fetched(data, self.high_watermark, self.high_watermark, first, [])

    def records(self, offset: int, bytes_max: int = 1 << 20, *, isolation: int = COMMITTED) -> list[Record]:
        """Like `read`, but decode the records."""
        return visible_records(self.read(offset, bytes_max).records, offset, [])[0]

    @exhaustion_reported("read a journal")
    def offset_at(self, timestamp_ms: int, *, isolation: int = UNCOMMITTED) -> tuple[int, int] | None:
        """The timestamp and offset of the first record at or after `timestamp_ms`."""
        offset = self._reader.find(timestamp_ms)
        records = self._reader.read(offset, 1)
        return (records[0].timestamp_ms, records[0].offset) if records else None

    @exhaustion_reported("read a journal")
    def newest(self) -> tuple[int, int] | None:
        """Like `Partition.newest`, but searches only the last batch, because journals are in time order."""
        last = self._reader.last_batch()
        if last is None:
            return None
        newest = max(unpack(last.data), key=lambda record: record.timestamp_ms)
        return newest.timestamp_ms, newest.offset

    def transactions(self) -> list[OpenTransaction]:
        """Always empty, because journals have no transactions."""
        return []

    def append(self, batches: object, *, now_ms: int) -> AppendResult:
        """Raise `Refused`: the topic is read-only."""
        self._refuse()

    def validate(self, batches: object, *, now_ms: int) -> ValidatedBatches:
        """Raise `Refused`: the topic is read-only."""
        self._refuse()

    def write(self, records: object, *, now_ms: int, coordinator: bool = False) -> AppendResult:
        """Raise `Refused`: the topic is read-only."""
        self._refuse()

    def end_transaction(
        self, producer_id: int, epoch: int, *, commit: bool, now_ms: int, coordinator_epoch: int = 0
    ) -> AppendResult:
        """Raise `Refused`: the topic is read-only."""
        self._refuse()

    def delete_records(self, before: int) -> int:
        """Raise `Refused`: the topic is read-only."""
        self._refuse()

    def _refuse(self) -> NoReturn:
        raise Refused("cannot write to this topic: only the platform may write to it", code="read_only")

    def close(self) -> None:
        """Close the open file."""
        self._reader.close()
