"""Descriptions of the committed state, shared by the API and the health checks. Start with `snapshot.py`."""
