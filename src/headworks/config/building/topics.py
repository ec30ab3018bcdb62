"""Builds the topics of a file, and checks their schemas.

The text of a topic's schema becomes part of the configuration, so that it is applied, compared and rolled back with the
rest. Each version that was ever applied stays in `<home>/metadata/schemas/<topic>/<version>.json`; a new one must go
together with the last one of its major version, or readers and writers of different age would not understand each
other.

Read next: `schema_evolution.py`, for what goes together.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

from msgspec.structs import replace

from headworks.config.building.converters import build_converters
from headworks.config.building.declared import Declared
from headworks.config.building.schema_evolution import incompatible_changes, unreadable_records
from headworks.config.building.topic_settings import build_settings
from headworks.config.reading.regular_files import decoded, read_regular_file
from headworks.config.schema.topics import RecordSchema, Topic
from headworks.home import Layout
from headworks.model.record_schema import CONSTRAINTS, names_old_draft, schema_fault
from headworks.model.schema_versions import VERSION, converters_for, ordered
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.stages import SHARED
from headworks.streams.log.topic_settings import SCHEMA_BYTES_MAX

NAME = re.compile(r"[A-Za-z0-9._-]{1,200}", re.ASCII)
_PATTERN = re.compile(r"(?:[A-Za-z0-9._*?-]|\[[^\]]+\])+", re.ASCII)  # of `fnmatch`, for such names
RESERVED = ("events", "logs", "store.changes")
_WITH_CONVERTERS: dict[str, Literal["backward", "forward", "full", "none"]] = {  # what is left of `compatibility`
    "backward": "none", "forward": "forward", "full": "forward", "none": "none",
}  # fmt: skip
UNKNOWN_WORDS = (  # of later drafts: to pass over them in silence would let wrong records in
    "prefixItems", "unevaluatedProperties", "unevaluatedItems", "dependentRequired", "dependentSchemas", "minContains",
    "maxContains", "$dynamicRef", "$recursiveRef",
)  # fmt: skip
_BY_NAME = ("properties", "patternProperties", "dependencies", "definitions", "$defs")  # keywords with {name: schema}
_DATA = ("const", "enum", "default", "examples")  # keywords with values of records


def is_reserved(name: str) -> bool:
    """Whether the platform has a topic of this name itself, or may have one."""
    return name in RESERVED or name.startswith(("runtime.", "__"))


def build_topics(
    declared: Declared, sections: Mapping[str, Topic], known: dict[str, TopicSpec], home: str | None, *, external: bool
) -> Iterator[TopicSpec]:
    """The values of an app's topics; `known` are those of the apps before it. `external`: they are in a cluster."""
    for name, settings in sections.items():
        if _check_name(declared, name, known):
            topic = _topic(declared, name, settings, home)
            topic = replace(topic, **build_settings(declared, name, settings, external=external))
            is_explicit = "retention" in settings.model_fields_set or "retention.ms" in settings.settings
            yield replace(topic, fixed_retention=is_explicit and topic.has_default_retention)


def _check_name(declared: Declared, name: str, known: Mapping[str, TopicSpec]) -> bool:
    path = ("topics", name)
    if not NAME.fullmatch(name) or name in (".", ".."):
        declared.refuse(
            path, f"invalid topic name `{name}`", "use up to 200 letters, digits, `.`, `-` and `_`", key=True
        )
    elif is_reserved(name):
        hint = "remove the declaration; the topic always exists and is read-only: `hw topic tail " + name + "`"
        declared.refuse(path, f"`{name}` is a built-in topic", hint, key=True)
    elif name in known:
        hint = f"topic names are shared by all apps; see {known[name].origin}"
        declared.refuse(path, f"topic `{name}` is already declared", hint, key=True)
    else:
        return True
    return False


def _topic(declared: Declared, name: str, settings: Topic, home: str | None) -> TopicSpec:
    path = ("topics", name)
    if settings.compact and "retention" in settings.model_fields_set:
        declared.warn(
            (*path, "retention"),
            f"`{name}` is compacted, but its `retention` also deletes the newest record of a key",
            "remove `retention` to keep these records indefinitely",
        )
    forever = settings.retention.time == math.inf or (settings.compact and "retention" not in settings.model_fields_set)
    location, _ = declared.at(path, key=True)
    return settings.to_spec(
        TopicSpec,
        name=name,
        retention_s=None if forever else settings.retention.time,
        retention_bytes=settings.retention.size,
        schema=None if settings.record is None else _schema(declared, name, settings.record, home),
        accepts=tuple(sorted(set(settings.accepts))),
        origin=str(location),
        settings={},
    )


def check_shared_topics(declared: Declared, patterns: Sequence[str]) -> None:
    """Warn of entries of `shared_topics:` that can match no topic: other users would be kept out without a word."""
    for at, pattern in enumerate(patterns):
        if not _PATTERN.fullmatch(pattern):
            hint = 'write names or patterns as a list, without spaces or variables: [sensor, "alarms.*"]'
            if pattern.lower().startswith(f"{SHARED}:"):
                hint = f"remove `{SHARED}:`, which is for stages; this list controls access by other local users"
            declared.warn(("shared_topics", at), f"`{pattern}` cannot match any topic name", hint)


def check_partitions(declared: Declared, sections: Mapping[str, Topic], home: str) -> None:
    """Note topics of the embedded broker that have more partitions than declared."""
    for name, settings in sections.items():
        try:
            there = int(json.loads(Path(home, Layout.TOPIC_SETTINGS, f"{name}.json").read_bytes())["partitions"])
        except (OSError, ValueError, KeyError, TypeError):
            continue
        if there > settings.partitions:
            what = f"`{name}` has {there} partitions, and the count cannot be reduced"
            declared.refuse(("topics", name, "partitions"), what, f"use {there} or more")


def _schema(declared: Declared, name: str, settings: RecordSchema, home: str | None) -> TopicSchema | None:
    path = ("topics", name, "schema", "file")
    file = Path(declared.folder(*path), settings.file)
    try:
        data = read_regular_file(str(file), SCHEMA_BYTES_MAX + 1)
    except OSError as error:
        hint = f"check the path {file}"
        declared.refuse(path, f"cannot read the schema: {(error.strerror or 'unknown error').lower()}", hint)
        return None
    try:
        fault, schema = _read(data)
    except RecursionError:
        fault, schema = "arrays or objects are nested too deeply", {}
    if fault:
        declared.refuse(path, f"invalid schema `{settings.file}`: {fault}", "provide a JSON Schema (draft 7)")
        return None
    if names_old_draft(schema) and (word := next(_ignored_words(schema), "")):
        hint = 'the declared draft ignores keywords next to `$ref`; remove `$schema`, or write "allOf": [{"$ref": …}]'
        declared.warn(path, f"`{word}` in `{settings.file}` is ignored because it is next to a `$ref`", hint)
    text = json.dumps(schema, separators=(",", ":"), ensure_ascii=False)
    made = TopicSchema(text, str(schema.get("version", "1.0")), settings.compatibility, settings.violation)
    history = None if home is None else Path(home, Layout.TOPIC_SCHEMAS, name)
    made = replace(made, convert=build_converters(declared, name, settings.convert, made, history))
    if history is not None and settings.compatibility != "none":
        _check_history(declared, path, made, schema, history)
    return made


def _read(data: bytes) -> tuple[str, dict[str, Any]]:
    """What is wrong with a schema, and the schema."""
    if len(data) > SCHEMA_BYTES_MAX:
        return f"the file is larger than {SCHEMA_BYTES_MAX} bytes", {}
    try:
        schema = json.loads(text := decoded(data))
    except json.JSONDecodeError as error:
        if not text.strip():
            return "the file is empty", {}
        at = _fault_at(text, error)
        return f"line {text.count(chr(10), 0, at) + 1}: {_json_fault(text, at, error.msg)}", {}
    except UnicodeDecodeError:
        return "the file is not valid UTF-8", {}
    except ValueError:  # Python's limit for the digits of an integer
        return "a number has too many digits", {}
    if not isinstance(schema, dict):
        return "the top-level value is not an object", {}
    if not VERSION.fullmatch(str(schema.get("version", "1.0"))):
        return f"version `{schema['version']}` is not of the form 1.0", {}
    if word := next((word for part in _parts(schema) for word in part if word in UNKNOWN_WORDS), None):
        return f"`{word}` belongs to a later draft and would be ignored", {}
    return schema_fault(schema), schema


def _fault_at(text: str, error: json.JSONDecodeError) -> int:
    """Where the fault is. Python 3.13 and newer name a comma that is too many, older ones what stands behind it."""
    if text[error.pos : error.pos + 1] == "," and error.msg.startswith("Illegal trailing comma"):
        return error.pos + 1 + len(text[error.pos + 1 :]) - len(text[error.pos + 1 :].lstrip())
    return error.pos


def _json_fault(text: str, at: int, message: str) -> str:
    """Why a text is no JSON, with the usual causes."""
    before, rest = text[:at].rstrip(), text[at:].lstrip()
    causes = (
        (rest.startswith("```"), "remove the Markdown code fence"),
        (rest.startswith(("//", "/*", "#")), "JSON does not allow comments"),
        (rest.startswith("'"), "JSON requires double quotes"),
        (rest[:1] in ("}", "]") and before.endswith(","), f"remove the comma before `{rest[:1]}`"),
        (message.startswith("Expecting ','"), "a comma or a closing bracket is missing"),
    )
    return next((cause for applies, cause in causes if applies), message.lower())


def _ignored_words(schema: dict[str, Any]) -> Iterator[str]:
    """What stands beside a reference, and would refuse records elsewhere."""
    for part in _parts(schema):
        if isinstance(part.get("$ref"), str):
            yield from (word for word in part if word in CONSTRAINTS)


def _parts(value: Any) -> Iterator[dict[str, Any]]:
    """A schema and all schemas in it. Their keys are keywords, unlike names of properties and keys of examples."""
    if isinstance(value, list):
        for inner in value:
            yield from _parts(inner)
    elif isinstance(value, dict):
        yield value
        for word, inner in value.items():
            if word not in _DATA:
                yield from _parts(list(inner.values()) if word in _BY_NAME and isinstance(inner, dict) else inner)


def _applied_schemas(declared: Declared, path: tuple[str, ...], folder: Path) -> dict[tuple[int, int], dict[str, Any]]:
    """The stored schemas of a topic by version. Damaged files are skipped with a warning."""
    schemas = {}
    for file in sorted(folder.glob("*.json")):
        if version := ordered(file.stem):
            try:
                schemas[version] = dict(json.loads(file.read_bytes()))
            except (ValueError, TypeError):
                text = f"compatibility with schema version {file.stem} is not checked because {file} is corrupt"
                declared.warn(path, text, "the version in use is repaired at the next start; restore or delete others")
    return schemas


def _check_history(
    declared: Declared, path: tuple[str, ...], made: TopicSchema, schema: dict[str, Any], folder: Path
) -> None:
    """The same version must be the same schema; a new one must go with the newest of its major version."""
    versions = _applied_schemas(declared, path, folder)
    own = ordered(made.version) or (0, 0)
    if own in versions:
        if versions[own] != schema:
            hint = f'increase the version: "version": "{own[0]}.{max(versions)[1] + 1}"'
            declared.refuse(path, f"the schema has changed, but its version is still {made.version}", hint)
        elif (newest := max(versions)) > own:
            _warn_of_downgrade(declared, path, schema, own=own, newest=newest, newest_schema=versions[newest])
        return
    before = max((version for version in versions if version[0] == own[0]), default=None)
    if before is None:
        return
    if before > own:
        declared.refuse(
            path,
            f"schema version {made.version} is lower than the applied version {before[0]}.{before[1]}",
            "use a higher version",
        )
        return
    name, kind = f"{before[0]}.{before[1]}", made.compatibility
    if converters_for(name, made.convert):  # new readers can read old records
        kind = _WITH_CONVERTERS[kind]
    found = incompatible_changes(kind, versions[before], schema)
    if found:
        ways = f'revert the change, or start a new major version: "version": "{own[0] + 1}.0"'
        if kind == "backward":
            ways += f'\nor convert old records: `convert: {{{name}: "select *, … from records"}}`'
        hint = "\n".join([*found[1:], ways])
        declared.refuse(path, f"the schema is incompatible with version {name}: {found[0]}", hint)


def _warn_of_downgrade(
    declared: Declared,
    path: tuple[str, ...],
    schema: dict[str, Any],
    *,
    own: tuple[int, int],
    newest: tuple[int, int],
    newest_schema: dict[str, Any],
) -> None:
    """Warn that the schema version is older than the newest applied one, and how that affects newer records."""
    name = f"{newest[0]}.{newest[1]}"
    if newest[0] != own[0]:
        told = f"records of version {name} are kept; their compatibility is not checked"
    elif found := unreadable_records(schema, newest_schema):
        told = f"records of version {name} are kept, but consumers dead-letter those that are invalid: {found[0]}"
    else:
        told = f"records of version {name} are kept and remain valid"
    what_is = f"schema version {own[0]}.{own[1]} is older than the previously applied version {name}"
    declared.warn(path, what_is, f"{told}\nif the downgrade is unintended, give the schema a new version")
