"""The schema, and how transactions are applied to it. See also `docs/contributors/formats/store.md`.

    meta     one row: the store ID and epoch, the latest revision and the compaction revision
    entry    the newest state: one row for each key
    history  one row for each revision: its events, each with its previous entry (MessagePack)
    lease    the leases and their ttl

History has one row per *revision*, because that is the unit a watch delivers and one insert is cheaper than a thousand.
Each event holds the previous entry, so an old state is the latest one with later events undone, and compaction merely
deletes the oldest rows.

Each row of `entry` and `history` has a checksum of its other columns, to detect disk corruption (`damaged_rows.py`).

`Tables` belongs to the writer thread, which calls `begin`, any number of `txn`, then `commit`. A transaction is
rejected before its first write, so a rejection does not affect the rest of its group.

Next: `writer.py`.
"""

import sqlite3
import uuid
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import google_crc32c
import msgspec

from headworks.errors import Corrupt, Error, Unavailable
from headworks.model.home_format import FORMAT
from headworks.store.changes import check_lease, check_quota, deletion, plan_changes
from headworks.store.errors import OldTables
from headworks.store.sqlite.lease_timers import LeaseTimers
from headworks.store.types import (
    Batch,
    Delete,
    Entry,
    Event,
    Get,
    GetResult,
    Limits,
    List,
    ListResult,
    Put,
    Result,
    Token,
    Txn,
    TxnResult,
    holds,
)
from headworks.store.validation import below

ROWS_PER_CLEANUP = 5_000
ONE_BY_ONE_MAX = 8
TABLES_FORMAT = 3  # the first home format with these tables

SCHEMA = """
CREATE TABLE meta (id INTEGER PRIMARY KEY CHECK (id = 1), format INTEGER NOT NULL, store_id TEXT NOT NULL,
                   epoch INTEGER NOT NULL, rev INTEGER NOT NULL, compact_rev INTEGER NOT NULL);
CREATE TABLE history (rev INTEGER PRIMARY KEY, events BLOB NOT NULL, crc INTEGER);
CREATE TABLE lease (id INTEGER PRIMARY KEY, ttl_s REAL NOT NULL);
"""
ENTRY_SCHEMA = """
CREATE TABLE entry (key TEXT PRIMARY KEY, value BLOB NOT NULL, create_rev INTEGER NOT NULL, mod_rev INTEGER NOT NULL,
                    version INTEGER NOT NULL, lease INTEGER NOT NULL, crc INTEGER) WITHOUT ROWID;
CREATE INDEX entry_lease ON entry (lease) WHERE lease <> 0;
"""
ENTRY = "key, value, create_rev, mod_rev, version, lease"
CHANGE = "rev, CAST(events AS BLOB)"  # even if corruption has turned it into text
PUT = "INSERT OR REPLACE INTO entry VALUES (?, ?, ?, ?, ?, ?, ?)"
PUT_CHANGE = "INSERT OR REPLACE INTO history VALUES (?, ?, ?)"

encode = msgspec.msgpack.Encoder().encode
decode_events = msgspec.msgpack.Decoder(tuple[Event, ...]).decode


def checksum(*columns: object) -> int:
    """The checksum of a row: CRC-32C of its other columns, as a MessagePack array."""
    crc: int = google_crc32c.value(encode(columns))
    return crc


def row_of(entry: Entry) -> tuple[Any, ...]:
    """The row of an entry, for `PUT`."""
    columns = msgspec.structs.astuple(entry)
    return *columns, checksum(*columns)


def connect(path: Path, *, read_only: bool = False) -> sqlite3.Connection:
    """Open a connection with explicit transactions, a sync at every commit, and no automatic checkpoints."""
    db = sqlite3.connect(path, isolation_level=None, check_same_thread=False, timeout=30.0)
    db.create_function("checksum", -1, checksum, deterministic=True)
    try:
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("PRAGMA synchronous = FULL")  # NORMAL would lose acknowledged commits on power failure
        db.execute("PRAGMA fullfsync = ON")  # on macOS, fsync leaves the data in the drive's cache
        db.execute("PRAGMA wal_autocheckpoint = 0")
        db.execute(f"PRAGMA query_only = {int(read_only)}")
    except BaseException:
        db.close()
        raise
    return db


def translate_error(error: sqlite3.Error | OSError, action: str) -> Error:
    """Convert a SQLite or OS error from opening or reading into a Headworks error."""
    name = getattr(error, "sqlite_errorname", "")
    if name.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
        return Corrupt(f"cannot {action}: {error}", hint="the file is corrupt; restore a backup")
    return Unavailable(f"cannot {action}: {error}", hint="check the free disk space and write permissions")


def prepare(db: sqlite3.Connection) -> None:
    """Create the schema, or check the format of an existing one. Rejects newer and foreign files."""
    if db.execute("SELECT count(*) FROM sqlite_master").fetchone() == (0,):
        db.execute("BEGIN IMMEDIATE")
        run(db, SCHEMA + ENTRY_SCHEMA)
        db.execute("INSERT INTO meta VALUES (1, ?, ?, 1, 0, 0)", (FORMAT, uuid.uuid4().hex))
        db.execute("COMMIT")
    row = db.execute("SELECT format FROM meta").fetchone()
    format = row[0] if row is not None else 0
    if format not in range(1, FORMAT + 1):
        raise Corrupt(f"cannot read the store: it has format {format}, but this version supports format {FORMAT}")
    if format < TABLES_FORMAT:
        raise OldTables(f"cannot read the store: its format {format} needs a migration", hint="run `hw up`")


def run(db: sqlite3.Connection, script: str) -> None:
    """Run several statements in the open transaction, which `executescript` would commit."""
    for statement in script.split(";"):
        db.execute(statement)


def open_database(path: Path) -> sqlite3.Connection:
    """Open or create a store for writing. Only the owner may read the files."""
    path.touch(mode=0o600)
    db = connect(path)
    try:
        prepare(db)
    except BaseException:
        db.close()
        raise
    return db


def log_bytes(path: Path) -> int:
    """The size of the write-ahead log beside the store."""
    log = path.with_name(f"{path.name}-wal")
    return log.stat().st_size if log.exists() else 0


class Tables:
    def __init__(self, db: sqlite3.Connection, limits: Limits, quota_bytes: int) -> None:
        self.db = db
        self.batches: list[Batch] = []  # the changes of the current group
        self.written_bytes = 0  # estimated, since the last checkpoint
        self.history_bytes = 0  # appended since this store was opened
        self._limits = limits
        self._quota_bytes = quota_bytes
        store_id, epoch, rev, self.compact_rev = db.execute(
            "SELECT store_id, epoch, rev, compact_rev FROM meta"
        ).fetchone()
        self.place = Token(store_id, epoch, rev)
        self._size_bytes: int | None = None  # estimate for the current group; None until measured
        self.beats = LeaseTimers(dict(db.execute("SELECT id, ttl_s FROM lease")))

    # One group: begin, work, commit or roll back.

    def begin(self) -> None:
        self.db.execute("BEGIN IMMEDIATE")
        self.batches = []
        self._previous_token = self.place
        self._size_bytes = None

    def commit(self) -> None:
        if self.batches:
            self.db.execute("UPDATE meta SET rev = ?", (self.place.rev,))
            self.written_bytes += 4 * 4096  # pages that are written once for the whole group
        self.db.execute("COMMIT")

    def rollback(self) -> None:
        if self.db.in_transaction:
            self.db.execute("ROLLBACK")
        self.place = self._previous_token
        self.batches = []
        self.compact_rev = self.db.execute("SELECT compact_rev FROM meta").fetchone()[0]

    # Work.

    def txn(self, txn: Txn) -> TxnResult:
        compared = self.entries([compare.key for compare in txn.cmp])
        ok = all(holds(compare, compared.get(compare.key)) for compare in txn.cmp)
        branch = txn.then if ok else txn.orelse
        self._check_puts([op for op in branch if type(op) is Put])
        reads = {i: self._read(op) for i, op in enumerate(branch) if isinstance(op, (Get, List))}
        writes = [op for op in branch if isinstance(op, (Put, Delete))]
        events, counts = plan_changes(writes, self.entries([op.key for op in writes]), self.place.rev + 1)
        if events:
            self._write(events)
        write_counts = iter(counts)
        results: tuple[Result, ...] = tuple(reads[i] if i in reads else next(write_counts) for i in range(len(branch)))
        return TxnResult(ok, self.place.rev, results)

    def add_lease(self, lease: int, ttl_s: float) -> None:
        self.db.execute("INSERT INTO lease VALUES (?, ?)", (lease, ttl_s))

    def end_lease(self, lease: int) -> None:
        """Delete the lease with all its keys, at one revision."""
        self.db.execute("DELETE FROM lease WHERE id = ?", (lease,))
        rev = self.place.rev + 1
        if events := [deletion(entry, rev) for entry in self._leased(lease)]:
            self._write(events)

    def migrate(self, txn: Txn, format: int) -> None:
        """Apply the writes of a migration together with the format that they produce."""
        self.txn(txn)
        self.db.execute("UPDATE meta SET format = ?", (format,))

    def compact(self, rev: int) -> None:
        """Compact the history up to `rev`, leaving `tidy` to delete the rows in batches. Deleting all rows at once is
        fast, and also removes those that a corrupted revision has put out of order.
        """
        if rev >= self.place.rev:
            self.db.execute("DELETE FROM history")
        self.compact_rev = max(min(rev, self.place.rev), self.compact_rev)
        self.db.execute("UPDATE meta SET compact_rev = ?", (self.compact_rev,))

    def tidy(self) -> None:
        """Delete a batch of compacted history rows."""
        first = self.db.execute("SELECT min(rev) FROM history").fetchone()[0]
        self.db.execute("DELETE FROM history WHERE rev <= ?", (min(self.compact_rev, first + ROWS_PER_CLEANUP),))

    # Queries.

    def entries(self, keys: Sequence[str]) -> dict[str, Entry]:
        """The entries for those of `keys` that exist."""
        if len(keys) > ONE_BY_ONE_MAX:
            batch_query = f"SELECT {ENTRY} FROM entry WHERE key IN (SELECT value FROM json_each(?))"
            rows: Iterable[tuple[str, bytes, int, int, int, int]] = self.db.execute(
                batch_query, (msgspec.json.encode(keys).decode(),)
            )
        else:
            single_query = f"SELECT {ENTRY} FROM entry WHERE key = ?"
            rows = [row for key in keys for row in self.db.execute(single_query, (key,))]
        return {row[0]: Entry(*row) for row in rows}

    def is_untidy(self) -> bool:
        """Whether compacted history rows remain to be deleted."""
        first = self.db.execute("SELECT min(rev) FROM history").fetchone()[0]
        return first is not None and first <= self.compact_rev

    def rev_beyond(self, size_bytes: int) -> int:
        """The revision to compact up to so that the remaining history fits in `size_bytes`. Never the latest."""
        query = "SELECT rev, length(events) FROM history WHERE rev < ? ORDER BY rev DESC"
        with closing(self.db.execute(query, (self.place.rev,))) as rows:
            for rev, length in rows:
                size_bytes -= length
                if size_bytes < 0:
                    return int(rev)
        return 0

    def size_bytes(self) -> int:
        """The bytes in use, excluding free pages."""
        return used_bytes(self.db)

    def _check_puts(self, puts: Sequence[Put]) -> None:
        if puts and self._quota_bytes:
            self._size_bytes = self._size_bytes or self.size_bytes()
            check_quota(self._size_bytes, self._quota_bytes)
        for lease in {put.lease for put in puts if put.lease}:
            keys = {entry.key for entry in self._leased(lease)} | {put.key for put in puts if put.lease == lease}
            check_lease(lease, len(keys), self._limits.lease_keys_max, is_alive=self.beats.is_alive(lease))

    def _leased(self, lease: int) -> list[Entry]:
        rows = self.db.execute(f"SELECT {ENTRY} FROM entry WHERE lease = ? AND lease <> 0 ORDER BY key", (lease,))
        return [Entry(*row) for row in rows]

    def _read(self, op: Get | List) -> Result:
        if isinstance(op, List):
            return newest(self.db, op, self.place.rev)
        return GetResult(self.entries([op.key]).get(op.key), self.place.rev)

    def _write(self, events: Sequence[Event]) -> None:
        """Apply the events to the tables at the next revision."""
        deleted = [(event.key,) for event in events if event.deleted]
        rows = [row_of(event.entry) for event in events if not event.deleted]
        if deleted:
            self.db.executemany("DELETE FROM entry WHERE key = ?", deleted)
        if rows:
            self.db.executemany(PUT, rows)
        rev = self.place.rev + 1
        body = encode(events)
        self.db.execute(PUT_CHANGE, (rev, body, checksum(rev, body)))
        self.written_bytes += 2 * len(body)
        self.history_bytes += len(body)
        self._size_bytes = self._size_bytes and self._size_bytes + len(body)
        self.place = Token(self.place.store_id, self.place.epoch, rev)
        self.batches.append(Batch(self.place, tuple(events)))


def used_bytes(db: sqlite3.Connection) -> int:
    """The total size of the pages in use."""
    pages, free, size = (
        db.execute(f"PRAGMA {name}").fetchone()[0] for name in ("page_count", "freelist_count", "page_size")
    )
    return int((pages - free) * size)


def select(db: sqlite3.Connection, want: List, limit: int | None) -> list[Entry]:
    """The newest entries below a prefix, at most `limit`."""
    start, end = below(want.prefix)
    after = start if want.after is None else max(start, want.after)
    beyond = ">" if after == want.after else ">="
    rows = db.execute(
        f"SELECT {ENTRY} FROM entry WHERE key {beyond} ? AND key < ? ORDER BY key LIMIT ?",
        (after, end, -1 if limit is None else limit),
    )
    return [Entry(*row) for row in rows]


def newest(db: sqlite3.Connection, want: List, rev: int) -> ListResult:
    """One page of the newest state."""
    if want.limit is None:
        return ListResult(tuple(select(db, want, None)), rev)
    entries = select(db, want, want.limit + 1)
    return ListResult(tuple(entries[: want.limit]), rev, len(entries) > want.limit)
