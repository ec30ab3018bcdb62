"""Pairs the values of two configurations."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace
lazy import yaml

from headworks.config.differences.divisions import division_warning
from headworks.config.differences.history_risks import with_history_risks
from headworks.config.differences.masking import masked
from headworks.config.differences.pipeline_risks import PossibleRenames, with_limit_risks, with_replica_risk
from headworks.config.differences.report_effects import with_report_effects
from headworks.config.differences.risks import risk_of, risk_of_removal
from headworks.config.differences.values import (
    SECTION,
    Value,
    Values,
    defaults_of,
    join_key,
    mapping_values,
    scalar_value,
    values_of,
)
from headworks.config.differences.write_risks import with_write_risks
from headworks.foundation.redact import MARK, Redactor
from headworks.model.changes import SettingChange
from headworks.model.cluster.replication import Definition
from headworks.model.offsite import RECIPE, TASK
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import TASK_RESTART, PlatformSpec, Ready, UnitSpec
from headworks.model.supervision.proxy import CONSOLE_RELAY
from headworks.names import split_app

NOT_COMPARED = {"origin", "here", "leased", "awaited"}  # moving a line is no change; the rest is set by the cluster
DECLARED = "declared"
_UNIT_FIELDS = [name for name in UnitSpec.__struct_fields__ if name not in {*NOT_COMPARED, "app", "name", "volumes"}]
# `root` and `vars` appear where they are used
_NOT_PLATFORM_WIDE = {"units", "topics", "digest", "root", "vars"}
_RECIPE_KEYS = ("extensions", "settings", "locale")  # recipes pass them on in variables of the same name
_BACKUP_KEYS = {  # variable of the task → key, and the unit of a number
    "RESTIC_REPOSITORY": ("to", ""),
    "BACKUP_EVERY": ("every", "_s"),
    "BACKUP_KEEP_FOR": ("keep_for", "_s"),
    "BACKUP_DRILL_EVERY": ("drill_every", "_s"),
    "BACKUP_DRILL_DIRECTORY": ("drill_directory", ""),
    "BACKUP_EXCLUDE": ("exclude", ""),
    "BACKUP_APPEND_ONLY": ("append_only", ""),
    "BACKUP_VERIFY": ("verify_per_day", "_bytes"),
}


def changed_settings(old: PlatformSpec | None, new: PlatformSpec, redactor: Redactor) -> list[SettingChange]:
    """Every setting that differs: those of the platform, then of units, topics and volumes."""
    embedded = {name: value for name, value in new.engines.items() if value == "embedded"}
    old = old or PlatformSpec(new.name, {}, embedded)
    fields = [name for name in _differing(old, new) if name not in _NOT_PLATFORM_WIDE]
    changes = list(_compare("", "platform", values_of(old, fields), values_of(new, fields), redactor))
    renamed = renamed_units(old.units, new.units)
    for name, unit in new.units.items():
        if (before := old.units.get(renamed.get(name, name))) is None:
            changes += _created_unit(unit, new, redactor)
        elif before != unit:
            edits = _compare(section_of(unit), name, *_unit_pair(before, unit), redactor)
            changes += [with_replica_risk(edit, new.units) for edit in edits]
    created = [unit for name, unit in new.units.items() if name not in old.units and name not in renamed]
    renames = PossibleRenames(created, has_topics=bool(old.topics))
    for name, unit in old.units.items():
        if name not in new.units and name not in renamed.values():
            section = section_of(unit)
            removal = SettingChange(section, DECLARED, None, name, *risk_of_removal(section, unit))
            changes.append(renames.with_risk(removal, unit))
    changes += _resources("topics", _topics(old), _topics(new), redactor)
    changes += _resources("volumes", _volumes(old), _volumes(new), redactor)
    changes = with_history_risks(with_limit_risks(changes, new.units), old, new)
    former = {name: old.units[former_name] for name, former_name in renamed.items()}
    changes = with_write_risks(changes, {**old.units, **former}, new.units)
    return with_report_effects(changes, old, new)


def changed_definition(old: Definition | None, new: Definition, redactor: Redactor) -> list[SettingChange]:
    """The differences between two revisions of a replicated service."""
    section, unit = f"services.{new.name}", f"main/{new.name}"
    if new.removed:
        return [SettingChange(section, DECLARED, None, unit, "data", "deletes its data on all nodes")]
    before = _declared_values(old) if old and not old.removed else {}
    changes = _compare(section, unit, before, _declared_values(new), redactor)
    return [change if before else replace(change, risk=None, warning="") for change in changes]


def changed_release_settings(
    app: str, old: Mapping[str, Any], new: Mapping[str, Any], redactor: Redactor
) -> Iterator[SettingChange]:
    """The differences between two results of `LoadedApp.release_settings`. `old` is empty for a new app."""
    section = f"apps.{app}"
    warnings = {}
    if set(old.get("shared", ())) - set(new["shared"]):
        warnings[f"{section}.shared"] = "a path no longer persists across releases"
    if old.get("keep", 0) > new["keep"]:
        warnings[f"{section}.keep"] = "deletes the oldest releases"
    for change in _compare(section, app, mapping_values(old), mapping_values(new), redactor):
        yield replace(change, risk="data", warning=warnings[change.key]) if change.key in warnings else change


def _declared_values(definition: Definition) -> Values:
    declaration = yaml.safe_load(definition.settings)
    recipe = hashlib.sha256(msgspec.json.encode(definition.files, order="sorted")).hexdigest()[:12]
    nodes = [member.node for member in definition.members]
    return mapping_values({"version": definition.version or None, **declaration, "nodes": nodes, "use.files": recipe})


def renamed_units(old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> dict[str, str]:
    """The former name of each new stage that takes over the position of a removed one."""

    def positions(units: Mapping[str, UnitSpec], others: Mapping[str, UnitSpec]) -> dict[str, str]:
        return {
            unit.stage.position_name(unit.app, unit.name): name
            for name, unit in units.items()
            if unit.stage and name not in others
        }

    removed = positions(old, new)
    return {name: removed[position] for position, name in positions(new, old).items() if position in removed}


def involves_secrets(old: UnitSpec, new: UnitSpec, redactor: Redactor) -> bool:
    """Whether a description of the fields that differ could quote a secret."""
    before, after = _unit_pair(old, new)
    changed = {key for key in before | after if before.get(key) != after.get(key)}
    sections = {_first_part(key) for key in changed} - {"env", "vars"}  # these are described entry by entry
    return any(
        MARK in masked(key, value.shown, redactor)
        for key, value in (*before.items(), *after.items())
        if key in changed or _first_part(key) in sections
    )


def _first_part(key: str) -> str:
    return re.split(r"[.\[]", key)[0]


def section_of(unit: UnitSpec) -> str:
    """The key that declares a unit."""
    if unit.full_name == f"main/{TASK}" and unit.provides and unit.provides.recipe == RECIPE:
        return "backup"
    if unit.full_name == f"main/{CONSOLE_RELAY}" and unit.proxy:
        return "console.https"
    if unit.stage and unit.stage.rule and unit.stage.rule.notifies:
        return _in_app(unit.app, f"alerts.rules.{unit.stage.rule.name.rpartition('/')[2]}")
    return _in_app(unit.app, f"{'stage' if unit.stage else unit.kind}s.{unit.name}")


def _in_app(app: str, key: str) -> str:
    return key if app == "main" else f"apps.{app}.{key}"


def _differing(old: Struct, new: Struct) -> list[str]:
    return [name for name in new.__struct_fields__ if getattr(old, name) != getattr(new, name)]


def _unit_pair(old: UnitSpec, new: UnitSpec) -> tuple[Values, Values]:
    fields = set(_differing(old, new)).intersection(_UNIT_FIELDS)
    if old.content and new.content:
        fields.discard("version")  # only the content counts
    return _unit_values(old, fields), _unit_values(new, fields)


def _unit_values(unit: UnitSpec, fields: set[str]) -> Values:
    """The values of a unit. Those of a generated unit get the keys that it was generated from."""
    values, section = values_of(unit, fields - {"command"} if unit.stage else fields), section_of(unit)
    if section == "console.https":
        return {key.removeprefix("proxy."): value for key, value in values.items()}
    if unit.stage and unit.stage.rule:
        return {"topic" if key == "from" else key: value for key, value in values.items() if key != "to"}
    if "finish_by.cron" in values:
        values["finish_by.time"] = values.pop("finish_by.cron")
    for key in _RECIPE_KEYS if unit.provides else ():
        if (value := values.pop(f"env.{key.upper()}", None)) and value.raw:
            values[key] = Value(value.raw, tuple(value.raw.splitlines()))
    for variable, (key, suffix) in _BACKUP_KEYS.items() if section == "backup" else ():
        if (value := values.pop(f"env.{variable}", None)) and value.raw:
            lines = tuple(value.raw.splitlines())
            values[key] = scalar_value(suffix, float(value.raw)) if suffix else Value(lines, lines)
    return values


def _created_unit(unit: UnitSpec, platform: PlatformSpec, redactor: Redactor) -> Iterator[SettingChange]:
    """The settings of a new unit, without those that it has by default."""
    implied = defaults_of(UnitSpec) | {"kind": unit.kind, "version": unit.version, "release": unit.release}
    implied |= {"directory": platform.root, "zone": platform.zone, "uses_topics": unit.uses_topics}
    implied |= {"restart": TASK_RESTART} if unit.kind == "task" else {"triggers": (OnStart(),)}
    implied |= {"ready": Ready("notify")} if unit.stage else {}
    implied |= {"streams": unit.streams, "content": unit.content}
    values = _unit_values(unit, {name for name in _UNIT_FIELDS if getattr(unit, name) != implied[name]})
    section, is_recipe = section_of(unit), platform.service_of(unit) is not None
    own_keys = (
        [key for key, _ in _BACKUP_KEYS.values()] if section == "backup" else ["use", "use.version", *_RECIPE_KEYS]
    )
    for change in _compare(section, unit.full_name, {}, values, redactor):
        key = change.key.removeprefix(f"{section}.")
        harmless = change if unit.stage and key == "to" else replace(change, risk=None, warning="")
        yield replace(harmless, from_recipe=is_recipe and key not in own_keys)


def _topics(spec: PlatformSpec) -> dict[str, Struct]:
    """The declared topics, without those that belong to alert rules."""
    generated = {unit.stage.targets[0] for unit in spec.units.values() if unit.stage and unit.stage.rule}
    return {name: topic for name, topic in spec.topics.items() if name not in generated or _has_settings(topic)}


def _has_settings(spec: Struct) -> bool:
    return not all(value.is_default for value in values_of(spec).values())


def _volumes(spec: PlatformSpec) -> dict[str, Struct]:
    return {volume.name: volume for unit in spec.units.values() for volume in unit.volumes}


def _resources(
    kind: str, old: Mapping[str, Struct], new: Mapping[str, Struct], redactor: Redactor
) -> Iterator[SettingChange]:
    for name in {**new, **old}:
        app, local_name = split_app(name) if "/" in name else ("main", name)
        section = _in_app(app, f"{kind}.{local_name}")
        if name not in new:
            yield SettingChange(section, DECLARED, None, name, "data", "its data is kept but is no longer managed")
        elif name not in old:
            yield SettingChange(section, None, DECLARED, name)
            for change in _compare(section, name, {}, values_of(new[name]), redactor):
                yield replace(change, risk=None, warning="")
        elif old[name] != new[name]:
            yield from _compare(section, name, values_of(old[name]), values_of(new[name]), redactor)


def _compare(section: str, subject: str, old: Values, new: Values, redactor: Redactor) -> Iterator[SettingChange]:
    changes, sections = [], set()
    for name in old | new:
        pair, key = (old.get(name), new.get(name)), join_key(section, name)
        before, after = (value and value.raw for value in pair)
        is_implied = all(value is None or value.is_default for value in pair) and name != "shared_topics"
        if before == after or is_implied:  # such as the defaults of an added section
            continue
        old_text, new_text = (None if value is None else masked(key, value.shown, redactor) for value in pair)
        risk, warning = risk_of(key, before, after)
        warning = "; ".join(filter(None, (warning, division_warning(key, before, after))))
        changes.append(SettingChange(key, old_text, new_text, subject, risk, warning))
        if SECTION in (before, after):
            sections.add(key)
    for change in changes:  # the settings of a section already show that it is added or removed
        is_repeated = change.key in sections and any(other.key.startswith(f"{change.key}.") for other in changes)
        if change.risk or not is_repeated:
            yield change
