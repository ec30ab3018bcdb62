"""Builds the converters of a topic's schema, and validates their versions and SQL.

Errors are caught here where possible, because a converter that omits a required field or changes the key would
dead-letter every old record. An older schema is available only if it was applied on this platform.

Read next: `model/records/schema_versions.py`, which selects the converters for a record; `records/conversion.py`.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from headworks.config.building.declared import Declared
from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import Refused
from headworks.model.records.schema_versions import parse_version
from headworks.model.specs import TopicSchema
lazy from headworks.records.sql.record_query import RecordQuery
lazy from headworks.records.sql.statements import query_problem
lazy from headworks.records.typed_records import without_types
lazy from headworks.streams.log.record_batch import Record

SQL_CHARS_MAX = 100_000


def build_converters(
    declared: Declared, topic: str, written: Mapping[str, str], schema: TopicSchema, history: Path | None
) -> dict[str, str]:
    """Return the valid converters. `history` is the directory of previously applied schemas."""
    newest = max(filter(None, map(parse_version, written)), default=None)
    converters = {}
    for version, sql in written.items():
        path = ("topics", topic, "schema", "convert", version)
        if not _is_older(declared, path, schema):
            continue
        old = _applied_schema(history, version)
        required = json.loads(schema.text).get("required", []) if parse_version(version) == newest else []
        if _is_valid_query(declared, path, sql, old) and _is_one_to_one(
            declared, path, sql, old=old, required=required
        ):
            converters[version] = sql
    return converters


def _is_older(declared: Declared, path: tuple[str, ...], schema: TopicSchema) -> bool:
    version = path[-1]
    older, current = parse_version(version), parse_version(schema.version)
    if older is None or current is None or version != f"{older[0]}.{older[1]}":
        declared.refuse(path, f"invalid schema version `{version}`", "use MAJOR.MINOR, such as 1.0", key=True)
    elif older >= current:
        message = f"`{version}` is not older than the current schema version {schema.version}"
        hint = f'if the schema has changed, give it a new version: "version": "{older[0]}.{older[1] + 1}"'
        declared.refuse(path, message, hint, key=True)
    else:
        return True
    return False


def _is_valid_query(declared: Declared, path: tuple[str, ...], sql: str, old: Mapping[str, Any]) -> bool:
    if len(sql) > SQL_CHARS_MAX:
        declared.refuse(path, f"the query is longer than {SQL_CHARS_MAX} characters", "")
        return False
    if problem := query_problem(sql):
        declared.refuse(path, f"invalid SQL: {problem[0]}", "use SQLite syntax and select from the table `records`")
        return False
    if (fields := _fields(old)) and (problem := query_problem(sql, fields)) and problem[1] is not None:
        hint = did_you_mean(problem[1], fields, "fields") or f"fields: {', '.join(fields)}"
        if old.get("additionalProperties") is False:
            declared.refuse(path, f"records of version {path[-1]} have no field `{problem[1]}`", hint)
            return False
        declared.warn(path, f"schema version {path[-1]} does not define the field `{problem[1]}`", hint)
    return True


def _fields(schema: Mapping[str, Any]) -> list[str]:
    """The fields that a schema names."""
    return list(dict.fromkeys([*schema.get("properties", {}), *schema.get("required", [])]))


def _is_one_to_one(
    declared: Declared, path: tuple[str, ...], sql: str, *, old: Mapping[str, Any], required: list[str]
) -> bool:
    """Check with a sample record that the converter is one-to-one. `old` is the older schema, and `required` lists the
    fields that the result must have.
    """
    sample = Record(b"a key", json.dumps(dict.fromkeys(_fields(old))).encode(), (("a header", b"its value"),), 1_000)
    try:
        results = RecordQuery(sql).apply(sample)
    except Refused:  # it may work for other values
        return True
    if len(results) > 1:
        declared.refuse(
            path, f"the query turns one record into {len(results)}", "return one row per record, or use a stage"
        )
        return False
    for record in results:
        if (record.key, record.timestamp_ms, without_types(record.headers)) != (
            sample.key,
            sample.timestamp_ms,
            sample.headers,
        ):
            hint = "refer to value fields with these names as `value_key`, `value_time` or `value_headers`"
            declared.refuse(path, "a converter cannot change the key, time or headers of a record", hint)
            return False
        missing = [name for name in required if old and record.value and name not in json.loads(record.value)]
        if missing:
            hint = f"add it: select *, … as {missing[0]} from records"
            declared.warn(path, f"the result lacks the required field `{missing[0]}`", hint)
    return True


def _applied_schema(history: Path | None, version: str) -> dict[str, Any]:
    """The schema of an older version; empty if it was never applied here."""
    try:
        schema = json.loads((history / f"{version}.json").read_bytes()) if history is not None else {}
    except OSError, ValueError:
        return {}
    return schema if isinstance(schema, dict) else {}
