"""Instance placement, the reasons for unplaced instances, and the cost of computing both."""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

import msgspec
import pytest

from headworks.core.cluster.placement import assignment_of, moves_wait_until, place
from headworks.model.cluster.placement import Assignments, Needs, Node, NodeChoice
from headworks.model.scheduling.triggers import After, OnStart
from headworks.model.specs import UnitSpec

MB = 1000**2
ANY = NodeChoice()


def unit(name: str, node: NodeChoice | None = ANY, **fields: Any) -> UnitSpec:
    return UnitSpec("shop", name, "service", ("x",), "/", node=node, **fields)


def by_name(*units: UnitSpec) -> dict[str, UnitSpec]:
    return {unit_spec.full_name: unit_spec for unit_spec in units}


def nodes(**changes: dict[str, Any]) -> dict[str, Node]:
    """Nodes with 1 GB each: `a` and `b` in the north, `c` in the south."""
    sites = {"a": "north", "b": "north", "c": "south"}
    defaults = {name: Node(name, {"site": site}, 1000 * MB, 4) for name, site in sites.items()}
    return {name: msgspec.structs.replace(node, **changes.get(name, {})) for name, node in defaults.items()}


def test_instances_of_a_unit_run_on_different_nodes() -> None:
    shares = place(by_name(unit("api", instances=3), unit("one")), nodes(), Assignments(), 0.0)
    assert [share.get("shop/api") for share in shares.by_node.values()] == [(1,), (2,), (3,)]
    assert shares.by_node["a"] == {"shop/api": (1,), "shop/one": None} and not shares.reasons


def test_node_every_places_an_instance_on_each_node() -> None:
    units = by_name(unit("poller", NodeChoice(every=True), needs=Needs(600 * MB)))
    shares = place(units, nodes(b={"memory_bytes": 500 * MB}, c={"draining": True}), Assignments(), 0.0)
    assert shares.by_node == {"a": {"shop/poller": None}, "b": {}, "c": {}}
    assert shares.reasons == {"shop/poller@b": "b has 500 MB of memory available (600 MB required)"}
    shares = place(units, nodes(a={"draining": True}), shares, 1.0)
    assert all(shares.by_node.values()) and not shares.reasons, "it has nowhere to go from a drained node"


def test_an_unwritable_node_loses_released_units_and_gets_no_new_units() -> None:
    units = by_name(unit("runs", exclusive=True), unit("ended", exclusive=True), unit("plain"))
    before = place(units, nodes(), Assignments({"a": dict.fromkeys(units)}), 0.0)
    stuck = {"stuck_with": frozenset({"shop/runs"})}
    shares = place(units, nodes(a=stuck, b=stuck), before, 1.0)
    assert shares.by_node == {"a": {"shop/runs": None, "shop/plain": None}, "b": {}, "c": {"shop/ended": None}}
    shares = place(units, nodes(a=stuck, b=stuck, c=stuck), before, 1.0)
    assert shares.by_node == before.by_node and "a cannot persist its state, but" in shares.reasons["shop/ended"]


def test_runs_that_share_a_schedule_stay_together() -> None:
    loader = UnitSpec("shop", "load", "task", ("x",), "/", node=ANY, concurrency=4, needs=Needs(200 * MB))
    shares = place(by_name(loader, unit("big", needs=Needs(300 * MB))), nodes(), Assignments(), 0.0)
    assert shares.by_node == {"a": {"shop/load": None}, "b": {"shop/big": None}, "c": {}}


@pytest.mark.parametrize(
    ("choice", "needs", "reason"),
    [
        (NodeChoice(labels={"site": "west"}), None, "no node has the label site=west"),
        (NodeChoice(labels={"site": "north", "gpu": "yes"}), None, "no node has the labels site=north and gpu=yes"),
        (NodeChoice(names=("x", "y")), None, "no node is named x or y"),
        (NodeChoice(names=("c",)), None, "c is drained"),
        (NodeChoice(names=("b",)), None, "b is unreachable"),
        (NodeChoice(names=("a",)), Needs(1500 * MB), "a has 1.0 GB of memory available (1.5 GB required)"),
        (ANY, Needs(0, 4.5), "a has 4 CPUs available (4.5 required); b is unreachable; c is drained"),
        (None, None, "the unit has no `node:` setting"),
    ],
)
def test_a_unit_without_a_node_has_a_reason(choice: NodeChoice | None, needs: Needs | None, reason: str) -> None:
    known = nodes(b={"gone_at": 0.0}, c={"draining": True})
    shares = place(by_name(unit("api", choice, needs=needs)), known, Assignments(), 100.0)
    assert shares.reasons == {"shop/api": reason} and not any(shares.by_node.values())


def test_instances_are_spread_also_when_one_node_has_far_more_units() -> None:
    own = NodeChoice(names=("n1",))
    units = {f"a/u{n}": UnitSpec("a", f"u{n}", "service", ("x",), "/", node=own) for n in range(5)}
    units["a/api"] = UnitSpec("a", "api", "service", ("x",), "/", node=NodeChoice(), instances=2)
    shares = place(units, {name: Node(name) for name in ("n1", "n2")}, Assignments(), 0.0)
    assert all("a/api" in share for share in shares.by_node.values())


def test_a_node_with_an_old_boot_gets_no_exclusive_unit() -> None:
    writer = UnitSpec("a", "writer", "service", ("x",), "/", node=NodeChoice(), exclusive=True)
    old = {"n1": Node("n1", ends_runs=False)}
    assert "cannot enforce singleton leases" in place({"a/writer": writer}, old, Assignments(), 0.0).reasons["a/writer"]
    assert place({"a/writer": writer}, {**old, "n2": Node("n2")}, Assignments(), 0.0).by_node["n2"] == {
        "a/writer": None
    }


def test_a_placement_reason_lists_a_limited_number_of_nodes() -> None:
    known = {f"n{number}": Node(f"n{number}", memory_bytes=(100 + number) * MB) for number in range(9)}
    shares = place(by_name(unit("api", needs=Needs(500 * MB))), known, Assignments(), 0.0)
    assert shares.reasons["shop/api"] == (
        "n8 has 108 MB of memory available (500 MB required); n7 has 107 MB of memory available (500 MB required); "
        "n6 has 106 MB of memory available (500 MB required); and 6 more nodes"
    )


def test_an_instance_leaves_a_drained_or_dead_node_if_it_can_run_elsewhere() -> None:
    units = by_name(unit("api"), unit("fixed", NodeChoice(names=("a",))), unit("here", None))
    before = Assignments({"a": dict.fromkeys(units), "b": {}})
    for change, expected in ({"draining": True}, "a is drained"), ({"gone_at": 0.0}, "a is unreachable"):
        shares = place(units, nodes(a=change), before, 100.0)
        assert shares.by_node == {"a": {"shop/fixed": None, "shop/here": None}, "b": {"shop/api": None}, "c": {}}
        assert shares.reasons == {
            "shop/fixed": f"{expected}, but it stays there: no other node is eligible",
            "shop/here": f"{expected}, but it stays there: the unit has no `node:` setting",
        }
        back = place(units, nodes(), shares, 101.0)
        assert back.by_node == shares.by_node and not back.reasons, "it does not move again"


def test_a_duplicated_instance_stays_on_the_responsive_node() -> None:
    both = Assignments({"a": {"shop/api": (1, 2)}, "b": {"shop/api": (2, 3)}, "c": {"shop/gone": None}})
    shares = place(by_name(unit("api", instances=2)), nodes(a={"gone_at": 0.0}), both, 1.0)
    assert shares.by_node == {"a": {}, "b": {"shop/api": (2,)}, "c": {"shop/api": (1,)}}


def test_only_the_unit_that_outgrows_its_node_moves() -> None:
    small, large = unit("small", needs=Needs(400 * MB)), unit("large", needs=Needs(500 * MB))
    before = place(by_name(small, large), {"a": nodes()["a"]}, Assignments(), 0.0)
    grown = msgspec.structs.replace(large, needs=Needs(900 * MB))
    shares = place(by_name(small, grown), nodes(), before, 0.0)
    assert shares.by_node == {"a": {"shop/large": None}, "b": {"shop/small": None}, "c": {}}, "the smaller one moves"


def test_nodes_that_vanish_together_keep_their_units_for_a_while() -> None:
    known = {f"n{number}": Node(f"n{number}") for number in range(6)}
    units = by_name(*(unit(f"u{number}") for number in range(6)))
    before = place(units, known, Assignments(), 0.0)
    gone = {
        name: msgspec.structs.replace(known[name], gone_at=100.0 + at) for at, name in enumerate(("n0", "n1", "n2"))
    }
    shares = place(units, known | gone, before, 103.0)
    assert shares.by_node == before.by_node and shares.again_at == 114.0
    assert (
        shares.reasons["shop/u0"]
        == "n0 is unreachable, as are many other nodes; its instances will be rescheduled if the outage continues"
    )
    after = place(units, known | gone, shares, 114.0)
    assert not any(after.by_node[name] for name in gone) and not after.reasons and after.again_at is None


@pytest.mark.parametrize(
    ("count", "gone", "until"),
    [
        (2, [50.0], None),  # a half, but there are only two
        (5, [50.0], None),
        (5, [50.0, 55.0], 67.0),
        (6, [50.0, 55.0], None),  # exactly a third
        (6, [10.0, 20.0, 30.0, 80.5], None),  # these were too many together until 42
        (10, [-900.0, -800.0, -700.0, -600.0, 50.0, 50.0], None),  # two of the six that were left
        (10, [-900.0, -800.0, -700.0, -600.0, 50.0, 50.0, 51.0], 63.0),
    ],
)
def test_moves_are_delayed_only_if_enough_nodes_are_lost(count: int, gone: list[float], until: float | None) -> None:
    known = {f"n{at}": Node(f"n{at}", gone_at=dict(enumerate(gone)).get(at)) for at in range(count)}
    assert moves_wait_until(known, 60.0) == until


def test_a_node_assignment_includes_dependencies() -> None:
    units = by_name(
        unit("api", instances=2, depends_on={"shop/db": "ready", "main/x": "ready"}),
        unit("db", triggers=(OnStart(),), depends_on={"shop/disk": "ready"}),
        unit("disk"),
        unit("tidy", triggers=(After({"shop/api": "ready"}),)),
    )
    shares = Assignments({"a": {"shop/api": (2,)}, "b": {"shop/tidy": None, "shop/api": (1,)}})
    assignment = assignment_of(shares, "a", units)
    assert list(assignment) == ["shop/api", "shop/db"] and assignment["shop/api"].instance_names() == ("shop/api.2",)
    assert assignment["shop/db"].instance_names() == () and not assignment["shop/db"].triggers
    assert not assignment["shop/db"].depends_on, "what it needs in turn is no matter of this node"
    assert assignment_of(shares, "c", units) == {}


# --- cost


def steps(act: Callable[[], Assignments]) -> tuple[Assignments, int]:
    """The result and its bytecode instruction count, which is machine-independent."""
    count = 0

    def trace(frame: FrameType, event: str, _: object) -> Any:
        nonlocal count
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        count += event == "opcode"
        return trace

    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 reports instructions only if a frame has asked before
    sys.settrace(trace)
    try:
        return act(), count
    finally:
        sys.settrace(before)


def test_a_change_costs_little_among_thousands_of_units() -> None:
    units = by_name(*(unit(f"u{number}", needs=Needs(MB)) for number in range(2000)))
    few, many = ({f"n{at}": Node(f"n{at}", memory_bytes=1000 * MB) for at in range(count)} for count in (40, 200))
    shares, with_few = steps(lambda: place(units, few, Assignments(), 0.0))
    _, with_many = steps(lambda: place(units, many, Assignments(), 0.0))
    assert with_many < 1.5 * with_few, "a placement does not look at all nodes"
    _, single_cost = steps(lambda: place(units | by_name(unit("new", needs=Needs(MB))), few, shares, 0.0))
    assert single_cost < with_few / 15, "one more unit does not look at all others"
    dead = few | {"n0": Node("n0", memory_bytes=1000 * MB, gone_at=0.0)}
    _, moved = steps(lambda: place(units, dead, shares, 0.0))
    assert moved < with_few / 8, "a dead node concerns its own units"
