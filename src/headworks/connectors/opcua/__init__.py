"""The OPC UA connector. Start at `declaration.py`."""
