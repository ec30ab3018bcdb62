"""Reads, imports, exports, redrives and migrates the records of topics. Start with `connection.py`."""
