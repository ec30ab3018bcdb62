"""Properties: a record that is valid under a schema is valid under every permitted successor."""

import json
from typing import Any

from hypothesis import assume, given, settings
from hypothesis import strategies as st

from headworks.config.building.schema_evolution import incompatible_changes
from headworks.model.records.record_schema import RecordSchema, schema_fault

NAMES = st.sampled_from(["a", "b"])  # both schemas name them; `x` and `zz` are named by none
NUMBERS, SIZES = st.sampled_from([-1, 0, 1, 2, 2.5, 6]), st.integers(0, 2)
LEAVES = st.one_of(st.none(), st.booleans(), NUMBERS, st.sampled_from(["", "a", "b", "ab", "2026-01-01"]))
VALUES = st.recursive(
    LEAVES,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["a", "b", "x", "zz"]), inner),
    max_leaves=6,
)
PLAIN = {"type": ["null", "boolean", "number", "string"]}
KINDS = ["null", "boolean", "integer", "number", "string", "array", "object"]


def words(inner: st.SearchStrategy[Any]) -> dict[str, st.SearchStrategy[Any]]:
    """Each schema keyword with its possible values."""
    ranges = ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum")
    sizes = ("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties")
    both = st.fixed_dictionaries({"a": inner, "b": inner})
    return {
        "type": st.sampled_from(KINDS) | st.lists(st.sampled_from(KINDS), min_size=1, unique=True),
        "enum": st.lists(LEAVES, min_size=1, max_size=3),
        "const": LEAVES,
        **dict.fromkeys(ranges, NUMBERS),
        **dict.fromkeys(sizes, SIZES),
        "multipleOf": st.sampled_from([1, 2, 3]),
        "pattern": st.sampled_from(["a", "^b"]),
        "format": st.sampled_from(["date", "ipv4"]),
        "items": inner | st.lists(inner, min_size=1, max_size=2),
        "additionalItems": inner,
        "uniqueItems": st.booleans(),
        "contains": inner,
        "required": st.lists(NAMES, min_size=1, unique=True),
        "properties": both,
        "additionalProperties": inner,
        "patternProperties": st.dictionaries(st.sampled_from(["^x", "a", "z"]), inner, min_size=1),
        "propertyNames": st.sampled_from([{"maxLength": 1}, {"enum": ["a", "b", "x"]}]),
        "dependencies": st.fixed_dictionaries({"a": st.just(["b"]) | inner}),
        "not": inner,
        **dict.fromkeys(("anyOf", "oneOf", "allOf"), st.lists(inner, min_size=1, max_size=2)),
        "if": inner,
        "then": inner,
    }


def schemas(inner: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    known = words(inner)
    some = st.lists(st.sampled_from(sorted(known)), max_size=3, unique=True)
    named = some.flatmap(lambda chosen: st.fixed_dictionaries({word: known[word] for word in chosen}))
    return st.builds(lambda found, both: {"properties": both, **found}, named, words(inner)["properties"])


SCHEMAS = st.recursive(st.just({}) | st.booleans(), schemas, max_leaves=6)
WORDS = words(SCHEMAS)


def closed(schema: Any) -> Any:
    """Return the closed form of a schema, because unspecified fields may gain a meaning later."""
    if not schema or not isinstance(schema, dict):
        return PLAIN if schema in (True, {}) else schema
    changed = {"additionalProperties": {}, "items": {}, **schema}
    for word in ("additionalProperties", "items", "additionalItems"):
        if word in changed:
            item = changed[word]
            changed[word] = [closed(child) for child in item] if isinstance(item, list) else closed(item)
    for word in ("properties", "patternProperties"):
        changed[word] = {name: closed(child) for name, child in changed.get(word, {}).items()}
    if isinstance(changed["items"], list):
        changed.setdefault("additionalItems", PLAIN)
    return changed


@st.composite
def pairs(draw: st.DrawFn) -> tuple[Any, Any]:
    """A schema, and a successor with one edit."""
    old = closed(draw(SCHEMAS))
    return old, draw(altered(old))


@st.composite
def altered(draw: st.DrawFn, schema: Any) -> Any:
    if not isinstance(schema, dict):
        return draw(st.just(schema) | SCHEMAS)
    changed = dict(schema)
    word = draw(st.sampled_from(sorted(WORDS)))
    how = draw(st.sampled_from(["set", "drop", "inside"]))
    if how == "set":
        changed[word] = draw(WORDS[word])
    elif how == "drop":
        changed.pop(draw(st.sampled_from(sorted(changed) or [word])), None)
    elif "properties" in changed:
        name = draw(NAMES)
        changed["properties"] = {**changed["properties"], name: draw(altered(changed["properties"][name]))}
    if isinstance(schema.get("properties"), dict):
        changed.setdefault("properties", {"a": {}, "b": {}})
    return changed


@settings(max_examples=50)
@given(pairs(), st.lists(VALUES, min_size=20, max_size=40))
def test_records_stay_valid_over_all_changes_that_are_allowed(pair: tuple[Any, Any], values: list[Any]) -> None:
    old, new = pair
    assume(
        isinstance(old, dict)
        and isinstance(new, dict)
        and old != new
        and not incompatible_changes("backward", old, new)
    )
    assume(not schema_fault(old) and not schema_fault(new))
    before, after = RecordSchema(json.dumps(old)), RecordSchema(json.dumps(new))
    for value in values:
        record = json.dumps(value).encode()
        if not before.fault(record):
            assert not after.fault(record), (old, new, value)
