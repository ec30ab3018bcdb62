"""A Redis stream as a source. It changes nothing in Redis: the target stores the position, so there is no consumer
group whose acknowledgements could disagree with the target.

Read next: `bookmarks.py`.
"""

import re
import time
from collections.abc import Mapping
from typing import Any

from headworks.connectors.redis.runtime.bookmarks import Bookmark, Entry, EntryId, Page, StreamState
from headworks.connectors.redis.runtime.connection import TIMEOUT_S, Command, RedisConnection, pairs
from headworks.connectors.redis.runtime.entries import record_of
from headworks.errors import Conflict, Denied, Error, Refused
from headworks.model.stage.home import plain_location
from headworks.model.stage.positions import Position
from headworks.stage.interface import Backlog, Batch
from headworks.stage.positions.writer import Location
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

FIRST_PAGE_ENTRIES, PAGE_ENTRIES_MAX = 16, 1000
PAGE_BYTES = 4 * 1024 * 1024  # the size of the next page is estimated from the current one
ID_PART_LIMIT = 1 << 64
_LOCAL_HOST = re.compile(r"(localhost|127[.\d]+|\[::1\])(:\d+)?/\d+", re.IGNORECASE)


def locate(route: Route) -> Location:
    """Redis has no identity that survives a restart, so its address stands for it."""
    identity = plain_location(route.source)
    return Location(identity, "loopback" if _LOCAL_HOST.fullmatch(identity) else "network")


class StreamSource:
    """`Source` for a stream, which is one partition. A stream that does not exist yet is empty."""

    warning = ""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._redis = RedisConnection(route.source)
        self._page_entries = FIRST_PAGE_ENTRIES
        self._server = ""
        self._has_append_only_file = True
        self._counted_loss = (-1, 0)  # an offset and the entries missing after it, which a retry finds again
        self.name = route.source.name
        self.lost = 0

    def open(self) -> list[int]:
        """See `Source`."""
        try:
            sections = self._redis.pipeline([("INFO", "server"), ("INFO", "persistence")])
        except Denied:  # an account may lack INFO; a wrong password fails again here
            self._stream_state()
            return [0]
        facts = dict(re.findall(r"^(\w+):(\S*)", b"".join(sections).decode(errors="replace"), re.MULTILINE))
        self._server = facts.get("run_id", "")[:8]
        self._has_append_only_file = facts.get("aof_enabled") != "0"
        return [0]

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        if known:
            return dict(known)
        stream = self._stream_state()
        if self._route.spec.start == "oldest":
            return {0: self._start_of(stream).position}
        return {0: Bookmark(stream.added, stream.last_generated, stream.added, server=self._server).position}

    def position_at(self, text: str) -> Position:
        """The position from which the entries with at least this ID are read."""
        match = re.fullmatch(r"([0-9]{1,20})-([0-9]{1,20})", text)
        if not match or max(map(int, match.groups())) >= ID_PART_LIMIT:
            hint = "use `earliest`, `latest` or an entry ID such as 1767225600000-0"
            raise Refused(f"cannot replay {self.name} from {text[:80]!r}", hint=hint)
        first = EntryId(int(match[1]), int(match[2]))
        return (self._bookmark_up_to(f"({first}") if any(first) else self._start_of(self._stream_state())).position

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """See `Source`. A batch without records moves the position past a loss."""
        bookmark = Bookmark.at(places[0])
        batch = self._next_batch(bookmark)
        if batch is None and (wait_ms := round(min(wait_s, TIMEOUT_S / 2) * 1000)):
            self._redis.call("XREAD", "COUNT", 1, "BLOCK", wait_ms, "STREAMS", self.name, str(bookmark.id))
            batch = self._next_batch(bookmark)
        return [] if batch is None else [batch]

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        page = self._page(Bookmark.at(places[0]), 1)
        return {0: bool(page.unread or page.missing or page.is_other_history)}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        page = self._page(Bookmark.at(places[0]), 1)
        if not page.unread:
            return Backlog(0)
        count = min(page.stream.length, page.stream.added - page.bookmark.added)
        return Backlog(max(1, count), _added_at_ms(page.unread[0]) / 1000)

    def is_expiring(self, places: Mapping[int, Position]) -> bool:
        """See `Expiring`. The position is in the older half of a stream that is being trimmed."""
        stream = self._stream_state()
        return stream.removed > 0 and Bookmark.at(places[0]).added < stream.removed + stream.length / 2

    def newest(self, count: int) -> list[Record]:
        entries = _entries(self._redis.call("XREVRANGE", self.name, "+", "-", "COUNT", count))
        return [_record(entry, offset) for offset, entry in enumerate(reversed(entries))]

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`. Only the target stores positions."""

    def close(self) -> None:
        self._redis.close()

    def _next_batch(self, start: Bookmark) -> Batch | None:
        page = self._page(start, self._page_entries)
        if page.is_other_history:
            return Batch(0, [], [], self._recover(page).position)
        self._report_restart(start)
        self._count_loss(page)
        bookmark = start.skipping(page.missing)._replace(server=self._server)
        records, positions = list[Record](), list[Position]()
        for entry in page.unread:
            records.append(_record(entry, bookmark.offset))
            bookmark = bookmark.after(entry)
            positions.append(bookmark.position)
        if page.unread:
            size_bytes = sum(len(part) for entry in page.unread for part in entry.fields)
            self._page_entries = max(1, min(PAGE_ENTRIES_MAX, PAGE_BYTES * len(records) // (size_bytes + 1)))
        return None if bookmark == start else Batch(0, records, positions, bookmark.position)

    def _count_loss(self, page: Page) -> None:
        offset, counted = self._counted_loss
        if (count := page.missing - (counted if offset == page.bookmark.offset else 0)) > 0:
            self.lost += count
            self._counted_loss = (page.bookmark.offset, page.missing)

    def _report_restart(self, bookmark: Bookmark) -> None:
        """Entries that were added after both the snapshot and the bookmark leave no trace."""
        if bookmark.server and self._server not in ("", bookmark.server) and not self._has_append_only_file:
            self._route.report(
                f"the server of {self._route.source.shown} restarted without an append-only file, so entries after "
                f"{bookmark.id} may be lost; set `appendonly yes`"
            )

    def _recover(self, page: Page) -> Bookmark:
        """Find the place in a stream that was recreated or rolled back.

        If IDs are times, the entries up to the bookmark's are survivors that were already read. Counters start over.
        """
        lost_at = page.bookmark
        if lost_at.id.time_ms and page.bookmarked is None:
            bookmark = self._bookmark_up_to(str(lost_at.id))
        else:
            bookmark = self._start_of(page.stream)
        place = f"after {bookmark.id}" if any(bookmark.id) else "at its start"
        self._route.report(
            f"{self._route.source.shown} was deleted, evicted or rolled back after the stage read {lost_at.id}; "
            f"unread entries may be lost, and entries that are added again arrive twice; the stage continues {place}"
        )
        return bookmark._replace(offset=lost_at.offset)

    def _start_of(self, stream: StreamState) -> Bookmark:
        return Bookmark(stream.removed, EntryId(), stream.removed, server=self._server)

    def _bookmark_up_to(self, bound: str) -> Bookmark:
        """The bookmark of the newest entry within a bound. Its count is unknown, so the later entries are counted."""
        stream, entries = self._inspect(("XREVRANGE", self.name, bound, "-", "COUNT", 1))
        if not entries:
            return self._start_of(stream)
        added, later = stream.added, entries
        while later and later[-1].id < stream.last_generated:
            bounds = (f"({later[-1].id}", str(stream.last_generated))
            later = _entries(self._redis.call("XRANGE", self.name, *bounds, "COUNT", PAGE_ENTRIES_MAX))
            added -= len(later)
        return Bookmark(added, entries[0].id, added, entries[0].checksum, self._server)

    def _page(self, bookmark: Bookmark, count: int) -> Page:
        stream, entries = self._inspect(("XRANGE", self.name, str(bookmark.id), "+", "COUNT", count + 1))
        is_last = len(entries) <= count
        bookmarked = entries.pop(0) if entries and entries[0].id == bookmark.id else None
        return Page(stream, bookmark, bookmarked, entries, is_last)

    def _stream_state(self) -> StreamState:
        return self._inspect(("XRANGE", self.name, "+", "-"))[0]

    def _inspect(self, range_command: Command) -> tuple[StreamState, list[Entry]]:
        """The state of the stream and a range of it, as of the same instant."""
        commands = [("EXISTS", self.name), ("XINFO", "STREAM", self.name), range_command]
        exists, info, entries = self._redis.transaction(commands)
        if not exists:
            return StreamState(), []
        for result in (info, entries):
            if isinstance(result, Error):
                raise result
        facts = dict(pairs(info))
        if b"entries-added" not in facts:
            message = f"cannot read {self._route.source.shown}: the server does not count the entries of streams"
            raise Conflict(message, hint="use Redis 7 or later, or Valkey")
        first = facts[b"first-entry"]
        stream = StreamState(
            added=facts[b"entries-added"],
            length=facts[b"length"],
            first=EntryId.parse(first[0]) if first else None,
            last_generated=EntryId.parse(facts[b"last-generated-id"]),
            last_deleted=EntryId.parse(facts[b"max-deleted-entry-id"]),
        )
        return stream, _entries(entries)


def _entries(response: list[Any] | None) -> list[Entry]:
    return [Entry(EntryId.parse(entry_id), fields) for entry_id, fields in response or ()]


def _added_at_ms(entry: Entry) -> int:
    return entry.id.time_ms or round(time.time() * 1000)


def _record(entry: Entry, offset: int) -> Record:
    return record_of(pairs(entry.fields), _added_at_ms(entry), offset)
