"""The embedded engine's reads: the latest state, and the history for watchers.

Reads use a second connection on a dedicated thread, so they never wait for the writer's sync or block the event loop.
SQLite exposes a commit to other connections only after its sync, so everything read here is durable. Each read is one
short transaction, because long ones would block WAL checkpoints.

Next: `engine.py`.
"""

import asyncio
import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from headworks.store.errors import Compacted
from headworks.store.sqlite.tables import (
    CHANGE,
    ENTRY,
    checksum,
    connect,
    decode_events,
    newest,
    translate_error,
    used_bytes,
)
from headworks.store.types import Batch, Entry, GetResult, List, ListResult, Status, Token
from headworks.store.validation import below

HISTORY_ROWS_MAX = 1000
HISTORY_BYTES_MAX = 4 << 20


class Reader:
    def __init__(self, path: Path, quota_bytes: int) -> None:
        self._db = connect(path, read_only=True)
        self._change = f"{CHANGE}, crc + 0"
        self._quota_bytes = quota_bytes
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="store-read")

    async def run[T](self, read: Callable[[], T]) -> T:
        """Run one of the read methods on the reader thread."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, read)
        except sqlite3.Error as error:
            raise translate_error(error, "read the store") from error

    def close(self) -> None:
        self._thread.shutdown()
        self._db.close()

    def get(self, key: str) -> GetResult:
        with self._snapshot() as token:
            row = self._db.execute(f"SELECT {ENTRY} FROM entry WHERE key = ?", (key,)).fetchone()
            return GetResult(Entry(*row) if row else None, token.rev)

    def list(self, want: List) -> ListResult:
        with self._snapshot() as token:
            return newest(self._db, want, token.rev)

    def history(self, prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
        """A page of the batches in (after, upto], and the last revision covered. A damaged row counts as compacted."""
        start, end = below(prefix)
        batches: list[Batch] = []
        covered, size_bytes = after, 0
        with self._snapshot(after) as token:
            rows = self._db.execute(
                f"SELECT {self._change} FROM history WHERE rev > ? AND rev <= ? ORDER BY rev LIMIT ?",
                (after, upto, HISTORY_ROWS_MAX),
            )
            for rev, body, crc in rows:
                if rev != covered + 1 or crc not in (None, checksum(rev, body)) or size_bytes >= HISTORY_BYTES_MAX:
                    break
                covered = rev
                if start.encode() not in body:  # skip decoding
                    continue
                if events := tuple(event for event in decode_events(body) if start <= event.key < end):
                    batches.append(Batch(Token(token.store_id, token.epoch, rev), events))
                    size_bytes += len(body)
            rows.close()
        if covered == after and after < upto:
            raise Compacted(f"cannot read revision {after + 1}: it is corrupt", compact_rev=after + 1)
        return tuple(batches), covered

    def status(self) -> Status:
        with self._snapshot() as token:
            compact_rev = self._db.execute("SELECT compact_rev FROM meta").fetchone()[0]
            return Status(token, compact_rev, used_bytes(self._db), self._quota_bytes)

    @contextmanager
    def _snapshot(self, after: int | None = None) -> Iterator[Token]:
        """Open a read transaction. Raises `Compacted` if the history following `after` has been discarded."""
        self._db.execute("BEGIN")
        try:
            store_id, epoch, rev, compact_rev = self._db.execute(
                "SELECT store_id, epoch, rev, compact_rev FROM meta"
            ).fetchone()
            if after is not None and after < compact_rev:
                raise Compacted(
                    f"cannot read from revision {after}: history begins at {compact_rev}", compact_rev=compact_rev
                )
            yield Token(store_id, epoch, rev)
        finally:
            self._db.execute("COMMIT")
