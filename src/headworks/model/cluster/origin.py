"""The origin of a record: the node that sent it from its own topics or devices to a shared topic. Pure.

Stages set the header, and the broker enforces it for edge nodes (`streams/broker/origins.py`).
"""

NODE_HEADER = "hw-node"
NODE_LABEL = "node"  # in reports
NODE_SQL = f"(headers ->> '{NODE_HEADER}')"  # valid in SQLite and DuckDB
QUALIFIED_KEY_SQL = f"coalesce({NODE_SQL} || '/', '') || coalesce(key, '')"
