"""Process folders: the four folders in which a runtime process (boot, system, a session) stores its data.

    data/        its working data: a session's variables
    requests/    the requests that it got, again after each change
    scheduler/   requests that a clock will make
    triggers/    requests that an event will make

Each folder is a journal in the segment format with one writer. A `ProcessTable` is its view: the newest record of each
key counts, and a record without a value deletes the key. `refresh` writes all entries again now and then, so that old
segments can be removed. `archive` moves the records away and leaves the table empty; `restore` brings them back.

Formats: docs/contributors/formats/process-folders.md. Who uses this: `runtime_plans.py` (system and boot),
`headworks.session`.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from headworks import files
from headworks.errors import NotFound
from headworks.sizes import batches
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.segment import INDEX, LOG, TIMES, base_offsets, path_of, sync_folder

KEEP = Keep(segment_bytes_max=2 << 20, bytes_max=16 << 20)
BATCH_BYTES_MAX = 512 << 10


class ProcessTable:
    """The view of one folder, and its only writer. Not thread-safe."""

    def __init__(self, folder: Path, keep: Keep = KEEP) -> None:
        self.folder, self._keep = folder, keep
        self._journal = Journal.open(folder, keep)
        self.entries = entries(folder)
        self._fresh_bytes = keep.bytes_max if self.entries else 0  # since the last refresh; unknown means many
        if not self.entries:
            self._journal.retain()  # nothing there counts any more; `put` may never write enough to come to it

    @property
    def next_offset(self) -> int:
        """Up to where the view reflects the journal."""
        return self._journal.next_offset

    def put(self, changes: Mapping[str, Any], at: float) -> None:
        """Set these entries, None removes one: all of them or none. They outlive this process at once."""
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
        """Write every entry again, then let old segments go."""
        for some in cut(self.entries):
            records = [Record(key.encode(), _encoded(value), timestamp_ms=int(at * 1000)) for key, value in some]
            self._journal.append(records, durable=False)
        self._fresh_bytes = 0
        self._journal.retain()

    def archive(self, to: Path) -> int:
        """Put all records away in the folder `to`; how many. A death on the way leaves each in one of both places."""
        count = self._journal.next_offset - self._journal.first_offset
        self._journal.close()
        begin_segment(self.folder)
        self._journal = Journal.open(self.folder, self._keep)  # first, or a reader would miss the old segments now
        move_segments(self.folder, to)
        self.entries, self._fresh_bytes = {}, 0
        return count

    def restore(self, away: Path) -> int:
        """Bring back what `archive` put into `away`; how many records. What is newer than they still counts."""
        restore_segments(away, self.folder)
        self.entries, self._fresh_bytes = entries(self.folder), self._keep.bytes_max
        return self._journal.next_offset - self._journal.first_offset

    def close(self, *, durable: bool = True) -> None:
        """Give the folder back, unless told otherwise with everything on the disk."""
        self._journal.close(durable=durable)


def records(folder: Path) -> Iterator[Record]:
    """All records of a journal that may be written to now."""
    with JournalReader(folder) as reader:
        offset = reader.first_offset()
        while some := reader.read(offset):
            yield from some
            offset = some[-1].offset + 1


def entries(folder: Path) -> dict[str, Any]:
    """The newest value of each key in a journal."""
    found: dict[str, Any] = {}
    try:
        for record in records(folder):
            key = (record.key or b"").decode()
            if record.value is None:
                found.pop(key, None)
            else:
                found[key] = msgspec.json.decode(record.value)
    except NotFound:  # old records went while we read them; what counts was written again before
        return entries(folder)
    return found


def begin_segment(folder: Path) -> None:
    """Finish the newest segment of a journal that no writer has open; the next record begins another."""
    with JournalReader(folder) as reader:
        path_of(folder, reader.next_offset()).touch()
    files.sync(folder)


def move_segments(folder: Path, to: Path) -> None:
    """Move all segments but the newest, the oldest first."""
    to.mkdir(mode=0o700, parents=True, exist_ok=True)
    for base in base_offsets(folder)[:-1]:
        for suffix in (INDEX, TIMES, LOG):
            if (path := path_of(folder, base, suffix)).exists():
                os.replace(path, to / path.name)
    files.sync_tree(to)
    sync_folder(folder)


def restore_segments(away: Path, folder: Path) -> None:
    """Move segments back, the newest first, so that a reader never sees a gap."""
    if not (known := base_offsets(away)):
        raise NotFound(f"cannot restore from {away}: no archive found", code="no_such_archive")
    for base in reversed(known):
        for suffix in (INDEX, TIMES, LOG):
            if (path := path_of(away, base, suffix)).exists():
                os.replace(path, folder / path.name)
    sync_folder(folder)
    away.rmdir()


def _encoded(value: Any) -> bytes | None:
    return None if value is None else msgspec.json.encode(value)


def cut(whole: Mapping[str, Any]) -> Iterator[list[tuple[str, Any]]]:
    """The entries, in parts that fit into one batch."""
    return batches(whole.items(), lambda entry: len(entry[0]) + len(_encoded(entry[1]) or b""), BATCH_BYTES_MAX)
