"""The permissions and connections of edge nodes. Start with `edge_grants.py`."""
