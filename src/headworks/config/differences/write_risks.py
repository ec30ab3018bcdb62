"""Marks the changes that let more be written to devices, including those of a new stage."""

import re
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from headworks.model.changes import SettingChange
from headworks.model.signals.writes import WritableField
from headworks.model.specs import UnitSpec

_STAGE_KEY = re.compile(r"(?:apps\.[^.]+\.)?stages\.[^.]+\.(?P<section>[^.]+)(?:\.(?P<rest>.+))?", re.DOTALL)
_NOTHING = WritableField(per_day=0)


def with_write_risks(
    changes: Iterable[SettingChange], old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]
) -> list[SettingChange]:
    """`old` has each stage under its new name."""

    def marked(change: SettingChange) -> SettingChange:
        key = _STAGE_KEY.fullmatch(change.key)
        before, after = _writable(old.get(change.subject)), _writable(new.get(change.subject))
        if key is None or not after or change.risk:
            return change
        section, rest = key["section"], key["rest"] or ""
        name, _, setting = rest.rpartition(".")
        if section == "writable" and name in after and _widens(setting, before.get(name, _NOTHING), after[name]):
            warning = "widens what can be written to a device" if name in before else "allows writing to a device"
        elif change.new is not None and _redirects(section, rest, before.keys() & after.keys()):
            warning = "writes may reach another device or address"
        else:
            return change
        return replace(change, risk="protection", warning=warning)

    return list(map(marked, changes))


def _writable(unit: UnitSpec | None) -> Mapping[str, WritableField]:
    return unit.stage.writable if unit and unit.stage else {}


def _widens(setting: str, old: WritableField, new: WritableField) -> bool:
    match setting:
        case "min":
            return new.min is not None and (old.min is None or new.min < old.min)
        case "max":
            return new.max is not None and (old.max is None or new.max > old.max)
        case "values":
            return not set(map(repr, new.values)) <= set(map(repr, old.values))
        case "per_day":
            return new.per_day > old.per_day
        case _:
            return old.confirm and not new.confirm


def _redirects(section: str, rest: str, fields: set[str]) -> bool:
    """Whether a key decides where the fields that stay writable are. Any column of `hosts` may be a driver's option."""
    if section in ("from", "hosts"):
        return bool(fields)
    return (section == "fields" and rest in fields) or (section == "tags" and rest.rpartition(".")[0] in fields)
