"""The Modbus connector. Start at `declaration.py`."""
