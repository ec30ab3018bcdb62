"""Runs `hw query` and `hw report` in a fork of a process that has already imported DuckDB and pyarrow.

The imports take most of the time of a small query. The fork adopts the caller's arguments, directory, environment and
standard streams, and runs the same command, so the results cannot differ. The console starts the process on demand
(`console/query_process.py`). It is no member of a `ProcessPool`: those are reused, so they cannot take on a caller's
environment, and one that has used DuckDB or S3 cannot fork safely.

`caller.py` is the side of `hw`, `__main__.py` that of the process, and `messages.py` their protocol.
"""
