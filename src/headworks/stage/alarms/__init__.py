"""Evaluates alert rules on the records of a topic, and reports their alarms.

    rule_stage.py     the stage of all rules of a topic; `rule_run.py` is one rule in it
    lane.py           the rules that read and commit together; `lanes.py` has all lanes
    rule_delivery.py  the position, timers and commits of one rule
    alert_rule.py     the evaluation itself
"""
