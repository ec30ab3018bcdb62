"""The PostgreSQL connector. Start at `declaration.py`."""
