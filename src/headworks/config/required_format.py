"""The home format that a configuration requires, from the declarations of its settings and connectors. Pure.

Read first: `model/home_format.py`.
"""

import re
from collections.abc import Iterable, Iterator

import msgspec

from headworks.model.compatibility import UsedSetting, used_settings
from headworks.model.home_format import FORMAT, FORMATS
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import calls_latest
lazy from headworks.connector_api.versions import used_features

_STRING_OR_COMMENT = r"""(?s)'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|--[^\n]*|/\*.*?\*/"""  # in SQL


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
    if unit.stage is not None and re.search(r"(?i)\bcounter_delta\s*\(", unit.stage.sql):
        yield UsedSetting("counter_delta", "0.4.0")
        if "'resets'" in unit.stage.sql:
            yield UsedSetting("counter_delta with 'resets'", "0.5.0")
    if unit.stage is not None:
        sql = unit.stage.rule.sql if unit.stage.rule else unit.stage.sql
        if _has_integer_division(sql):
            yield UsedSetting("the operator //", "0.5.0")
        if calls_latest(sql):
            yield UsedSetting("latest(…)", "0.5.0")
        yield from used_features(unit.stage)


def _has_integer_division(sql: str) -> bool:
    return "//" in sql and re.search("(?<!:)//", re.sub(_STRING_OR_COMMENT, " ", sql)) is not None
