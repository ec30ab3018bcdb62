"""The Parquet connector. Start at `declaration.py`."""
