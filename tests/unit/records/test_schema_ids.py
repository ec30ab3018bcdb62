"""Records that name their registered schema, before the value or in a header."""

import pytest

from headworks.model.records.wire_format import without_schema_id
from headworks.records.record_fields import RecordFields, decoding_fault
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record

ID = b"\0\0\0\0\x07"
OF_KEY, OF_VALUE = ("__key_schema_id", b"\x01" + b"\xfe" * 16), ("__value_schema_id", b"\x01" + b"\xff" * 16)


def selected(sql, value, headers=()):
    return Sql(sql).apply("t", 0, [Record(b"k", value, headers, 1000)]).records


def test_an_array_after_a_schema_id_is_decoded_as_json():
    value = ID + b"[1, 2]"
    assert decoding_fault(value) == ""
    assert RecordFields(0, Record(None, value, (), 0)).get("value") == [1, 2]
    each = selected("select one.value as n from records, json_each(records.value) one", value)
    assert [record.value for record in each] == [b'{"n":1}', b'{"n":2}']
    assert selected("select 'other' as key, value from records", value)[0][:2] == (b"other", value)


@pytest.mark.parametrize("avro", [b"[", b"{", b"[\x02]", b"{\x02a"])
def test_avro_that_begins_with_a_bracket_keeps_its_id(avro):
    assert without_schema_id(ID + avro) == ID + avro
    assert "Avro" in decoding_fault(ID + avro)


@pytest.mark.parametrize(
    ("columns", "kept"),
    [
        ("*", (OF_KEY, OF_VALUE)),
        ("a + 1 as a", (OF_KEY,)),
        ("'other' as key, a", (OF_VALUE,)),
        ("a, json_set(headers, '$.site', 'x') as headers", (OF_KEY, OF_VALUE, ("site", b"x"))),
    ],
)
def test_the_schema_header_is_kept_only_on_unchanged_records(columns, kept):
    (result,) = selected(f"select {columns} from records", b'{"a": 1}', (OF_KEY, OF_VALUE))
    assert result.headers == kept
