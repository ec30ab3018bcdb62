"""The Kafka connector. Start at `declaration.py`."""
