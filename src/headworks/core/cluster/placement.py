"""Places the instances of deployed apps on nodes. Pure.

An instance goes to a node that `node:` allows and that has capacity for its `needs:`, preferring one without another
instance of the unit, and then the one with the fewest units. Placement is sticky: a node loses instances only if it is
drained, down or no longer suitable. Replicas that a release replaces are placed like new ones. An instance leaves a
drained or down node only if it can run elsewhere; otherwise it stays assigned, since the node may merely be
disconnected. As an exception, a service with all its instances on one node moves one to another node if possible, so
that a single failure cannot stop them all.

Nodes that have prepared the app's release are preferred. A node that failed to prepare it counts as drained for the
app's movable units.

A node that lacks a capability of a unit is treated as if `node:` excluded it.

When many nodes disappear together, a network partition is likely, and their instances stay in place for a while.

    assignments = place(units, nodes, assignments, now)    # repeatedly, starting from the stored assignments

`Assignments.basis` caches the inputs of the last calculation, so a change to one unit among thousands examines only
that unit. It does not affect the result.

Read next: `model/cluster/placement.py` for the types, and `core/apply_config.py` for how a node applies its assignment.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Mapping, Set
from itertools import chain, repeat
from math import inf
from operator import attrgetter

import msgspec
from msgspec import Struct

from headworks.core.releases.upgrade_waves import awaited_for, needs
from headworks.foundation.sizes import size
from headworks.model.cluster.placement import (
    NODE_LEASE_S,
    STAYS,
    Assignments,
    Here,
    Node,
    NodeChoice,
    is_placed_singly,
    may_move,
    required_capabilities,
)
from headworks.model.specs import UnitSpec

MASS_LOSS_WINDOW_S = 60.0  # nodes lost within this period count as lost together
MASS_LOSS_NODES_MIN = 5  # with fewer nodes a third is one or two of them
WAIT_S = 2 * NODE_LEASE_S  # how long instances stay on nodes that were lost together
DIRECT_SORT_MAX = 32  # up to this many candidates are sorted directly
LISTED_MAX = 3  # nodes listed in a reason
ZERO_COST = (0, 0, 0)
COUNTS = attrgetter("kind", "node", "needs", "instances", "concurrency", "exclusive")  # affect placement
WHOLE = 0  # the number of an instance without a number, and of all runs of a task with `concurrency`

Units = Mapping[str, UnitSpec]
Cost = tuple[int, int, int]  # units, bytes of memory, thousandths of a CPU
# has `node:`, may move, names, labels, exclusive, capabilities
Choice = tuple[bool, bool, tuple[str, ...], tuple[tuple[str, str], ...], bool, tuple[str, ...]]


class Basis(Struct, frozen=True):
    """The inputs and intermediate results of the last calculation."""

    units: Units
    nodes: Mapping[str, Node]
    loads: dict[str, Cost]  # resources used on each node
    everywhere: frozenset[str]  # units with `node: every`
    unsettled: frozenset[str]  # units with a misplaced instance, or with all instances on one node


def place(
    units: Units, nodes: Mapping[str, Node], running: Assignments, now: float, replaced: Set[str] = frozenset()
) -> Assignments:
    """Compute the assignments of all nodes from their current ones.

    `units` holds all units of cluster apps. `replaced` lists those whose processes restart anyway, and whose instances
    are therefore placed afresh.
    """
    result = _compute_placement(units, nodes, running, now, replaced)
    if replaced and result.reasons:  # their old nodes may be the only placement in which all fit
        kept = _compute_placement(units, nodes, running, now, frozenset())
        return kept if len(kept.reasons) < len(result.reasons) else result
    return result


def _compute_placement(
    units: Units, nodes: Mapping[str, Node], running: Assignments, now: float, replaced: Set[str]
) -> Assignments:
    work = _Placement(dict(units), dict(nodes), running, now)
    work.review(_affected_units(units, nodes, running) | (replaced & units.keys()))
    work.free(replaced)
    work.make_room()
    for name in work.in_order():
        work.distribute(name)
    has_moved = [work.separate(name) for name in sorted(work.together)]
    result = work.result(running)
    # a move freed capacity
    return _compute_placement(units, nodes, result, now, frozenset()) if any(has_moved) else result


def assignment_of(assignments: Assignments, node: str, units: Units) -> dict[str, UnitSpec]:
    """The units that a node applies: those assigned to it, and stubs for the remote units that they need."""
    local_units = {name: _at_node(units[name], numbers) for name, numbers in assignments.by_node.get(node, {}).items()}
    needed = {name for unit in local_units.values() for name in needs(unit)} & units.keys()
    node_units, awaited = (
        local_units | {name: _remote_stub(units[name]) for name in sorted(needed - local_units.keys())},
        awaited_for(units),
    )
    return {name: _with_awaited(unit, awaited.get(name, ())) for name, unit in node_units.items()}


def _with_awaited(unit: UnitSpec, awaited: tuple[str, ...]) -> UnitSpec:
    return unit if unit.awaited == awaited else msgspec.structs.replace(unit, awaited=awaited)


def _at_node(unit: UnitSpec, numbers: Here) -> UnitSpec:
    return msgspec.structs.replace(unit, here=numbers, leased=needs_lease(unit))


def needs_lease(unit: UnitSpec) -> bool:
    """Whether a unit is movable and only one node at a time may start it.

    This includes tasks whose runs are placed together, or their schedules could fire on several nodes.
    """
    is_whole = unit.instances is None or unit.concurrency is not None
    return may_move(unit.node) and (unit.exclusive or (unit.kind == "task" and is_whole))


def _remote_stub(unit: UnitSpec) -> UnitSpec:
    """The stub of a unit without a local instance. It has no triggers and no dependencies."""
    return msgspec.structs.replace(
        _at_node(unit, ()), triggers=(), depends_on={}, follows={}, watch=None, finish_by=None, upgrade=None
    )


def _affected_units(units: Units, nodes: Mapping[str, Node], running: Assignments) -> set[str]:
    """The units that may have to move: those that have changed, are on a changed node, or could not be placed."""
    before: Basis | None = running.basis
    if before is None:
        return {*units, *(name for assignment in running.by_node.values() for name in assignment)}
    old_units = before.units
    names = {  # most units are unchanged and in the same order, which avoids lookups
        name
        for name, unit, old in zip(units, units.values(), chain(old_units.values(), repeat(None)), strict=False)
        if unit is not old and _has_changed(old_units.get(name), unit)
    }
    if len(old_units) + len(names - old_units.keys()) != len(units):
        names |= old_units.keys() - units.keys()
    names |= before.unsettled
    changed = [name for name in {**before.nodes, **nodes} if before.nodes.get(name) != nodes.get(name)]
    for name in changed:
        names |= running.by_node.get(name, {}).keys()
    return names | before.everywhere if changed else names


def _has_changed(old: UnitSpec | None, unit: UnitSpec) -> bool:
    """Whether a unit has changed in a way that affects placement."""
    if old is None or old is unit:
        return old is None
    return bool(COUNTS(old) != COUNTS(unit))


def _cost(unit: UnitSpec) -> Cost:
    """The cost of one instance. The runs of a task with `concurrency` share its schedule, so they stay together."""
    if unit.needs is None:
        return 1, 0, 0
    runs = unit.concurrency or 1
    return 1, unit.needs.memory_bytes * runs, round(unit.needs.cpus * 1000) * runs


def _numbers(unit: UnitSpec) -> Iterable[int]:
    """The numbers of the instances that are placed individually."""
    is_individual = is_placed_singly(unit.node, unit.instances, unit.concurrency)
    return range(1, (unit.instances or 0) + 1) if is_individual else (WHOLE,)


def _is_everywhere(unit: UnitSpec) -> bool:
    return unit.node is not None and unit.node.every


def _may_separate(unit: UnitSpec) -> bool:
    return unit.kind == "service" and may_move(unit.node) and not unit.exclusive


def _choice(unit: UnitSpec) -> Choice:
    labels = () if unit.node is None else tuple(sorted(unit.node.labels.items()))
    names = () if unit.node is None else unit.node.names
    return unit.node is not None, may_move(unit.node), names, labels, unit.exclusive, required_capabilities(unit.needs)


def moves_wait_until(nodes: Mapping[str, Node], now: float) -> float | None:
    """Until when instances stay on down nodes, or None.

    If more than a third of five or more nodes disappear within a minute, they are probably only disconnected.
    """
    gone = sorted(node.gone_at for node in nodes.values() if node.gone_at is not None)
    until = -inf
    for last, at in enumerate(gone):
        first = bisect_left(gone, at - MASS_LOSS_WINDOW_S)
        lost_count, before = last + 1 - first, len(nodes) - first
        if before >= MASS_LOSS_NODES_MIN and 3 * lost_count > before:
            until = at + WAIT_S
    return until if until > now else None


class _Placement:
    """The working state of one calculation: assignments and loads."""

    def __init__(self, units: Units, nodes: Mapping[str, Node], running: Assignments, now: float) -> None:
        self.units, self.nodes = units, nodes
        self.before: Basis | None = running.basis
        self.shares = {name: running.by_node.get(name, {}) for name in {**running.by_node, **nodes}}
        self.copied: set[str] = set()  # nodes whose assignment is no longer shared with `running`
        self.loads = dict.fromkeys(self.shares, ZERO_COST) | (self.before.loads if self.before is not None else {})
        self.rooms = {name: _capacity(node) for name, node in nodes.items()}
        self.places: dict[str, set[tuple[int, str]]] = {}  # (number, node) pairs of the reviewed units
        self.freed: dict[str, dict[int, str]] = {}  # the previous nodes of freed instances, by unit
        self.order: list[tuple[int, str]] = []  # (unit count, node) for open nodes; set by `in_order`
        self.matching: dict[Choice, frozenset[str]] = {}
        self.full: set[tuple[Choice, Cost, frozenset[str]]] = set()  # demands that no node can satisfy
        self.failed: list[tuple[str, int, str]] = []  # unit, number, and the node that it should leave or go to
        self.together: set[str] = set()  # services with several instances, and all on one node
        self.reasons: dict[tuple[Choice, Cost, str, frozenset[str]], str] = {}
        self.unfit: dict[str, frozenset[str]] = {}  # nodes, by app
        self.waits_until = moves_wait_until(nodes, now)

    # -- bookkeeping

    def _set_instances(self, name: str, node: str, numbers: Here, cost: Cost) -> None:
        """Set a unit's instances on a node; an empty `numbers` removes the unit. `cost` is the change in load."""
        if node not in self.copied:
            self.copied.add(node)
            self.shares[node] = dict(self.shares[node])
        if numbers == ():
            del self.shares[node][name]
        else:
            self.shares[node][name] = numbers
        load = self.loads[node]
        self.loads[node] = (load[0] + cost[0], load[1] + cost[1], load[2] + cost[2])
        if self.order and self.nodes[node].is_open:
            del self.order[bisect_left(self.order, (load[0], node))]
            insort(self.order, (self.loads[node][0], node))

    def _put(self, name: str, number: int, node: str) -> None:
        numbers = None if number == WHOLE else tuple(sorted((*(self.shares[node].get(name) or ()), number)))
        self._set_instances(name, node, numbers, _cost(self.units[name]))
        self.places[name].add((number, node))

    def _take(self, name: str, number: int, node: str) -> None:
        remaining = tuple(other for other in self.shares[node][name] or () if other != number)
        self._set_instances(name, node, remaining, _scale_cost(_cost(self.units[name]), -1))
        self.places[name].remove((number, node))

    # -- eviction

    def review(self, names: set[str]) -> None:
        """Remove these units from the nodes where they no longer belong."""
        holders_by_unit: dict[str, list[str]] = {name: [] for name in names}
        for node, assignment in self.shares.items():
            for name in assignment.keys() & names:
                holders_by_unit[name].append(node)
        for name, holders in holders_by_unit.items():
            unit, self.places[name] = self.units.get(name), set()
            unplaced = set(_numbers(unit)) if unit is not None else set()
            for node in sorted(holders, key=self._preference):  # an instance that is on two nodes keeps one
                here = self.shares[node][name]
                numbers = (WHOLE,) if here is None else here
                cost = _cost(self.before.units[name]) if self.before is not None else ZERO_COST
                self._set_instances(name, node, (), _scale_cost(cost, -len(numbers)))
                if unit is None or not self._may_remain_on(unit, node):
                    continue
                for number in unplaced.intersection(numbers):
                    self._put(name, number, node)
                unplaced = unplaced if _is_everywhere(unit) else unplaced.difference(numbers)

    def _preference(self, node: str) -> tuple[bool, str]:
        return node not in self.nodes or not self.nodes[node].is_open, node

    def free(self, names: Set[str]) -> None:
        """Unassign the instances of these units, except on down or drained nodes, where other rules apply."""
        for name in sorted(names & self.places.keys() & self.units.keys()):
            if self.units[name].node is None or _is_everywhere(self.units[name]):
                continue
            self.freed[name] = {number: node for number, node in sorted(self.places[name]) if self.nodes[node].is_open}
            for number, node in self.freed[name].items():
                self._take(name, number, node)

    def make_room(self) -> None:
        """Evict as few instances as possible from overcommitted nodes."""
        for node in sorted(self.copied & self.nodes.keys()):
            while any(excess := self._excess(node)):
                gains = []
                for name in self.shares[node]:
                    _, memory, cpus = _cost(self.units[name])
                    gains.append((min(memory, excess[0]), min(cpus, excess[1]), memory, cpus, name))
                best = [(memory, cpus, name) for *gain, memory, cpus, name in gains if tuple(gain) == excess]
                name = min(best)[-1] if best else max(gains)[-1]
                if name not in self.places:
                    self.review({name})
                self._take(name, max(number for number, at in self.places[name] if at == node), node)

    def _excess(self, node: str) -> tuple[float, float]:
        (_, memory, cpus), capacity = self.loads[node], self.rooms[node]
        return max(0, memory - capacity[0]), max(0, cpus - capacity[1])

    # -- assignment

    def in_order(self) -> list[str]:
        """The units to place: the most constrained first, then the largest."""
        self.order = sorted((self.loads[name][0], name) for name, node in self.nodes.items() if node.is_open)
        reviewed = [name for name in self.places if name in self.units]
        return sorted(reviewed, key=self._rank)

    def _rank(self, name: str) -> tuple[int, int, int, str]:
        unit = self.units[name]
        _, memory, cpus = _cost(unit)
        return len(self._eligible_nodes(unit)), -memory, -cpus, name

    def distribute(self, name: str) -> None:
        """Assign a node to each instance of a unit that has none or must leave its own."""
        unit = self.units[name]
        if _is_everywhere(unit):
            self._place_on_every_node(name, unit)
            return
        node_by_number = dict(self.places[name])
        siblings, previous_nodes = Counter(node_by_number.values()), set(self.freed.get(name, {}).values())
        for number in _numbers(unit):
            current = node_by_number.get(number, "")
            if current and self._can_stay(name, current):
                continue
            waits = bool(current) and self.nodes[current].gone_at is not None and self.waits_until is not None
            if waits or (best := self._best_node(unit, siblings, previous_nodes)) is None:
                self.failed.append((name, number, current))
                continue
            if current:
                self._take(name, number, current)
            self._put(name, number, best)
            siblings[best] += 1
        if name in self.freed:
            self._keep_numbers(name)
        if len(self.places[name]) > 1 and len({node for _, node in self.places[name]}) == 1 and _may_separate(unit):
            self.together.add(name)

    def _can_stay(self, name: str, node: str) -> bool:
        unit = self.units[name]
        has_given_up = self.nodes[node].has_given_up(name) and needs_lease(unit)
        return self.nodes[node].is_open and not has_given_up and node not in self._unfit_nodes(unit)

    def _unfit_nodes(self, unit: UnitSpec) -> frozenset[str]:
        """The nodes that a unit avoids because they failed to prepare its release."""
        if unit.app not in self.unfit:
            self.unfit[unit.app] = frozenset(name for name, node in self.nodes.items() if unit.app in node.unfit)
        return self.unfit[unit.app] if self.unfit[unit.app] and may_move(unit.node) else frozenset()

    def separate(self, name: str) -> bool:
        """Move the last instance of a service that has all on one node, if another node can take it."""
        number, current = max(self.places[name])
        best = self._best_node(self.units[name], {current: 1}, set()) if self.nodes[current].is_open else None
        if best is None or best == current:
            return False
        self._take(name, number, current)
        self._put(name, number, best)
        return True

    def _keep_numbers(self, name: str) -> None:
        """Return each freed instance to its previous node if the unit is still placed there, since its files may be."""
        current = {number: node for number, node in sorted(self.places[name]) if self.nodes[node].is_open}
        free, new = Counter(current.values()), dict[int, str]()
        for number, node in chain(self.freed[name].items(), current.items()):
            if number in current and number not in new and free[node]:
                free[node] -= 1
                new[number] = node
        new |= zip(sorted(current.keys() - new.keys()), sorted(free.elements()), strict=True)
        moved = [number for number in sorted(current) if new[number] != current[number]]
        for number in moved:
            self._take(name, number, current[number])
        for number in moved:
            self._put(name, number, new[number])

    def _place_on_every_node(self, name: str, unit: UnitSpec) -> None:
        """Place an instance on each open node with capacity. Instances on other nodes stay, since they cannot move."""
        holders, cost = {node for _, node in self.places[name]}, _cost(unit)
        allowed = self._eligible_nodes(unit)
        for node in sorted(allowed - holders):
            if self._has_capacity(node, cost, unit):
                self._put(name, WHOLE, node)
            elif self.nodes[node].is_open:
                self.failed.append((name, WHOLE, node))
        incapable = [node for node in self._incapable_nodes(unit) if self.nodes[node].is_open]
        self.failed += [(name, WHOLE, node) for node in incapable]
        if not allowed and not incapable:
            self.failed.append((name, WHOLE, ""))

    def _incapable_nodes(self, unit: UnitSpec) -> list[str]:
        """The nodes that match `node:` but lack a capability."""
        if unit.node is None or not required_capabilities(unit.needs):
            return []
        return sorted(name for name, node in self.nodes.items() if matches(unit.node, node) and node.lacks(unit.needs))

    def _best_node(self, unit: UnitSpec, siblings: Mapping[str, int], preferred: Set[str]) -> str | None:
        """The best node for one more instance of a unit. `preferred` nodes win ties."""
        allowed, cost, unfit = self._eligible_nodes(unit), _cost(unit), self._unfit_nodes(unit)
        if (demand := (_choice(unit), cost, unfit)) in self.full:
            return None
        candidates: Iterable[str] = (name for _, name in self.order)
        if len(allowed) <= DIRECT_SORT_MAX:
            candidates = sorted(allowed, key=lambda name: (self.loads[name][0], name not in preferred, name))
        best, best_rank = None, (True, inf)
        for name in candidates:
            if name in allowed and name not in unfit and self._has_capacity(name, cost, unit):
                rank = (unit.app in self.nodes[name].unready, siblings.get(name, 0))
                if not any(rank):
                    return name
                if rank < best_rank:
                    best, best_rank = name, rank
        if best is None:
            self.full.add(demand)
        return best

    def _has_capacity(self, node: str, cost: Cost, unit: UnitSpec) -> bool:
        """An offline edge node is assigned the units that cannot run elsewhere, and starts them when it reconnects."""
        load, capacity, member = self.loads[node], self.rooms[node], self.nodes[node]
        accepts = member.accepts_units or (member.edge and not member.draining and not may_move(unit.node))
        return accepts and load[1] + cost[1] <= capacity[0] and load[2] + cost[2] <= capacity[1]

    def _may_remain_on(self, unit: UnitSpec, node: str) -> bool:
        """Whether an instance may remain on a node. One without `node:` stays where it was deployed."""
        return node in self.nodes and (unit.node is None or node in self._eligible_nodes(unit))

    def _eligible_nodes(self, unit: UnitSpec) -> frozenset[str]:
        """The nodes that are eligible for a unit."""
        choice = _choice(unit)
        if (allowed := self.matching.get(choice)) is None:
            allowed = frozenset(name for name, node in self.nodes.items() if _is_eligible(unit, node))
            self.matching[choice] = allowed
        return allowed

    # -- results

    def result(self, running: Assignments) -> Assignments:
        """The assignments, with a reason for each misplaced instance."""
        assignments = {name: self.shares[name] for name in self.nodes}
        for name in self.copied & running.by_node.keys() & assignments.keys():
            if assignments[name] == running.by_node[name]:
                assignments[name] = running.by_node[name]  # reuse the object for fast comparison
        reasons = {self._instance(*failure): self._reason(*failure) for failure in self.failed}
        spread = self.before.everywhere - self.places.keys() if self.before is not None else frozenset()
        spread |= {name for name in self.places.keys() & self.units.keys() if _is_everywhere(self.units[name])}
        loads = {name: self.loads[name] for name in self.nodes}
        basis = Basis(
            self.units, self.nodes, loads, spread, frozenset(self.together | {failure[0] for failure in self.failed})
        )
        return Assignments(assignments, reasons, self.waits_until if reasons else None, basis)

    def _instance(self, name: str, number: int, node: str) -> str:
        if _is_everywhere(self.units[name]):
            return f"{name}@{node}" if node else name
        return name if number == WHOLE else f"{name}.{number}"

    def _reason(self, name: str, _: int, node: str) -> str:
        unit = self.units[name]
        demand = (_choice(unit), _cost(unit), node, self._unfit_nodes(unit))
        if demand not in self.reasons:
            self.reasons[demand] = self._reason_of(unit, node)
        return self.reasons[demand]

    def _reason_of(self, unit: UnitSpec, current: str) -> str:
        if not current:
            return self._unplaceable_reason(unit, current)
        rejection = self._rejection_reason(current, unit)
        if _is_everywhere(unit):
            return rejection
        if self.nodes[current].gone_at is not None and self.waits_until is not None:
            return f"{rejection}, as are many other nodes; its instances will be rescheduled if the outage continues"
        return f"{rejection}, {STAYS}: {self._unplaceable_reason(unit, current)}"

    def _unplaceable_reason(self, unit: UnitSpec, current: str) -> str:
        """Why no node other than the current one can take an instance."""
        others, cost = self._eligible_nodes(unit) - {current}, _cost(unit)
        incapable = self._incapable_nodes(unit)
        if not others and not incapable:
            old = [name for name, member in self.nodes.items() if unit.node is not None and matches(unit.node, member)]
            edges = (Node(node.name, node.labels) for node in self.nodes.values() if node.edge)
            if not old and unit.node is not None and any(matches(unit.node, node) for node in edges):
                return "only edge nodes match, and they run only units with `node: NAME` or `every`"
            return _outdated_nodes_reason(old, current) or _no_match_reason(unit.node, current)
        best = sorted(others, key=lambda name: (not self.nodes[name].is_open, *self._shortfall(name, cost), name))
        best += incapable
        listed = "; ".join(self._rejection_reason(name, unit) for name in best[:LISTED_MAX])
        return listed + (f"; and {len(best) - LISTED_MAX} more nodes" if len(best) > LISTED_MAX else "")

    def _shortfall(self, node: str, cost: Cost) -> tuple[float, float]:
        """A node's shortfall in memory and CPU."""
        load, capacity = self.loads[node], self.rooms[node]
        return max(0, load[1] + cost[1] - capacity[0]), max(0, load[2] + cost[2] - capacity[1])

    def _rejection_reason(self, node: str, unit: UnitSpec) -> str:
        """Why a node cannot take an instance."""
        if missing := self.nodes[node].lacks(unit.needs):
            return f"{node} does not support {' or '.join(missing)} (see `hw node show {node}`)"
        if self.nodes[node].gone_at is not None:
            return f"{node} is unreachable"
        if self.nodes[node].draining:
            return f"{node} is drained"
        if self.nodes[node].stuck_with is not None:
            return f"{node} cannot persist its state"
        if node in self._unfit_nodes(unit):
            return f"{node} could not prepare the release"
        load, capacity, cost = self.loads[node], self.rooms[node], _cost(unit)
        if load[1] + cost[1] > capacity[0]:
            return f"{node} has {size(capacity[0] - load[1])} of memory available ({size(cost[1])} required)"
        return f"{node} has {(capacity[1] - load[2]) / 1000:g} CPUs available ({cost[2] / 1000:g} required)"


def _outdated_nodes_reason(nodes: list[str], current: str) -> str:
    """Describe the nodes that could run a singleton if they had a newer boot process."""
    names = sorted({*nodes} - {current})[:LISTED_MAX]
    text = (
        "cannot enforce singleton leases with the running boot process; run `hw down` and `hw up` there to replace it"
    )
    return f"{' and '.join(names)} {text}" if names else ""


def _no_match_reason(node: NodeChoice | None, current: str) -> str:
    """Why no node, or no other node, is eligible for a unit."""
    if node is None:
        return "the unit has no `node:` setting"
    if current:
        return "no other node is eligible"
    if node.names:
        return f"no node is named {' or '.join(node.names)}"
    if not node.labels:
        return "no nodes are available"
    labels = [f"{name}={value}" for name, value in node.labels.items()]
    return f"no node has the label{'s' if len(labels) > 1 else ''} {' and '.join(labels)}"


def _is_eligible(unit: UnitSpec, node: Node) -> bool:
    is_capable = (node.ends_runs or not unit.exclusive) and not node.lacks(unit.needs)
    return unit.node is not None and matches(unit.node, node) and is_capable


def matches(node: NodeChoice, candidate: Node) -> bool:
    """Whether the node `candidate` satisfies a unit's `node:` setting."""
    if candidate.edge and may_move(node):  # a unit that moves would carry state from an edge node to a server
        return False
    is_named = not node.names or candidate.name in node.names
    return is_named and all(candidate.labels.get(name) == value for name, value in node.labels.items())


def _capacity(node: Node) -> tuple[float, float]:
    cpus = inf if node.cpus is None else round(node.cpus * 1000)
    return inf if node.memory_bytes is None else node.memory_bytes, cpus


def _scale_cost(cost: Cost, count: int) -> Cost:
    return cost[0] * count, cost[1] * count, cost[2] * count
