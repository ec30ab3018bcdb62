"""Determines the release of each unit during an upgrade. Pure functions of two specs.

A wave is the set of units with the same `upgrade: {sequence}`, lower numbers first. `units_in_wave(old, new, wave)`
mixes both releases: units up to this wave come from the new release, all others from the old one. The result is applied
like any configuration (`apply_config.py`), and `core/supervision/rollout.py` replaces each unit's instances one by one.
Upgrades and rollbacks therefore need no rules of their own for starting and stopping programs.

Called by `upgrades.py`; `system/requests/validate_release.py` checks every mixture before the first wave.
"""

import sys
from collections.abc import Iterator, Mapping, Set

import msgspec

from headworks.core.supervision.renamed_units import successors
from headworks.model.cluster.placement import same_placement
from headworks.model.digests import run_digest
from headworks.model.releases.releases import is_release_task
from headworks.model.scheduling.triggers import After
from headworks.model.specs import DEPENDS, Probe, UnitSpec

Units = Mapping[str, UnitSpec]


def sequences(old: Units, new: Units) -> dict[str, int]:
    """Return the sequence number of each unit of two releases. A unit in both has its number from the new release.

    A unit without a number follows the release tasks and the units that it needs, but never comes after a unit that
    needs it: a database precedes its migration. A renamed unit is removed in the wave that adds its successor.
    """
    numbers = {name: number for name, unit in new.items() if (number := _declared_sequence(unit)) is not None}
    tasks = {numbers[name] for name, unit in new.items() if is_release_task(unit)}
    needed_by: dict[str, list[str]] = {}
    for name, unit in new.items():
        for other in needs(unit):
            needed_by.setdefault(other, []).append(name)
    latest = _propagate_sequence(numbers, {name: list(needs(unit)) for name, unit in new.items()}, highest=False)
    earliest = _propagate_sequence(numbers, needed_by, highest=True)
    for name in new.keys() - numbers.keys():
        limit = latest.get(name, sys.maxsize)
        after_tasks = max((number + 1 for number in tasks if number < limit), default=0)
        numbers[name] = min(limit, max(after_tasks, earliest.get(name, 0)))
    added = (numbers[name] for name in new.keys() - old.keys() if new[name].kind == "service")
    removal = min([max(tasks, default=-1) + 1, *added])  # an added service may need an undeclared port
    for name in old.keys() - new.keys():
        declared = _declared_sequence(old[name])
        numbers[name] = removal if declared is None else declared
    for name, units in successors(old, new).items():
        numbers[name] = min(numbers[unit] for unit in units)
    return numbers


def _declared_sequence(unit: UnitSpec) -> int | None:
    """Return the sequence number of a unit; None if it depends on the other units."""
    upgrade = unit.upgrade
    if upgrade is not None and (upgrade.sequence or upgrade.first or is_release_task(unit)):
        return upgrade.sequence
    return None


def _propagate_sequence(
    declared: Mapping[str, int], edges: Mapping[str, list[str]], *, highest: bool
) -> dict[str, int]:
    """Return, for units without a number, the highest or lowest declared number that reaches them along `edges`."""
    reached: dict[str, int] = {}
    for source in sorted(declared, key=declared.__getitem__, reverse=highest):
        queue = [source]
        while queue:
            for name in edges.get(queue.pop(), ()):
                if name not in declared and name not in reached:
                    reached[name] = declared[source]
                    queue.append(name)
    return reached


def migrations(units: Units) -> dict[str, int]:
    """Return the release tasks with their sequence numbers, except those that follow all other units."""
    numbers = sequences({}, units)
    last = max((numbers[name] for name, unit in units.items() if not is_release_task(unit)), default=sys.maxsize)
    return {name: numbers[name] for name, unit in units.items() if is_release_task(unit) and numbers[name] <= last}


def waves(old: Units, new: Units) -> tuple[int, ...]:
    """Return the sequence numbers of two releases, in order."""
    return tuple(sorted(set(sequences(old, new).values())))


def units_in_wave(old: Units, new: Units, wave: int, *, is_back: bool = False) -> dict[str, UnitSpec]:
    """The desired units during a wave. Wave -1 gives the old release, and a wave past the last gives the new one."""
    order, numbers = waves(old, new), sequences(old, new)
    if wave >= len(order):
        return dict(new)
    reached = set(order[: wave + 1])
    mixed: dict[str, UnitSpec] = {}
    for name in {**old, **new}:
        has_turn = numbers[name] in reached
        unit = new.get(name) if has_turn else old.get(name)
        if unit is not None:
            is_current_wave = has_turn and not is_back and numbers[name] == order[wave]
            mixed[name] = _with_surge(unit, old.get(name)) if is_current_wave else unit
    replaced = successors(old, new).keys() - mixed.keys()
    mixed |= _still_needed(old, new.keys() | replaced, mixed)
    return {name: _without_dependencies(unit, replaced) for name, unit in mixed.items()}


def _without_dependencies(unit: UnitSpec, replaced: Set[str]) -> UnitSpec:
    """Drop an old unit's references to units that have already given way to their successors."""
    if not replaced or replaced.isdisjoint(needs(unit)):
        return unit
    return msgspec.structs.replace(
        unit,
        depends_on={name: condition for name, condition in unit.depends_on.items() if name not in replaced},
        follows={name: follow for name, follow in unit.follows.items() if name not in replaced},
        triggers=tuple(
            trigger for trigger in unit.triggers if not isinstance(trigger, After) or replaced.isdisjoint(trigger.units)
        ),
    )


def _with_surge(unit: UnitSpec, before: UnitSpec | None) -> UnitSpec:
    """The unit with the instances that `upgrade: {surge}` adds while its old ones are replaced."""
    surge = unit.upgrade.surge if unit.upgrade is not None else 0
    if not surge or not restarts(unit) or unit.instances is None or before is None or not _is_replaced(before, unit):
        return unit
    return msgspec.structs.replace(unit, instances=unit.instances + surge)


def _still_needed(old: Units, superseded: Set[str], mixed: Units) -> dict[str, UnitSpec]:
    """The removed units that units awaiting their wave still need."""
    kept: dict[str, UnitSpec] = {}
    queue = [unit for name, unit in mixed.items() if unit is old.get(name)]
    while queue:
        for name in needs(queue.pop()):
            if name in old and name not in superseded and name not in mixed and name not in kept:
                kept[name] = old[name]
                queue.append(old[name])
    return kept


def needs(unit: UnitSpec) -> Iterator[str]:
    """The units that this one references, and without which the configuration is invalid."""
    yield from unit.depends_on
    for trigger in unit.triggers:
        if isinstance(trigger, After):
            yield from trigger.units


def awaited_for(units: Units) -> dict[str, tuple[str, ...]]:
    """Compute `UnitSpec.awaited` where it is not empty. A unit that runs on every node is awaited locally."""
    awaited: dict[str, set[str]] = {}
    for unit in units.values():
        after = [pair for trigger in unit.triggers if isinstance(trigger, After) for pair in trigger.units.items()]
        for name, condition in (*((name, DEPENDS) for name in unit.depends_on), *after):
            other = units.get(name)
            if (
                other is not None
                and not same_placement(unit.node, other.node)
                and not (other.node and other.node.every)
            ):
                awaited.setdefault(name, set()).add(condition)
    return {name: tuple(sorted(conditions)) for name, conditions in awaited.items()}


def changed_units(old: Units, new: Units, wave: int) -> frozenset[str]:
    """The units of the new release that a wave affects: added ones, and those whose programs or files have changed."""
    order, numbers = waves(old, new), sequences(old, new)
    in_wave = (name for name in new if 0 <= wave < len(order) and numbers[name] == order[wave])
    return frozenset(name for name in in_wave if name not in old or _is_affected(old[name], new[name]))


def _is_affected(before: UnitSpec, unit: UnitSpec) -> bool:
    """Whether a unit must pass the gate, because its processes are replaced or checked differently."""
    if is_release_task(unit) and not is_release_task(before):
        return True
    has_new_tests = bool(smoke_of(unit)) and smoke_of(unit) != smoke_of(before)
    return before.health != unit.health or has_new_tests or (_is_replaced(before, unit) and restarts(unit))


def smoke_of(unit: UnitSpec) -> tuple[Probe, ...]:
    """The smoke tests of a service."""
    return unit.upgrade.smoke if unit.kind == "service" and unit.upgrade is not None else ()


def restarts(unit: UnitSpec) -> bool:
    """Whether a new release replaces the processes of a unit."""
    return unit.kind == "task" or unit.upgrade is None or unit.upgrade.restart


def _is_replaced(before: UnitSpec, unit: UnitSpec) -> bool:
    return before.kind != unit.kind or run_digest(before) != run_digest(unit)
