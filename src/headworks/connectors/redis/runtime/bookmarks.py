"""The position in a stream, and what it reveals about entries that Redis no longer has. Pure.

IDs have gaps, so they cannot show that an entry is missing. Since version 7, Redis counts the entries ever added to a
stream. A bookmark holds that count as of its entry: if 100 were added up to the bookmark and 150 in total, but only 30
follow it, then 20 were trimmed or deleted unread. If more than 50 follow it, this is no longer the same stream.
"""

import re
import zlib
from typing import NamedTuple

from headworks.errors import Conflict
from headworks.model.stage.positions import WINDOW, Position

CLOCK_MS_MIN, CLOCK_MS_MAX = 10**12, 10**13  # the years 2001 to 2286
SECONDS_MAX = 2**31  # the year 2038; a larger number is more likely a counter
_NOTE = re.compile(r"(\d+)-(\d+) (\d+) ([0-9a-f]*) ([0-9a-f]*)")


class EntryId(NamedTuple):
    """Redis generates the first number from its clock, unless the producer chooses the ID."""

    ms: int = 0
    sequence: int = 0

    def __str__(self) -> str:
        return f"{self.ms}-{self.sequence}"

    @classmethod
    def parse(cls, text: bytes) -> EntryId:
        """Parse an ID in a response."""
        return cls(*map(int, text.split(b"-")))

    @property
    def time_ms(self) -> int | None:
        """None if the ID looks like a counter. A producer may have chosen Unix seconds."""
        if CLOCK_MS_MIN <= self.ms < CLOCK_MS_MAX:
            return self.ms
        return self.ms * 1000 if CLOCK_MS_MIN <= self.ms * 1000 < SECONDS_MAX * 1000 else None


class Entry(NamedTuple):
    """The names and values in `fields` alternate."""

    id: EntryId
    fields: list[bytes]

    @property
    def checksum(self) -> str:
        """Distinguishes entries of different streams that have the same ID."""
        return f"{zlib.crc32(b' '.join(self.fields)):x}"


class Bookmark(NamedTuple):
    """The last entry that was read. `offset` equals `added` until the stream is replaced, and never decreases."""

    offset: int = 0
    id: EntryId = EntryId()
    added: int = 0
    checksum: str = ""  # empty if the entry is unknown
    server: str = ""  # the start of the `run_id` of the Redis process; empty if unknown

    @property
    def position(self) -> Position:
        """The stored form."""
        return Position(self.offset, f"{self.id} {self.added} {self.checksum} {self.server}")

    @classmethod
    def at(cls, position: Position) -> Bookmark:
        """Parse a stored position."""
        if not (match := _NOTE.fullmatch(position.note.partition(WINDOW)[0])):
            hint = "choose a position with `hw stage replay STAGE --from earliest|latest|ID`"
            raise Conflict("cannot resume: the stored position is not of a Redis stream", hint=hint)
        return cls(position.offset, EntryId(int(match[1]), int(match[2])), int(match[3]), match[4], match[5])

    def skipping(self, count: int) -> Bookmark:
        """The bookmark after so many missing entries."""
        return self._replace(offset=self.offset + count, added=self.added + count)

    def after(self, entry: Entry) -> Bookmark:
        """The bookmark of the next entry."""
        return Bookmark(self.offset + 1, entry.id, self.added + 1, entry.checksum, self.server)


class StreamState(NamedTuple):
    """The result of XINFO STREAM. The defaults describe a missing stream."""

    added: int = 0
    length: int = 0
    first: EntryId | None = None
    last_generated: EntryId = EntryId()
    last_deleted: EntryId = EntryId()  # the highest ID that XDEL has removed

    @property
    def removed(self) -> int:
        """The number of entries that were trimmed or deleted."""
        return self.added - self.length


class Page(NamedTuple):
    """An atomic view of a stream from a bookmark."""

    stream: StreamState
    bookmark: Bookmark
    bookmarked: Entry | None  # None if it was removed
    unread: list[Entry]
    is_last: bool

    @property
    def missing(self) -> int:
        """The unread entries that were removed. Those that XDEL removed count only once the last page is read."""
        expected = self.stream.added - self.bookmark.added
        if self._is_before_first:
            return expected - self.stream.length
        return expected - len(self.unread) if self.is_last else 0

    @property
    def is_other_history(self) -> bool:
        """Whether the stream was deleted, or has lost its newest entries, since the bookmark was made."""
        stream, bookmark = self.stream, self.bookmark
        if self.missing < 0 or stream.added < bookmark.added or stream.last_generated < bookmark.id:
            return True
        if self.bookmarked is not None:
            return bookmark.checksum not in ("", self.bookmarked.checksum)
        return not self._is_before_first and stream.last_deleted < bookmark.id

    @property
    def _is_before_first(self) -> bool:
        return self.stream.first is None or self.bookmark.id < self.stream.first
