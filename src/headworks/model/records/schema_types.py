"""The field types that a JSON Schema declares. Pure.

Read next: `field_types.py`.
"""

import json
from functools import lru_cache
from typing import Any

from headworks.model.records.field_types import BOOLEAN, DECIMAL, FLOAT64, INT64, JSON, TEXT, FieldType, FieldTypes

DEPTH_MAX = 8  # of references, alternatives and array items; references may form a cycle
_TYPES = {"boolean": BOOLEAN, "integer": INT64, "number": FLOAT64, "string": TEXT, "object": JSON, "array": JSON}
_FORMATS = {"date-time": FieldType("timestamptz"), "date": FieldType("date"), "uuid": FieldType("uuid")}


@lru_cache(maxsize=100)
def schema_types(text: str) -> FieldTypes:
    """The top-level properties that have exactly one type besides null."""
    root = json.loads(text)
    schema, types = _resolved(root, root), {}
    for part in (schema, *schema.get("allOf", ())):
        for name, definition in _resolved(part, root).get("properties", {}).items():
            if field_type := _type_of(definition, root, DEPTH_MAX):
                types[name] = field_type
    return types


def _resolved(schema: Any, root: Any) -> dict[str, Any]:
    """Follow references within the document."""
    for _ in range(DEPTH_MAX):
        if not isinstance(schema, dict):
            break
        if not str(reference := schema.get("$ref", "")).startswith("#/"):
            return schema
        schema = root
        for step in reference[2:].split("/"):
            schema = schema.get(step.replace("~1", "/").replace("~0", "~")) if isinstance(schema, dict) else None
    return {}


def _type_of(definition: Any, root: Any, depth: int) -> FieldType | None:
    schema = _resolved(definition, root) if depth else {}
    if "type" not in schema:
        choices = schema.get("anyOf") or schema.get("oneOf") or ()
        choices = [choice for choice in choices if _resolved(choice, root).get("type") != "null"]
        return _type_of(choices[0], root, depth - 1) if len(choices) == 1 else None
    names = ({schema["type"]} if isinstance(schema["type"], str) else set(schema["type"])) - {"null"}
    match sorted(names - {"integer"} if "number" in names else names):
        case ["integer" | "number"] if schema.get("format") == "decimal":
            return DECIMAL
        case ["integer"] if schema.get("maximum", 0) >= 2**63:
            return DECIMAL
        case ["string"]:
            return _FORMATS.get(schema.get("format", ""), TEXT)
        case ["array"]:
            element = None if "prefixItems" in schema else _type_of(schema.get("items"), root, depth - 1)
            return element._replace(is_array=True) if element and element != JSON and not element.is_array else JSON
        case [name]:
            return _TYPES.get(name)
    return None
