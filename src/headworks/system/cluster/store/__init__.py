"""Locates, moves and recovers the cluster store. Start with `cluster_store.py`."""
