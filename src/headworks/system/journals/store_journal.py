"""Changes of the store as a journal, `runtime/store/changes`: any Kafka client reads them as the topic `store.changes`.

Each change of an entry below `/user` is one record: it has the entry's key and value, no value after a deletion, and
the revision in the header `hw-revision`. The platform's own entries change with every turn of the loop; `events` and
the requests have what users need to know about them.

The store does not wait for this journal. All changes of one revision are one batch, so after a crash the journal
continues behind its last revision, and has each change once. If the store has deleted that part of its history, the
newer entries are written as they are now; deletions from that time are missing.

Who calls this: `assemble.py`. How the journal becomes a topic: `streams/broker/journal_topics.py`.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from headworks.errors import Conflict
from headworks.host.process_log import log
from headworks.store import Store
from headworks.store.types import Event, Token
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.journal_writer import JournalWriter
from headworks.streams.log.record_batch import Record

WATCHED = "/user"
REVISION = "hw-revision"
KEEP = Keep(segment_bytes_max=16 << 20, bytes_max=256 << 20, ms_max=90 * 86_400_000, cut_at_gap=True)
RETAIN_EVERY_S = 3600.0  # also when nothing changes


class StoreJournal:
    """The writer. There is no folder until something has changed."""

    def __init__(self, store: Store, folder: Path) -> None:
        self._store, self._folder = store, folder
        self._journal: Journal | None = None
        self._writer = JournalWriter(self._write, log=log)
        self._retained_at = time.monotonic()

    async def run(self) -> None:
        """Write what changes; ends by being cancelled."""
        await asyncio.gather(self._writer.run(), self._follow())

    async def _follow(self) -> None:
        place = (await self._store.status()).token
        last = await asyncio.to_thread(_last_revision, self._folder)
        since = Token(place.store_id, place.epoch, last if last <= place.rev else 0)  # 0: this is another store
        while True:
            try:
                async for batch in self._store.watch(WATCHED, since=since):
                    if batch.events or time.monotonic() - self._retained_at > RETAIN_EVERY_S:
                        await self._append(batch.events, batch.rev)
                    since = batch.token
            except Conflict:  # the store has forgotten what came then
                since = await self._catch_up(since)

    async def _catch_up(self, since: Token) -> Token:
        """Write the entries that are newer than `since`; the place up to which that is all."""
        place = (await self._store.status()).token
        found = await self._store.list(WATCHED)
        newer = sorted((entry for entry in found.entries if entry.mod_rev > since.rev), key=lambda one: one.mod_rev)
        for entry in newer:
            await self._append((Event(entry),), entry.mod_rev)
        return Token(place.store_id, place.epoch, found.rev)

    async def _append(self, events: tuple[Event, ...], revision: int) -> None:
        """Return when it is written, as one batch."""
        now_ms, header = int(time.time() * 1000), ((REVISION, str(revision).encode()),)
        records = [
            Record(event.key.encode(), None if event.deleted else event.entry.value, header, now_ms) for event in events
        ]
        self._writer.put(records)
        await self._writer.written()  # on a full disk that takes its time, and the store keeps it all meanwhile

    def _write(self, batches: list[list[Record]]) -> None:
        if self._journal is None:
            self._journal = Journal.open(self._folder, KEEP)
        for records in filter(None, batches):
            self._journal.append(records, durable=False)
        self._journal.retain()
        self._retained_at = time.monotonic()

    def close(self) -> None:
        """Write what is left, and give the folder back."""
        self._writer.close()
        if self._journal is not None:
            self._journal.close()


def _last_revision(folder: Path) -> int:
    """The revision of the newest record; 0 when there is none."""
    if not folder.exists():
        return 0
    with JournalReader(folder) as reader:
        last = reader.last_record()
    return int(dict(last.headers)[REVISION] or 0) if last else 0
