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
from headworks.errors import Conflict, Denied, Refused, Unavailable
from headworks.model.stage.home import plain_location
from headworks.model.stage.positions import Position
from headworks.stage.interface import Backlog, Batch
from headworks.stage.live_source import DELAYED_S, MARKED_OUTAGE_S_MIN, UNKNOWN_OUTAGE_S, with_queued_header
from headworks.stage.positions.writer import Location
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

FIRST_PAGE_ENTRIES, PAGE_ENTRIES_MAX = 16, 1000
PAGE_BYTES = 4 * 1024 * 1024  # the size of the next page is estimated from the current one
INSPECTIONS_MAX = 20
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
        self._drained_s: float | None = None  # when a read last reached the end of the stream, on the monotonic clock
        self._behind_since_s: float | None = None  # the first read since then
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
            if self._drained_s is not None:  # a new entry ends the wait at once
                self._drained_s = min(time.monotonic(), self._drained_s + wait_ms / 1000)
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
        behind_s = 0.0 if self._behind_since_s is None else time.monotonic() - self._behind_since_s
        added_at_ms = page.unread[0].id.time_ms
        since = added_at_ms / 1000 if added_at_ms else time.time() - behind_s
        return Backlog(max(1, count), since, behind_s > DELAYED_S)

    def is_expiring(self, places: Mapping[int, Position]) -> bool:
        """See `Expiring`. The position is in the older half of a stream that is being trimmed."""
        stream = self._stream_state()
        return stream.removed > 0 and Bookmark.at(places[0]).added < stream.removed + stream.length / 2

    def newest(self, count: int) -> list[Record]:
        entries = _entries(self._redis.call("XREVRANGE", self.name, "+", "-", "COUNT", count))
        return [_record(entry, offset, waited_s=0.0) for offset, entry in enumerate(reversed(entries))]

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
        waited_s = self._note_progress(page)
        for entry in page.unread:
            records.append(_record(entry, bookmark.offset, waited_s))
            bookmark = bookmark.after(entry)
            positions.append(bookmark.position)
        if page.unread:
            size_bytes = sum(len(part) for entry in page.unread for part in entry.fields)
            self._page_entries = max(1, min(PAGE_ENTRIES_MAX, PAGE_BYTES * len(records) // (size_bytes + 1)))
        return None if bookmark == start else Batch(0, records, positions, bookmark.position)

    def _note_progress(self, page: Page) -> float:
        """Returns for how long the entries of a page may have been waiting."""
        now_s = time.monotonic()
        waited_s = UNKNOWN_OUTAGE_S if self._drained_s is None else now_s - self._drained_s
        if page.is_last:
            self._drained_s = now_s
            self._behind_since_s = None
        elif self._behind_since_s is None:
            self._behind_since_s = now_s
        return waited_s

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
        """The state of the stream and a range of it, as of the same instant.

        An account that may only read cannot use MULTI. But Redis hardly ever interrupts a short pipeline.
        """
        info_command = ("XINFO", "STREAM", self.name)
        for _ in range(INSPECTIONS_MAX):
            before, entries, after = self._redis.pipeline([info_command, range_command, info_command])
            if before == after:
                return (self._state_in(after), _entries(entries)) if after else (StreamState(), [])
        raise Unavailable(f"cannot read {self._route.source.shown}: the stream has changed during each request")

    def _state_in(self, info: list[Any]) -> StreamState:
        facts = dict(pairs(info))
        if b"entries-added" not in facts:
            message = f"cannot read {self._route.source.shown}: the server does not count the entries of streams"
            raise Conflict(message, hint="use Redis 7 or later, or Valkey")
        first = facts[b"first-entry"]
        return StreamState(
            added=facts[b"entries-added"],
            length=facts[b"length"],
            first=EntryId.parse(first[0]) if first else None,
            last_generated=EntryId.parse(facts[b"last-generated-id"]),
            last_deleted=EntryId.parse(facts[b"max-deleted-entry-id"]),
        )


def _entries(response: list[Any] | None) -> list[Entry]:
    return [Entry(EntryId.parse(entry_id), fields) for entry_id, fields in response or ()]


def _record(entry: Entry, offset: int, waited_s: float) -> Record:
    """An entry that has no time in its ID or its fields gets the time of reading."""
    if added_at_ms := entry.id.time_ms:
        return record_of(pairs(entry.fields), added_at_ms, offset)
    now_ms = round(time.time() * 1000)
    record = record_of(pairs(entry.fields), now_ms, offset)
    is_late = record.timestamp_ms == now_ms and waited_s >= MARKED_OUTAGE_S_MIN
    return record._replace(headers=with_queued_header(record.headers, waited_s)) if is_late else record
