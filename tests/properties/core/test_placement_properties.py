"""Invariants of instance placement under arbitrary changes to nodes and units."""

import random
from collections import Counter
from dataclasses import dataclass, field

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from headworks.core.cluster.placement import place
from headworks.model.cluster.placement import Assignments, Needs, Node, NodeChoice
from headworks.model.specs import UnitSpec

SEEDS = st.integers(0, 10**9)
CHOICES = (
    NodeChoice(), NodeChoice(), NodeChoice(names=("n1",)), NodeChoice(names=("n2", "n4")),
    NodeChoice(labels={"site": "north"}), NodeChoice(labels={"site": "south", "disk": "fast"}), NodeChoice(every=True),
)  # fmt: skip


@dataclass
class Platform:
    """Nodes and units that change at random."""

    random: random.Random
    nodes: dict[str, Node] = field(default_factory=dict)
    units: dict[str, UnitSpec] = field(default_factory=dict)
    now: float = 0.0

    def change(self) -> None:
        self.now += self.random.choice((1.0, 5.0, 30.0, 100.0))
        for _ in range(self.random.randint(1, 4)):
            self.random.choice((self.new_node, self.node_changes, self.node_changes, self.new_unit, self.new_unit))()
        if self.random.random() < 0.3 and self.units:
            self.units.pop(self.random.choice(sorted(self.units)))
        if self.random.random() < 0.1 and self.nodes:
            self.nodes.pop(self.random.choice(sorted(self.nodes)))

    def new_node(self) -> None:
        name, pick = f"n{self.random.randint(1, 9)}", self.random.choice
        labels = {"site": pick(("north", "south")), "disk": pick(("fast", "slow"))}
        self.nodes[name] = Node(name, labels, pick((None, 4000, 9000)), pick((None, 2, 4.5)))

    def node_changes(self) -> None:
        if not self.nodes:
            return
        name = self.random.choice(sorted(self.nodes))
        gone_at = self.now if self.random.random() < 0.3 else None
        self.nodes[name] = msgspec.structs.replace(
            self.nodes[name], gone_at=gone_at, draining=self.random.random() < 0.2
        )

    def new_unit(self) -> None:
        name, pick = f"u{self.random.randint(1, 12)}", self.random.choice
        needs = pick((None, Needs(500), Needs(1500, 0.7), Needs(0, 1.1), Needs(3000, 2)))
        count, node = pick(({}, {}, {"instances": 2}, {"instances": 5}, {"concurrency": 3})), pick(CHOICES)
        if node.every and "instances" in count:
            count = {}
        self.units[f"a/{name}"] = UnitSpec("a", name, "service", ("x",), "/", node=node, needs=needs, **count)  # type: ignore[arg-type]

    def place(self, running: Assignments) -> Assignments:
        return place(self.units, self.nodes, running, self.now)


def where(shares: Assignments) -> dict[tuple[str, int], list[str]]:
    """The nodes of each instance."""
    placements: dict[tuple[str, int], list[str]] = {}
    for node, share in shares.by_node.items():
        for name, here in share.items():
            for number in (0,) if here is None else here:
                placements.setdefault((name, number), []).append(node)
    return placements


def takes(unit: UnitSpec) -> tuple[int, int]:
    needs, many = unit.needs or Needs(), unit.concurrency or 1
    return needs.memory_bytes * many, round(needs.cpus * 1000) * many


def is_over(node: Node, taken: list[UnitSpec]) -> bool:
    """Return whether the units exceed the capacity of a node."""
    memory, cpus = (sum(parts) for parts in zip((0, 0), *map(takes, taken), strict=True))
    return memory > (node.memory_bytes or 1e18) or cpus > round((node.cpus or 1e18) * 1000)


def suits(unit: UnitSpec, node: Node) -> bool:
    assert unit.node is not None
    named = not unit.node.names or node.name in unit.node.names
    return named and unit.node.labels.items() <= node.labels.items()


def units_on(platform: Platform, shares: Assignments, node: str) -> list[UnitSpec]:
    return [platform.units[name] for (name, _), nodes in where(shares).items() if node in nodes]


def check(platform: Platform, before: Assignments, after: Assignments) -> None:
    units, nodes, placements = platform.units, platform.nodes, where(after)
    assert after.by_node.keys() == nodes.keys()
    for (name, number), places in placements.items():
        unit = units[name]
        assert unit.node is not None and (len(places) == 1 or unit.node.every), "two places for one instance"
        assert all(suits(unit, nodes[node_name]) for node_name in places)
        assert (number > 0) == (unit.instances is not None) and number <= (unit.instances or 0)
    for node in nodes.values():
        assert not is_over(node, units_on(platform, after, node.name)), "more than its room"
    for name in units:
        check_everything_is_placed(platform, after, name)
    for (name, number), places in where(before).items():
        now = placements.get((name, number), [])
        for left in set(places) - set(now) if len(places) == 1 or not now else ():  # else it ran on every node
            if not was_separated(after, name, left):
                check_reason(platform, before, name, number, left)


def was_separated(shares: Assignments, name: str, node: str) -> bool:
    """Whether a node has all instances of a unit but one."""
    places = [
        candidate for (unit, number), nodes in where(shares).items() if unit == name and number for candidate in nodes
    ]
    return 0 < places.count(node) == len(places) - 1


def check_everything_is_placed(platform: Platform, shares: Assignments, name: str) -> None:
    """An instance without a node has a reason, and there is really no node for it."""
    unit, placements = platform.units[name], where(shares)
    assert unit.node is not None
    takers = {
        node.name
        for node in platform.nodes.values()
        if node.is_open and suits(unit, node) and not is_over(node, [*units_on(platform, shares, node.name), unit])
    }
    if unit.node.every:
        assert not takers - set(placements.get((name, 0), ()))
        return
    places = [node for (unit_name, _), nodes in placements.items() if unit_name == name for node in nodes]
    waits = shares.again_at is not None and any(platform.nodes[node].gone_at is not None for node in places)
    if len(places) > 1 and len({*places}) == 1 and not waits:
        assert not takers - {*places}, "one failure would end all instances"
    for number in range(1, unit.instances + 1) if unit.instances else (0,):
        if (name, number) not in placements:
            assert not takers and (f"{name}.{number}" if number else name) in shares.reasons


def check_reason(platform: Platform, before: Assignments, name: str, number: int, place: str) -> None:
    """An instance has left a node."""
    unit, node = platform.units.get(name), platform.nodes.get(place)
    if unit is None or node is None or not node.is_open or not suits(unit, node):
        return
    if number > (unit.instances or 0) or (number > 0) != (unit.instances is not None):
        return
    had = [
        platform.units[unit_name]
        for (unit_name, _), nodes in where(before).items()
        if place in nodes and unit_name in platform.units
    ]
    assert is_over(node, had), f"{name}.{number} has left {place} without a reason"


@settings(max_examples=150)
@given(SEEDS)
@example(3412746)  # the node with both instances of a service vanishes together with others
def test_placements_are_valid_after_each_change(seed: int) -> None:
    platform, shares = Platform(random.Random(seed)), Assignments()
    for _ in range(12):
        platform.change()
        after = platform.place(shares)
        check(platform, shares, after)
        again = platform.place(after)
        assert (again.by_node, again.reasons) == (after.by_node, after.reasons), "placing again changes nothing"
        fresh = platform.place(Assignments(shares.by_node))  # a new leader has only the stored state
        assert (fresh.by_node, fresh.reasons) == (after.by_node, after.reasons), "what is remembered changes nothing"
        shares = after


@settings(max_examples=50)
@given(SEEDS)
@example(23069)  # a separated instance makes room for a waiting one
def test_a_new_node_moves_no_healthy_instance(seed: int) -> None:
    platform = Platform(random.Random(seed))
    for _ in range(8):
        platform.change()
    platform.nodes = {name: msgspec.structs.replace(item, gone_at=None) for name, item in platform.nodes.items()}
    before = platform.place(Assignments())
    platform.nodes["new"] = Node("new", {"site": "north", "disk": "fast"})
    after = platform.place(before)
    stays = [name for name, node in platform.nodes.items() if not node.draining and name != "new"]
    for node in stays:
        for name, numbers in before.by_node[node].items() - after.by_node[node].items():
            if numbers and set(numbers) < set(after.by_node[node].get(name) or ()):  # it only gained instances
                continue
            was_together = [item for item, share in before.by_node.items() if name in share] == [node]
            assert was_together and was_separated(after, name, node)


@settings(max_examples=50)
@given(SEEDS)
def test_the_order_of_units_and_nodes_does_not_matter(seed: int) -> None:
    platform = Platform(random.Random(seed))
    for _ in range(8):
        platform.change()
    shares = platform.place(Assignments())
    for part in (platform.units, platform.nodes):
        items = list(part.items())
        platform.random.shuffle(items)
        part.clear()
        part.update(items)  # type: ignore[arg-type]
    assert platform.place(Assignments()).by_node == shares.by_node


@pytest.mark.parametrize("count", [1, 3, 7])
def test_instances_are_spread_across_nodes(count: int) -> None:
    nodes = {f"n{number}": Node(f"n{number}") for number in range(3)}
    unit = UnitSpec("a", "x", "service", ("x",), "/", node=NodeChoice(), instances=count)
    shares = place({"a/x": unit}, nodes, Assignments(), 0.0)
    many = Counter(len(share.get("a/x") or ()) for share in shares.by_node.values())
    assert max(many) - min(many) <= 1
