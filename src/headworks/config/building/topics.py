"""Builds the topics of a file, and validates their schemas.

A schema's text becomes part of the configuration, so it is applied, compared and rolled back with the rest. Every
version that was ever applied is kept in `<home>/metadata/schemas/<topic>/<version>.json`. A new version must be
compatible with the latest one of the same major version, so that old and new clients can interoperate.

Read next: `schema_evolution.py`, which defines compatibility.
"""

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
from headworks.config.reading.regular_files import read_regular_file
from headworks.config.schema.topics import RecordSchema, Topic
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.text_encoding import Undecodable, decode_utf8
from headworks.home import Layout
from headworks.model.records.record_schema import CONSTRAINTS, names_old_draft, schema_fault
from headworks.model.records.schema_versions import VERSION, converters_for, parse_version
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.stage.specs import SHARED
from headworks.streams.log.topic_settings import SCHEMA_BYTES_MAX, STRICT_RETENTION

NAME = re.compile(r"[A-Za-z0-9._-]{1,200}", re.ASCII)
_PATTERN = re.compile(r"(?:[A-Za-z0-9._*?-]|\[[^\]]+\])+", re.ASCII)  # an `fnmatch` pattern for topic names
RESERVED = ("events", "logs", "store.changes")
_WITH_CONVERTERS: dict[str, Literal["backward", "forward", "full", "none"]] = {  # what remains to be checked
    "backward": "none", "forward": "forward", "full": "forward", "none": "none",
}  # fmt: skip
UNKNOWN_KEYWORDS = (  # keywords of later drafts; ignoring them silently would admit invalid records
    "prefixItems", "unevaluatedProperties", "unevaluatedItems", "dependentRequired", "dependentSchemas", "minContains",
    "maxContains", "$dynamicRef", "$recursiveRef",
)  # fmt: skip
_BY_NAME = ("properties", "patternProperties", "dependencies", "definitions", "$defs")  # keywords with {name: schema}
_DATA = ("const", "enum", "default", "examples")  # keywords that hold record values, not schemas


def is_reserved(name: str) -> bool:
    """Whether this name is reserved for built-in topics."""
    return name in RESERVED or name.startswith(("runtime.", "__"))


def build_topics(
    declared: Declared, sections: Mapping[str, Topic], known: dict[str, TopicSpec], home: str | None, *, external: bool
) -> Iterator[TopicSpec]:
    """Build an app's topics. `known` holds those of earlier apps; `external` means that the broker is external."""
    for name, settings in sections.items():
        if _check_name(declared, name, known):
            topic = _topic(declared, name, settings, home)
            topic = replace(topic, **build_settings(declared, name, settings, external=external))
            if settings.retention.strict:
                topic = replace(topic, settings={**topic.settings, STRICT_RETENTION: "true"})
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
    retention = settings.retention
    has_only_size = retention.size is not None and "time" not in retention.model_fields_set
    is_only_compacted = settings.compact and "retention" not in settings.model_fields_set
    forever = retention.time == math.inf or has_only_size or is_only_compacted
    if retention.strict and forever:
        declared.refuse((*path, "retention", "strict"), "`strict` requires a time limit", "add one: `time: 30d`")
    location, _ = declared.at(path, key=True)
    return settings.to_spec(
        TopicSpec,
        name=name,
        retention_s=None if forever else retention.time,
        retention_bytes=retention.size,
        schema=None if settings.record is None else _schema(declared, name, settings.record, home),
        accepts=tuple(sorted(set(settings.accepts))),
        device_labels=tuple(dict.fromkeys(settings.device_labels)),
        common_keys="per_node" in settings.model_fields_set and not settings.per_node,
        origin=str(location),
        settings={},
    )


def check_shared_topics(declared: Declared, patterns: Sequence[str]) -> None:
    """Warn about `shared_topics:` entries that cannot match any topic, which would silently lock other users out."""
    for index, pattern in enumerate(patterns):
        if not _PATTERN.fullmatch(pattern):
            hint = 'write names or patterns as a list, without spaces or variables: [sensor, "alarms.*"]'
            if pattern.lower().startswith(f"{SHARED}:"):
                hint = f"remove `{SHARED}:`, which is for stages; this list controls access by other local users"
            declared.warn(("shared_topics", index), f"`{pattern}` cannot match any topic name", hint)


def check_partitions(declared: Declared, sections: Mapping[str, Topic], home: str) -> None:
    """Reject a partition count below the one that a topic already has in the embedded broker."""
    for name, settings in sections.items():
        try:
            existing = int(json.loads(Path(home, Layout.TOPIC_SETTINGS, f"{name}.json").read_bytes())["partitions"])
        except OSError, ValueError, KeyError, TypeError:
            continue
        if existing > settings.partitions:
            message = f"`{name}` has {existing} partitions, and the count cannot be reduced"
            declared.refuse(("topics", name, "partitions"), message, f"use {existing} or more")


def _schema(declared: Declared, name: str, settings: RecordSchema, home: str | None) -> TopicSchema | None:
    path = ("topics", name, "schema", "file")
    file = Path(declared.folder(*path), settings.file)
    try:
        data = read_regular_file(str(file), SCHEMA_BYTES_MAX + 1)
    except OSError as error:
        hint = f"check the path {escape_controls(str(file))}"
        declared.refuse(path, f"cannot read the schema: {(error.strerror or 'unknown error').lower()}", hint)
        return None
    try:
        fault, schema = _read(data)
    except RecursionError:
        fault, schema = "arrays or objects are nested too deeply", {}
    if fault:
        declared.refuse(path, f"invalid schema `{settings.file}`: {fault}", "provide a JSON Schema (draft 7)")
        return None
    if names_old_draft(schema) and (keyword := next(_ignored_keywords(schema), "")):
        hint = 'the declared draft ignores keywords next to `$ref`; remove `$schema`, or write "allOf": [{"$ref": …}]'
        declared.warn(path, f"`{keyword}` in `{settings.file}` is ignored because it is next to a `$ref`", hint)
    text = json.dumps(schema, separators=(",", ":"), ensure_ascii=False)
    spec = TopicSchema(text, str(schema.get("version", "1.0")), settings.compatibility, settings.violation)
    history = None if home is None else Path(home, Layout.TOPIC_SCHEMAS, name)
    spec = replace(spec, convert=build_converters(declared, name, settings.convert, spec, history))
    if spec.convert:
        spec = replace(spec)
    if history is not None and settings.compatibility != "none":
        _check_history(declared, path, spec, schema, history)
    return spec


def _read(data: bytes) -> tuple[str, dict[str, Any]]:
    """Parse and validate a schema. Return an error message, empty if it is valid, and the schema."""
    if len(data) > SCHEMA_BYTES_MAX:
        return f"the file is larger than {SCHEMA_BYTES_MAX} bytes", {}
    try:
        schema = json.loads(text := decode_utf8(data))
    except json.JSONDecodeError as error:
        if not text.strip():
            return "the file is empty", {}
        offset = _fault_at(text, error)
        return f"line {text.count(chr(10), 0, offset) + 1}: {_json_fault(text, offset, error.msg)}", {}
    except Undecodable as error:
        return str(error), {}
    except ValueError:  # Python's limit for the digits of an integer
        return "a number has too many digits", {}
    if not isinstance(schema, dict):
        return "the top-level value is not an object", {}
    if not VERSION.fullmatch(str(schema.get("version", "1.0"))):
        return f"version `{schema['version']}` is not of the form 1.0", {}
    if word := next((word for part in _parts(schema) for word in part if word in UNKNOWN_KEYWORDS), None):
        return f"`{word}` belongs to a later draft and would be ignored", {}
    return schema_fault(schema), schema


def _fault_at(text: str, error: json.JSONDecodeError) -> int:
    """The offset of a JSON error. For a trailing comma, return the next token, as Python did before 3.13."""
    if text[error.pos : error.pos + 1] == "," and error.msg.startswith("Illegal trailing comma"):
        return error.pos + 1 + len(text[error.pos + 1 :]) - len(text[error.pos + 1 :].lstrip())
    return error.pos


def _json_fault(text: str, offset: int, message: str) -> str:
    """Explain a JSON syntax error by its likely cause."""
    before, rest = text[:offset].rstrip(), text[offset:].lstrip()
    causes = (
        (rest.startswith("```"), "remove the Markdown code fence"),
        (rest.startswith(("//", "/*", "#")), "JSON does not allow comments"),
        (rest.startswith("'"), "JSON requires double quotes"),
        (rest[:1] in ("}", "]") and before.endswith(","), f"remove the comma before `{rest[:1]}`"),
        (message.startswith("Expecting ','"), "a comma or a closing bracket is missing"),
    )
    return next((cause for applies, cause in causes if applies), message.lower())


def _ignored_keywords(schema: dict[str, Any]) -> Iterator[str]:
    """Yield the constraint keywords next to a `$ref`, which older drafts ignore."""
    for part in _parts(schema):
        if isinstance(part.get("$ref"), str):
            yield from (keyword for keyword in part if keyword in CONSTRAINTS)


def _parts(value: Any) -> Iterator[dict[str, Any]]:
    """Yield a schema and all its subschemas, skipping property-name maps and example values."""
    if isinstance(value, list):
        for inner in value:
            yield from _parts(inner)
    elif isinstance(value, dict):
        yield value
        for word, inner in value.items():
            if word not in _DATA:
                yield from _parts(list(inner.values()) if word in _BY_NAME and isinstance(inner, dict) else inner)


def _applied_schemas(
    declared: Declared, path: tuple[str, ...], directory: Path
) -> dict[tuple[int, int], dict[str, Any]]:
    """The stored schemas of a topic by version. Damaged files are skipped with a warning."""
    schemas = {}
    for file in sorted(directory.glob("*.json")):
        if version := parse_version(file.stem):
            try:
                schemas[version] = dict(json.loads(file.read_bytes()))
            except ValueError, TypeError:
                text = f"compatibility with schema version {file.stem} is not checked because {file} is corrupt"
                declared.warn(path, text, "the version in use is repaired at the next start; restore or delete others")
    return schemas


def _check_history(
    declared: Declared, path: tuple[str, ...], spec: TopicSchema, schema: dict[str, Any], directory: Path
) -> None:
    """Check that an applied version is unchanged, and that a new one is compatible within its major version."""
    versions = _applied_schemas(declared, path, directory)
    current = parse_version(spec.version) or (0, 0)
    if current in versions:
        if versions[current] != schema:
            hint = f'increase the version: "version": "{current[0]}.{max(versions)[1] + 1}"'
            declared.refuse(path, f"the schema has changed, but its version is still {spec.version}", hint)
        elif (newest := max(versions)) > current:
            _warn_of_downgrade(declared, path, schema, current=current, newest=newest, newest_schema=versions[newest])
        return
    previous = max((version for version in versions if version[0] == current[0]), default=None)
    if previous is None:
        return
    if previous > current:
        declared.refuse(
            path,
            f"schema version {spec.version} is lower than the applied version {previous[0]}.{previous[1]}",
            "use a higher version",
        )
        return
    name, kind = f"{previous[0]}.{previous[1]}", spec.compatibility
    if converters_for(name, spec.convert):  # new readers can read old records
        kind = _WITH_CONVERTERS[kind]
    problems = incompatible_changes(kind, versions[previous], schema)
    if problems:
        remedies = f'revert the change, or start a new major version: "version": "{current[0] + 1}.0"'
        if kind == "backward":
            remedies += f'\nor convert old records: `convert: {{{name}: "select *, … from records"}}`'
        hint = "\n".join([*problems[1:], remedies])
        declared.refuse(path, f"the schema is incompatible with version {name}: {problems[0]}", hint)


def _warn_of_downgrade(
    declared: Declared,
    path: tuple[str, ...],
    schema: dict[str, Any],
    *,
    current: tuple[int, int],
    newest: tuple[int, int],
    newest_schema: dict[str, Any],
) -> None:
    """Warn that the schema version is older than the newest applied one, and how that affects newer records."""
    name = f"{newest[0]}.{newest[1]}"
    if newest[0] != current[0]:
        effect = f"records of version {name} are kept; their compatibility is not checked"
    elif problems := unreadable_records(schema, newest_schema):
        effect = f"records of version {name} are kept, but consumers dead-letter those that are invalid: {problems[0]}"
    else:
        effect = f"records of version {name} are kept and remain valid"
    message = f"schema version {current[0]}.{current[1]} is older than the previously applied version {name}"
    declared.warn(path, message, f"{effect}\nif the downgrade is unintended, give the schema a new version")
