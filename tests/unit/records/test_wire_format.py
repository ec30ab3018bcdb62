"""Records that begin with the id of their schema, as Kafka's serializer for JSON Schema writes them."""

from headworks.model.records.record_schema import record_schema
from headworks.records.record_fields import RecordFields
from headworks.records.sql.record_query import RecordQuery
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import Message

HEAD = b"\0\0\0\0\7"
OBJECT = HEAD + b'{"pieces": 7}'


def test_json_is_decoded_after_the_schema_id() -> None:
    assert RecordFields(0, Record(None, OBJECT)).get("value") == {"pieces": 7}
    assert Message("orders", 0, 0, None, OBJECT, 0.0, {}).json() == {"pieces": 7}
    schema = record_schema('{"type": "object", "properties": {"pieces": {"type": "string"}}}')
    assert schema.fault(OBJECT) == "pieces must be string"


def test_other_binary_values_stay_as_they_are() -> None:
    assert RecordFields(0, Record(None, HEAD + b"7")).get("value") == "\0\0\0\0\x077"


def test_a_stage_keeps_the_id_while_nothing_changes() -> None:
    record = Record(None, OBJECT)
    assert [result.value for result in RecordQuery("select * from records").apply(record)] == [OBJECT]
    assert [result.value for result in RecordQuery("select pieces + 1 as pieces from records").apply(record)] == [
        b'{"pieces":8}'
    ]
