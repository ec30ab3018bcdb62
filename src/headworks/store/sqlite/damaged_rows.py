"""Detects rows with a bad checksum, caused by disk corruption, and restores or removes them.

The owner checks all entries when it opens the store (`repair`), before any read, because a corrupted key is out of
order in the table and misdirects lookups of its neighbours. An entry is restored from the history if possible.
Otherwise its remains are passed to `OnDamage` and it is deleted.

A damaged history row is treated as compacted (`reader.py`). Next: `engine.py`.
"""

import secrets
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import product
from pathlib import Path

import msgspec

from headworks.store.sqlite.tables import (
    CHANGE,
    ENTRY,
    ENTRY_SCHEMA,
    PUT,
    Tables,
    checksum,
    connect,
    decode_events,
    row_of,
    run,
)
from headworks.store.types import Delete, Entry, Event, Txn

GUESSED_MAX = 20  # entries; each takes about 10 ms
CHARACTERS = tuple(map(chr, range(0x21, 0x7F)))
NUMBERS = ("create_rev", "mod_rev", "version", "lease")
KEY = "ifnull(CAST(key AS BLOB), x'')"  # corruption can change a column's type
OTHERS = ", ".join(["ifnull(CAST(value AS BLOB), x'')", *(f"CAST({name} AS INTEGER)" for name in (*NUMBERS, "crc"))])

OnDamage = Callable[[Entry, bool], None]  # a damaged entry, and whether it was restored


def is_intact(db: sqlite3.Connection) -> bool:
    """Whether all checksums are correct."""
    try:
        return not db.execute(f"SELECT 1 FROM entry WHERE crc IS NOT checksum({ENTRY}) LIMIT 1").fetchone()
    except sqlite3.DatabaseError:  # a row that SQLite cannot decode
        return False


def damaged_entries(db: sqlite3.Connection) -> list[Entry]:
    """The remains of the entries with a bad checksum."""
    damaged = [] if is_intact(db) else [(entry, crc) for entry, crc in _entries(db) if row_of(entry)[-1] != crc]
    return [original or entry for (entry, _), original in zip(damaged, _guesses(damaged), strict=True)]


def _entries(db: sqlite3.Connection) -> Iterator[tuple[Entry, int]]:
    """All entries with their checksums, in file order. An undecodable row yields only its key."""
    (count,) = db.execute("SELECT count(*) FROM entry").fetchone()
    query, offset = f"SELECT {KEY}, {OTHERS} FROM entry LIMIT ? OFFSET ?", 0
    while offset < count:
        with suppress(sqlite3.DatabaseError):
            for row in db.execute(query, (-1, offset)):
                offset += 1
                yield _entry(*row)
            return
        yield _entry_at(db, query, offset)  # the error may have come from the following row
        offset += 1


def _entry_at(db: sqlite3.Connection, query: str, offset: int) -> tuple[Entry, int]:
    with suppress(sqlite3.DatabaseError):
        return _entry(*db.execute(query, (1, offset)).fetchone())
    with suppress(sqlite3.DatabaseError):
        return _entry(*db.execute(f"SELECT {KEY} FROM entry LIMIT 1 OFFSET ?", (offset,)).fetchone())
    return _entry(b"")


def _entry(key: bytes, value: bytes = b"", *numbers: int | None) -> tuple[Entry, int]:
    *others, crc = numbers or (0, 0, 0, 0, 0)
    entry = Entry(key.decode(errors="replace"), value, *(number or 0 for number in others))
    return entry, row_of(entry)[-1] if crc is None else crc  # a row without a checksum is trusted


def damaged_history(db: sqlite3.Connection) -> list[tuple[int, list[str], bytes]]:
    """The revision, readable keys and raw bytes of each history row with a bad checksum."""
    rows = db.execute(f"SELECT {CHANGE} FROM history WHERE crc + 0 <> checksum({CHANGE})")
    return [(rev, [event.key for event in _events(body)], body) for rev, body in rows]


def _events(body: bytes) -> tuple[Event, ...]:
    """Decode a history row, or return no events if it is too damaged."""
    try:
        return decode_events(body)
    except msgspec.MsgspecError:
        return ()


def repair(path: Path, tables: Tables, on_damage: OnDamage) -> None:
    """Restore or remove each damaged entry, all in one transaction."""
    db = tables.db
    if is_intact(db):
        return
    tables.begin()
    damaged = _rebuild(path, db)
    newest = _newest(db)
    restored = {key: newest[key] for key in newest.keys() - tables.entries(list(newest)).keys()}
    explained = {row_of(entry)[-1] for entry in restored.values()}
    lost: dict[str, Entry] = {}
    unexplained = [row for row in damaged if row[0].key not in restored and row[1] not in explained]
    if len(restored) == len(damaged):
        unexplained = []
    for (entry, _), original in zip(unexplained, _guesses(unexplained), strict=True):
        if original is None:
            lost[entry.key] = entry
        else:
            restored[original.key] = original
    for entries, is_restored in ((restored, True), (lost, False)):
        for entry in entries.values():
            on_damage(entry, is_restored)
    db.executemany(PUT, map(row_of, restored.values()))
    missing = lost.keys() - tables.entries(list(lost)).keys()
    db.executemany(PUT, [row_of(Entry(key, b"", 0, 0, 0)) for key in missing])
    tables.txn(Txn(then=tuple(map(Delete, missing))))  # so that watchers see the deletion
    tables.commit()


def _rebuild(path: Path, db: sqlite3.Connection) -> list[tuple[Entry, int]]:
    """Rewrite the table in key order without the damaged rows, and return those with their checksums."""
    old, damaged = f"damaged_{secrets.token_hex(4)}", []
    run(db, f"DROP INDEX entry_lease; ALTER TABLE entry RENAME TO {old}; {ENTRY_SCHEMA}")
    with closing(connect(path, read_only=True)) as before:  # SQLite refuses writes after an error in a transaction
        for entry, crc in _entries(before):
            row = row_of(entry)
            if row[-1] == crc:
                db.execute(PUT, row)
            else:
                damaged.append((entry, crc))
    with suppress(sqlite3.DatabaseError):  # left in place if SQLite cannot enumerate its pages
        db.execute(f"DROP TABLE {old}")
    return damaged


def _newest(db: sqlite3.Connection) -> dict[str, Entry]:
    """The latest version of each entry written after the last damaged history row."""
    newest: dict[str, Entry] = {}
    for rev, body, crc in db.execute(f"SELECT {CHANGE}, crc + 0 FROM history ORDER BY rev"):
        events = _events(body) if crc in (None, checksum(rev, body)) else ()
        if not events:
            newest.clear()
        for event in events:
            newest.pop(event.key, None)
            if not event.deleted:
                newest[event.key] = event.entry
    return newest


def _guesses(damaged: Sequence[tuple[Entry, int]]) -> list[Entry | None]:
    """Reconstruct each entry by undoing a single-byte change outside its value. None where that fails."""
    return [_reconstruct(entry, crc) if len(damaged) <= GUESSED_MAX else None for entry, crc in damaged]


def _reconstruct(entry: Entry, crc: int) -> Entry | None:
    if sum(map(bool, (crc ^ row_of(entry)[-1]).to_bytes(8, "big", signed=True))) == 1:  # the checksum itself is damaged
        return entry
    return next((original for original in _neighbours(entry) if row_of(original)[-1] == crc), None)


def _neighbours(entry: Entry) -> Iterator[Entry]:
    """All entries that differ in one character of the key or one byte of a number."""
    for index, character in product(range(len(entry.key)), CHARACTERS):
        yield msgspec.structs.replace(entry, key=f"{entry.key[:index]}{character}{entry.key[index + 1 :]}")
    for name, index, byte in product(NUMBERS, range(7), range(1, 256)):
        number = getattr(entry, name) ^ byte << 8 * index
        yield msgspec.structs.replace(entry, **{name: number % (256 << 8 * index) if number < 0 else number})
