"""The SQLite connector. Start at `declaration.py`."""
