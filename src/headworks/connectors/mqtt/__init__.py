"""The MQTT connector. Start at `declaration.py`."""
