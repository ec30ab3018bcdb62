"""Aggregates readings by minute and deletes those older than a week. Runs every minute.

It resumes from the last aggregated minute, so it catches up after downtime. That minute is recalculated to include late
readings, which is safe because the aggregation is idempotent.
"""

import sqlite3
import time

from database import open_database, transaction
from station import begin, say

KEEP_S = 7 * 86400


def roll_up(database: sqlite3.Connection, now: float) -> int:
    """Aggregate all pending complete minutes. Return the number of rows written."""
    with transaction(database):
        (last,) = database.execute("SELECT coalesce(max(minute), 0) FROM minute").fetchone()
        written = database.execute(
            """
            REPLACE INTO minute
            SELECT source, name, CAST(at / 60 AS INTEGER) * 60 AS whole, min(value), avg(value), max(value), count(*)
            FROM reading WHERE at >= ? AND at < ? GROUP BY source, name, whole
            """,
            (last, now // 60 * 60),
        ).rowcount
        database.execute("DELETE FROM reading WHERE at < ?", (now - KEEP_S,))
    return written


if __name__ == "__main__":
    count = roll_up(open_database(begin()), time.time())
    say(f"{count} aggregates written")
