"""Forwards queries and changes to other nodes, and merges their responses. Start with `all_nodes.py`."""
