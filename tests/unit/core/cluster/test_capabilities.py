"""Placement respects the capabilities of nodes."""

import json

from headworks.core.cluster.own_assignment import to_prepare
from headworks.core.cluster.placement import place
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, PlacedUnit
from headworks.model.cluster.placement import Assignments, Needs, Node, NodeChoice
from headworks.model.specs import UnitSpec
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.system.cluster.mirror import decode, encode

MEMORY = frozenset({"limits.memory"})
NODES = {"a": Node("a"), "b": Node("b", capabilities=MEMORY)}
LIMITED = ResourceLimits(memory_bytes=10**8)
REASON = "a does not support limits.memory (see `hw node show a`)"


def stored(node: NodeChoice | None, limits: ResourceLimits | None = LIMITED, needs: Needs | None = None) -> PlacedUnit:
    unit = UnitSpec("shop", "api", "service", (), "", node=node, resources=limits, needs=needs)
    return decode(encode(PlacedUnit.of(unit)), PlacedUnit)


def placed(unit: PlacedUnit, nodes: dict[str, Node] = NODES, before: Assignments | None = None) -> Assignments:
    return place({"shop/api": unit.spec("shop", "api", "a")}, nodes, before or Assignments(), 0)


def hosts(assignments: Assignments) -> list[str]:
    return [node for node, units in assignments.by_node.items() if units]


def test_a_unit_moves_when_its_requirements_or_the_capabilities_change() -> None:
    unlimited = placed(stored(NodeChoice(), None))
    limited = placed(stored(NodeChoice()), before=unlimited)
    swapped = placed(stored(NodeChoice()), {"a": Node("a", capabilities=MEMORY), "b": Node("b")}, limited)
    assert [hosts(step) for step in (unlimited, limited, swapped)] == [["a"], ["b"], ["a"]]


def test_a_pinned_unit_waits_for_the_capability() -> None:
    waiting = placed(stored(None))
    assert (hosts(waiting), waiting.reasons) == ([], {"shop/api": REASON})
    assert hosts(placed(stored(None), {"a": Node("a", capabilities=MEMORY)}, waiting)) == ["a"]


def test_the_reason_covers_capable_and_incapable_nodes() -> None:
    nodes = NODES | {"b": Node("b", draining=True, capabilities=MEMORY)}
    assert placed(stored(NodeChoice()), nodes).reasons == {"shop/api": f"b is drained; {REASON}"}


def test_node_every_reports_incapable_nodes() -> None:
    result = placed(stored(NodeChoice(every=True)))
    assert (hosts(result), result.reasons) == (["b"], {"shop/api@a": REASON})


def test_an_incapable_node_is_no_standby() -> None:
    releases = {1: ClusterRelease("1", "digest", "elsewhere", {"api": stored(NodeChoice())})}
    assert [list(to_prepare(node, ClusterApp(current=1), None, releases)) for node in NODES.values()] == [[], [1]]


def test_requirements_are_stored_where_older_nodes_ignore_them() -> None:
    unlimited, limited = (json.loads(encode(stored(None, limits, Needs(5)))) for limits in (None, LIMITED))
    assert limited.keys() == unlimited.keys()
    assert unlimited["needs"] == {"memory_bytes": 5, "cpus": 0}
    assert limited["needs"] == {**unlimited["needs"], "capabilities": ["limits.memory"]}
