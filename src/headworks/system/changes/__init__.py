"""The change history: who changed what, when, and with which result.

    endpoints   `api/events/recording.py` ────────────────────────────────┐
    commands    `cli/recorded_commands.py` ─► `host/pending_changes.py` ─► `recorder.py` ─► `journals/changes.py`

Each node records the changes that were requested on it. `GET /v1/events?changes=1` merges them.
"""
