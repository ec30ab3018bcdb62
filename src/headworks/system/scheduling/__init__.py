"""Watchers for record, file and store triggers. Start with `input_watcher.py`."""
