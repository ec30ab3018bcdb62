"""Builds and validates `writable`, the fields of a stage's devices that may be written."""

import math
from collections.abc import Mapping

from headworks.config.building.declared import Declared
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.stages import Stage, Writable
from headworks.connector_api.registry import SOURCES
from headworks.model.signals.writes import WritableField
from headworks.model.stage.specs import Address


def build_writable(
    declared: Declared, settings: Stage, address: Address, fields: Mapping[str, str] | None
) -> dict[str, WritableField]:
    """`fields` has the definitions of the fields and tags, or is None if they are invalid."""
    if not settings.writable or "writable" in declared.wrong:
        return {}
    if transform := next((key for key in ("sql", "command", "plugin") if getattr(settings, key)), ""):
        message = f"a stage with `writable` cannot have `{transform}`, because its readings must be those of the device"
        declared.refuse(("writable",), message, f"move `{transform}` to a second stage", key=True)
    for name, limits in settings.writable.items():
        _check_limits(declared, name, limits)
    if fields is not None:
        _check_fields(declared, settings, address, fields)
    return {
        name: limits.to_spec(WritableField, values=tuple(limits.values)) for name, limits in settings.writable.items()
    }


def _check_limits(declared: Declared, name: str, limits: Writable) -> None:
    path = ("writable", name)
    numbers = [value for value in (limits.min, limits.max, *limits.values) if isinstance(value, float)]
    if not all(map(math.isfinite, numbers)):
        declared.refuse(path, "the limits must be finite numbers")
    elif (limits.min is None) != (limits.max is None):
        declared.refuse(path, "a range needs both `min` and `max`", key=True)
    elif limits.min is None and not limits.values:
        hint = "write `{min: 72, max: 78}` or `{values: [true, false]}`"
        declared.refuse(path, "a writable field needs a range or its values", hint, key=True)
    elif limits.min is not None and limits.max is not None and limits.min > limits.max:
        declared.refuse((*path, "min"), "`min` is greater than `max`")


def _check_fields(declared: Declared, settings: Stage, address: Address, fields: Mapping[str, str]) -> None:
    connector = SOURCES[address.kind].for_address(address)
    if connector.check_write is None:
        declared.refuse(("writable",), f"`{address.kind}:` cannot write to devices", "remove `writable`", key=True)
        return
    for name, limits in settings.writable.items():
        if name not in fields:
            hint = did_you_mean(name, fields, "fields") or "add it to `fields` or `tags`"
            declared.refuse(("writable", name), f"the stage reads no field `{name}`", hint, key=True)
        elif problem := connector.check_write(address, fields[name], limits.values):
            declared.refuse(("writable", name), f"cannot write `{name}`: {problem.message}", problem.hint, key=True)
