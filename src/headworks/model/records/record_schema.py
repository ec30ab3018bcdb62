"""Validates record values against the schema of their topic. Pure.

    schema = RecordSchema(text)       # a JSON Schema, draft 7
    schema.fault(b'{"level": "x"}')   # "level must be number"; empty if valid

A schema is compiled to Python once, so validation takes microseconds. External references are rejected, because the
meaning of a record must not depend on another file or server. The broker validates what it receives, units and commands
what they write, and consumers what they read.

Producers may keep writing older versions that readers convert. The broker's schema therefore embeds their schemas as
strings under a custom keyword, and each record is validated against the version that it declares.
"""

import re
from collections.abc import Iterator
from functools import cached_property, lru_cache
from typing import Any

import msgspec
lazy import fastjsonschema
lazy from fastjsonschema import JsonSchemaValueException

from headworks.errors import Refused
from headworks.model.records.schema_versions import converters_for
from headworks.model.records.wire_format import without_schema_id

CONVERTED = "hw-converted"  # the schemas of convertible records, by version; empty if unknown
TYPES = ("null", "boolean", "integer", "number", "string", "array", "object")
CONSTRAINTS = frozenset({  # the keywords that can reject a record
    "type", "enum", "const", "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf", "minLength",
    "maxLength", "pattern", "format", "required", "properties", "additionalProperties", "patternProperties",
    "propertyNames", "minProperties", "maxProperties", "dependencies", "items", "additionalItems", "minItems",
    "maxItems", "uniqueItems", "contains", "allOf", "anyOf", "oneOf", "not", "if",
})  # fmt: skip
_DATA = ("enum", "const", "default", "examples")  # their values are not schemas
_BY_NAME = ("properties", "patternProperties", "dependencies", "definitions", "$defs")  # their keys are not keywords
_OLD_DRAFT = re.compile(r"/draft-0\d/")


class RecordSchema:
    """A validator for one schema."""

    def __init__(self, schema: str) -> None:
        self._schema = msgspec.json.decode(schema)
        self.converted: dict[str, str] = self._schema.get(CONVERTED, {}) if isinstance(self._schema, dict) else {}

    @cached_property
    def _check(self) -> Any:
        schemes = dict.fromkeys(("http", "https", "ftp", "file", ""), _refuse_reference)
        return fastjsonschema.compile(as_draft_7(self._schema), handlers=schemes, use_default=False)

    def fault(self, value: bytes | memoryview | None, version: str = "") -> str:
        """Why a record's value is invalid, or an empty string. A tombstone (None) is always valid.

        `version` is the one that the record declares. If it is convertible but its schema is unknown, validation is
        left to the readers.
        """
        if value is None:
            return ""
        if version and converters_for(version, self.converted):
            older = self.converted.get(version)
            return record_schema(older).fault(value) if older else ""
        try:
            data = msgspec.json.decode(without_schema_id(bytes(value)))
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return f"invalid JSON: {error}"
        try:
            self._check(data)
        except ValueError as error:  # includes JsonSchemaValueException
            return str(error).removeprefix("data.").replace("data ", "it ", 1)
        return ""


def names_old_draft(schema: Any) -> bool:
    """Whether `$schema` is draft 7 or older, which ignore the siblings of `$ref`."""
    return isinstance(schema, dict) and _OLD_DRAFT.search(str(schema.get("$schema", ""))) is not None


def as_draft_7(schema: Any) -> Any:
    """Rewrite a schema for a validator that ignores the siblings of `$ref`.

    They apply since draft 2019-09, and pydantic emits them without declaring a draft.
    """
    return schema if names_old_draft(schema) else _isolate_references(schema)


def _isolate_references(schema: Any) -> Any:
    """Move each `$ref` that has sibling constraints to the end of `allOf`, which keeps JSON pointers valid."""
    if isinstance(schema, list):
        return [_isolate_references(subschema) for subschema in schema]
    if not isinstance(schema, dict):
        return schema
    rewritten = dict(schema)
    for key, value in schema.items():
        if key in _BY_NAME and isinstance(value, dict):
            rewritten[key] = {name: _isolate_references(subschema) for name, subschema in value.items()}
        elif key not in _DATA:
            rewritten[key] = _isolate_references(value)
    others = rewritten.get("allOf", [])
    if isinstance(rewritten.get("$ref"), str) and isinstance(others, list) and not CONSTRAINTS.isdisjoint(rewritten):
        rewritten["allOf"] = [*others, {"$ref": rewritten.pop("$ref")}]
    return rewritten


@lru_cache(maxsize=256)
def record_schema(schema: str) -> RecordSchema:
    """A cached `RecordSchema`."""
    return RecordSchema(schema)


def schema_fault(schema: Any) -> str:
    """Why a schema is unusable, or an empty string."""
    try:
        RecordSchema(msgspec.json.encode(schema).decode())._check(None)
    except Refused as error:
        return error.message
    except Exception as error:  # the library raises many types; rejecting None is not a schema error
        if isinstance(error, JsonSchemaValueException):
            return ""
        return next(_unknown_types(schema, ""), f"{error}".lower() or type(error).__name__)
    return ""


def _unknown_types(schema: Any, path: str) -> Iterator[str]:
    """Yield an error for each unknown type, with its path, such as `properties.level`."""
    if isinstance(schema, list):
        for index, item in enumerate(schema):
            yield from _unknown_types(item, f"{path}[{index}]")
    if not isinstance(schema, dict):
        return
    kind = schema.get("type", [])
    for item in kind if isinstance(kind, list) else [kind]:
        if isinstance(item, str | int | None) and item not in TYPES:
            yield f"unknown type `{item}`{path and ' in ' + path}; valid types are {', '.join(TYPES)}"
    for key, value in schema.items():
        if key == "properties" and isinstance(value, dict):  # a field may be called `type`
            for name, item in value.items():
                yield from _unknown_types(item, f"{path}.{key}.{name}".lstrip("."))
        elif key not in _DATA:
            yield from _unknown_types(value, f"{path}.{key}".lstrip("."))


def _refuse_reference(address: str) -> Any:
    raise Refused(f"the external reference {address} is not supported; put the whole schema in one file")
