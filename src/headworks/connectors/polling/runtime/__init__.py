"""The part of the poller that runs in a stage. Start at `source.py`."""
