"""Placement: the time that the leader needs to assign the instances of many units.

    python benchmarks/placement.py                              # 1,000 nodes and 50,000 units: ten seconds
    python benchmarks/placement.py --nodes 100 --units 5000

The production function gets nodes of three sizes at two sites, and units with varying memory needs, a third of them
restricted to one site. It places all units, then one more, then those of a dead node. Finally, a newly elected leader
recomputes everything from the store. Figures are CPU time, so background load is excluded.
"""

import argparse
import time
from collections.abc import Callable
from statistics import median

import machine
import msgspec

from headworks.core.cluster.placement import place
from headworks.model.cluster.placement import Assignments, Needs, Node, NodeChoice
from headworks.model.specs import UnitSpec

MB = 1000**2
ROUNDS = 9
SITES = ("north", "south")


def nodes_of(count: int) -> dict[str, Node]:
    """Nodes of 64, 128 and 256 GB."""
    names = [f"node-{number}" for number in range(count)]
    return {
        name: Node(name, {"site": SITES[at % 2]}, (64_000 << at % 3) * MB, 32.0 * (1 << at % 3))
        for at, name in enumerate(names)
    }


def unit_of(number: int) -> UnitSpec:
    """A service that needs 250 MB to 1 GB."""
    choice = NodeChoice(labels={"site": SITES[number % 2]}) if number % 3 == 0 else NodeChoice()
    needs = Needs(250 * (1 + number % 4) * MB, 0.25)
    return UnitSpec("shop", f"u{number}", "service", ("x",), "/", node=choice, needs=needs)


def timed(act: Callable[[], Assignments]) -> tuple[Assignments, float]:
    """The result, and the seconds that it took."""
    began = time.process_time()
    shares = act()
    return shares, time.process_time() - began


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--nodes", type=int, default=1000)
    options.add_argument("--units", type=int, default=50_000)
    given = options.parse_args()
    nodes = nodes_of(given.nodes)
    units = {unit.full_name: unit for unit in map(unit_of, range(given.units))}
    shares, all_s = timed(lambda: place(units, nodes, Assignments(), 0.0))
    assert not shares.reasons, next(iter(shares.reasons.items()))
    one_s, dead_s, moved = [], [], 0
    for number in range(ROUNDS):
        more = {**units, "shop/new": msgspec.structs.replace(unit_of(number), name="new")}
        one_s.append(timed(lambda more=more: place(more, nodes, shares, 0.0))[1])  # type: ignore[misc]
        name = f"node-{number}"
        fewer = {**nodes, name: msgspec.structs.replace(nodes[name], gone_at=100.0)}
        after, took_s = timed(lambda fewer=fewer: place(units, fewer, shares, 100.0))  # type: ignore[misc]
        dead_s.append(took_s)
        moved = len(shares.by_node[name])
        assert not after.by_node[name]
    _, elected_s = timed(lambda: place(units, nodes, Assignments(shares.by_node), 0.0))
    rate, one_ms, dead_ms = given.units / all_s, median(one_s) * 1e3, median(dead_s) * 1e3
    print(f"{machine.describe()}\n\n| {given.nodes:,} nodes, {given.units:,} units | result |\n|---|---|")
    print(f"| placements per second | {rate:,.0f} |")
    print(f"| one more unit | {one_ms:.0f} ms |")
    print(f"| the {moved} units of a dead node | {dead_ms:.0f} ms |")
    print(f"| full check by a new leader | {elected_s:.1f} s |")


if __name__ == "__main__":
    main()
