"""History: all events of the platform, in order, in the journal `runtime/system/data`.

The store has the original, and the journals are copies for readers. A turn of the loop commits its events together with
the state, in an entry of the *outbox*. This module then appends them to the journals: one batch per turn, with the
turn's number as key. A later commit removes the entry from the outbox. After a crash, the remaining entries are
published again, except for turns that the journal already has: so each turn is there exactly once.

Beside it, `runtime/system/requests` stores each request when it is opened and when it is closed. Formats:
docs/contributors/formats/system-journals.md. Who calls this: `system/loop/state_store.py`; readers: `api/events.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.errors import NotFound, Refused, Unavailable
from headworks.host.process_log import log
from headworks.model.events import HistoryEvent
from headworks.model.state import Request
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.journal_writer import JournalWriter
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.segment import size_of
from headworks.system.journals.process_folders import begin_segment

RECENT_MAX = 2000  # notes kept in memory: what `hw why` and most questions need
KEEP = Keep(segment_bytes_max=16 << 20, bytes_max=256 << 20, ms_max=90 * 86_400_000, cut_at_gap=True)
LOOK_BACK_MAX = 100_000  # notes that are searched for the newest ones about something
SYNC_AFTER_S = 2.0
RETAIN_EVERY_S = 3600.0
TURNS_WAITING_MAX = 20_000  # while the journals cannot be written: about 40 MB
OUTBOX_TURNS_MAX = 100  # of these, so many also stay in the store
CLOCK_S = 60.0  # the clock may have been corrected by so much: notes are not quite in the order of their times


class Batch(msgspec.Struct, frozen=True):
    """The events and requests of one turn, with the turn's number. `keys`: its entries in the outbox."""

    number: int
    keys: tuple[str, ...]
    notes: tuple[HistoryEvent, ...]
    requests: tuple[Request, ...] = ()


class HistoryEntry(NamedTuple):
    """An event with its number in the history, from 1."""

    seq: int
    note: HistoryEvent


class NewestEntries(list[HistoryEntry]):
    """The newest notes of a kind. `more`: the search stopped before the beginning of the history, so there may be older
    ones.
    """

    def __init__(self, found: Iterable[HistoryEntry], *, more: bool = False) -> None:
        super().__init__(found)
        self.more = more


class History:
    """The writer of both journals. The newest entries are also in memory."""

    def __init__(self, folder: Path) -> None:
        self._notes = Journal.open(folder / "data", KEEP)
        self._requests = Journal.open(folder / "requests", KEEP)
        self._appends = JournalWriter(self._append, waiting_max=TURNS_WAITING_MAX, then=self._show, log=log)
        self._lost = 0  # turns in a row that there was no room for
        self._fresh: list[HistoryEntry] = []  # appended, not yet shown
        self.synced: set[str] = set()  # outbox entries that may go with the next commit
        self._syncs = JournalWriter(self._sync, late_s=SYNC_AFTER_S, then=self.synced.update)
        self.recent: deque[HistoryEntry] = deque(maxlen=RECENT_MAX)
        self.on_entries: list[Callable[[Sequence[HistoryEntry]], None]] = []
        self.grew = asyncio.Event()  # set at the next growth; then there is a new one
        self._retained_at = -math.inf  # soon after each start: this process may not live long
        self.moving = asyncio.Lock()  # held by who moves old segments: one at a time, and none is removed meanwhile
        self.last_turn = self._look_back(folder / "data")
        self._last_request_turn = max(self.last_turn, _last_turn(folder / "requests"))  # they are written first

    def _look_back(self, folder: Path) -> int:
        """Fill the memory from the journal's end; the number of its last turn."""
        found: list[HistoryEntry] = []
        last = 0
        with JournalReader(folder) as reader:
            first = max(reader.first_offset(), reader.next_offset() - RECENT_MAX)
            while records := reader.read(first):
                found += [_entry(record) for record in records]
                last = int(records[-1].key or b"0")
                first = records[-1].offset + 1
        self.recent.extend(found)
        return last

    @property
    def last_seq(self) -> int:
        """Place of the newest note; 0 when there is none."""
        return self.recent[-1].seq if self.recent else 0

    @property
    def newest_turn(self) -> int:
        """Number of the newest turn in either journal: some turns have notes only, some requests only."""
        return max(self.last_turn, self._last_request_turn)

    def publish(self, turn: Batch) -> None:
        """Append this turn soon. It is in the store already. If too many wait, it will be missing in the history."""
        if self._appends.put(turn):
            if self._appends.trouble and len(self._appends) > OUTBOX_TURNS_MAX:
                self.synced.update(turn.keys)  # only in memory: the store needs its headroom for the state
            if self._lost:
                log(f"{self._lost} commits are missing from the history because it was unwritable for too long")
            self._lost = 0
            return
        if not self._lost:
            log(f"cannot write the history: {TURNS_WAITING_MAX} commits are queued, and later ones will be omitted")
        self._lost += 1
        self.synced.update(turn.keys)  # else the store would grow in place of the memory

    async def run(self) -> None:
        """Append new turns, and sync them a little later. Runs until it is cancelled."""
        await asyncio.gather(self._appends.run(), self._syncs.run())

    async def finish(self) -> None:
        """Write what is left; at the end of the process. What cannot be written is published at the next start."""
        await asyncio.to_thread(self._appends.close)
        self._notes.close()
        self._requests.close()

    def _append(self, turns: list[Batch]) -> None:
        """In a thread. Each turn is one batch: all of it or none. A turn that is there already is passed over."""
        for turn in turns:
            key = str(turn.number).encode()
            if turn.requests and turn.number > self._last_request_turn:
                _append(self._requests, [_record(key, request, request.at) for request in turn.requests])
                self._last_request_turn = turn.number
            if turn.notes and turn.number > self.last_turn:
                offset = _append(self._notes, [_record(key, note, note.at) for note in turn.notes])
                self.last_turn = turn.number
                if offset is not None:
                    self._fresh += [HistoryEntry(offset + place, note) for place, note in enumerate(turn.notes, 1)]

    def _show(self, turns: list[Batch]) -> None:
        self._syncs.put(*(key for turn in turns for key in turn.keys))
        told, self._fresh = self._fresh, []
        self.recent.extend(told)
        self.wake_readers()
        for listener in self.on_entries:
            listener(told)

    def wake_readers(self) -> None:
        """Wake the callers that wait for new entries."""
        self.grew.set()
        self.grew = asyncio.Event()

    def _sync(self, _: list[str]) -> None:
        """In a thread, between two appends, as everything that exchanges or removes segments."""
        with self._appends.writing:
            try:
                self._notes.sync()
                self._requests.sync()
            except Unavailable as error:
                raise SystemExit(f"{error}") from error  # what the disk holds is unknown: the next process reads it
            if time.monotonic() - self._retained_at > RETAIN_EVERY_S and not self.moving.locked():
                self._retained_at = time.monotonic()
                self._notes.retain()
                self._requests.retain()

    def sizes(self) -> list[int]:
        """How long both journals are, in bytes."""
        return [size_of(journal.folder) for journal in (self._notes, self._requests)]

    def shorten(self, bytes_max: float) -> None:
        """In a thread: keep no more than this of either journal. Infinity: as usual."""
        keep = KEEP if math.isinf(bytes_max) else msgspec.structs.replace(KEEP, bytes_max=int(bytes_max))
        with self._appends.writing:
            for journal in (self._notes, self._requests):
                journal.keep = keep
                if not self.moving.locked():
                    journal.retain()

    async def begin_segments(self) -> int:
        """Finish the newest segments of both journals, so that all that is there now can be put away; the place of
        its last note. The caller holds `moving`.
        """
        try:
            return await asyncio.to_thread(self._begin_segments)
        except Unavailable as error:
            raise SystemExit(f"{error}") from error  # no journal is open now: the next process opens them

    def _begin_segments(self) -> int:
        with self._appends.writing:
            for journal in (self._notes, self._requests):
                journal.close()
                begin_segment(journal.folder)
            self._notes, self._requests = (Journal.open(one.folder, KEEP) for one in (self._notes, self._requests))
            return self._notes.next_offset

    def forget(self, last_seq: int) -> None:
        """Notes up to this place were put away."""
        kept = [told for told in self.recent if told.seq > last_seq]
        self.recent.clear()
        self.recent.extend(kept)

    async def wait(self, timeout_s: float) -> None:
        """Return when there is more than now, or after `timeout_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.grew.wait()

    async def wait_until_readable(self) -> None:
        """Return when everything committed so far can be read here. So a caller finds the events of a request that was
        reported as done. On a full disk, and at the end of the process, this does not wait.
        """
        await self._appends.written(or_trouble=True)

    async def read(self, after: int, limit: int, wanted: Callable[[HistoryEvent], bool]) -> list[HistoryEntry]:
        """The first `limit` wanted notes whose place is above `after`."""
        if self.recent and after + 1 >= self.recent[0].seq:
            return [told for told in self.recent if told.seq > after and wanted(told.note)][:limit]
        return await asyncio.to_thread(self._read, after, limit, wanted)

    def _read(self, after: int, limit: int, wanted: Callable[[HistoryEvent], bool]) -> list[HistoryEntry]:
        found: list[HistoryEntry] = []
        offset = max(after, self._notes.first_offset)
        while len(found) < limit:
            try:
                records = self._notes.read(offset)
            except NotFound as gone:  # they were put away while we read
                offset = int(gone.detail["first"])
                continue
            if not records:
                break
            found += [told for told in map(_entry, records) if wanted(told.note)]
            offset = records[-1].offset + 1
        return found[:limit]

    async def latest(
        self, limit: int, wanted: Callable[[HistoryEvent], bool], about: Iterable[str] = (), since: float = 0.0
    ) -> NewestEntries:
        """The newest `limit` wanted notes, oldest first. `about`: each has one of these in it; `since`: none is older.
        Both spare reading.
        """
        return await self._latest(limit, wanted, [msgspec.json.encode(name)[1:-1] for name in about], since)

    async def latest_about(self, limit: int, names: Collection[str]) -> NewestEntries:
        """The newest `limit` notes about exactly these names. `latest` would decode those of all instances of a unit,
        because their names contain its name.
        """
        fields = [msgspec.json.encode({"about": name})[1:-1] for name in names]
        return await self._latest(limit, lambda note: note.about in names, fields, 0.0)

    async def _latest(
        self, limit: int, wanted: Callable[[HistoryEvent], bool], names: Sequence[bytes], since: float
    ) -> NewestEntries:
        found = [told for told in self.recent if wanted(told.note)][-limit:] if limit else []
        is_whole = not self.recent or self.recent[0].seq <= self._notes.first_offset + 1
        if len(found) >= limit or is_whole or self.recent[0].note.at < since - CLOCK_S:
            return NewestEntries(found)
        return await asyncio.to_thread(newest_entries, self._notes.folder, limit, wanted, names, since)

    def statistics(self) -> dict[str, object]:
        """What there is, and what waits."""
        return {
            "waiting": len(self._appends),
            "lost": self._lost,
            "data": self._notes.statistics(),
            "requests": self._requests.statistics(),
        }


def newest_entries(
    folder: Path, limit: int, wanted: Callable[[HistoryEvent], bool], names: Sequence[bytes], since: float = 0.0
) -> NewestEntries:
    """Search the journal in `folder` backwards from its end. Each wanted event contains one of `names`, as JSON, and is
    not older than `since`; others are not decoded. The last event of a quiet unit may be far back, so the search has a
    limit.
    """
    found: list[HistoryEntry] = []
    seen, more = 0, False
    with JournalReader(folder) as reader:
        for block in reader.backward():
            if seen >= LOOK_BACK_MAX:
                more = True
                break
            hopeful = [one.data for one in block if _has(one.data, names)]
            told = [_entry(record) for data in hopeful for record in unpack(data) if _has(record.value or b"", names)]
            found = [each for each in told if wanted(each.note)] + found
            seen += sum(batch.header.records for batch in block)
            if len(found) >= limit or (block and block[0].header.max_timestamp_ms < (since - CLOCK_S) * 1000):
                break
    return NewestEntries(found[-limit:] if limit else [], more=more)


def _has(data: bytes, names: Sequence[bytes]) -> bool:
    return not names or any(name in data for name in names)


def _append(journal: Journal, records: list[Record]) -> int | None:
    """The offset of the first note; None when the journal can never accept this batch. That is logged, and the platform
    continues without it in the history.
    """
    try:
        return journal.append(records, durable=False)
    except Refused as error:
        log(f"{error}; the entry is missing from {journal.folder}")
        return None


def _record(key: bytes, value: HistoryEvent | Request, at: float) -> Record:
    return Record(key, msgspec.json.encode(value), timestamp_ms=int(at * 1000))


def _entry(record: Record) -> HistoryEntry:
    return HistoryEntry(record.offset + 1, msgspec.json.decode(record.value or b"{}", type=HistoryEvent))


def _last_turn(folder: Path) -> int:
    with JournalReader(folder) as reader:
        last = reader.last_record()
    return int(last.key or b"0") if last else 0
