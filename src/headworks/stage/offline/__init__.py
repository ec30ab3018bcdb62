"""Runs stages and rules on given records, without a platform. Start at `runner.py`."""
