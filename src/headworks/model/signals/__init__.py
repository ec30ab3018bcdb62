"""Devices, their readings, and how values and counters are interpreted. Read next: `headworks/signals/`."""
