"""Health monitoring for the platform and its machine. Start with `monitor.py`."""
