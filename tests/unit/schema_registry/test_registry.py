"""The state that a registry loads from its topic, and JSON Schemas with references."""

import json
from typing import Any

import pytest

from headworks.schema_registry.registry import Problem, Registry
from headworks.schema_registry.schema import JSON, InvalidSchema
from headworks.streams.log.record_batch import Record

ADDRESS = {
    "$id": "http://shop/address.json",
    "type": "object",
    "properties": {"city": {"$ref": "#/definitions/name"}},
    "definitions": {"name": {"type": "string"}},
}
ORDER = {
    "$id": "http://shop/order.json",
    "properties": {"to": {"$ref": "address.json"}, "by": {"$ref": "http://shop/address.json#/definitions/name"}},
}


def asked(schema: Any, *references: tuple[str, str, int], kind: str = JSON) -> dict[str, Any]:
    reference_fields = [dict(zip(("name", "subject", "version"), reference, strict=True)) for reference in references]
    return {"schemaType": kind, "schema": json.dumps(schema), "references": reference_fields}


class Topic:
    """A registry with a fake topic. `records` holds the latest record of each key, in write order."""

    def __init__(self) -> None:
        self.registry, self.records = Registry(), dict[bytes | None, Record]()

    def store(self, records: list[Record]) -> None:
        for record in records:
            self.records.pop(record.key, None)
            self.records[record.key] = record
            self.registry.fold(record)

    def register(self, subject: str, schema: dict[str, Any]) -> int:
        answer, records = self.registry.register(subject, self.registry.schema(schema))
        self.store(records)
        return int(answer["id"])

    def read_again(self) -> Registry:
        reloaded = Registry()
        for record in self.records.values():
            reloaded.fold(record)
        return reloaded


def test_a_json_schema_is_checked_with_its_references() -> None:
    topic, reference = Topic(), ("http://shop/address.json", "address", 1)
    topic.register("address", asked(ADDRESS))
    first = topic.registry.schema(asked(ORDER, reference))
    topic.register("order", asked(ORDER, reference))
    assert json.loads(first.text) == ORDER, "clients get what was registered"
    longer = {**ADDRESS, "definitions": {"name": {"type": "string", "maxLength": 3}}}
    topic.store(topic.registry.choose_level("address", "NONE"))
    topic.register("address", asked(longer))
    with pytest.raises(Problem, match="`to\\.city` has a stricter `maxLength`"):
        topic.register("order", asked(ORDER, (*reference[:2], 2)))
    for wrong, expected in (
        (asked(ORDER), "refers to address.json, which is not among"),
        (asked(ORDER, ("address.json", "address", 7)), "version 7 of address, which does not exist"),
        (asked("int", reference, kind="AVRO"), "a schema of type AVRO cannot refer to one of type JSON"),
    ):
        with pytest.raises(InvalidSchema, match=expected):
            topic.registry.schema(wrong).check()


def test_schemas_compacted_ahead_of_their_references_are_loaded() -> None:
    topic = Topic()
    topic.register("address", asked(ADDRESS))
    id = topic.register("order", asked(ORDER, ("address.json", "address", 1)))
    topic.store(topic.registry.remove("order", [1], for_good=False))
    topic.store(topic.registry.remove("address", [1], for_good=False))  # its record is the last one now
    again = topic.read_again()
    assert json.loads(again.by_id(id).text) == ORDER
    assert again.names() == [] and again.names(removed=True) == ["address", "order"]
    topic.store(topic.registry.remove("order", [1], for_good=True))
    assert topic.read_again().names(removed=True) == ["address"]


def test_ids_of_unknown_schemas_are_not_reused() -> None:
    registry = Registry()
    key = json.dumps({"keytype": "SCHEMA", "subject": "p", "version": 1, "magic": 1}).encode()
    value = {"subject": "p", "version": 1, "id": 41, "schemaType": "PROTOBUF", "schema": "message P {}"}
    registry.fold(Record(key, json.dumps(value).encode()))
    assert registry.register("a", registry.schema(asked({})))[0]["id"] == 42


def test_a_guid_from_another_registry_is_preserved() -> None:
    topic, guid = Topic(), "6f9619ff-8b86-d011-b42d-00c04fc964ff"
    id = topic.register("a", asked({"type": "string"}))
    (record,) = topic.records.values()
    topic.store([record._replace(value=json.dumps({**json.loads(record.value or b""), "guid": guid}).encode())])
    topic.registry = topic.read_again()
    topic.store(topic.registry.remove("a", [1], for_good=False))
    assert topic.read_again().by_guid(guid.upper()) == id


@pytest.mark.parametrize("level", ["BACKWARD", "BACKWARD_TRANSITIVE"])
def test_a_transitive_level_compares_with_all_versions(level: str) -> None:
    def record(*fields: dict[str, Any]) -> dict[str, Any]:
        return asked({"type": "record", "name": "Order", "fields": list(fields)}, kind="AVRO")

    topic, pieces = Topic(), {"name": "pieces", "type": "int"}
    topic.store(topic.registry.choose_level("orders", level))
    topic.register("orders", record())
    topic.register("orders", record({**pieces, "default": 1}))
    problems = topic.registry.conflicts("orders", topic.registry.schema(record(pieces)), [1, 2])
    assert ["version 1" in problem for problem in problems] == ([] if level == "BACKWARD" else [True])


def test_the_id_of_a_hard_deleted_schema_is_not_reused_after_compaction() -> None:
    topic = Topic()
    id = topic.register("a", asked({"type": "string"}))
    for for_good in (False, True):
        topic.store(topic.registry.remove("a", [1], for_good=for_good))
    topic.registry = topic.read_again()
    assert topic.register("b", asked({"type": "number"})) > id


@pytest.mark.parametrize(
    ("old", "new", "allowed"), [("int", "long", ["NONE", "BACKWARD"]), ("long", "int", ["NONE", "FORWARD"])]
)
@pytest.mark.parametrize("level", ["NONE", "BACKWARD", "FORWARD", "FULL"])
def test_each_compatibility_level_checks_its_directions(level: str, old: str, new: str, allowed: list[str]) -> None:
    topic = Topic()
    topic.store(topic.registry.choose_level("a", level))
    topic.register("a", asked(old, kind="AVRO"))
    problems = topic.registry.conflicts("a", topic.registry.schema(asked(new, kind="AVRO")), [1])
    assert (not problems) == (level in allowed)
