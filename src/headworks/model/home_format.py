"""The format number of a home, which covers everything written there. It is stored as `meta.format`.

An older version may have to reopen the home: within the first minute after `hw self-update`, or after a downgrade. So
any data that an older version cannot read increments `FORMAT`, and is written only to a home with that format. A
version that finds a higher number refuses to start and reports both numbers.

`hw self-update` starts the new version with the home's current format, which is raised once it passes its trial
(`system/startup/version_trial.py`). Until then the API rejects anything that needs the new format (`needs_newer`).

To add something: increment `FORMAT`; write it only if `store.limits.format` is high enough; list new literal values in
`NEW_VALUES`; add a row to docs/reference/compatibility.md. tests/unit/core/test_home_format.py detects omissions.

Version 0.1.0 would silently ignore the `EXTENDED_FIELDS` of a unit, and run it without its limits, for example. A home
has `EXTENDED_FORMAT` only while it stores such a unit, so other homes can still return to that version.
`LATEST_FORMAT` does the same for the settings that version 0.2.0 would ignore.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from headworks.model.specs import UnitSpec
    from headworks.model.state import State

FORMAT = 3
EXTENDED_FORMAT = 4
LATEST_FORMAT = 5
EXTENDED_FIELDS = (
    "resources", "container", "volumes", "proxy", "bindings", "provides", "program_dirs", "data", "on_apply",
    "more_ports", "peer_ports", "replica_of", "access",
)  # fmt: skip
CHUNKED_FORMAT = 2  # the first format with chunked entries of any size
NEW_VALUES = {  # field values that versions with a lower format reject
    2: frozenset({"Probe.kind log"}),
    3: frozenset({"Probe.kind sql", "Probe.kind jmx"}),
}


def required_format(units: Iterable[UnitSpec]) -> tuple[int, str]:
    """Return the highest format that the units require, and the name of one that requires it."""
    formats = ((_format_for(unit), unit.full_name) for unit in units)
    return max(formats, key=lambda pair: pair[0], default=(FORMAT, ""))


def _format_for(unit: UnitSpec) -> int:
    return LATEST_FORMAT if _is_latest(unit) else EXTENDED_FORMAT if _is_extended(unit) else FORMAT


def _is_latest(unit: UnitSpec) -> bool:
    """Whether version 0.2.0 would accept the unit, but run it wrongly."""
    if unit.proxy is not None and (unit.data or unit.exclusive or unit.proxy.has_newer_routes):
        return True
    if unit.stage is not None and unit.stage.fields and not unit.stage.source.startswith("modbus"):
        return True
    if any(part is not None and part.has_newer_settings for part in (unit.container, unit.stage)):
        return True
    remote_clients = unit.provides.remote_clients if unit.provides is not None else ()
    return any(client.read_only for client in (*remote_clients, *(binding.client for binding in unit.bindings)))


def _is_extended(unit: UnitSpec) -> bool:
    if unit.stage is not None and unit.stage.fields:
        return True
    return any(getattr(unit, field) for field in EXTENDED_FIELDS) or b"${label:" in msgspec.json.encode(unit)


def stored_units(state: State) -> Iterator[UnitSpec]:
    """Yield every unit that runs, or could run after a rollback or a failover."""
    yield from state.spec.units.values() if state.spec is not None else ()
    yield from (previous.unit for by_digest in state.previous.values() for previous in by_digest.values())
    for release in state.releases.values():
        yield from (*release.spec.units.values(), *release.elsewhere.values())


def needs_newer(value: Any, format: int) -> str:
    """The first of the `NEW_VALUES` in a value that this format does not allow, or an empty string."""
    new = {word for number, words in NEW_VALUES.items() if number > format for word in words}
    return next((word for word in _words(value) if word in new), "") if new else ""


def _words(value: Any) -> Iterator[str]:
    """Recursively yield the tags and string fields of structs, as `Struct.field value`."""
    if isinstance(value, msgspec.Struct):
        name, config = type(value).__name__, value.__struct_config__
        if config.tag is not None:
            yield f"{name}.{config.tag_field} {config.tag}"
        for field in value.__struct_fields__:
            inner = getattr(value, field)
            if isinstance(inner, str):
                yield f"{name}.{field} {inner}"
            else:
                yield from _words(inner)
    elif isinstance(value, dict):
        for inner in value.values():
            yield from _words(inner)
    elif isinstance(value, tuple | list | frozenset):
        for inner in value:
            yield from _words(inner)
