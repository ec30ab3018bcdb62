"""Copies store changes to the journal `runtime/store/changes`, which Kafka clients read as the topic `store.changes`.

Each change below `/user` is one record with the entry's key, its value (none for a deletion), and the revision in the
header `hw-revision`. The platform's own entries are omitted: they change on every turn, and the event and request
journals already cover them.

The store does not wait for this journal. Each revision is one batch, so after a crash the journal resumes from its last
revision without duplicates. If the store has compacted that part of its history, the newer entries are written with
their current values, and the deletions in the gap are lost.

Created by `assemble.py`. `streams/broker/journal_topics.py` exposes the journal as a topic.
"""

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
    """Writes the journal. The first change creates its directory."""

    def __init__(self, store: Store, directory: Path) -> None:
        self._store, self._directory = store, directory
        self._journal: Journal | None = None
        self._writer = JournalWriter(self._write, log=log)
        self._retained_at = time.monotonic()

    async def run(self) -> None:
        """Copy changes until cancelled."""
        await asyncio.gather(self._writer.run(), self._follow())

    async def _follow(self) -> None:
        token = (await self._store.status()).token
        last = await asyncio.to_thread(_last_revision, self._directory)
        since = Token(token.store_id, token.epoch, last if last <= token.rev else 0)  # 0: this is another store
        while True:
            try:
                async for batch in self._store.watch(WATCHED, since=since):
                    if batch.events or time.monotonic() - self._retained_at > RETAIN_EVERY_S:
                        await self._append(batch.events, batch.rev)
                    since = batch.token
            except Conflict:  # the revisions after `since` were compacted
                since = await self._catch_up(since)

    async def _catch_up(self, since: Token) -> Token:
        """Write the entries that are newer than `since`, and return the token to resume from."""
        token = (await self._store.status()).token
        listing = await self._store.list(WATCHED)
        newer = sorted(
            (entry for entry in listing.entries if entry.mod_rev > since.rev),
            key=lambda newer_entry: newer_entry.mod_rev,
        )
        for entry in newer:
            await self._append((Event(entry),), entry.mod_rev)
        return Token(token.store_id, token.epoch, listing.rev)

    async def _append(self, events: tuple[Event, ...], revision: int) -> None:
        """Write the events as one batch, and wait for the write."""
        now_ms, header = int(time.time() * 1000), ((REVISION, str(revision).encode()),)
        records = [
            Record(event.key.encode(), None if event.deleted else event.entry.value, header, now_ms) for event in events
        ]
        self._writer.put(records)
        await self._writer.written()  # blocks while the disk is full; the store retains the changes meanwhile

    def _write(self, batches: list[list[Record]]) -> None:
        if self._journal is None:
            self._journal = Journal.open(self._directory, KEEP)
        for records in filter(None, batches):
            self._journal.append(records, durable=False)
        self._journal.retain()
        self._retained_at = time.monotonic()

    def close(self) -> None:
        """Write the remaining changes and close the journal."""
        self._writer.close()
        if self._journal is not None:
            self._journal.close()


def _last_revision(directory: Path) -> int:
    """The revision of the newest record; 0 when there is none."""
    if not directory.exists():
        return 0
    with JournalReader(directory) as reader:
        last = reader.last_record()
    return int(dict(last.headers)[REVISION] or 0) if last else 0
