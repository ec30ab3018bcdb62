"""Digests of a run's settings and of a whole configuration. Pure.

Both are stored, and compared with those that a later version computes. A different run digest would restart the unit
after an update, and a different configuration digest would look like a changed file. So a field counts only while it
differs from its default, and a new setting needs no change here.
"""

import hashlib
from collections.abc import Iterator
from functools import cache
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.model.restarts import IN_PLACE, RESTARTS
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec


def run_digest(unit: UnitSpec) -> str:
    """A digest of the settings that a run receives. While it is unchanged, a running process needs no restart."""
    return _digest(run_settings(unit), size_bytes=8)


def run_settings(unit: UnitSpec) -> dict[str, Any]:
    """Return the settings whose change restarts a unit, as built-in types."""
    if unit.stage is not None:
        unit = replace(unit, stage=_without_neighbours(unit.stage))
    settings: dict[str, Any] = _counted(unit, only_restarting=True)
    if not unit.exclusive:  # only a singleton must restart to acquire a lease
        settings.pop("leased", None)
    if unit.content:  # the next release restarts only units whose files or settings have changed
        settings.pop("version", None)
    if unit.proxy is not None and unit.proxy.hold_s:  # its length applies in place
        settings["proxy"]["hold_s"] = True
    return settings


def config_digest(spec: PlatformSpec) -> str:
    """Hash the content of a configuration, ignoring source locations and variables, which count where they are used."""
    units = {name: replace(unit, origin="") for name, unit in spec.units.items()}
    topics = {name: replace(topic, origin="") for name, topic in spec.topics.items()}
    content = replace(spec, units=units, topics=topics, vars={}, root="", digest="")
    return _digest(_counted(content, only_restarting=False), size_bytes=16)


def _without_neighbours(stage: StageSpec) -> StageSpec:
    """Changes to other stages must not restart a stage, nor must the rows of other nodes."""
    if stage.node_lists is not None and stage.node_lists.own_rows:
        stage = replace(stage, devices="", tags="")
    return replace(stage, wiring={})


def _digest(settings: dict[str, Any], *, size_bytes: int) -> str:
    return hashlib.blake2b(msgspec.json.encode(settings, order="sorted"), digest_size=size_bytes).hexdigest()


def _counted(value: Any, *, only_restarting: bool) -> Any:
    """Convert structs to maps of the fields that count.

    A whole number is the same as an integer and as a float, because a stored spec has the type of its field.
    """
    if isinstance(value, msgspec.Struct):
        return dict(_counted_fields(value, only_restarting=only_restarting))
    if isinstance(value, dict):
        return {key: _counted(item, only_restarting=only_restarting) for key, item in value.items()}
    if isinstance(value, (tuple, list)):
        return [_counted(item, only_restarting=only_restarting) for item in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def _counted_fields(struct: msgspec.Struct, *, only_restarting: bool) -> Iterator[tuple[str, Any]]:
    if (tag := struct.__struct_config__.tag) is not None:
        yield "", tag
    for name, default in _defaults(type(struct), only_restarting):
        value = getattr(struct, name)
        if value != default:
            yield name, _counted(value, only_restarting=only_restarting)


@cache
def _defaults(struct: type[msgspec.Struct], only_restarting: bool) -> list[tuple[str, Any]]:
    """The name and default of each field that can count."""
    return [
        (field.name, field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory())
        for field in msgspec.structs.fields(struct)
        if not only_restarting or _restarts(struct, field)
    ]


def _restarts(struct: type[msgspec.Struct], field: msgspec.structs.FieldInfo) -> bool:
    """A nested struct is reached only through a field that restarts."""
    marks = getattr(field.type, "__metadata__", ())
    return RESTARTS in marks if struct is UnitSpec else IN_PLACE not in marks
