"""The ordered history of all platform events, in the journal `runtime/system/data`.

The store is authoritative, and the journals are copies for readers. Each turn of the loop commits its events to an
outbox entry, in the same transaction as the state. This module appends them to the journals as one batch, keyed by the
turn number, and a later commit deletes the outbox entry. After a crash the remaining entries are published again,
skipping turns that the journal already has, so each turn appears exactly once.

`runtime/system/requests` records each request when it is opened and when it is closed. Formats:
docs/contributors/formats/system-journals.md. Called by `system/loop/state_store.py` and read by
`api/events/events.py`.
"""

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

RECENT_MAX = 2000  # events cached in memory; enough for `hw why` and most queries
KEEP = Keep(segment_bytes_max=16 << 20, bytes_max=256 << 20, ms_max=90 * 86_400_000, cut_at_gap=True)
LOOK_BACK_MAX = 100_000  # events scanned by a backward search
SYNC_AFTER_S = 2.0
RETAIN_EVERY_S = 3600.0
TURNS_WAITING_MAX = 20_000  # while the journals cannot be written: about 40 MB
OUTBOX_TURNS_MAX = 100  # how many of those also stay in the store
CLOCK_TOLERANCE_S = 60.0  # tolerance for clock corrections, which leave events slightly out of timestamp order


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
    """The newest matching events. `more` is true if the search hit its limit, so older matches may exist."""

    def __init__(self, entries: Iterable[HistoryEntry], *, more: bool = False) -> None:
        super().__init__(entries)
        self.more = more


class History:
    """Writes both journals and caches the newest entries."""

    def __init__(self, directory: Path) -> None:
        self._notes = Journal.open(directory / "data", KEEP)
        self._requests = Journal.open(directory / "requests", KEEP)
        self._appends = JournalWriter(self._append, waiting_max=TURNS_WAITING_MAX, then=self._publish_entries, log=log)
        self._dropped_turns = 0  # consecutive turns dropped because the queue was full
        self._fresh: list[HistoryEntry] = []  # appended, but not yet visible to readers
        self.synced: set[str] = set()  # outbox entries that the next commit may delete
        self._syncs = JournalWriter(self._sync, late_s=SYNC_AFTER_S, then=self.synced.update)
        self.recent: deque[HistoryEntry] = deque(maxlen=RECENT_MAX)
        self.on_entries: list[Callable[[Sequence[HistoryEntry]], None]] = []
        self.grew = asyncio.Event()  # set and replaced whenever entries are added
        self._retained_at = -math.inf  # apply retention soon after each start, as this process may be short-lived
        self.moving = asyncio.Lock()  # serializes segment moves, and suspends retention during them
        self.last_turn = self._load_recent(directory / "data")
        self._last_request_turn = max(self.last_turn, _last_turn(directory / "requests"))  # they are written first

    def _load_recent(self, directory: Path) -> int:
        """Fill the cache from the end of the journal, and return the number of its last turn."""
        entries: list[HistoryEntry] = []
        last = 0
        with JournalReader(directory) as reader:
            first = max(reader.first_offset(), reader.next_offset() - RECENT_MAX)
            while records := reader.read(first):
                entries += [entry_of(record) for record in records]
                last = int(records[-1].key or b"0")
                first = records[-1].offset + 1
        self.recent.extend(entries)
        return last

    @property
    def last_seq(self) -> int:
        """Sequence number of the newest event, or 0."""
        return self.recent[-1].seq if self.recent else 0

    @property
    def newest_turn(self) -> int:
        """Number of the newest turn in either journal. A turn may have only events or only requests."""
        return max(self.last_turn, self._last_request_turn)

    def publish(self, turn: Batch) -> None:
        """Queue a committed turn. If the queue is full, the turn is omitted from the history."""
        if self._appends.put(turn):
            if self._appends.trouble and len(self._appends) > OUTBOX_TURNS_MAX:
                self.synced.update(turn.keys)  # only in memory: the store needs its headroom for the state
            if self._dropped_turns:
                log(
                    f"{self._dropped_turns} commits are missing from the history because it was unwritable for too long"
                )
            self._dropped_turns = 0
            return
        if not self._dropped_turns:
            log(f"cannot write the history: {TURNS_WAITING_MAX} commits are queued, and later ones will be omitted")
        self._dropped_turns += 1
        self.synced.update(turn.keys)  # otherwise the store would grow instead of the queue

    async def run(self) -> None:
        """Append new turns and sync them after a delay, until cancelled."""
        await asyncio.gather(self._appends.run(), self._syncs.run())

    async def finish(self) -> None:
        """Flush and close the journals. Turns that cannot be written are published at the next start."""
        await asyncio.to_thread(self._appends.close)
        self._notes.close()
        self._requests.close()

    def _append(self, turns: list[Batch]) -> None:
        """Append each turn as one atomic batch, skipping duplicates. Runs in a thread."""
        for turn in turns:
            key = str(turn.number).encode()
            if turn.requests and turn.number > self._last_request_turn:
                _append(self._requests, [_record(key, request, request.at) for request in turn.requests])
                self._last_request_turn = turn.number
            if turn.notes and turn.number > self.last_turn:
                offset = _append(self._notes, [_record(key, note, note.at) for note in turn.notes])
                self.last_turn = turn.number
                if offset is not None:
                    self._fresh += [HistoryEntry(offset + index, note) for index, note in enumerate(turn.notes, 1)]

    def _publish_entries(self, turns: list[Batch]) -> None:
        self._syncs.put(*(key for turn in turns for key in turn.keys))
        entries, self._fresh = self._fresh, []
        self.recent.extend(entries)
        self.wake_readers()
        for listener in self.on_entries:
            listener(entries)

    def wake_readers(self) -> None:
        """Wake the callers that wait for new entries."""
        self.grew.set()
        self.grew = asyncio.Event()

    def _sync(self, _: list[str]) -> None:
        """Runs in a thread. Holds the write lock, like all code that replaces or removes segments."""
        with self._appends.writing:
            try:
                self._notes.sync()
                self._requests.sync()
            except Unavailable as error:
                raise SystemExit(f"{error}") from error  # the state on disk is unknown; the next process rereads it
            if time.monotonic() - self._retained_at > RETAIN_EVERY_S and not self.moving.locked():
                self._retained_at = time.monotonic()
                self._notes.retain()
                self._requests.retain()

    def sizes(self) -> list[int]:
        """Return the size of each journal in bytes."""
        return [size_of(journal.folder) for journal in (self._notes, self._requests)]

    def shorten(self, bytes_max: float) -> None:
        """Limit each journal to `bytes_max`; infinity restores the default. Call it in a thread."""
        keep = KEEP if math.isinf(bytes_max) else msgspec.structs.replace(KEEP, bytes_max=int(bytes_max))
        with self._appends.writing:
            for journal in (self._notes, self._requests):
                journal.keep = keep
                if not self.moving.locked():
                    journal.retain()

    async def begin_segments(self) -> int:
        """Roll both journals to new segments, so that their current contents can be archived.

        Returns the sequence number of the last event. The caller must hold `moving`.
        """
        try:
            return await asyncio.to_thread(self._begin_segments)
        except Unavailable as error:
            raise SystemExit(f"{error}") from error  # the journals are closed; the next process reopens them

    def _begin_segments(self) -> int:
        with self._appends.writing:
            for journal in (self._notes, self._requests):
                journal.close()
                begin_segment(journal.folder)
            self._notes, self._requests = (
                Journal.open(journal.folder, KEEP) for journal in (self._notes, self._requests)
            )
            return self._notes.next_offset

    def forget(self, last_seq: int) -> None:
        """Evict the archived events, up to `last_seq`, from the cache."""
        kept = [entry for entry in self.recent if entry.seq > last_seq]
        self.recent.clear()
        self.recent.extend(kept)

    async def wait(self, timeout_s: float) -> None:
        """Wait for new entries, for at most `timeout_s`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self.grew.wait()

    async def wait_until_readable(self) -> None:
        """Wait until all committed events are readable, so that a client sees those of a completed request.

        Returns immediately if the disk is full or the process is exiting.
        """
        await self._appends.written(or_trouble=True)

    async def read(self, after: int, limit: int, matches: Callable[[HistoryEvent], bool]) -> list[HistoryEntry]:
        """Return the first `limit` matching events with a sequence number above `after`."""
        if self.recent and after + 1 >= self.recent[0].seq:
            return [entry for entry in self.recent if entry.seq > after and matches(entry.note)][:limit]
        return await asyncio.to_thread(self._read, after, limit, matches)

    def _read(self, after: int, limit: int, predicate: Callable[[HistoryEvent], bool]) -> list[HistoryEntry]:
        matches: list[HistoryEntry] = []
        offset = max(after, self._notes.first_offset)
        while len(matches) < limit:
            try:
                records = self._notes.read(offset)
            except NotFound as gone:  # archived during the read
                offset = int(gone.detail["first"])
                continue
            if not records:
                break
            matches += [entry for entry in map(entry_of, records) if predicate(entry.note)]
            offset = records[-1].offset + 1
        return matches[:limit]

    async def latest(
        self, limit: int, matches: Callable[[HistoryEvent], bool], subjects: Iterable[str] = (), since: float = 0.0
    ) -> NewestEntries:
        """Return the newest `limit` matching events, oldest first.

        `subjects` and `since` only narrow the scan: each match must contain one of the names and be no older than
        `since`.
        """
        return await self._latest(limit, matches, [msgspec.json.encode(name)[1:-1] for name in subjects], since)

    async def latest_about(self, limit: int, names: Collection[str]) -> NewestEntries:
        """Return the newest `limit` events about exactly these names.

        `latest` would also decode the events of a unit's instances, because their names contain the unit's.
        """
        fields = [msgspec.json.encode({"about": name})[1:-1] for name in names]
        return await self._latest(limit, lambda note: note.about in names, fields, 0.0)

    async def _latest(
        self, limit: int, predicate: Callable[[HistoryEvent], bool], names: Sequence[bytes], since: float
    ) -> NewestEntries:
        matches = [entry for entry in self.recent if predicate(entry.note)][-limit:] if limit else []
        is_fully_cached = not self.recent or self.recent[0].seq <= self._notes.first_offset + 1
        if len(matches) >= limit or is_fully_cached or self.recent[0].note.at < since - CLOCK_TOLERANCE_S:
            return NewestEntries(matches)
        return await asyncio.to_thread(newest_entries, self._notes.folder, limit, predicate, names, since)

    def statistics(self) -> dict[str, object]:
        """Return statistics of the journals and the write queue."""
        return {
            "waiting": len(self._appends),
            "lost": self._dropped_turns,
            "data": self._notes.statistics(),
            "requests": self._requests.statistics(),
        }


def newest_entries(
    directory: Path,
    limit: int,
    predicate: Callable[[HistoryEvent], bool],
    names: Sequence[bytes],
    since: float = 0.0,
    *,
    look_back_max: int = 0,
) -> NewestEntries:
    """Search the journal in `directory` backwards from its end.

    Each match must contain one of the JSON-encoded `names` and be no older than `since`; other events are not decoded.
    The search is bounded, because the last event of a quiet unit may be far back.
    """
    matches: list[HistoryEntry] = []
    seen, more = 0, False
    with JournalReader(directory) as reader:
        for block in reader.backward():
            if seen >= (look_back_max or LOOK_BACK_MAX):
                more = True
                break
            candidates = [batch.data for batch in block if _contains_any(batch.data, names)]
            entries = [
                entry_of(record)
                for data in candidates
                for record in unpack(data)
                if _contains_any(record.value or b"", names)
            ]
            matches = [entry for entry in entries if predicate(entry.note)] + matches
            seen += sum(batch.header.records for batch in block)
            if len(matches) >= limit or (
                block and block[0].header.max_timestamp_ms < (since - CLOCK_TOLERANCE_S) * 1000
            ):
                break
    return NewestEntries(matches[-limit:] if limit else [], more=more)


def _contains_any(data: bytes, names: Sequence[bytes]) -> bool:
    return not names or any(name in data for name in names)


def _append(journal: Journal, records: list[Record]) -> int | None:
    """Return the offset of the first record. If the journal rejects the batch permanently, log it and return None."""
    try:
        return journal.append(records, durable=False)
    except Refused as error:
        log(f"{error}; the entry is missing from {journal.folder}")
        return None


def _record(key: bytes, value: HistoryEvent | Request, at: float) -> Record:
    return Record(key, msgspec.json.encode(value), timestamp_ms=int(at * 1000))


def entry_of(record: Record) -> HistoryEntry:
    """Decode a record of an event journal."""
    return HistoryEntry(record.offset + 1, msgspec.json.decode(record.value or b"{}", type=HistoryEvent))


def _last_turn(directory: Path) -> int:
    with JournalReader(directory) as reader:
        last = reader.last_record()
    return int(last.key or b"0") if last else 0
