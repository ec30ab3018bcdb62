"""Runs apps across nodes: the leader, assignments, releases and dependencies. Start with `cluster_apps.py`."""
