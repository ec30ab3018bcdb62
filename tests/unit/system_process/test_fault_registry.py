"""The faults that components report, on one node and across nodes."""

from __future__ import annotations

from headworks.model.conditions import TEXT_CHARS_MAX, Condition, ConditionRegistry, Kind, merge_faults

NGINX = Condition("nginx", "nginx cannot start")


def test_a_component_replaces_only_its_own_faults_and_repetitions_are_silent() -> None:
    registry, notifications = ConditionRegistry(), []
    registry.on_change.append(lambda: notifications.append(registry.active()))
    stale = Condition("stale", "only an alert", kind=Kind.STALE)
    for component, faults in (("nginx", [NGINX]), ("nginx", [NGINX]), ("cluster", [stale]), ("nginx", [])):
        registry.set(component, faults)
    assert notifications == [[NGINX], [NGINX], []]
    assert registry.alerting() == [stale]


def test_a_log_excerpt_becomes_one_valid_line_of_limited_length() -> None:
    registry = ConditionRegistry()
    registry.set("nginx", [Condition("nginx", "bad\n  byte \udcff " + "x" * TEXT_CHARS_MAX)])
    (fault,) = registry.active()
    assert fault.text.startswith("bad byte \\udcff x") and len(fault.text) == TEXT_CHARS_MAX


def test_cluster_wide_faults_are_listed_once_and_others_name_their_node() -> None:
    missing = Condition("missing:shop", "api is missing", cluster_wide=True)
    merged = merge_faults({"main": [missing, NGINX], "edge": [missing, NGINX]}, "main")
    assert [fault.text for fault in merged] == ["api is missing", "nginx cannot start", "nginx cannot start (on edge)"]
