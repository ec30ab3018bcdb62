"""Resolves `-l team=plc`, `-a APP` and `--all` to units, for all commands and API requests. Pure.

A selection starts no unit unexpectedly. For `restart` and `reload` it covers the running services, for `start` the
services that start with the platform, for `run` and `backfill` the tasks, and for all other verbs every unit.

Used by `cli/options.py` and `system/api/supervision/requests.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from headworks.errors import NotFound
from headworks.model.label_selectors import fits_labels
from headworks.names import app_of, never, refuse_runs, resolve_all, unit_of
lazy from headworks.model.scheduling.triggers import Hours, OnStart
lazy from headworks.model.specs import UnitSpec
lazy from headworks.schedules.windows import is_open

RUNS = frozenset({"starting", "ready", "degraded", "reloading", "stopping", "backoff", "retrying", "unknown"})
LISTED_MAX = 10


class Selector(NamedTuple):
    """Criteria for selecting units. An empty selector matches all."""

    labels: tuple[str, ...] = ()  # in the syntax of `model/label_selectors.py`
    app: str | None = None

    def fits(self, name: str, labels: Mapping[str, str]) -> bool:
        """Whether a unit or instance with these labels is selected."""
        return self.app in (None, app_of(name)) and fits_labels(self.labels, labels)

    def __str__(self) -> str:
        return " and ".join([*self.labels, *([f"app {self.app}"] if self.app else [])])


class Candidates(NamedTuple):
    """The instances and units to select from."""

    instances: Sequence[Mapping[str, Any]]  # entries of `hw.ps/1`
    units: Mapping[str, UnitSpec]  # by full name
    now: float  # on the wall clock
    was_unit: Callable[[str], bool] = never  # as in `headworks.names`


def targets(verb: str, words: Sequence[str], choice: Selector, candidates: Candidates) -> list[str]:
    """The names that `hw VERB` applies to: the instances that match both `words` and `choice`.

    Without `words`, a fully selected unit is returned by its own name. Raises NotFound if the selector matches nothing.
    """
    by_name, units, now = {_name(entry): entry for entry in candidates.instances}, candidates.units, candidates.now
    matching = [name for name in by_name if choice.fits(name, _labels(units, name))]
    if words:
        refuse_runs(verb, words)
        named = set(resolve_all(words, by_name, candidates.was_unit))
        matching = [name for name in matching if name in named]
    if any(choice) and not matching:
        raise _no_match_error(
            f"cannot {verb}: {'none of these units' if words else 'no unit'} has {choice}", choice, units
        )
    if words:
        return matching
    chosen = {name for name in matching if _verb_applies(verb, by_name[name], units.get(unit_of(name)), now)}
    partly_selected = {unit_of(name) for name in by_name if name not in chosen}
    return sorted({name if unit_of(name) in partly_selected else unit_of(name) for name in chosen})


def _labels(units: Mapping[str, UnitSpec], name: str) -> Mapping[str, str]:
    unit = units.get(unit_of(name))
    return unit.labels if unit is not None else {}


def _no_match_error(message: str, choice: Selector, units: Mapping[str, UnitSpec]) -> NotFound:
    if any("," in label for label in choice.labels):
        hint = "repeat `-l` for each label"
    else:
        known = sorted({f"{name}={value}" for unit in units.values() for name, value in unit.labels.items()})
        hint = f"labels: {', '.join(known[:LISTED_MAX])}{' …' if known[LISTED_MAX:] else ''}" if known else ""
    return NotFound(message, hint=hint or "list units with `hw ps`")


def _name(entry: Mapping[str, Any]) -> str:
    number = entry["instance"]
    return f"{entry['app']}/{entry['name']}" + (f".{number}" if number is not None else "")


def _verb_applies(verb: str, instance: Mapping[str, Any], unit: UnitSpec | None, now: float) -> bool:
    if verb in ("restart", "reload"):  # also a failed service that is about to start again
        return bool(instance["kind"] == "service" and instance["wanted"] == "up" and instance["found"] in RUNS)
    if verb in ("run", "backfill"):
        return bool(instance["kind"] == "task")
    if verb == "start":
        return unit is not None and instance["wanted"] != "held" and begins(unit, now)
    return True


def begins(unit: UnitSpec, now: float) -> bool:
    """Whether this is a service that starts with the platform. With `calendar:`, its window must be open."""
    return unit.kind == "service" and any(
        isinstance(trigger, OnStart) or (isinstance(trigger, Hours) and is_open(trigger.window, now))
        for trigger in unit.triggers
    )
