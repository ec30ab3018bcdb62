"""Decodes records and transforms them. Start with `transform.py`."""
