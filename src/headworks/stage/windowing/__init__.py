"""Event-time windows, and the barriers that close them. Start with `window_delivery.py`."""
