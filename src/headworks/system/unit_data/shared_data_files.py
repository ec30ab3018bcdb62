"""Stores each shared data table as a journal in `runtime/data/shared/<app>/<table>`, in the segment format.

Readers see the ring, while the journal also retains evicted records within the limits of `KEEP`. A write is appended
before it is acknowledged, so it survives a crash of this process. It is synced within a second, which bounds the loss
in a power failure. A failed change has no effect. Corruption loses only the changes that it hits, and a record whose
data is lost is evicted.

Format: docs/contributors/formats/unit-data.md. `shared_data.py` defines the changes. Called by
`api/data/shared_data.py`.
"""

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
REFRESH_AFTER_BYTES = 128 << 20  # keeps all live records within about this many bytes of the journal's end
SYNC_AFTER_S = 1.0
RETAIN_EVERY_BYTES = 32 << 20
TABLES_MAX = 200
RESPONSE_BYTES_MAX = 8 << 20

Decision = Callable[[SharedTable], TableChange | None]


class OpenTable:
    """A table with its journal. Calls must be serialized, and block on the disk."""

    def __init__(self, directory: Path) -> None:
        self.one = threading.Lock()
        self.table = SharedTable()
        self.journal = Journal.open(directory, KEEP)
        self._retained = -RETAIN_EVERY_BYTES  # the first sync applies retention, to cover earlier processes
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
        if lost := self.journal.next_offset - offset:  # readers have seen these IDs, so never reuse them
            head = self.table.head
            self.table.head = msgspec.structs.replace(head, next_id=head.next_id + lost)

    def change(self, decide: Decision, data: bytes) -> TableChange | None:
        """Write and apply the change that `decide` returns."""
        change = decide(self.table)
        if change is not None:
            self._write(change, data)
            while (refreshed := refresh(self.table, REFRESH_AFTER_BYTES)) is not None:
                try:
                    self._write(refreshed, self.data(self.table.items[refreshed.id]))
                except Corrupt:
                    self._write(TableChange(self.table.head, gone=(refreshed.id,), since=refreshed.since), b"")
        return change

    def _write(self, change: TableChange, data: bytes) -> None:
        key = str(change.id).encode() if change.id else None
        header = (HEADER, msgspec.json.encode(change))
        sent_ms = int((change.sent_time or change.head.last_update) * 1000)
        record = Record(key, data if change.id else None, (header,), timestamp_ms=sent_ms)
        offset = self.journal.append([record], durable=False)
        self.table.fold(change, len(data), offset)

    def data(self, item: Item) -> bytes:
        """Read the data of one record."""
        record = next(iter(self.journal.read(item.offset, 1)), None)
        if record is None or record.offset != item.offset:
            raise Corrupt(f"cannot read record {item.id}: its entry in {self.journal.folder} is corrupt", id=item.id)
        return record.value or b""

    def read(self, after: int, limit: int) -> tuple[Head, list[tuple[Item, bytes]]]:
        """Return the head and the first records after the ID `after`, as many as fit into one response."""
        records: list[tuple[Item, bytes]] = []
        read_ahead: dict[int, bytes] = {}  # by offset
        size = 0
        for item in self.table.items.values():
            if item.id <= after:
                continue
            if len(records) >= limit or (records and size + item.size > RESPONSE_BYTES_MAX):
                break
            if item.offset not in read_ahead:
                read_ahead = {record.offset: record.value or b"" for record in self.journal.read(item.offset)}
            if item.offset in read_ahead:  # otherwise it is corrupt
                records.append((item, read_ahead[item.offset]))
                size += item.size
        return self.table.head, records

    def sync(self) -> None:
        """Sync the journal, and periodically apply retention."""
        self.journal.sync()
        if self.table.written - self._retained > RETAIN_EVERY_BYTES:
            self._retained = self.table.written
            self.journal.retain()


class TableFiles:
    """All tables, by app and name. Calls block on the disk and may come from any thread."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._open_lock = threading.Lock()
        self._open: dict[tuple[str, str], OpenTable] = {}
        self.unsynced: set[OpenTable] = set()

    def names(self, app: str) -> list[str]:
        """The tables of an app."""
        directory = self._directory / app
        return sorted(path.name for path in directory.iterdir()) if directory.is_dir() else []

    def change(self, app: str, name: str, decide: Decision, data: bytes = b"") -> TableChange | None:
        """Call `OpenTable.change`, creating the table if necessary."""
        opened = self._get(app, name, make=True)
        try:
            with opened.one:
                change = opened.change(decide, data)
        except Unavailable as error:
            if error.code == "broken":  # a sync has failed: reload the table from disk on next use
                self._drop(opened)
            raise
        if change is not None:
            self.unsynced.add(opened)
        return change

    def read(self, app: str, name: str, after: int = 0, limit: int = 1000) -> tuple[Head, list[tuple[Item, bytes]]]:
        """Call `OpenTable.read`. Raises NotFound if the table does not exist."""
        opened = self._get(app, name)
        with opened.one:
            return opened.read(after, limit)

    def record(self, app: str, name: str, id: int) -> tuple[Item, bytes]:
        """Return a record and its data, or raise NotFound."""
        opened = self._get(app, name)
        with opened.one:
            if (item := opened.table.items.get(id)) is None:
                raise NotFound(
                    f"cannot find record {id} of {name}: it was evicted or never existed", code="no_such_record"
                )
            return item, opened.data(item)

    def _get(self, app: str, name: str, *, make: bool = False) -> OpenTable:
        with self._open_lock:
            if (opened := self._open.get((app, name))) is None:
                directory = self._directory / app / check_name(name)
                if not directory.is_dir():
                    if not make:
                        raise NotFound(
                            f"cannot find the shared data {name!r} of {app}: no unit has written it yet",
                            hint="use `read(default=None)` to get None instead, or `read(wait_s=60)` to wait for "
                            "a record",
                            code="no_such_table",
                        )
                    if sum(1 for _ in self._directory.glob("*/*")) >= TABLES_MAX:
                        raise Refused(
                            f"cannot create {name!r}: the limit of {TABLES_MAX} tables is reached", code="tables"
                        )
                opened = self._open[app, name] = OpenTable(directory)
            return opened

    def _drop(self, opened: OpenTable) -> None:
        with self._open_lock:
            before, self._open = self._open, {key: other for key, other in self._open.items() if other is not opened}
            if len(self._open) < len(before):  # otherwise a concurrent writer has already dropped it
                opened.journal.close(durable=False)

    def sync(self) -> None:
        """Sync the tables that have changed since the last call."""
        while self.unsynced:
            try:
                self.unsynced.pop().sync()
            except Unavailable:
                pass  # the table's next change reports the broken journal

    def close(self) -> None:
        """Sync and close everything."""
        with self._open_lock:
            for opened in self._open.values():
                with opened.one, suppress(Unavailable):
                    opened.journal.close()
            self._open = {}


class SharedTables:
    """Async wrapper for `TableFiles` that notifies waiters of changes."""

    def __init__(self, directory: Path) -> None:
        self.files = TableFiles(directory)
        self.waiting: WeakValueDictionary[tuple[str, str], asyncio.Event] = WeakValueDictionary()  # by app and table
        self._syncing: asyncio.Task[None] | None = None
        self.on_change: list[Callable[[str, str, Head], None]] = []  # app, table, its head

    async def change(self, app: str, name: str, decide: Decision, data: bytes = b"") -> TableChange | None:
        """Write the change that `decide` returns. If it returns None or raises, nothing changes."""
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
        """Return a table's head and the first records after the ID `after`."""
        return await asyncio.to_thread(self.files.read, app, name, after, limit)

    def change_of(self, app: str, name: str) -> asyncio.Event:
        """Return an event that is set at the table's next change. Get it before reading, to miss none."""
        return self.waiting.setdefault((app, name), asyncio.Event())

    async def _sync_soon(self) -> None:
        while self.files.unsynced:  # repeat for writes that arrived during the sync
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
