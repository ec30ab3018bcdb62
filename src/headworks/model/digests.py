"""Digests of a run's settings and of a whole configuration. Pure.

Both are stored, and compared with those that a later version computes. A different run digest would restart the unit
after an update, and a different configuration digest would look like a changed file. So a field that was added later
counts only while it is set, as declared with `Since` (`compatibility.py`). A new setting needs no change here.

Versions up to 0.3.0 deviate from that rule in a few fields. These exceptions are frozen, and pinned by
tests/unit/model/test_released_digests.py.
"""

import hashlib
from functools import cache
from typing import Any, Literal, NamedTuple

import msgspec

from headworks.model.compatibility import PREVIEW, spec_fields
from headworks.model.specs import AlertSettings, PlatformSpec, Probe, TopicSpec, UnitSpec, Upgrade
from headworks.model.stage.specs import StageSpec
from headworks.model.supervision.containers import Container
from headworks.model.supervision.proxy import ServiceProxy

_Digest = Literal["run", "config"]
_Counted = Literal["always", "if set", "never"]

_EXCEPTIONS: dict[tuple[_Digest, type], dict[str, _Counted]] = {
    ("run", UnitSpec): {"streams": "if set"},
    ("run", StageSpec): {"fields": "always"},
    ("config", AlertSettings): {"failed_after_s": "if set"},
    ("config", Container): {"port": "always", "host_port": "always", "devices": "always", "shm_bytes": "always"},
    ("config", PlatformSpec): {"zone": "never"},
    ("config", Probe): {"address": "always", "expect": "always"},
    # `omit_defaults` compares floats by identity, so it keeps a `hold_s` of 0.0 unless the stored spec lacked it.
    ("run", ServiceProxy): {"hold_s": "always"},
    ("config", ServiceProxy): {"hold_s": "always"},
    ("config", Upgrade): {"first": "never"},
}
_COUNTED_TOGETHER: dict[tuple[_Digest, type], tuple[str, ...]] = {  # all of them count if any is set
    ("run", Container): ("port", "host_port", "devices", "shm_bytes"),
    ("run", StageSpec): ("lookups", "state", "rule"),
}
_LAST_IF_EMPTY = ("uses_topics", "here")  # in a unit of the configuration digest
_UNNAMED_SECTIONS = ("shared_topics", "health", "alerts", "console")
_NAMED_SECTIONS = {
    "disk_limit_bytes": "disk_limit",
    "apps_directory": "apps_directory",
    "broker": "broker",
    "pools": "pools",
}


def run_digest(unit: UnitSpec) -> str:
    """A digest of the settings that a run receives. While it is unchanged, a running process needs no restart."""
    return hashlib.blake2b(msgspec.json.encode(run_settings(unit)), digest_size=8).hexdigest()


def run_settings(unit: UnitSpec) -> dict[str, Any]:
    """Return the settings whose change restarts a unit, as built-in types."""
    rules = _rules("run", UnitSpec)
    values = {name: getattr(unit, name) for name in rules.always}
    for name, default in rules.if_set:
        if (value := getattr(unit, name)) != default:
            values[name] = value
    if not unit.exclusive:  # only a singleton must restart to acquire a lease
        values.pop("leased", None)
    if unit.content:  # the next release restarts only units whose files or settings have changed
        del values["version"]
    if unit.stage is not None:  # changes to other stages must not restart this one
        values["stage"] = msgspec.structs.replace(unit.stage, wiring={})
        if unit.stage.node_lists is not None and unit.stage.node_lists.own_rows:  # nor must the rows of other nodes
            values["stage"] = msgspec.structs.replace(values["stage"], devices="", tags="")
    settings: dict[str, Any] = msgspec.to_builtins(values, order="deterministic")
    for name in rules.nested:
        if name in values:
            _prune("run", values[name], settings[name])
    if unit.proxy is not None and unit.proxy.hold_s:  # only its presence counts
        settings["proxy"]["hold_s"] = 0.0
    return settings


def config_digest(spec: PlatformSpec) -> str:
    """Hash the content of a configuration, ignoring source locations."""
    units = {name: _declaration(unit) for name, unit in sorted(spec.units.items())}
    topics = [_declaration(topic) for _, topic in sorted(spec.topics.items())]
    content = (spec.name, dict(sorted(spec.engines.items())), units, *topics, *_sections(spec))
    return hashlib.blake2b(msgspec.json.encode(content), digest_size=16).hexdigest()


def _declaration(spec: UnitSpec | TopicSpec) -> dict[str, Any]:
    fields: dict[str, Any] = _configured(spec, "deterministic")
    fields["origin"] = ""
    omitted_if_empty = "access" if isinstance(spec, UnitSpec) else "replicas"  # two more frozen exceptions
    if not fields.get(omitted_if_empty):
        fields.pop(omitted_if_empty, None)
    for name in _LAST_IF_EMPTY:
        if name in fields and not fields[name]:
            fields[name] = fields.pop(name)
    return fields


def _sections(spec: PlatformSpec) -> list[Any]:
    """The platform-wide settings that are set. Those of 0.1.0 keep their layout, and later ones follow in one map."""
    rules = _rules("config", type(spec))
    values = {name: getattr(spec, name) for name, default in rules.if_set if getattr(spec, name) != default}
    if spec.pools:
        values["pools"] = sorted(spec.pools.items())
    if spec.edition > 1:  # queries use the zone, even if no unit does
        values["zone"] = spec.zone
    sections = [_configured(values.pop(name)) for name in _UNNAMED_SECTIONS if name in values]
    sections += [{key: _configured(values.pop(name))} for name, key in _NAMED_SECTIONS.items() if name in values]
    if values:
        sections.append(_configured(values, "deterministic"))
    return sections


def _configured(value: Any, order: Literal["deterministic"] | None = None) -> Any:
    """Convert a value to the built-in types that the configuration digest covers."""
    converted = msgspec.to_builtins(value, order=order)
    _prune("config", value, converted)
    return converted


def _prune(digest: _Digest, value: Any, converted: Any) -> None:
    """Remove the fields that do not count from `converted`, which is `value` as built-in types."""
    if isinstance(value, msgspec.Struct):
        _prune_struct(digest, value, converted)
    elif isinstance(value, dict):
        for key, item in value.items():
            _prune(digest, item, converted[key])
    elif isinstance(value, (tuple, list)):
        for item, converted_item in zip(value, converted, strict=True):
            _prune(digest, item, converted_item)


def _prune_struct(digest: _Digest, struct: msgspec.Struct, fields: dict[str, Any]) -> None:
    rules = _rules(digest, type(struct))
    for name in rules.never:
        fields.pop(name, None)
    for name, default in rules.if_set:
        if getattr(struct, name) == default:
            fields.pop(name, None)
    if rules.together and all(getattr(struct, name) == default for name, default in rules.together):
        for name, _ in rules.together:
            del fields[name]
    for name in rules.nested:
        if fields.get(name):
            _prune(digest, getattr(struct, name), fields[name])


class _Rules(NamedTuple):
    """The fields of a struct, by when they count. Pairs are a name and a default."""

    always: list[str]
    if_set: list[tuple[str, Any]]
    together: list[tuple[str, Any]]
    never: list[str]
    nested: list[str]  # those that can count, and hold structs


@cache
def _rules(digest: _Digest, struct: type[msgspec.Struct]) -> _Rules:
    rules = _Rules([], [], [], [], [])
    for name, field in spec_fields(struct).items():
        counted = _counted(digest, struct, name)
        if counted == "never":
            rules.never.append(name)
            continue
        if name in _COUNTED_TOGETHER.get((digest, struct), ()):
            rules.together.append((name, field.default))
        elif counted == "if set":
            rules.if_set.append((name, field.default))
        else:
            rules.always.append(name)
        if field.holds_structs:
            rules.nested.append(name)
    return rules


def _counted(digest: _Digest, struct: type[msgspec.Struct], name: str) -> _Counted:
    if exception := _EXCEPTIONS.get((digest, struct), {}).get(name):
        return exception
    since = spec_fields(struct)[name].since
    if digest == "run":
        # A nested struct is reached only through a field that restarts, which its undeclared fields inherit.
        restarts = since.restarts if since is not None else struct is not UnitSpec
        if not restarts:
            return "never"
    return "always" if since is None or since.version == PREVIEW else "if set"
