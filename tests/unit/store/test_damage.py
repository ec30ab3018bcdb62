"""Corruption in the embedded store's file is detected, and loses at most the affected value."""

import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from headworks.migrations.store_tables import migrate_tables
from headworks.store import Entry, Event, Store, open_store
from headworks.store.errors import Compacted, OldTables
from headworks.store.sqlite.damaged_rows import damaged_history
from headworks.store.sqlite.tables import connect
from support.store import FORMAT_1, asynchronous, history, quick_folder, told

NAMES = [f"/user/{name}" for name in ("apple", "bread", "cheese", "dates")]
VALUE = b'{"grams": 250}'
FORMAT_1_BREAD = f"""{FORMAT_1}
INSERT INTO meta VALUES (1, 1, 'abc', 1, 1, 0);
INSERT INTO entry VALUES ('/user/bread', x'7b7d', 1, 1, 1, 0);
INSERT INTO history VALUES (1, x'919396ab2f757365722f6272656164c4027b7d01010100c0c2');
"""


class Opened:
    """The entries and corruption reports of an opened store."""

    def __init__(self) -> None:
        self.told: list[tuple[Entry, bool]] = []

    async def open(self, folder: Path) -> Store:
        return await open_store(folder, on_damage=lambda *damage: self.told.append(damage))


async def _filled(folder: Path) -> dict[str, Entry]:
    """A store that was closed. Each entry has been changed, so that its numbers differ."""
    store = await open_store(folder)
    for _ in range(3):
        for name in NAMES:
            await store.put(name, VALUE)
    entries = {entry.key: entry for entry in (await store.list("/")).entries}
    await store.close()
    return entries


def _forget_history(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "store.sqlite")) as db, db:
        db.execute("DELETE FROM history")
        db.execute("UPDATE meta SET compact_rev = rev")


@pytest.mark.parametrize("remembered", [True, False])
@asynchronous
async def test_a_corrupt_row_header_does_not_affect_other_entries(remembered: bool) -> None:
    """SQLite cannot decode some of these rows. The others are not harmed."""
    with quick_folder() as folder:
        before = await _filled(folder)
        if not remembered:
            _forget_history(folder)
        others = {key: entry for key, entry in before.items() if key != NAMES[1]}
        whole = (folder / "store.sqlite").read_bytes()
        for at in range(-8, 0):
            data = bytearray(whole)
            data[data.rindex(NAMES[1].encode() + VALUE) + at] ^= 4
            (folder / "store.sqlite").write_bytes(data)
            opened = Opened()
            store = await opened.open(folder)
            entries = {entry.key: entry for entry in (await store.list("/")).entries}
            await store.close()
            lost = [entry for entry, restored in opened.told if not restored]
            assert len(lost) <= (not remembered)
            assert entries == (others if lost else before), at


@pytest.mark.parametrize("remembered", [True, False])
@asynchronous
async def test_corruption_of_any_entry_byte_is_detected(remembered: bool) -> None:
    row = f"{NAMES[1]}".encode() + VALUE
    with quick_folder() as folder:
        before = await _filled(folder)
        if not remembered:
            _forget_history(folder)
        whole = (folder / "store.sqlite").read_bytes()
        numbers_and_checksum = 3 + 4
        for at in range(len(row) + numbers_and_checksum):
            data = bytearray(whole)
            data[data.rindex(row) + at] ^= 0x81 if at % 2 else 0x01
            (folder / "store.sqlite").write_bytes(data)
            opened = Opened()
            store = await opened.open(folder)
            entries = {entry.key: entry for entry in (await store.list("/")).entries}
            await store.close()
            ((entry, restored),) = opened.told
            assert entry.key == NAMES[1]
            assert restored == (remembered or not len(NAMES[1]) <= at < len(row)), at
            assert entries == {key: item for key, item in before.items() if restored or key != NAMES[1]}
            opened = Opened()
            await (await opened.open(folder)).close()
            assert opened.told == []


@asynchronous
async def test_watchers_see_the_deletion_of_a_corrupt_entry(tmp_path: Path) -> None:
    await _filled(tmp_path)
    _forget_history(tmp_path)
    _change(tmp_path, "UPDATE entry SET value = x'00' WHERE key = ?", NAMES[2])
    opened = Opened()
    store = await opened.open(tmp_path)
    assert [(entry.key, entry.value, restored) for entry, restored in opened.told] == [(NAMES[2], b"\0", False)]
    assert [events for _, events in told(await history(store))] == [[(NAMES[2], None)]]
    await store.close()


@asynchronous
async def test_a_corrupt_change_counts_as_compacted(tmp_path: Path) -> None:
    await _filled(tmp_path)
    _change(tmp_path, "UPDATE history SET events = CAST(replace(events, '250', '251') AS BLOB) WHERE rev = ?", 7)
    opened = Opened()
    store = await opened.open(tmp_path)
    token = (await store.status()).token
    changes = store.watch("/", since=msgspec.structs.replace(token, rev=0))
    assert [(await anext(changes)).rev for _ in range(6)] == [1, 2, 3, 4, 5, 6]
    with pytest.raises(Compacted):
        await anext(changes)
    assert len(await history(store, after=7)) == len(NAMES) * 3 - 7
    assert opened.told == []
    with closing(connect(tmp_path / "store.sqlite", read_only=True)) as db:
        assert [(revision, keys) for revision, keys, _ in damaged_history(db)] == [(7, [NAMES[2]])]
        await store.compact(token.rev)
        assert damaged_history(db) == []
    await store.close()


@asynchronous
async def test_a_format_1_store_opens_intact_and_gains_checksums(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "store.sqlite")) as db:
        db.executescript(FORMAT_1_BREAD)
    with pytest.raises(OldTables):
        await open_store(tmp_path)
    for _ in range(2):
        migrate_tables(tmp_path / "store.sqlite")
    opened = Opened()
    store = await opened.open(tmp_path)
    bread = Entry(NAMES[1], b"{}", 1, 1, 1)
    assert (await store.list("/")).entries == (bread,)
    assert [batch.events for batch in await history(store)] == [(Event(bread),)]
    await store.put(NAMES[0], VALUE)
    await store.close()
    assert opened.told == []
    _change(tmp_path, "UPDATE entry SET value = x'7b5d' WHERE key = ?", NAMES[1])
    store = await opened.open(tmp_path)
    assert opened.told == [(bread, True)]
    assert (await store.list("/")).entries[1] == bread
    await store.close()


@asynchronous
async def test_corruption_that_predates_checksums_is_handled(tmp_path: Path) -> None:
    """SQLite cannot decode the entry."""
    file = tmp_path / "store.sqlite"
    with closing(sqlite3.connect(file)) as db:
        db.executescript(FORMAT_1_BREAD)
        db.execute("INSERT INTO entry VALUES ('/user/dates', x'7b7d', 1, 1, 1, 0)")
        db.commit()
    data = bytearray(file.read_bytes())
    data[data.rindex(b"/user/bread{}") - 3] = 33  # a column is longer than the row
    file.write_bytes(data)
    migrate_tables(file)
    opened = Opened()
    store = await opened.open(tmp_path)
    bread = Entry(NAMES[1], b"{}", 1, 1, 1)
    assert opened.told == [(bread, True)]
    assert (await store.list("/")).entries == (bread, Entry(NAMES[3], b"{}", 1, 1, 1))
    await store.close()


def _change(folder: Path, statement: str, value: object) -> None:
    with closing(sqlite3.connect(folder / "store.sqlite")) as db, db:
        assert db.execute(statement, (value,)).rowcount == 1
