"""Converts tasks pulled in by a timer- or path-activated unit to `trigger: {after: …}` chains.

A `Type=oneshot` service runs whenever a unit that wants it starts, unless it has `RemainAfterExit=yes`. `depends_on:`
would run it only once. So a task ordered later is triggered by the unit that wants it, and a task ordered earlier takes
that unit's triggers and then triggers it.

Called by `systemd_units.py`.
"""

from collections.abc import Collection, Mapping
from typing import Any

from headworks.config.importers.draft import Draft
from headworks.config.importers.unit_files import UnitFile, is_true, names

_REQUIRES = ("Requires", "BindsTo")


def starts_before(first: UnitFile, second: UnitFile) -> bool:
    """Whether either unit declares this start order."""
    return _names(first, second, "Before") or _names(second, first, "After")


def pulled_in(services: Mapping[str, UnitFile], tasks: Collection[str], timed: Collection[str]) -> dict[str, list[str]]:
    """Map each task that other units pull in repeatedly to those units."""
    repeatable = [name for name in services if name in tasks and not is_true(services[name].text("RemainAfterExit"))]
    pulled: dict[str, list[str]] = {}
    chains: list[tuple[str, ...]] = [(name,) for name in services if name in timed]  # each begins with a timer
    seen = set(timed)
    for *before, last in chains:  # grows during iteration
        for name in repeatable:
            if name != last and name not in before and _wants(services[last], services[name]):
                pulled.setdefault(name, []).append(last)
                if name not in seen:
                    seen.add(name)
                    chains.append((*before, last, name))
    return pulled


def chain(
    triggers: dict[str, list[Any]], pulled: Mapping[str, list[str]], services: Mapping[str, UnitFile], draft: Draft
) -> None:
    """Update `triggers` so that each task runs whenever a unit that wants it does."""
    first: dict[str, list[str]] = {}
    for name, others in pulled.items():
        unit = services[name]
        for other in (services[member] for member in others):
            if not starts_before(unit, other):
                triggers[name].append(
                    {"after": {other.stem: _required_outcome(unit, other) if starts_before(other, unit) else "started"}}
                )
            elif len(others) == 1 and not triggers[name]:
                first.setdefault(other.name, []).append(name)
            else:
                triggers[name].append({"after": {other.stem: "started"}})
                text = f"ran before each run of {other.name}, but now runs in parallel with it; combine their commands"
                draft.to_check(unit.location, name, text)
    for name, before in first.items():
        for member in before:
            triggers[member] = list(triggers[name])
        triggers[name] = [
            {"after": {services[member].stem: _required_outcome(services[name], services[member]) for member in before}}
        ]


def _required_outcome(unit: UnitFile, before: UnitFile) -> str:
    """The outcome that `unit` requires of the preceding task."""
    return "succeeded" if _names(unit, before, *_REQUIRES) or _names(before, unit, "RequiredBy") else "completed"


def _wants(unit: UnitFile, other: UnitFile) -> bool:
    return _names(unit, other, "Wants", *_REQUIRES) or _names(other, unit, "WantedBy", "RequiredBy")


def _names(unit: UnitFile, other: UnitFile, *keys: str) -> bool:
    return any(name == other.name for key in keys for name, _ in names(unit.all(key)))
