"""Shared data on disk: each table is a journal in `runtime/data/shared/<app>/<table>`, in the segment format.

So the ring is what its readers see, and the journal has everything, also what has left the ring, until it is older
than `KEEP` allows. A write is in the journal before it is acknowledged and thus survives the death of this process;
it is synced within a second, which is what a power cut may cost. A change that fails is not made at all. Damage in a
journal costs the changes that it has hit; a record whose data are gone leaves the ring.

Format: docs/contributors/formats/shared-data.md. What a change means: `shared_data.py`. Who calls this:
`api/shared_data.py`.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from weakref import WeakValueDictionary

import msgspec

from headworks.errors import Corrupt, NotFound, Refused, Unavailable
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.record_batch import Record
from headworks.system.loop.tasks import start_task
from headworks.system.unit_data.shared_data import Head, Item, SharedTable, TableChange, check_name, refresh

HEADER = "headworks"
KEEP = Keep(segment_bytes_max=32 << 20, bytes_max=256 << 20)
REFRESH_AFTER_BYTES = 128 << 20  # the ring is found within the last so many bytes (and what came meanwhile)
SYNC_AFTER_S = 1.0
RETAIN_EVERY_BYTES = 32 << 20
TABLES_MAX = 200
ANSWER_BYTES_MAX = 8 << 20

Decision = Callable[[SharedTable], TableChange | None]


class OpenTable:
    """A table with its journal. One call at a time; calls block on the disk."""

    def __init__(self, folder: Path) -> None:
        self.one = threading.Lock()
        self.table = SharedTable()
        self.journal = Journal.open(folder, KEEP)
        self._retained = -RETAIN_EVERY_BYTES  # with the first sync, too: what earlier processes wrote is not known
        self._replay()

    def _replay(self) -> None:
        last = self.journal.last_record()
        if last is None:
            return
        offset = max(_change(last).since, self.journal.first_offset)
        while records := self.journal.read(offset):
            for record in records:
                self.table.fold(_change(record), len(record.value or b""), record.offset)
            offset = records[-1].offset + 1
        if lost := self.journal.next_offset - offset:  # readers know these ids: none is assigned twice
            head = self.table.head
            self.table.head = msgspec.structs.replace(head, next_id=head.next_id + lost)

    def change(self, decide: Decision, data: bytes) -> TableChange | None:
        """Write what `decide` makes of the table, and make it true."""
        change = decide(self.table)
        if change is not None:
            self._write(change, data)
            while (again := refresh(self.table, REFRESH_AFTER_BYTES)) is not None:
                try:
                    self._write(again, self.data(self.table.items[again.id]))
                except Corrupt:
                    self._write(TableChange(self.table.head, gone=(again.id,), since=again.since), b"")
        return change

    def _write(self, change: TableChange, data: bytes) -> None:
        key = str(change.id).encode() if change.id else None
        header = (HEADER, msgspec.json.encode(change))
        sent_ms = int((change.sent_time or change.head.last_update) * 1000)
        record = Record(key, data if change.id else None, (header,), timestamp_ms=sent_ms)
        offset = self.journal.append([record], durable=False)
        self.table.fold(change, len(data), offset)

    def data(self, item: Item) -> bytes:
        """The data of one record."""
        found = next(iter(self.journal.read(item.offset, 1)), None)
        if found is None or found.offset != item.offset:
            raise Corrupt(f"cannot read record {item.id}: its entry in {self.journal.folder} is corrupt", id=item.id)
        return found.value or b""

    def read(self, after: int, limit: int) -> tuple[Head, list[tuple[Item, bytes]]]:
        """The head, and the first records of the ring behind `after`, as many as fit into one answer."""
        found: list[tuple[Item, bytes]] = []
        near: dict[int, bytes] = {}  # what came along with the last read
        size = 0
        for item in self.table.items.values():
            if item.id <= after:
                continue
            if len(found) >= limit or (found and size + item.size > ANSWER_BYTES_MAX):
                break
            if item.offset not in near:
                near = {record.offset: record.value or b"" for record in self.journal.read(item.offset)}
            if item.offset in near:  # else it was damaged
                found.append((item, near[item.offset]))
                size += item.size
        return self.table.head, found

    def sync(self) -> None:
        """To the disk; now and then the old end of the journal goes."""
        self.journal.sync()
        if self.table.written - self._retained > RETAIN_EVERY_BYTES:
            self._retained = self.table.written
            self.journal.retain()


class TableFiles:
    """All tables, by app and name. Calls block on the disk and may come from any thread."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._opening = threading.Lock()
        self._open: dict[tuple[str, str], OpenTable] = {}
        self.unsynced: set[OpenTable] = set()

    def names(self, app: str) -> list[str]:
        """The tables of an app."""
        folder = self._folder / app
        return sorted(path.name for path in folder.iterdir()) if folder.is_dir() else []

    def change(self, app: str, name: str, decide: Decision, data: bytes = b"") -> TableChange | None:
        """See `Open.change`; a table begins with its first change."""
        one = self._get(app, name, make=True)
        try:
            with one.one:
                change = one.change(decide, data)
        except Unavailable as error:
            if error.code == "broken":  # a sync had failed: what the disk has is read again the next time
                self._drop(one)
            raise
        if change is not None:
            self.unsynced.add(one)
        return change

    def read(self, app: str, name: str, after: int = 0, limit: int = 1000) -> tuple[Head, list[tuple[Item, bytes]]]:
        """See `Open.read`. NotFound when there is no such table."""
        one = self._get(app, name)
        with one.one:
            return one.read(after, limit)

    def record(self, app: str, name: str, id: int) -> tuple[Item, bytes]:
        """One record."""
        one = self._get(app, name)
        with one.one:
            if (item := one.table.items.get(id)) is None:
                raise NotFound(
                    f"cannot find record {id} of {name}: it was evicted or never existed", code="no_such_record"
                )
            return item, one.data(item)

    def _get(self, app: str, name: str, *, make: bool = False) -> OpenTable:
        with self._opening:
            if (one := self._open.get((app, name))) is None:
                folder = self._folder / app / check_name(name)
                if not folder.is_dir():
                    if not make:
                        raise NotFound(
                            f"cannot find the shared data {name!r} of {app}: no unit has written it yet",
                            hint="use `read(default=None)` to get None instead, or `read(wait_s=60)` to wait for "
                            "a record",
                            code="no_such_table",
                        )
                    if sum(1 for _ in self._folder.glob("*/*")) >= TABLES_MAX:
                        raise Refused(
                            f"cannot create {name!r}: the limit of {TABLES_MAX} tables is reached", code="tables"
                        )
                one = self._open[app, name] = OpenTable(folder)
            return one

    def _drop(self, one: OpenTable) -> None:
        with self._opening:
            before, self._open = self._open, {key: other for key, other in self._open.items() if other is not one}
            if len(self._open) < len(before):  # else another writer of the same moment has dropped it
                one.journal.close(durable=False)

    def sync(self) -> None:
        """Bring to the disk what was written since the last time."""
        while self.unsynced:
            try:
                self.unsynced.pop().sync()
            except Unavailable:
                pass  # the next change of this table finds its journal broken and says so

    def close(self) -> None:
        """Sync and close everything."""
        with self._opening:
            for one in self._open.values():
                with one.one, suppress(Unavailable):
                    one.journal.close()
            self._open = {}


class SharedTables:
    """The files, for the event loop: with a word to callers that wait for a change."""

    def __init__(self, folder: Path) -> None:
        self.files = TableFiles(folder)
        self.waiting: WeakValueDictionary[tuple[str, str], asyncio.Event] = WeakValueDictionary()  # of those who wait
        self._syncing: asyncio.Task[None] | None = None
        self.on_change: list[Callable[[str, str, Head], None]] = []  # app, table, its head

    async def change(self, app: str, name: str, decide: Decision, data: bytes = b"") -> TableChange | None:
        """Write what `decide` makes of the table as it is. None, or an error: nothing was changed."""
        change = await asyncio.to_thread(self.files.change, app, name, decide, data)
        if change is None:
            return None
        if self._syncing is None or self._syncing.done():
            self._syncing = start_task(self._sync_soon())
        if (grew := self.waiting.pop((app, name), None)) is not None:
            grew.set()
        for listener in self.on_change:
            listener(app, name, change.head)
        return change

    async def read(
        self, app: str, name: str, after: int = 0, limit: int = 1000
    ) -> tuple[Head, list[tuple[Item, bytes]]]:
        """A table with the first records behind `after`."""
        return await asyncio.to_thread(self.files.read, app, name, after, limit)

    def change_of(self, app: str, name: str) -> asyncio.Event:
        """Set at the next change of the table. Take it before you read, and you miss nothing."""
        return self.waiting.setdefault((app, name), asyncio.Event())

    async def _sync_soon(self) -> None:
        while self.files.unsynced:  # again for what came while the disk was busy
            await asyncio.sleep(SYNC_AFTER_S)
            await asyncio.to_thread(self.files.sync)

    async def close(self) -> None:
        """Sync and close everything."""
        if self._syncing is not None:
            self._syncing.cancel()
        await asyncio.to_thread(self.files.close)


def _change(record: Record) -> TableChange:
    for name, value in record.headers:
        if name == HEADER and value is not None:
            return msgspec.json.decode(value, type=TableChange)
    raise Corrupt("cannot read a shared data table: a journal entry has no header", offset=record.offset)
