"""Locates the station example. Its programs are imported as top-level modules, as they import each other."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from support.waiting import TIMEOUT_S

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "station"


def readings(home: Path, source: str) -> list[int]:
    """The numbers of a source's readings in the database of a running station."""
    with sqlite3.connect(f"file:{home}/station/station.sqlite?mode=ro", uri=True, timeout=TIMEOUT_S) as database:
        rows = database.execute("SELECT DISTINCT n FROM reading WHERE source = ? ORDER BY n", (source,))
        return [n for (n,) in rows]
