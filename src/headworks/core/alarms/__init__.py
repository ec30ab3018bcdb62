"""Decides which alerts are open, who is notified, and what their history records. Pure.

alerts.py          raises, repeats and resolves alerts; `consequences.py` leaves one alert per cause
controls.py        silences and retired devices
notifications.py   the notices of a destination; `notification_routes.py` selects its alerts
episode_*.py       the history of alarms; start with `episode_log.py`
alert_exchange.py  replication between nodes, with `standby_alerts.py` and `late_alarms.py`
"""
