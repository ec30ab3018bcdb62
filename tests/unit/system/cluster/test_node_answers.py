"""Responses to other nodes qualify unit names with their node, and are otherwise unchanged."""

import msgspec
import pytest

from headworks.model.cluster.assignments import ClusterApp
from headworks.system.api.events.events import Events, EventShape
from headworks.system.api.forwarding.all_nodes import unplaced_reason
from headworks.system.api.forwarding.node_responses import Marks

MARKS = Marks("edge-1", {"main", "shop"})


def test_names_in_messages_and_fields_are_qualified_with_the_node() -> None:
    for text, marked in {
        "main/web.2 waits for main/db: it is down.": "main/web.2@edge-1 waits for main/db@edge-1: it is down.",
        "hw logs shop/api#12 --tail 50": "hw logs shop/api#12@edge-1 --tail 50",
        "see main/web.2.": "see main/web.2@edge-1.",
        "/opt/main/web main/web.py main/web/x ann@main/web other/web": None,  # paths and unknown apps
    }.items():
        assert MARKS.marked(text, "reason") == (marked or text)
    assert MARKS.marked({"about": "gone/web", "run": None, "needs": {"main/db": "ready"}}) == {
        "about": "gone/web@edge-1", "run": None, "needs": {"main/db@edge-1": "ready"}
    }  # fmt: skip


def test_user_and_program_text_is_not_rewritten() -> None:
    answer = {
        "spec": {"command": ["main/web"], "env": {"run": "main/web"}},
        "lines": [{"run": "main/web#1", "text": "GET main/web"}],
        "output": ["main/web"],
    }
    assert MARKS.marked(answer) == {**answer, "lines": [{"run": "main/web#1@edge-1", "text": "GET main/web"}]}


def test_an_instance_without_a_node_has_a_reason() -> None:
    apps = {"shop": ClusterApp(reasons={"api.3": "edge-1 has 200 MB left"})}
    assert {unplaced_reason(apps, word) for word in ("shop/api.3", "api.3")} == {"edge-1 has 200 MB left"}
    assert unplaced_reason(apps, "api.2") == ""


def test_reports_about_the_whole_cluster_are_not_attributed_to_the_responding_node() -> None:
    note = "rolled back shop to 1 from 2: node1: shop/api.3 failed"
    conditions = [{"text": note, "cluster_wide": True}, {"text": "shop/api.1 failed", "cluster_wide": False}]
    response = {"upgrades": [note, "deploying main/web"], "conditions": conditions}
    marked = Marks("edge-1", {"main", "shop"}, [note]).marked(response)
    assert marked["upgrades"] == [note, "deploying main/web@edge-1"]
    assert [condition["text"] for condition in marked["conditions"]] == [note, "shop/api.1@edge-1 failed"]


def alert_events(node: str, *alerts: tuple[str, float, bool]) -> Events:
    """As the first node receives them. Each alert has its ID, its time, and whether servers share it."""
    shapes = [
        EventShape(1, "AlertRaised", id, at, "lost", {"shared": True} if shared else {}) for id, at, shared in alerts
    ]
    response = msgspec.to_builtins(Events(shapes, 1))
    return msgspec.convert(response if node == "one" else Marks(node, {"shop"}).marked(response), Events)


@pytest.mark.parametrize("id", ["stage:shop/in:0a1b", "failed:shop/in", "disk", "rule:hot:a@b"])
def test_merged_events_have_the_alert_of_an_edge_node_once(id: str) -> None:
    copies = [(f"{id}@box", 12.0, True), (f"{id}@box", 52.0, True)]
    responses = {
        "one": alert_events("one", *copies, (id, 60.0, False)),
        "two": alert_events("two", *copies, (id, 61.0, False)),
        "box": alert_events("box", (id, 10.0, False), (id, 50.0, False)),
    }
    merged = Events.joined(responses, "one", {}).events
    assert [(event.at, event.node) for event in merged] == [(10, "box"), (50, "box"), (60, "one"), (61, "two")]
    del responses["box"]
    merged = Events.joined(responses, "one", {}).events
    assert [event.about for event in merged if event.at < 60] == [f"{id}@box"] * 2
