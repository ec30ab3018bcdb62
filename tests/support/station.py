"""Locates the examples `station` and `recorder`. Their programs are imported as top-level modules."""

import sqlite3
from pathlib import Path

from support.waiting import TIMEOUT_S

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "station"
RECORDER = FOLDER.with_name("recorder")


def readings(home: Path, source: str) -> list[int]:
    """The numbers of a source's readings in the database of a running recorder."""
    with sqlite3.connect(
        f"file:{home}/volumes/main/recorder/readings.sqlite?mode=ro", uri=True, timeout=TIMEOUT_S
    ) as database:
        rows = database.execute("SELECT DISTINCT n FROM reading WHERE source = ? ORDER BY n", (source,))
        return [n for (n,) in rows]
