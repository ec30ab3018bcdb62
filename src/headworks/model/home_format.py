"""The format number of a home, which covers everything written there. It is stored as `meta.format`.

An older version may have to reopen the home: within the first minute after `hw self-update`, or after a downgrade. A
version that finds a higher number than its own refuses to start and reports both numbers.

Every home has at least `FORMAT`. It has the format of a later version only while it stores a setting of that version
that older ones must not ignore (`compatibility.py`), so other homes can still return to them.

`hw self-update` starts the new version with the home's current format, which is raised once it passes its trial
(`system/startup/version_trial.py`). Until then the API rejects anything that needs a higher format.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec

from headworks.model.compatibility import UsedSetting, used_settings

if TYPE_CHECKING:
    from headworks.model.specs import PlatformSpec, UnitSpec
    from headworks.model.state import State

# The highest format that each version reads, including the next version
FORMATS = {"0.1.0": 3, "0.2.0": 4, "0.3.0": 5, "0.4.0": 6, "0.5.0": 7}
FORMAT = FORMATS["0.1.0"]
LATEST_FORMAT = max(FORMATS.values())
_STRING_OR_COMMENT = r"""(?s)'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--[^\n]*|/\*.*?\*/"""  # in SQL
CHUNKED_FORMAT = 2  # the first format with chunked entries of any size
NEW_VALUES = {  # field values that homes below `FORMAT` cannot store; later ones are declared with `NewValues`
    2: frozenset({"Probe.kind log"}),
    3: frozenset({"Probe.kind sql", "Probe.kind jmx"}),
}


def required_format(specs: Iterable[PlatformSpec | UnitSpec]) -> tuple[int, str]:
    """Return the format that the specs require and, above `FORMAT`, the owner of a setting that requires it."""
    required = FORMAT
    required_by = ""
    for owner, setting in settings_in_use(specs):
        if not setting.ignorable and FORMATS[setting.version] > required:
            required = FORMATS[setting.version]
            required_by = owner
    return required, required_by


def settings_in_use(specs: Iterable[PlatformSpec | UnitSpec]) -> Iterator[tuple[str, UsedSetting]]:
    """Yield the settings that some version lacks, each after its owner: a unit, a topic, an app or the platform."""
    from headworks.model.specs import UnitSpec  # the store imports this module only for its constants

    for spec in specs:
        if isinstance(spec, UnitSpec):
            for setting in (*used_settings(spec), *_new_uses(spec)):
                yield spec.full_name, setting
            continue
        yield from settings_in_use(spec.units.values())
        for topic in spec.topics.values():
            for setting in used_settings(topic):
                yield f"topic {topic.name}", setting
            if topic.schema is not None and any(map(_has_integer_division, topic.schema.convert.values())):
                yield f"topic {topic.name}", UsedSetting("the operator //", "0.5.0")
        for setting in used_settings(msgspec.structs.replace(spec, units={}, topics={})):
            yield _owner_of(spec), setting


def _owner_of(spec: PlatformSpec) -> str:
    """The spec of a release has no `root`, and the units of one app."""
    app = next((unit.app for unit in spec.units.values()), "main")
    return "the platform" if spec.root or app == "main" else f"app {app}"


def _new_uses(unit: UnitSpec) -> Iterator[UsedSetting]:
    """Yield new combinations of older fields and new syntax in them, which no single field can declare."""
    if b"${label:" in msgspec.json.encode(unit):
        yield UsedSetting("${label:…}", "0.2.0")
    if unit.proxy is not None and (unit.data or unit.exclusive):
        yield UsedSetting("proxy with data or exclusive", "0.3.0")
    if unit.stage is not None and unit.stage.fields and not unit.stage.source.startswith("modbus"):
        yield UsedSetting("fields or format on a source other than Modbus", "0.3.0")
    if unit.stage is not None and re.search(r"(?i)\bcounter_delta\s*\(", unit.stage.sql):
        yield UsedSetting("counter_delta", "0.4.0")
    if unit.stage is not None and _has_integer_division(unit.stage.rule.sql if unit.stage.rule else unit.stage.sql):
        yield UsedSetting("the operator //", "0.5.0")
    for target in unit.stage.targets if unit.stage is not None else ():
        if option := re.match(r"(?!http).*[?&](merge|retention)=", target):
            yield UsedSetting(f"the target option {option[1]}", "0.4.0")
    if unit.stage is not None and (option := re.match(r"opc\.tcp:.*[?&](sample|subtree)=", unit.stage.source)):
        yield UsedSetting(f"the OPC UA option {option[1]}", "0.4.0")


def _has_integer_division(sql: str) -> bool:
    return "//" in sql and re.search("(?<!:)//", re.sub(_STRING_OR_COMMENT, " ", sql)) is not None


def stored_specs(state: State) -> Iterator[PlatformSpec | UnitSpec]:
    """Yield every spec that is in effect, or could be after a rollback or a failover."""
    if state.spec is not None:
        yield state.spec
    yield from (previous.unit for by_digest in state.previous.values() for previous in by_digest.values())
    for release in state.releases.values():
        yield release.spec
        yield from release.elsewhere.values()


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
