"""Evaluates alert rules on the records of a topic, and reports their alarms. Start with `alert_rule.py`."""
