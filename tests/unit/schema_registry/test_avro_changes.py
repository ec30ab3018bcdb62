"""Which changes of an Avro schema hide old records from new readers, compared with Apache's own checker."""

import copy
import json
from typing import Any

import avro.schema
import pytest
from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType
from fastavro.schema import parse_schema
from hypothesis import given, settings
from hypothesis import strategies as st

from headworks.schema_registry.avro_changes import unreadable

PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
LETTERS = ("a", "b", "c")


def changes(reader: Any, writer: Any) -> list[str]:
    def parsed(schema: Any) -> Any:
        named: dict[str, Any] = {}
        return parse_schema(copy.deepcopy(schema), named), named

    return unreadable(parsed(reader), parsed(writer))


def record(*fields: Any, name: str = "order", **more: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(name: str, kind: Any, **more: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, **more}


NODE = record(field("next", ["null", "order"]), field("n", "int"))


@pytest.mark.parametrize(
    ("reader", "writer", "expected"),
    [
        ("long", "int", []),
        ("int", "long", ["the record is written as long but read as int"]),
        (record(field("n", "long")), record(field("n", "int"), field("more", "string")), []),
        (record(field("n", "int")), record(), ["`n` is missing in some records and has no default"]),
        (record(field("n", "int", default=0)), record(), []),
        (record(field("n", "int", aliases=["old"])), record(field("old", "int")), []),
        (record(name="new", aliases=["order"]), record(), []),
        (record(name="new"), record(), ["the record is written as order but read as new"]),
        (["null", "string"], "string", []),
        ("string", ["null", "string"], ["the record is written as null but read as string"]),
        (record(field("a", ["null", "int"])), record(field("a", "string")),
         ["`a` may be string, which is not in the reader's union"]),
        (NODE, NODE, []),
        (record(field("next", ["null", "order"]), field("n",
         "string")), NODE, ["`n` is written as int but read as string"]),
        ({"type": "enum", "name": "e", "symbols": ["A"]}, {"type": "enum", "name": "e", "symbols": ["A", "B"]},
         ["the record may be B, which is not in the reader's enum"]),
        ({"type": "enum", "name": "e", "symbols": ["A"], "default": "A"},
         {"type": "enum", "name": "e", "symbols": ["A", "B"]}, []),
        ({"type": "fixed", "name": "f", "size": 2}, {"type": "fixed", "name": "f", "size": 3},
         ["the record is written as f of 3 bytes but read as f of 2 bytes"]),
        ({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
         {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 3},
         ["the record has a different precision or scale"]),
        ({"type": "array", "items": "int"}, {"type": "array",
         "items": "string"}, ["`[]` is written as string but read as int"]),
    ],
)  # fmt: skip
def test_incompatible_avro_changes_are_listed(reader: Any, writer: Any, expected: list[str]) -> None:
    assert changes(reader, writer) == expected


def _named(kind: str, **more: Any) -> dict[str, Any]:
    return {"type": kind, "name": f"{kind}_", **more}


SIMPLE = st.one_of(
    st.sampled_from(PRIMITIVES),
    st.builds(lambda n: _named("fixed", size=n), st.integers(1, 2)),
    st.builds(lambda found: _named("enum", symbols=sorted(found)), st.sets(st.sampled_from("ABC"), min_size=1)),
)


@st.composite
def schemas(draw: st.DrawFn) -> Any:
    """A record with fields of all types. Each named type appears once."""
    fields, used = [], set()
    for name in draw(st.lists(st.sampled_from(LETTERS), unique=True)):
        kind = draw(SIMPLE)
        if isinstance(kind, dict):
            if kind["name"] in used:
                kind = "int"
            else:
                used.add(kind["name"])
        shape = draw(st.sampled_from(("plain", "array", "map", "optional", "plain")))
        if shape == "array":
            kind = {"type": "array", "items": kind}
        elif shape == "map":
            kind = {"type": "map", "values": kind}
        elif shape == "optional" and kind != "null":
            kind = ["null", kind]
        new_field = field(name, kind)
        if kind == "int" and draw(st.booleans()):
            new_field["default"] = 0
        fields.append(new_field)
    return record(*fields)


@settings(max_examples=300, derandomize=True, deadline=None)
@given(schemas(), schemas())
def test_compatibility_matches_apache_avro(reader: Any, writer: Any) -> None:
    result = ReaderWriterCompatibilityChecker().get_compatibility(
        avro.schema.parse(json.dumps(reader)), avro.schema.parse(json.dumps(writer))
    )
    assert (changes(reader, writer) == []) == (result.compatibility is SchemaCompatibilityType.compatible), result
