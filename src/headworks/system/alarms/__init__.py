"""Turns conditions into alerts, delivers them, and keeps their history. The decisions are in `core/alarms/`.

rule_conditions.py  the conditions for the alarms that `stage/alarms/` reports
alerts.py           raises alerts for persistent conditions; start here
notifier.py         delivers them to `alerts.to`. Like `heartbeat.py`, it needs no store, topic or free disk space
episodes.py         their history, in `episode_journal.py`; `episode_replication.py` copies it to the servers
replication.py      keeps silences and acknowledgements the same on all nodes
"""
