"""The overview lists each cause once, whether or not it is an alert yet."""

from headworks.console.alert_list import AlertQuery, merge_entries


def test_alerts_and_problems_are_merged_and_ordered_by_severity() -> None:
    unit = {"instance": "main/web.2@north", "because": ["it exited"], "found": "failed", "since_at": 1.0}
    condition = {"text": "…", "failed": True, "fix": "", "try": "hw doctor"}
    conditions = [condition | {"id": "disk", "kind": "disk"}, condition | {"id": "rule:hot:+", "kind": "rule"}]
    alerts = [
        {"about": "rule:hot:a", "severity": "critical", "silence": {"id": "1"}},
        {"about": "rule:low:a", "severity": "info"},
        {"about": "rule:hot:b", "severity": "critical", "taken_by": "alice"},
        {"about": "main/web@north", "severity": "warning", "raised_at": 2.0},
    ]
    entries = merge_entries(alerts, {"problems": [unit], "platform": conditions})
    assert [entry["about"] for entry in entries] == ["disk", "rule:hot:b", "main/web@north", "rule:low:a", "rule:hot:a"]
    assert (entries[2]["raised_at"], entries[2]["problem"]) == (2.0, unit)


def test_an_alarm_is_found_by_its_device_or_its_record_key() -> None:
    alarm = {"about": "rule:hot:K%C3%BChler", "text": "too hot", "key": "Kühler", "reading": {"key": "hall/7"}}
    assert AlertQuery(filter="KUHL", show="unacknowledged").select([alarm])
    assert AlertQuery(keys=frozenset({"hall/7"})).select([alarm])
    assert not AlertQuery(keys=frozenset({"hall"})).select([alarm])
    assert not AlertQuery(show="silenced").select([alarm])
