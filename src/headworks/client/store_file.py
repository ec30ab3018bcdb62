"""Reads a platform's state directly from the store file, without the system process.

Used by `hw doctor` to check integrity, by `hw store` to salvage a damaged store, and by commands that need unit specs.
The file may be damaged, locked or from another version; anything unreadable is skipped.
"""

from contextlib import closing, suppress
from pathlib import Path

lazy import msgspec

from headworks.home import Layout
lazy from headworks.host.damage_list import change_key
lazy from headworks.model.specs import UnitSpec
lazy from headworks.store.sqlite import damaged_rows
lazy from headworks.store.sqlite.tables import ENTRY, connect
lazy from headworks.streams.log.journal_reader import JournalReader


def store_damage(home: Path) -> str:
    """The first defect in the store file, or an empty string if it is intact or missing."""
    file = home / Layout.STORE_FILE
    if not file.exists():
        return ""
    try:
        db = connect(file, read_only=True)
        try:
            (verdict,) = db.execute("PRAGMA quick_check(1)").fetchone()
        finally:
            db.close()
    except Exception as error:  # sqlite3 errors, which only the store's modules import
        return str(error)
    return "" if verdict == "ok" else str(verdict)


def damaged_entries(home: Path) -> list[str]:
    """The keys of the damaged entries still in the store file. The system process repairs them at its next start."""
    file = home / Layout.STORE_FILE
    if not file.exists():
        return []
    try:
        with closing(connect(file, read_only=True)) as db:
            changes = [change_key(revision, keys) for revision, keys, _ in damaged_rows.damaged_history(db)]
            return [entry.key for entry in damaged_rows.damaged_entries(db)] + changes
    except Exception:  # as above; `store_damage` reports it
        return []


def saved_entries(home: Path, file: Path) -> dict[str, bytes]:
    """Salvage the entries below /user from a damaged store that was moved to `file`, and from the change journal."""
    entries: dict[str, bytes | None] = {}
    with JournalReader(home / Layout.STORE_CHANGES) as reader:
        offset = reader.first_offset()
        while records := reader.read(offset):
            entries.update({(record.key or b"").decode(): record.value for record in records})
            offset = records[-1].offset + 1
    for order in ("ASC", "DESC"):  # read up to the damage from both ends
        with suppress(Exception):  # sqlite3 errors, as above
            db = connect(file, read_only=True)
            try:
                is_intact = f"crc IS checksum({ENTRY})"
                query = f"SELECT key, value FROM entry WHERE key >= '/user/' AND key < '/user0' AND {is_intact}"
                for key, value in db.execute(f"{query} ORDER BY key {order}"):
                    entries[key] = value
            finally:
                db.close()
    return {key: value for key, value in entries.items() if value is not None}


def stored_units(home: Path) -> list[UnitSpec]:
    """The specs of all units in the store file, or an empty list if it is unreadable."""
    file = home / Layout.STORE_FILE
    if not file.exists():
        return []
    try:
        db = connect(file, read_only=True)
        try:
            rows = db.execute("SELECT value FROM entry WHERE key GLOB '/app/*/specs/*'").fetchall()
        finally:
            db.close()
        return [msgspec.json.decode(value, type=UnitSpec) for (value,) in rows]
    except Exception:  # as above; `hw doctor` reports it
        return []
