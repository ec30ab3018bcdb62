"""The risks of a change that depend on other units, unlike those of `risks.py`."""

import re
from collections.abc import Hashable, Iterable, Mapping
from fnmatch import fnmatchcase
from functools import cache

from msgspec.structs import replace

from headworks.config.differences.limits import Limits
from headworks.model.alarms.rules import RuleSpec
from headworks.model.changes import SettingChange
from headworks.model.label_selectors import fits_labels
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.model.stage.graph import capture_before, filtered_replicas, reachable, reaches_replica
from headworks.names import short

_TRANSFORM_KEY = re.compile(r"(apps\.[^.]+\.)?stages\.[^.]+\.(sql|command|plugin|options|fields|lookup)\b")
_LIST_CELL = re.compile(r"(?:apps\.[^.]+\.)?stages\.[^.]+\.(?:hosts|tags)\.(?P<device>.+)\.(?P<column>[^.]+)")


def with_replica_risk(change: SettingChange, units: Mapping[str, UnitSpec]) -> SettingChange:
    """Mark the edit of a transform between a capture and its replica, which applies only to rows that change."""
    if not _TRANSFORM_KEY.match(change.key):
        return change
    stages = {name: unit.stage for name, unit in units.items() if unit.stage and not unit.stage.rule}
    capture = capture_before(stages, change.subject)
    if not (capture and reaches_replica(stages, change.subject)):
        return change
    warning = f"the replica mixes old and new results until you run `hw stage replay {short(capture)}`"
    return replace(change, risk="data", warning=warning)


def with_filter_risks(changes: Iterable[SettingChange], units: Mapping[str, UnitSpec]) -> list[SettingChange]:
    """Mark one change before each replica that a filter leaves stale. Unlike validation, `units` spans all apps."""
    stages = {name: unit.stage for name, unit in units.items() if unit.stage}
    stale, marked = filtered_replicas(stages.values()), list(changes)
    for replica in (name for name, stage in stages.items() if stage in stale):
        warning = f"rows that stop matching an upstream filter stay in the replica of {short(replica)}"
        for index, change in enumerate(marked):
            is_wiring = change.subject in stages and change.key.endswith((".from", ".to", ".sql"))
            if is_wiring and not change.risk and replica in reachable(stages, [change.subject]):
                marked[index] = replace(change, risk="data", warning=warning)
                break
    return marked


def with_limit_risks(changes: Iterable[SettingChange], units: Mapping[str, UnitSpec]) -> list[SettingChange]:
    """Mark the cells of device lists whose change may keep a downstream rule, of any app, from raising an alarm."""
    stages = {name: unit.stage for name, unit in units.items() if unit.stage}

    @cache
    def rules_after(source: str) -> list[tuple[RuleSpec, Limits]]:
        rules = (stages[name].rule for name in reachable(stages, [source]))
        return [(rule, Limits(rule.when)) for rule in rules if rule and rule.notifies]

    def marked(change: SettingChange) -> SettingChange:
        cell = _LIST_CELL.fullmatch(change.key)
        if cell is None or change.risk or change.subject not in stages or change.old is None:
            return change
        for rule, limits in rules_after(change.subject):
            watches_device = fnmatchcase(cell["device"], rule.key or "*")
            is_looser = not limits.stays_true(cell["column"], change.old, change.new)
            if watches_device and (is_looser or _is_deselected(rule, cell["column"], change)):
                return replace(change, risk="protection", warning=f"rule {rule.name} may miss alarms of this device")
        return change

    return [marked(change) for change in changes]


def _is_deselected(rule: RuleSpec, label: str, change: SettingChange) -> bool:
    before, after = ({label: value} if value else {} for value in (change.old, change.new))
    return any(fits_labels([text], before) and not fits_labels([text], after) for text in rule.labels)


class PossibleRenames:
    """Finds the new unit that resembles a removed one, but does not inherit its position."""

    def __init__(self, created: Iterable[UnitSpec], *, has_topics: bool) -> None:
        self._created = {_work_of(unit): unit for unit in created}
        self._has_topics = has_topics

    def with_risk(self, removal: SettingChange, unit: UnitSpec) -> SettingChange:
        """Add a warning to the removal of a unit that may have been renamed."""
        successor = self._created.get(_work_of(unit))
        if successor is None or removal.risk == "protection":
            return removal
        if unit.stage:
            former = unit.stage.formerly or unit.name
            warning = f"if {successor.name} replaces it, set `formerly: {former}` to neither repeat nor skip records"
        elif self._has_topics and unit.uses_topics and not any(isinstance(item, Data) for item in unit.triggers):
            warning = f"if it reads topics in a group named after it, {successor.name} does not inherit its position"
        else:
            return removal
        return replace(removal, risk="data", warning="; ".join(filter(None, (removal.warning, warning))))


def _work_of(unit: UnitSpec) -> Hashable:
    if unit.stage:
        return unit.app, unit.stage.source, unit.stage.rule is None
    return unit.app, unit.command
