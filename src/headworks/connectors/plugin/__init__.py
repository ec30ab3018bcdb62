"""Polled sources whose driver is a plugin. Start at `declaration.py`."""
