"""Brings the store from formats 1 and 2, of the 0.1.0 preview, to format 3. Later formats have the same tables.

Format 1 has no checksums, and a table that is no longer used. `store/sqlite/damaged_rows.py` computes them when the
store is next opened, and also handles rows that were corrupted before. Format 2 differs only in its number.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from headworks.store.sqlite.tables import TABLES_FORMAT, connect, run, translate_error

_FROM_FORMAT_1 = """
ALTER TABLE entry ADD COLUMN crc INTEGER;
ALTER TABLE history ADD COLUMN crc INTEGER;
DROP TABLE idem
"""


def migrate_tables(path: Path) -> None:
    """Convert the store file in one transaction. The caller has failed to open it because its format is too old."""
    try:
        with closing(connect(path)) as db:
            db.execute("BEGIN IMMEDIATE")
            (format,) = db.execute("SELECT format FROM meta").fetchone()
            if format == 1:
                run(db, _FROM_FORMAT_1)
            db.execute("UPDATE meta SET format = max(format, ?)", (TABLES_FORMAT,))
            db.execute("COMMIT")
    except sqlite3.Error as error:
        raise translate_error(error, f"migrate the store {path}") from error
