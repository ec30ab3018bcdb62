"""Smoke test queries that fetch one value over SQL or JMX. Start with `query.py`.

Each query runs in a subprocess, so an unresponsive database or JVM cannot block the platform. The subprocess runs as
the unit's user, so it leaves no files with a different owner next to an SQLite database.
"""
