"""The conditions that components report, on one node and across nodes."""

from itertools import count

from headworks.model.health.conditions import TEXT_CHARS_MAX, Condition, ConditionRegistry, Kind, merge_conditions
from headworks.model.health.faults import faults_among, merge_faults

NGINX = Condition("nginx", "nginx cannot start")
CLOCK = Condition("clock:step", "the clock was set", kind=Kind.CLOCK)


def ids(conditions):
    return [condition.id for condition in conditions]


def test_a_component_replaces_only_its_own_conditions_and_repetitions_are_silent() -> None:
    registry, notifications = ConditionRegistry(), []
    registry.on_change.append(lambda: notifications.append(ids(registry.all())))
    for component, conditions in (("clock", [CLOCK]), ("nginx", [NGINX]), ("nginx", [NGINX]), ("nginx", [])):
        registry.set(component, conditions)
    assert notifications == [["clock:step"], ["faults:nginx", "clock:step"], ["clock:step"]]


def test_a_condition_keeps_its_start_time_when_its_text_changes() -> None:
    registry = ConditionRegistry(count(100.0).__next__)
    for text in ("for 1s", "for 2s"):
        registry.set("nginx", [Condition("nginx", text)])
    assert [(condition.text, condition.since_at) for condition in registry.all()] == [("for 2s", 100.0)]


def test_stale_conditions_are_remembered_but_not_listed() -> None:
    registry = ConditionRegistry()
    registry.set("cluster", [NGINX], stale=True)
    assert registry.all() == [] and registry.is_stale("faults:nginx")
    registry.set("cluster", [])
    assert not registry.is_stale("faults:nginx")


def test_a_log_excerpt_becomes_one_valid_line_of_limited_length() -> None:
    registry = ConditionRegistry()
    registry.set("nginx", [Condition("nginx", "bad\n  byte \udcff " + "x" * TEXT_CHARS_MAX)])
    (fault,) = registry.all()
    assert fault.text.startswith("bad byte \\udcff x") and len(fault.text) == TEXT_CHARS_MAX


def test_cluster_wide_faults_are_listed_once_and_others_name_their_node() -> None:
    faults = faults_among([Condition("faults:missing:shop", "api is missing", cluster_wide=True), NGINX, CLOCK])
    merged = merge_faults({"main": faults, "edge": faults}, "main")
    assert [fault.text for fault in merged] == ["api is missing", "nginx cannot start", "nginx cannot start (on edge)"]
    assert ids(merged) == ["missing:shop", "nginx", "nginx"]


def test_a_response_replaces_earlier_conditions_of_its_node() -> None:
    relayed = [NGINX.reported_by("edge"), NGINX.reported_by("silent")]
    merged = merge_conditions({"main": relayed, "second": relayed, "edge": [CLOCK]}, "main")
    assert ids(merged) == ["nginx@silent", "clock:step@edge"]
    assert faults_among(relayed) == []
