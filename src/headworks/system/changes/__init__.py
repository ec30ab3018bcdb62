"""The change history: who changed what, when, and with which result.

    endpoints   `api/events/recording.py` ────────────────────────────────┐
    commands    `cli/recorded_commands.py` ─► `host/pending_changes.py` ─► `recorder.py` ─► `journals/changes.py`

A write to a device must not happen without its entry, so `write_audit.py` syncs that first.

Each node records the changes that were requested on it. `GET /v1/events?changes=1` merges them.
"""
