"""Derives `hw explain`, the reference page, the JSON Schema and `hw config --origin` from the schema models.

The models in `platform.py` are the only list of keys. `python -m headworks.config.schema.describe DIRECTORY` writes
`schemas/*.schema.json` and `docs/reference/configuration.md` into a checkout. A test checks that they are current.

Read next: `platform.py`.
"""

import json
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from inspect import cleandoc
from pathlib import Path
from typing import Any, Literal, get_args, get_origin

from pydantic import BeforeValidator
from pydantic.fields import FieldInfo
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue

from headworks.config.loading import Loaded
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.value_parsers import size_text
from headworks.config.reading.yaml_nodes import ScalarNode, SequenceNode
from headworks.config.schema.alerts import AlertRule, Alerts, NotificationRoute
from headworks.config.schema.backup import Backup
from headworks.config.schema.bindings import Bind
from headworks.config.schema.broker import Broker, BrokerUser, ListenerTls
from headworks.config.schema.console import Console, Proxy
from headworks.config.schema.containers import ContainerMount
from headworks.config.schema.dashboards import ComparedField, Dashboard, DashboardPanel
from headworks.config.schema.data import Data, DataSnapshot
from headworks.config.schema.data_triggers import DataTrigger, FileTrigger
from headworks.config.schema.field_lookup import (
    choices,
    fields_of,
    section_of,
    type_below,
    union_members,
)
from headworks.config.schema.field_types import Duration, Lifetime, Percentage, Size
from headworks.config.schema.limits import UnitLimits
from headworks.config.schema.outbound import OutboundConnections
from headworks.config.schema.placement import ONLY_DEPLOYED, Access, Needs
from headworks.config.schema.platform import Application, Engines, MachineHealth, Platform
from headworks.config.schema.proxy import AcmeSettings, HttpProxy
from headworks.config.schema.reports import ReportMeasure, ReportSettings, WeeklyHours
from headworks.config.schema.section import NESTED, Section
from headworks.config.schema.sql_endpoint import SqlEndpoint
from headworks.config.schema.stages import Stage, StageState, Writable
from headworks.config.schema.streams import Sasl, Streams, Tls
from headworks.config.schema.topics import RecordSchema, Retention, Topic
from headworks.config.schema.triggers import Blackout, Calendar, Clock, Hours, Trigger
from headworks.config.schema.units import (
    Dependency,
    EnvFile,
    FinishBy,
    Health,
    Logs,
    Publish,
    Ready,
    Restart,
    Service,
    Stop,
    Task,
    Unit,
    Watch,
)
from headworks.config.schema.upgrade import SmokeTest, Upgrade
from headworks.config.schema.volumes import Volume
from headworks.errors import NotFound
from headworks.foundation.durations import duration_text

PAGE_FILE = "docs/reference/configuration.md"
_OWN_TYPE = BeforeValidator(str).json_schema_input_type  # pydantic's sentinel for an unset input type
_DURATION, _SIZE, _LIFETIME, _PERCENTAGE = (get_args(kind)[1] for kind in (Duration, Size, Lifetime, Percentage))


_STARTS: tuple[type[Section], ...] = (
    Platform,
    Service,
    Task,
    Stage,
    Trigger,
    Application,
)  # the models at which a key path may start


@dataclass(frozen=True, slots=True)
class Setting:
    """An effective value. `origin` is the `file:line` that sets it, or `default`."""

    path: str
    value: str
    origin: str


class _NestedSections(GenerateJsonSchema):
    """Includes the schemas of nested sections, which a parent's core schema holds only as validator calls."""

    def generate_inner(self, schema: Any) -> JsonSchemaValue:
        section: type[Section] | None = schema.get("metadata", {}).get(NESTED)
        if section is None:
            return super().generate_inner(schema)
        section.model_rebuild()
        return super().generate_inner(section.__pydantic_core_schema__)

    def field_title_should_be_set(self, schema: Any) -> bool:
        """A section has its own title."""
        return NESTED not in schema.get("metadata", {}) and super().field_title_should_be_set(schema)


def json_schema(file: str = "platform") -> dict[str, Any]:
    """JSON Schema (draft 2020-12) of `platform` or `app` files."""
    model: type[Section] = Application if file == "app" else Platform
    schema = model.model_json_schema(by_alias=True, mode="validation", schema_generator=_NestedSections)
    for definition in schema["$defs"].values() if file != "app" else ():
        if "command" in definition["properties"]:  # a unit
            definition["properties"] = {
                name: inner for name, inner in definition["properties"].items() if name not in ONLY_DEPLOYED
            }
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **schema, "title": f"Headworks {file}.yaml"}


def explain(path: str = "") -> str:
    """Document a key: its meaning, type and nested keys. The path is as in the file: `services.web.restart.policy`.

    Names of units, classes and variables may be `*` or omitted. The path may also start inside a unit
    (`restart.policy`) or a trigger (`cron`).
    """
    keys = [key for key in path.strip(".").split(".") if key]
    for start in _STARTS:
        target = _walk(start, keys)
        if target is None or target[1] is None:
            target = _walk_without_name(start, keys) or target
        if target is not None:
            return _explain_field(".".join(keys) or "platform.yaml", *target)
    raise NotFound(f"cannot explain `{path}`: unknown key", hint=_unknown_key_hint(keys))


def fields_below(path: str) -> list[str]:
    """The keys that are valid under an `explain` path. For an empty path, this includes the keys of units."""
    keys = [key for key in path.strip(".").split(".") if key]
    names: dict[str, None] = {}
    for start in _STARTS:
        parent = _walk(start, keys)
        section = _shape_in(parent[0]) if parent is not None else None
        if section is not None:
            names |= dict.fromkeys(fields_of(section))
            if keys:
                break
    return list(names)


def _unknown_key_hint(keys: list[str]) -> str:
    """A hint for the first unknown key, listing its valid siblings in the models that match the longest prefix."""
    depths = [next(index for index in range(len(keys)) if _walk(start, keys[: index + 1]) is None) for start in _STARTS]
    depth = max(depths)
    known: set[str] = set()
    for start, reached in zip(_STARTS, depths, strict=True):
        parent = _walk(start, keys[:depth]) if reached == depth else None
        section = _shape_in(parent[0]) if parent is not None else None
        known |= set(fields_of(section)) if section is not None else set()
    if known:
        return did_you_mean(keys[depth], known) or "run `hw explain` to list the top-level keys"
    return f"`{'.'.join(keys[:depth])}` has no nested keys; run `hw explain {'.'.join(keys[:depth])}`"


def settings(loaded: Loaded) -> Iterator[Setting]:
    """Yield every effective value with its origin, including the defaults of units and topics."""
    explicit = dict(loaded.leaves())
    for path, node in explicit.items():
        yield Setting(path, _node_text(node), str(node.location))
    for app, tree in loaded.trees.items():
        for key, model in (("services", Service), ("tasks", Task), ("stages", Stage), ("topics", Topic)):
            units = tree.get(key)
            for name in getattr(units, "entries", {}):
                prefix = f"{'' if app == 'main' else f'apps.{app}.'}{key}.{name}"
                for field_name, field in fields_of(model).items():
                    for inner, default in _defaults(field):
                        full = ".".join((prefix, field_name, *inner))
                        if full not in explicit and f"{prefix}.{field_name}" not in explicit:
                            yield Setting(full, default, "default")


def _node_text(node: ScalarNode | SequenceNode) -> str:
    if isinstance(node, ScalarNode):
        return node.text
    return "[" + ", ".join(item.text if isinstance(item, ScalarNode) else "…" for item in node.items) + "]"


def _defaults(field: FieldInfo) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the non-empty defaults of a field, each with its relative path."""
    value = field.get_default()
    if isinstance(value, Section):
        for name, inner in fields_of(type(value)).items():
            text = default_text(inner)
            if text:
                yield (name,), text
    elif text := default_text(field):
        yield (), text


def default_text(field: FieldInfo) -> str:
    """A default as it would be written in the file; empty if there is none worth showing."""
    value = field.get_default()
    if field.is_required() or value is None or value in ({}, [], ()) or isinstance(value, Section):
        return ""
    kinds = [
        *field.metadata,
        *(extra for arm in get_args(field.annotation) for extra in getattr(arm, "__metadata__", ())),
    ]
    if _DURATION in kinds or _LIFETIME in kinds:
        return duration_text(value)
    if _PERCENTAGE in kinds:
        return f"{value * 100:g}%"
    if _SIZE in kinds:
        return size_text(value)
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return f"[{', '.join(value)}]"
    if isinstance(value, tuple):
        return f"{value[0]} in {duration_text(value[1])}"
    return f"{value:g}" if isinstance(value, float) else str(value)


def _walk(start: type[Section], keys: list[str]) -> tuple[Any, FieldInfo | None] | None:
    """The type at a key path, and its field if the last key is one. None if the path is invalid."""
    annotation: Any = start
    field: FieldInfo | None = None
    for key in keys:
        section = _shape_in(annotation)
        field = fields_of(section).get(key) if section and not _is_map(annotation) else None
        annotation = type_below(annotation, key)
        if annotation is None:
            return None
    return annotation, field


def _walk_without_name(start: type[Section], keys: list[str]) -> tuple[Any, FieldInfo | None] | None:
    """Resolve a path that omits the name in a map, such as `stages.device_interval`."""
    for index in range(1, len(keys)):
        parent = _walk(start, keys[:index])
        target = _walk(start, [*keys[:index], "*", *keys[index:]]) if parent and _is_map(parent[0]) else None
        if target is not None and target[1] is not None:
            return target
    return None


def _shape_in(annotation: Any) -> type[Section] | None:
    """The section model in a type, which may be a union or a list."""
    return section_of(annotation) or next(
        (section_of(arm) for arm in map(_item, union_members(annotation)) if section_of(arm)), None
    )


def _is_map(annotation: Any) -> bool:
    return any(get_origin(arm) is dict for arm in union_members(annotation))


def _item(arm: Any) -> Any:
    return get_args(arm)[0] if get_origin(arm) is list else arm


def kind_text(annotation: Any, kinds: Iterable[Any] = ()) -> str:
    """Describe a type, including short forms. `kinds` is the metadata that pydantic split off the annotation."""
    kinds = [*getattr(annotation, "__metadata__", ()), *kinds]
    if short := next((form for form in map(_short_form, kinds) if form is not None), None):
        annotation = short
    words = [word.lower() if word in ("True", "False") else word for word in choices(annotation) if word]
    texts = [words[0] if len(words) == 1 else f"one of {', '.join(words)}"] if words else []
    for arm in union_members(annotation):
        if get_origin(arm) is not Literal:
            text = _arm_text(arm)
            texts.append("list of these" if len(texts) > 1 and text == f"list of {_any_of(texts)}" else text)
    return _any_of(texts) or "string"


def _any_of(texts: Iterable[str]) -> str:
    """Join alternatives with "or", using semicolons if they contain commas."""
    *others, last = [*dict.fromkeys(texts)] or [""]
    if not others:
        return last
    return "; ".join([*others, f"or {last}"]) if "," in "".join(others) else f"{', '.join(others)} or {last}"


def _short_form(kind: Any) -> Any:
    """The input type that a validator declares, or None if it declares none."""
    written = getattr(kind, "json_schema_input_type", _OWN_TYPE)
    return None if written is _OWN_TYPE else written


def _arm_text(arm: Any) -> str:
    names = {str: "string", int: "integer", float: "number", bool: "boolean", tuple: "string"}
    if section_of(arm):
        return "map"
    if get_origin(arm) is dict:
        return f"map of names to {kind_text(get_args(arm)[1])}"
    if get_origin(arm) is list:
        return f"list of {kind_text(get_args(arm)[0])}"
    return names.get(get_origin(arm) or arm, "string")


def takes(field: FieldInfo) -> str:
    """Describe a field's type, using names such as `duration` and `size` where they apply."""
    inner = [extra for arm in get_args(field.annotation) for extra in getattr(arm, "__metadata__", ())]
    kinds = [*field.metadata, *inner]
    own = field.metadata if get_origin(field.annotation) is dict else kinds  # inner metadata describes the values
    if _LIFETIME in kinds:
        return "duration or forever"
    if _PERCENTAGE in kinds:
        return "percentage"
    if _DURATION in kinds or _SIZE in kinds:
        return "duration" if _DURATION in kinds else "size"
    return kind_text(field.annotation, own) + _range(field)


def _range(field: FieldInfo) -> str:
    """Describe a field's numeric range, as in ` from 1 to 500`."""
    limits = {
        name: getattr(constraint, name)
        for constraint in field.metadata
        for name in ("ge", "le")
        if hasattr(constraint, name)
    }
    words = {"ge": "from" if "le" in limits else "at least", "le": "to" if "ge" in limits else "at most"}
    return "".join(f" {words[name]} {limits[name]:,}" for name in words if name in limits)


def _explain_field(path: str, annotation: Any, field: FieldInfo | None) -> str:
    rows = [path]
    if field is not None:
        rows += [f"  {field.description}", f"  type: {takes(field)}"]
        rows += ["  required"] if field.is_required() else []
        rows += [f"  default: {text}"] if (text := default_text(field)) else []
    inner = annotation
    while _is_map(inner):
        inner = next(get_args(arm)[1] for arm in union_members(inner) if get_origin(arm) is dict)
    section = _shape_in(inner)
    if section is not None:
        if field is None or inner is not annotation:
            rows.append(f"  {cleandoc(section.__doc__ or '')}")
        fields = fields_of(section)
        width = max(len(name) for name in fields)
        rows += ["", *(f"  {name:<{width}}  {child.description}" for name, child in fields.items())]
    return "\n".join(rows)


def page() -> str:
    """The reference page of the documentation."""
    parts = [_HEAD]
    sections: tuple[tuple[str, type[Section], type[Section] | None], ...] = (
        ("Top-level keys", Platform, None),
        ("`engines`", Engines, None), ("`engines.streams`", Streams, None),
        ("`engines.streams.tls`", Tls, None), ("`engines.streams.sasl`", Sasl, None),
        ("`broker`", Broker, None), ("`broker.tls`", ListenerTls, None), ("`broker.users.*`", BrokerUser, None),
        ("`health`", MachineHealth, None), ("`alerts`", Alerts, None), ("`alerts.rules.*`", AlertRule, None),
        ("`alerts.routes`", NotificationRoute, None),
        ("`backup`", Backup, None), ("`outbound`", OutboundConnections, None),
        ("`console`", Console, None), ("`console.proxy`", Proxy, None), ("`sql`", SqlEndpoint, None),
        ("`dashboards.*`", Dashboard, None), ("`dashboards.*.panels`", DashboardPanel, None),
        ("`dashboards.*.panels.compare`", ComparedField, None),
        ("`reports.*`", ReportSettings, None), ("`reports.*.measures.*`", ReportMeasure, None),
        ("`shifts.*` and `reports.*.bands.*`", WeeklyHours, None),
        ("`topics.*`", Topic, None), ("`topics.*.retention`", Retention, None),
        ("`topics.*.schema`", RecordSchema, None), ("`volumes.*`", Volume, None),
        ("`calendars.*`", Calendar, None), ("`blackouts.*`", Blackout, None),
        ("App files", Application, Platform),
        ("Services and tasks", Unit, None),
        ("`env_file`", EnvFile, None), ("`trigger`", Trigger, None), ("`trigger.data`", DataTrigger, None),
        ("`trigger.file`", FileTrigger, DataTrigger), ("`trigger.clock`", Clock, None),
        ("`depends_on.*`", Dependency, None),
        ("`calendar`", Hours, None), ("`ready`", Ready, None), ("`health`", Health, None),
        ("`restart`", Restart, None), ("`stop`", Stop, None), ("`logs`", Logs, None),
        ("`needs`", Needs, None), ("`access`", Access, None),
        ("`data`", Data, None), ("`data.snapshot`", DataSnapshot, None), ("`bind.*`", Bind, None),
        ("`limits`", UnitLimits, None), ("`mounts.*`", ContainerMount, None),
        ("`upgrade`", Upgrade, None), ("`upgrade.smoke`", SmokeTest, None),
        ("Service keys", Service, Unit),
        ("`watch`", Watch, None), ("`publish`", Publish, None),
        ("`proxy`", HttpProxy, None), ("`proxy.acme`", AcmeSettings, None),
        ("Task keys", Task, Unit), ("`finish_by`", FinishBy, None),
        ("Stage keys", Stage, Service), ("`state`", StageState, None), ("`writable.*`", Writable, None),
    )  # fmt: skip
    for title, section, without in sections:
        level = "###" if title.startswith("`") else "##"
        parts += [f"{level} {title}", cleandoc(section.__doc__ or ""), *_keys(section, without)]
    return "\n\n".join([*parts, _TAIL]) + "\n"


def _keys(section: type[Section], without: type[Section] | None) -> Iterator[str]:
    """The list of a section's keys, except for those that it shares with the section `without`."""
    inherited = {_entry(name, field) for name, field in fields_of(without).items()} if without else set()
    entries = {name: _entry(name, field) for name, field in fields_of(section).items()}
    yield "\n".join(entry for entry in entries.values() if entry not in inherited)
    if section is FileTrigger:  # its heading does not imply the shared keys, unlike those of the units
        shared = [f"`{name}`" for name, entry in entries.items() if entry in inherited]
        yield f"These keys work as in [`trigger.data`](#triggerdata): {', '.join(shared)}."


def _entry(name: str, field: FieldInfo) -> str:
    """The list item of a key, with its type in the notation that the page explains."""
    kind = takes(field).replace("map of names to ", "map of ").replace("one of ", "")
    kind = re.sub(r"^(string|integer)(?: or|,) list of \1\b", r"\1s", kind)
    kind = re.sub(r" from (\d\S*) to ", r" \1–", kind)
    if field.is_required():
        kind += "; required"
    elif default := default_text(field):
        kind += f"; default `{default}`"
    label = f"`{name}`" if kind == "string" else f"`{name}` ({kind})"
    return f"* {label}: {field.description}"


_HEAD = """# Configuration

<!-- Generated by `python -m headworks.config.schema.describe .`; edit the schema models instead. -->

This page lists every key of `platform.yaml` and `app.yaml`. For a commented example, see
[examples/reference/platform.yaml](../../examples/reference/platform.yaml). To look up a key on the command line, run
`hw explain services.*.restart`. A key takes a string, unless another [type](#value-types) or its values follow it.

Editors with JSON Schema support can validate the file and complete its keys. Save the schema next to the file with
`hw explain --json-schema > platform.schema.json`, and start `platform.yaml` with the line
`# yaml-language-server: $schema=platform.schema.json`. `hw init` does both. Regenerate the schema after updating
Headworks."""

_TAIL = """## Value types

* **duration**: a number with a unit (`ms`, `s`, `m`, `h`, `d`, `w`), such as `100ms`, `5m`, `1h30m` or `7d`.
* **size**: a number with a unit. `256MB` is 256 × 1000² bytes, and `64MiB` is 64 × 1024² bytes.
* **boolean**: `true` or `false`.
* **times and dates**: `06:30`, `22:15:30`, `2026-12-25`. Quotes are optional.
* **string**: any scalar, taken literally. `1.10`, `no` and `22:22` need no quotes.
* **strings**, **integers**: one value, or a list of them.
* **map**: the keys that its own section lists. A **map of** a type has names that you choose.

## Variables

| Syntax | Value |
|---|---|
| `${name}` | A variable from `vars:` of the unit, its class, its app or the platform |
| `${env:NAME}` | An environment variable of the command that applies the file, captured at that time |
| `${secret:name}` | The contents of `secrets/name` in the home (mode 0600); valid in `env:`, passwords and addresses |
| `${label:name}` | A [label of the node](../clusters/fleets.md#per-node-settings), read when a run starts |
| `${volume:name}` | The path of a [volume](../operations/volumes.md); not valid in file triggers or `watch:` |
| `${file:path}` | The contents of a file, read when a run starts; the start fails if reading takes more than 5 s |
| `${…:-text}` | `text` if the value is missing or empty |
| `$${` | A literal `${`. Any other `$` is literal, so `echo $$` needs no escaping |

A service reads its secrets, files and env files when it starts. After changing one, run `hw restart NAME`. Until then,
`hw status`, `hw plan` and `hw up` list the services that use outdated values.

The following variables are built in:

| Variable | Value |
|---|---|
| `platform`, `app`, `unit`, `instance`, `run` | The identity of the run |
| `node` | The name of the node that runs the unit, or `local` outside a cluster |
| `home` | The platform's home directory |
| `root_dir`, `app_dir` | The directories of `platform.yaml` and of the app |
| `version`, `version_dir` | The name and directory of the release |
| `data_dir` | The persistent data directory, in deployed apps and units with `data:` |
| `run_date`, `run_time` | The start of the run in the unit's `zone`, such as `2026-03-29` and `063000` |

For a task started by a schedule, `hw backfill` or `hw run --at`, `run_date` and `run_time` give the scheduled time.

## Env files

`env_file:` lists files of `NAME=value` lines, as used by Docker Compose and Foreman.

| Syntax | Value |
|---|---|
| `NAME=two words  # comment` | `two words`; `#` starts a comment at the beginning of a line or after a space |
| `NAME=#fff`, `NAME=a#b` | `#fff`, `a#b` |
| `NAME='literal text'` | The literal text, which may span lines |
| `NAME="two\\nlines"` | The text with the escapes `\\n`, `\\r`, `\\t`, `\\"`, `\\\\` and `\\$`; may span lines |
| `NAME="a \\`, then `b"` on the next line | `a b` |
| `${OTHER}`, `${OTHER:-text}` | An earlier variable, or PATH, HOME, USER, LANG or TZ; not expanded in single quotes |
| `$OTHER` | The literal text `$OTHER` |

A name may be preceded by `export`. A line without `=`, an unterminated quote, an undefined `${…}` and `$(…)` are
errors. So are curly quotes, non-breaking spaces and invisible characters around a name or an unquoted value.

`env:` overrides `env_file:`. Unlike `env:` values, values from env files are not stored: `hw config` and the API show
only the file names.

## Layers

A file overrides the files in its `include:`. Glob patterns such as `units/*.yaml` are expanded in name order. If `-f`
is repeated, later files override earlier ones. A unit overrides its `class:`, which can inherit from another class.

Maps are merged, lists and scalars are replaced, and `key: null` removes an inherited value. `hw config --origin` shows
where each value is set. An included file with `app: NAME` declares a separate app with units named `NAME/unit`."""


def generated() -> dict[str, str]:
    """The content of each generated file, by its path in a checkout."""
    schemas = {f"schemas/{file}.schema.json": json_schema(file) for file in ("platform", "app")}
    return {name: json.dumps(schema, indent=1, ensure_ascii=False) + "\n" for name, schema in schemas.items()} | {
        PAGE_FILE: page()
    }


def write(directory: Path) -> None:
    """Write the generated files into a checkout."""
    for name, text in generated().items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


if __name__ == "__main__":
    write(Path(sys.argv[1] if len(sys.argv) > 1 else "."))
