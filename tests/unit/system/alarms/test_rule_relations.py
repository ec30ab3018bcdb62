"""The outages that reach the destinations of a rule, and rules whose labels have changed."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.core.alarms.consequences import consequences
from headworks.core.alarms.notification_routes import withheld
from headworks.core.alarms.notifications import enqueue
from headworks.home import Layout
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.notifications import Outbox
from headworks.model.alarms.rules import Alarms, RuleSpec
from headworks.model.health.conditions import Condition
from headworks.model.signals.devices import DeviceGroup
from headworks.model.stage.specs import TargetState
from headworks.model.state import State
from headworks.system.alarms.rule_conditions import label_conditions, rule_resolution
from headworks.system.alarms.rule_relations import predecessors, with_rule_relations
from support.config import loaded_from

CONFIGURATION = """
platform: plant
stages:
  in: {from: 'mqtt://127.0.0.1/a/#', to: raw}
  clean: {from: raw, to: readings}
  other: {from: 'mqtt://127.0.0.1/b/#', to: unwatched}
alerts:
  to: http://127.0.0.1/all
  routes:
    - {to: 'http://127.0.0.1/critical', severity: critical}
    - {to: 'http://127.0.0.1/low', rules: low}
    - {to: 'http://127.0.0.1/line', severity: critical, labels: line=2}
  rules:
    high: {topic: readings, when: 'bar > ${label:maxbar}', severity: critical}
    low: {topic: raw, when: bar < 1}
"""
LINE_1 = DeviceGroup.of({"pump": {"line": "1"}})


@pytest.fixture(scope="module")
def state(tmp_path_factory: pytest.TempPathFactory) -> State:
    return State(spec=loaded_from(tmp_path_factory.mktemp("plant"), CONFIGURATION).spec)


@pytest.mark.parametrize(
    ("id", "devices", "expected"),
    [
        ("hung:worker", None, "critical low line"),
        ("topics:broker", None, "critical low line"),
        ("stage:main/in", LINE_1, "critical low"),
        ("stage:main/in@north", None, "critical low line"),
        ("stage-warning:main/in", LINE_1, "critical low"),
        ("gateway:main/in:10.0.0.1:502", LINE_1, "critical low"),
        ("main/clean", None, "critical line"),
        ("stage-delay:main/alert-low", None, "low"),
        ("stage-warning:main/in", None, ""),
        ("device:main/in:pump", None, ""),
        ("stage:main/other", None, ""),
    ],
)
def test_an_outage_reaches_the_routes_of_the_rules_that_it_blinds(
    state: State, id: str, devices: DeviceGroup | None, expected: str
) -> None:
    problem = with_rule_relations({id: Problem(id, "text", devices=devices)}, state)[id]
    settings = state.spec.alerts
    reached = [url for url in settings.to if not withheld({id: Alert(problem, 0, 0, 0)}, settings, url, 1)]
    assert [url.rpartition("/")[2] for url in reached] == ["all", *expected.split()]


def test_a_changed_label_is_reported_until_the_rule_restarts(state: State, tmp_path: Path) -> None:
    def texts(**labels: str) -> list[str]:
        members = {"north": {"member": {"labels": labels}}}
        for name, content in ((Layout.NODE_IDENTITY, {"name": "north"}), (Layout.NODE_MEMBERS, members)):
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(json.dumps(content))
        return [f"{item.text}: {item.command}" for item in label_conditions(str(tmp_path), state, targets)]

    alarms = Alarms([], expressions_digest=RuleSpec("high", when="bar > 8").expressions_digest)
    targets = {"main/alert-high": [TargetState("alerts.high", alarms=alarms)]}
    assert texts(maxbar="8") == []
    assert texts(maxbar="3") == [
        "rule high still uses the labels that this node had when it started: hw restart alert-high"
    ]
    assert "cannot start again" in texts()[0]


def test_an_acknowledged_alarm_keeps_its_former_id_until_it_needs_a_message() -> None:
    def sent(*alerts: Alert) -> list[str]:
        outbox.queue.clear()
        enqueue(outbox, {alert.problem.about: alert for alert in alerts}, lambda _: "resolved", 9)
        return [f"{notice.kind} {notice.id}" for notice in outbox.queue]

    outbox = Outbox()
    old = Alert(Problem("rule:high:a", "text"), 0, 0, 0, taken_by="ada")
    new = Alert(Problem("rule:tall:a", "text"), 5, 5, 5, taken_by="ada", formerly="rule:high:a")
    assert sent(old) == ["AlertRaised rule:high:a"]
    assert sent(old, new) == sent(new) == []
    assert sent() == ["AlertSolved rule:high:a"]
    assert sent(old) and not sent(new)
    assert sent(replace(new, taken_by="")) == ["AlertSolved rule:high:a", "AlertRaised rule:tall:a"]
    assert sent(new) == []
    assert sent() == ["AlertSolved rule:tall:a"]


def test_a_hung_broker_raises_one_alert(state: State) -> None:
    stalled = [Condition(id, "text") for id in ("stage-warning:main/in", "stage-delay:main/clean")]
    assert consequences(state, stalled) == set()
    assert consequences(state, [Condition("hung:broker", "text"), *stalled]) == {item.id for item in stalled}


def test_a_renamed_rule_is_found_among_equal_rules_by_its_key(tmp_path: Path) -> None:
    rules = "".join(f"    {name}: {{topic: raw, key: {name[0]}, when: door > 0}}\n" for name in ("a", "b2"))
    spec = loaded_from(tmp_path, f"platform: plant\ntopics: {{raw: {{}}}}\nalerts:\n  rules:\n{rules}").spec
    basis = spec.units["main/alert-a"].stage.rule.basis("raw")
    alerts = {
        id: Alert(Problem(id, "text", basis=basis, severity="warning"), 0, 0, 0, taken_by="ada")
        for id in ("rule:b:b", "rule:c:c")
    }
    state = State(spec=spec, instances=dict.fromkeys(spec.units), alerts=alerts)
    targets = {name: [TargetState("alerts", alarms=Alarms([]))] for name in spec.units}
    assert predecessors(state) == {"rule:b2:b": alerts["rule:b:b"]}
    resolutions = [rule_resolution(state, targets, id, "") for id in alerts]
    assert resolutions == ["rule b was renamed to b2", "rule c no longer runs on this node"]
    acknowledged = alerts["rule:b:b"]
    less_severe = replace(acknowledged, problem=replace(acknowledged.problem, severity="info"))
    assert not predecessors(replace(state, alerts={"rule:b:b": less_severe}))
    assert not predecessors(replace(state, alerts=alerts | {"rule:twin:b": replace(acknowledged, taken_by="")}))
