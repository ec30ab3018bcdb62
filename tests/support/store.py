"""Test stores: every engine behind one interface, so that tests are independent of the engine.

`store_history.py` records and checks client histories, `store_workload.py` generates load, and `store_mutants.py` has
deliberately broken engines.
"""

import asyncio
import functools
import shutil
import sqlite3
import tempfile
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec

from headworks.store import Batch, Store, Token, open_store
from headworks.store.movable import Movable
from headworks.store.move import Journey, move
from headworks.store.move_state import StoreEndpoint, state_of
from headworks.store.prefixed import PrefixedEngine
from headworks.store.remote import Remote
from support.store_memory import LIMITS, Memory
from support.store_remote import connecting, serving

TIMEOUT_S = 60.0
LEASE_TTL_S_MIN = 0.3
FORMAT_1 = """
CREATE TABLE meta (id INTEGER PRIMARY KEY CHECK (id = 1), format INTEGER NOT NULL, store_id TEXT NOT NULL,
                   epoch INTEGER NOT NULL, rev INTEGER NOT NULL, compact_rev INTEGER NOT NULL);
CREATE TABLE entry (key TEXT PRIMARY KEY, value BLOB NOT NULL, create_rev INTEGER NOT NULL, mod_rev INTEGER NOT NULL,
                    version INTEGER NOT NULL, lease INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX entry_lease ON entry (lease) WHERE lease <> 0;
CREATE TABLE history (rev INTEGER PRIMARY KEY, events BLOB NOT NULL);
CREATE TABLE lease (id INTEGER PRIMARY KEY, ttl_s REAL NOT NULL);
CREATE TABLE idem (seq INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, outcome BLOB NOT NULL);
"""


def asynchronous[**P](test: Callable[P, Awaitable[None]]) -> Callable[P, None]:
    """Run an async test in an event loop of its own, for at most two minutes."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        async def limited() -> None:
            async with asyncio.timeout(2 * TIMEOUT_S):
                await test(*args, **kwargs)

        asyncio.run(limited())

    return run


@contextmanager
def quick_folder() -> Iterator[Path]:
    """A directory in memory if possible, for logic tests that need many stores and no disk."""
    memory = Path("/dev/shm")
    folder = Path(tempfile.mkdtemp(prefix="hw-", dir=memory if memory.is_dir() else None))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


class Engines:
    """Opens stores of one kind. Short leases are allowed, so that they expire quickly.

    `below` is a prefixed view of an embedded store, and `remote` that view over a WebSocket. `moved`: the store was
    migrated from another engine.
    """

    def __init__(self, kind: str, folder: Path) -> None:
        self.kind = kind
        self.folder = folder

    @asynccontextmanager
    async def open(self, **options: Any) -> AsyncIterator[Store]:
        if self.kind == "memory":
            options.setdefault("limits", msgspec.structs.replace(LIMITS, lease_ttl_s_min=LEASE_TTL_S_MIN))
            store = Store(Memory(**options))
        else:
            options.setdefault("lease_ttl_s_min", LEASE_TTL_S_MIN)
            store = await open_store(self.folder, **options)
        async with self._reached(store) as reached:
            yield reached

    @asynccontextmanager
    async def _reached(self, store: Store) -> AsyncIterator[Store]:
        """The store as this kind of client sees it. Closes it at the end."""
        async with AsyncExitStack() as opened:
            opened.push_async_callback(store.close)
            if self.kind in ("below", "remote", "moved"):
                store = Store(PrefixedEngine(store.engine, "/shared", owner=True))
            if self.kind == "moved":
                store = await self._moved(store)
            if self.kind == "remote":
                socket = self.folder / f"{uuid.uuid4().hex[:8]}.sock"
                await opened.enter_async_context(serving(store.engine, socket))
                store = Store(Remote(connecting(socket)))
                opened.push_async_callback(store.close)
            yield store

    async def _moved(self, store: Store) -> Store:
        """A store migrated from another engine, unless it already exists."""
        if not (await state_of(store.engine)).origin:
            before = Store(Movable(Memory()))
            await before.put("/old", b"")
            await before.delete("/old")
            await move(before.engine, store.engine, Journey("1", StoreEndpoint(), StoreEndpoint(1, "memory://")))
        return Store(PrefixedEngine(Movable(store.engine), "/mine", owner=True))  # the entries of moves are above

    @asynccontextmanager
    async def open_restored(self, of: Store) -> AsyncIterator[Store]:
        """A store restored from a backup of `of`."""
        token = (await of.status()).token
        if self.kind == "memory":
            store = Store(Memory(store_id=token.store_id, epoch=token.epoch + 1))
        else:
            other = self.folder / f"restored-{uuid.uuid4().hex}"
            other.mkdir()
            with closing(sqlite3.connect(other / "store.sqlite")) as db, db:
                with closing(sqlite3.connect(self.folder / "store.sqlite")) as old:
                    old.backup(db)
                db.execute("UPDATE meta SET epoch = epoch + 1")
            store = await open_store(other)
        async with self._reached(store) as reached:
            yield reached


async def upto(changes: AsyncIterator[Batch], rev: int) -> list[Batch]:
    """The non-empty batches up to `rev`."""
    matching: list[Batch] = []
    async with asyncio.timeout(TIMEOUT_S):
        async for batch in changes:
            if batch.events:
                matching.append(batch)
            if batch.rev >= rev:
                break
    return matching


async def history(store: Store, prefix: str = "/", after: int | None = None) -> list[Batch]:
    """The retained history, oldest first."""
    status = await store.status()
    since = Token(status.token.store_id, status.token.epoch, status.compact_rev if after is None else after)
    changes = store.watch(prefix, since=since)
    try:
        return await upto(changes, status.rev)
    finally:
        await changes.aclose()


def told(batches: list[Batch]) -> list[tuple[int, list[tuple[str, bytes | None]]]]:
    """Summarise batches as their revision and each key's new value or None."""
    return [
        (batch.rev, [(event.key, None if event.deleted else event.entry.value) for event in batch.events])
        for batch in batches
    ]
