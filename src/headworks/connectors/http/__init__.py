"""The HTTP connector. Start at `declaration.py`."""
