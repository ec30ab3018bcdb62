"""Follows logs as they are written, for `hw logs -f`. Works in every process.

    with Follower(home, names, LogQuery(tail=10)) as follower:
        for line in follower.past(): …
        while True: follower.wait(60); for line in follower.lines(): …

Offsets restart if a user deletes a log's files, so each deletion is checked. Existing lines: `reader.py`.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from msgspec.structs import replace

from headworks.errors import NotFound
from headworks.host.output.files import (
    directory_of,
    instances,
    request_output,
)
from headworks.host.output.lines import Line
from headworks.host.output.reader import LogQuery, fitting_lines, merged_lines
from headworks.native import polling
from headworks.native.file_changes import DirectoryWatcher
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.scan import ScannedBatch
from headworks.streams.log.segment import base_offsets

POLL_INTERVAL_S = 1.0  # polling interval for instances without a log yet
LISTING_TIME_FRACTION = 0.05  # the fraction of time spent listing instances
REQUEST_INTERVAL_S = 3.0
REQUESTED_MAX = 50  # with more instances, steady writers keep waiting for their turn
READERS_OPEN = 128  # with more instances, files are closed after each read


class Follower:
    """Yields existing lines, then new ones, without gaps or duplicates.

    Each call of `lines` returns up to about `CHUNK_BYTES` per instance. Lines are returned as stored, so one marked
    `continued` is incomplete. A named instance need not have run yet. Without names, new instances are followed too.
    """

    def __init__(self, home: Path, names: Sequence[str] = (), wanted: LogQuery | None = None) -> None:
        self._home, self._names, self._query = home, list(names), replace(wanted or LogQuery(), unread=False)
        self._inotify = DirectoryWatcher()
        self._watched: dict[str, int] = {}  # watch descriptors of instances with a log
        self._parent_watches: dict[str, int] = {}  # for those without a log, watches on the parent directory
        self._pruned: set[str] = set()  # files were deleted; polled, as the directory may go too
        self._behind: set[str] = set()  # instances with more lines to read
        self._next_listing_at = 0.0
        self._requested_at: dict[str, float] = {}
        self._known = list(names)
        self._list()
        self._cursors = {name: LogCursor(directory_of(home, name) / "log") for name in self._known}
        for cursor in self._cursors.values():
            cursor.seek_to_end()

    def past(self) -> Iterator[Line]:
        """The matching lines that existed when this follower was created."""
        ends = {name: cursor.offset for name, cursor in self._cursors.items()}
        return merged_lines(self._home, self._known, self._query, ends)

    def lines(self) -> list[Line]:
        """The lines written since the last call, oldest first."""
        self._list()
        changed = self._inotify.read()
        if deleted_in := self._inotify.deleted_in:
            self._unwatch(deleted_in)
        lines: list[Line] = []
        for name in self._known:
            watch = self._watched.get(name, self._parent_watches.get(name))
            if watch is not None and watch not in changed and -1 not in changed and name not in self._behind:
                continue
            if name in self._pruned and not base_offsets(directory_of(self._home, name) / "log"):
                continue
            if name not in self._watched:
                self._watch(name)
            if name in self._pruned:
                self._pruned.remove(name)
                self._cursors[name].rewind_if_replaced()
            self._request_output(name)
            lines += self._read_new_lines(name)
        return sorted(lines, key=attrgetter("at"))

    def rest(self) -> Iterator[Line]:
        """Everything in the journals now. Writes are visible before their inotify event, so `lines` may lag."""
        self._behind.update(self._known)
        while lines := self.lines():
            yield from lines

    def wait(self, timeout_s: float) -> None:
        """Return when there may be new lines, at the latest after `timeout_s` or a second."""
        if self._behind - self._pruned:
            return
        polling.is_readable(self._inotify.fd, min(timeout_s, POLL_INTERVAL_S))

    def fileno(self) -> int:
        """For `select`: readable when there may be new lines."""
        return self._inotify.fd

    def close(self) -> None:
        self._inotify.close()
        for cursor in self._cursors.values():
            cursor.close()

    def __enter__(self) -> Follower:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _list(self) -> None:
        """Discover new instances, unless all were named. Throttled, because listing many is slow."""
        started = time.monotonic()
        if not self._names and started >= self._next_listing_at:
            self._known = instances(self._home)
            finished = time.monotonic()
            self._next_listing_at = finished + (finished - started) / LISTING_TIME_FRACTION

    def _request_output(self, name: str) -> None:
        now = time.monotonic()
        if len(self._known) <= REQUESTED_MAX and now - self._requested_at.get(name, 0.0) >= REQUEST_INTERVAL_S:
            self._requested_at[name] = now
            request_output(directory_of(self._home, name))

    def _watch(self, name: str) -> None:
        """Watch for new lines. If no watches are left, the instance is polled instead."""
        directory = directory_of(self._home, name)
        with suppress(OSError):
            if name not in self._parent_watches and not (directory / "log").exists():
                self._parent_watches[name] = self._inotify.watch(directory, touched=True)
            self._watched[name] = self._inotify.watch(directory / "log", touched=True)  # it may have appeared meanwhile
            if name in self._parent_watches:
                self._inotify.unwatch(self._parent_watches.pop(name))

    def _unwatch(self, deleted_in: set[int]) -> None:
        for watches in (self._watched, self._parent_watches):
            for name in [name for name, number in watches.items() if number in deleted_in]:
                self._inotify.unwatch(watches.pop(name))
                self._cursors[name].close()
                self._pruned.add(name)

    def _read_new_lines(self, name: str) -> list[Line]:
        directory = directory_of(self._home, name)
        cursor = self._cursors.setdefault(name, LogCursor(directory / "log"))
        lines: list[Line] = []
        while True:
            offset, batches = cursor.offset, cursor.read()
            for batch in batches:
                lines += fitting_lines(directory, batch, self._query, offset)
            if batches:
                self._behind.add(name)
            else:
                self._behind.discard(name)
                if len(self._cursors) > READERS_OPEN:
                    cursor.close()
            if lines or not batches:
                return lines if self._query.grep is None else list(filter(self._query.matches, lines))


class LogCursor:
    """Reads a journal forward from its start. `offset` is that of the next record."""

    def __init__(self, directory: Path) -> None:
        self._reader = JournalReader(directory)
        self._last: BatchHeader | None = None  # of the newest batch with records before `offset`
        self.offset = 0

    def seek_to_end(self) -> None:
        """Skip all existing records."""
        last = self._reader.last_batch()
        self._last, self.offset = last.header if last else None, self._reader.next_offset()

    def read(self) -> list[ScannedBatch]:
        """The next retained batches, or an empty list at the end."""
        while True:
            try:
                batches = self._reader.batches(self.offset)
            except NotFound as gone:
                self.offset = int(gone.detail["first"])
                continue
            if batches:
                self.offset = batches[-1].header.last_offset + 1
                self._last = next((batch.header for batch in reversed(batches) if batch.header.records), self._last)
            return batches

    def rewind_if_replaced(self) -> None:
        """After a deletion, reposition by timestamp if the last batch is no longer at its offset."""
        self.close()
        if self._last is None:
            self.offset = 0
            return
        with suppress(NotFound):  # retention has deleted it, and the offsets continue
            batches = self._reader.batches(self._last.base_offset, 1)
            if not batches or batches[0].header != self._last:
                self.offset = self._reader.find(self._last.max_timestamp_ms + 1)

    def close(self) -> None:
        """Close the file. The cursor remains usable."""
        self._reader.close()
