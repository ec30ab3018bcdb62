"""The four directories in which a runtime process (boot, system or a session) stores its data.

    data/        its working data: a session's variables
    requests/    the requests that it received, rewritten after each change
    scheduler/   scheduled requests
    triggers/    event-triggered requests

Each is a single-writer journal in the segment format. A `ProcessTable` is its materialized view: the newest record of a
key wins, and a record without a value is a tombstone. `refresh` periodically rewrites all entries so that old segments
can be deleted. `archive` moves the records out and empties the table; `restore` moves them back.

Formats: docs/contributors/formats/process-folders.md. Used by `runtime_plans.py` (system and boot) and
`headworks.session`.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import NotFound
from headworks.foundation import files
from headworks.foundation.sizes import batches
from headworks.native.files import replace_file
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.segment import INDEX, LOG, TIMES, base_offsets, path_of, sync_directory

KEEP = Keep(segment_bytes_max=2 << 20, bytes_max=16 << 20)
BATCH_BYTES_MAX = 512 << 10


class ProcessTable:
    """The view of one journal, and its only writer. Not thread-safe."""

    def __init__(self, directory: Path, keep: Keep = KEEP) -> None:
        self.folder, self._keep = directory, keep
        self._journal = Journal.open(directory, keep)
        self.entries = entries(directory)
        self._fresh_bytes = keep.bytes_max if self.entries else 0  # since the last refresh; assume many if unknown
        if not self.entries:
            self._journal.retain()  # all records are obsolete, and `put` may never write enough to trigger retention

    @property
    def next_offset(self) -> int:
        """The journal offset up to which the view is current."""
        return self._journal.next_offset

    def put(self, changes: Mapping[str, Any], at: float) -> None:
        """Set entries atomically; None deletes one. On return, the change survives a crash of this process."""
        data = [Record(key.encode(), _encoded(value), timestamp_ms=int(at * 1000)) for key, value in changes.items()]
        self._journal.append(data, durable=False)
        for key, value in changes.items():
            if value is None:
                self.entries.pop(key, None)
            else:
                self.entries[key] = msgspec.to_builtins(value)
        self._fresh_bytes += sum(len(record.value or b"") + len(record.key or b"") for record in data)
        if self._fresh_bytes > self._keep.bytes_max // 4:
            self.refresh(at)

    def refresh(self, at: float) -> None:
        """Rewrite every entry, then apply retention to the old segments."""
        for batch in cut(self.entries):
            records = [Record(key.encode(), _encoded(value), timestamp_ms=int(at * 1000)) for key, value in batch]
            self._journal.append(records, durable=False)
        self._fresh_bytes = 0
        self._journal.retain()

    def archive(self, to: Path) -> int:
        """Move all records to the directory `to` and return their count. A crash leaves each in one of the two."""
        count = self._journal.next_offset - self._journal.first_offset
        self._journal.close()
        begin_segment(self.folder)
        self._journal = Journal.open(self.folder, self._keep)  # first, or a reader would miss the moved segments
        move_segments(self.folder, to)
        self.entries, self._fresh_bytes = {}, 0
        return count

    def restore(self, away: Path) -> int:
        """Restore the records that `archive` moved to `away`, and return the total count. Newer records still win."""
        restore_segments(away, self.folder)
        self.entries, self._fresh_bytes = entries(self.folder), self._keep.bytes_max
        return self._journal.next_offset - self._journal.first_offset

    def close(self, *, durable: bool = True) -> None:
        """Close the journal, syncing it first if `durable`."""
        self._journal.close(durable=durable)


def records(directory: Path) -> Iterator[Record]:
    """Yield all records of a journal, which may have an active writer."""
    with JournalReader(directory) as reader:
        offset = reader.first_offset()
        while batch := reader.read(offset):
            yield from batch
            offset = batch[-1].offset + 1


def entries(directory: Path) -> dict[str, Any]:
    """The newest value of each key in a journal."""
    values: dict[str, Any] = {}
    try:
        for record in records(directory):
            key = (record.key or b"").decode()
            if record.value is None:
                values.pop(key, None)
            else:
                values[key] = msgspec.json.decode(record.value)
    except NotFound:  # retention removed old records during the read; the live ones were rewritten first
        return entries(directory)
    return values


def begin_segment(directory: Path) -> None:
    """Roll a closed journal, so that the next record starts a new segment."""
    with JournalReader(directory) as reader:
        path_of(directory, reader.next_offset()).touch()
    files.sync(directory)


def move_segments(directory: Path, to: Path) -> None:
    """Move all segments but the newest, the oldest first."""
    to.mkdir(mode=0o700, parents=True, exist_ok=True)
    for base in base_offsets(directory)[:-1]:
        for suffix in (INDEX, TIMES, LOG):
            if (path := path_of(directory, base, suffix)).exists():
                replace_file(path, to / path.name)
    files.sync_tree(to)
    sync_directory(directory)


def restore_segments(source: Path, directory: Path) -> None:
    """Move segments back, the newest first, so that a reader never sees a gap."""
    if not (bases := base_offsets(source)):
        raise NotFound(f"cannot restore from {source}: no archive found", code="no_such_archive")
    for base in reversed(bases):
        for suffix in (INDEX, TIMES, LOG):
            if (path := path_of(source, base, suffix)).exists():
                replace_file(path, directory / path.name)
    sync_directory(directory)
    source.rmdir()


def _encoded(value: Any) -> bytes | None:
    return None if value is None else msgspec.json.encode(value)


def cut(whole: Mapping[str, Any]) -> Iterator[list[tuple[str, Any]]]:
    """Split the entries into chunks that each fit into one batch."""
    return batches(whole.items(), lambda entry: len(entry[0]) + len(_encoded(entry[1]) or b""), BATCH_BYTES_MAX)
