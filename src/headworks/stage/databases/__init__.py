"""Tables as sources (`table_source.py`) and targets (`tables.py`), in PostgreSQL and SQLite."""
