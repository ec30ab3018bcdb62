"""Follows logs as they are written, for `hw logs -f`. Works in every process.

    with Follower(home, names, LogQuery(tail=10)) as follower:
        for line in follower.past(): …
        while True: follower.wait(60); for line in follower.lines(): …

Offsets begin again when a person removes the files of a log, so each deletion is checked. Old lines: `reader.py`.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from msgspec.structs import replace

from headworks import polling
from headworks.errors import NotFound
from headworks.host.inotify import Inotify
from headworks.host.output.files import (
    folder_of,
    instances,
)
from headworks.host.output.lines import Line
from headworks.host.output.reader import LogQuery, fitting_lines, merged_lines
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import BatchHeader
from headworks.streams.log.recovery.scan import ScannedBatch
from headworks.streams.log.segment import base_offsets

LOOK_EVERY_S = 1.0  # instances without a log yet are looked at so often
LISTING_SHARE = 0.05  # of the time, for finding new instances among many
READERS_OPEN = 128  # a follower of more instances closes their files after each look


class Follower:
    """Existing lines, then new ones as they are written, without gaps or repetitions. A call of `lines` returns about
    `CHUNK_BYTES` of each instance at most, and the next one what follows.

    Lines come as they are stored: one with `continued` continues in a later one. A named instance need not have run
    yet. With no names, instances that appear later are followed too.
    """

    def __init__(self, home: Path, names: Sequence[str] = (), wanted: LogQuery | None = None) -> None:
        self._home, self._names, self._wanted = home, list(names), replace(wanted or LogQuery(), unread=False)
        self._inotify = Inotify()
        self._watched: dict[str, int] = {}  # instances with a log: the numbers of their notices
        self._awaited: dict[str, int] = {}  # those without one: the same for the folder in which it will appear
        self._pruned: set[str] = set()  # files were deleted: polled until they have a log, as the folder may go, too
        self._behind: set[str] = set()  # instances with more than one call returns
        self._list_again_at = 0.0
        self._known = list(names)
        self._list()
        self._cursors = {name: LogCursor(folder_of(home, name) / "log") for name in self._known}
        for cursor in self._cursors.values():
            cursor.seek_to_end()

    def past(self) -> Iterator[Line]:
        """The wanted lines from before this follower was made."""
        ends = {name: cursor.offset for name, cursor in self._cursors.items()}
        return merged_lines(self._home, self._known, self._wanted, ends)

    def lines(self) -> list[Line]:
        """What came since the last call, the oldest first."""
        self._list()
        noticed = self._inotify.read()
        if deleted_in := self._inotify.deleted_in:
            self._unwatch(deleted_in)
        out: list[Line] = []
        for name in self._known:
            number = self._watched.get(name, self._awaited.get(name))
            if number is not None and number not in noticed and -1 not in noticed and name not in self._behind:
                continue
            if name in self._pruned and not base_offsets(folder_of(self._home, name) / "log"):
                continue
            if name not in self._watched:
                self._watch(name)
            if name in self._pruned:
                self._pruned.remove(name)
                self._cursors[name].rewind_if_replaced()
            out += self._new(name)
        return sorted(out, key=attrgetter("at"))

    def rest(self) -> Iterator[Line]:
        """All that the journals have by now. Linux shows written bytes a moment before it sends their notice, so a
        caller that has seen the last line in a journal cannot rely on `lines`.
        """
        self._behind.update(self._known)
        while lines := self.lines():
            yield from lines

    def wait(self, timeout_s: float) -> None:
        """Return when there may be new lines, at the latest after `timeout_s` or a second."""
        if self._behind - self._pruned:
            return
        polling.is_readable(self._inotify.fd, min(timeout_s, LOOK_EVERY_S))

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
        """Look for new instances, unless all were named. Among very many that takes a while: then not each time."""
        began = time.monotonic()
        if not self._names and began >= self._list_again_at:
            self._known = instances(self._home)
            ended = time.monotonic()
            self._list_again_at = ended + (ended - began) / LISTING_SHARE

    def _watch(self, name: str) -> None:
        """Have new lines noticed. Where no watches are left, the instance is looked at every time."""
        folder = folder_of(self._home, name)
        with suppress(OSError):
            if name not in self._awaited and not (folder / "log").exists():
                self._awaited[name] = self._inotify.watch(folder, touched=True)
            self._watched[name] = self._inotify.watch(folder / "log", touched=True)  # it may have appeared meanwhile
            if name in self._awaited:
                self._inotify.unwatch(self._awaited.pop(name))

    def _unwatch(self, deleted_in: set[int]) -> None:
        for watches in (self._watched, self._awaited):
            for name in [name for name, number in watches.items() if number in deleted_in]:
                self._inotify.unwatch(watches.pop(name))
                self._cursors[name].close()
                self._pruned.add(name)

    def _new(self, name: str) -> list[Line]:
        folder = folder_of(self._home, name)
        cursor = self._cursors.setdefault(name, LogCursor(folder / "log"))
        out: list[Line] = []
        while True:
            offset, batches = cursor.offset, cursor.read()
            for found in batches:
                out += fitting_lines(folder, found, self._wanted, offset)
            if batches:
                self._behind.add(name)
            else:
                self._behind.discard(name)
                if len(self._cursors) > READERS_OPEN:
                    cursor.close()
            if out or not batches:
                return out if self._wanted.grep is None else list(filter(self._wanted.matches, out))


class LogCursor:
    """Reads a journal forward, from its start. `offset`: of the next record."""

    def __init__(self, folder: Path) -> None:
        self._reader = JournalReader(folder)
        self._last: BatchHeader | None = None  # of the newest batch with records before `offset`
        self.offset = 0

    def seek_to_end(self) -> None:
        """Skip all that the journal has now."""
        last = self._reader.last_batch()
        self._last, self.offset = last.header if last else None, self._reader.next_offset()

    def read(self) -> list[ScannedBatch]:
        """The next batches that retention has left; none at the end."""
        while True:
            try:
                batches = self._reader.batches(self.offset)
            except NotFound as gone:
                self.offset = int(gone.detail["first"])
                continue
            if batches:
                self.offset = batches[-1].header.last_offset + 1
                self._last = next((one.header for one in reversed(batches) if one.header.records), self._last)
            return batches

    def rewind_if_replaced(self) -> None:
        """After files were deleted: if the last batch is not at its offset any more, continue after its time."""
        self.close()
        if self._last is None:
            self.offset = 0
            return
        with suppress(NotFound):  # retention has deleted it, and the offsets continue
            found = self._reader.batches(self._last.base_offset, 1)
            if not found or found[0].header != self._last:
                self.offset = self._reader.find(self._last.max_timestamp_ms + 1)

    def close(self) -> None:
        """Give the open file back; the cursor may be used again."""
        self._reader.close()
