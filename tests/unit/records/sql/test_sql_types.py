"""Values and their types survive SQL, programs and topic schemas."""

import json
from decimal import ROUND_HALF_UP, Decimal
from typing import Any

import pytest

from headworks.model.records.field_types import BOOLEAN, FLOAT64, FieldType, fits
from headworks.model.records.schema_types import schema_types
from headworks.model.specs import TopicSchema
from headworks.records.conversion import RecordConverter
from headworks.records.sql.record_query import RecordQuery
from headworks.records.sql.statements import query_problem
from headworks.records.sql.window_query import WindowQuery
from headworks.records.typed_records import declared_types
from headworks.stage.transforms.decoding import with_schema_types
from headworks.stage.transforms.transform import Program, Sql, value_bytes
from headworks.streams.log.record_batch import Record
from support.typed_records import typed

LONG = "1234567890.123456789012345678"
ROW = typed(
    f'{{"id":7,"kwh":900,"f":"NaN","n":{LONG},"price":2.50,"b":true,"doc":{{"n":{LONG},"ok":true}},'
    '"tz":"2024-03-31T00:30:00+00:00","note":"[1]","gone":null}',
    id="int32", kwh="float64", f="float64", n="decimal", price="decimal(5,2)", b="boolean", doc="json",
    tz="timestamptz", note="text", gone="date",
)  # fmt: skip


def notations(record: Record) -> dict[str, str]:
    return {name: str(field_type) for name, field_type in declared_types(record).items()}


@pytest.mark.parametrize(
    "query",
    [
        "select {} as v from records r",
        "select {} v from records r where id in (select 7 as v)",
        "select x as v from (select {} as x from records r)",
        "with c as (select {} as v from records r) select * from c",
        "select null as v where 0 union all select {} from records r",
    ],
)
@pytest.mark.parametrize(
    ("expression", "text", "declared"),
    [
        ("kwh / 1000", "0.9", "float64"),
        ("id // 2", "3", None),
        ("r.ID", "7", "int32"),
        ('"n"', LONG, "decimal"),
        ("coalesce(n, 0)", LONG, "decimal"),
        ("case when id > 1 then n else null end", LONG, "decimal"),
        ("iif(b, 0.5, id)", "0.5", None),
        ("price", "2.50", "decimal(5,2)"),
        ("cast(price * 1.19 + 0.001 as decimal(8,2))", "2.98", "decimal(8,2)"),
        ("cast(n as decimal(30,12))", "1234567890.123456789012", "decimal(30,12)"),
        ("f", '"NaN"', "float64"),
        ("f > 1000", "null", "boolean"),
        ("kwh * 1e308", '"Infinity"', "float64"),
        ("b", "true", "boolean"),
        ("price > 10", "false", "boolean"),
        ("gone is null", "true", "boolean"),
        ("(price > 10) + 1", "1", None),
        ("case when b then 1 else 0 end", "1", None),
        ("true", "true", "boolean"),
        ("json('true')", "true", None),
        ("cast(doc ->> 'ok' as boolean)", "true", "boolean"),
        ("cast(b as integer)", "1", "int64"),
        ("doc", f'{{"n":{LONG},"ok":true}}', "json"),
        ("doc -> 'n'", LONG, None),
        ("note", '"[1]"', "text"),
        ("gone", "null", "date"),
        ("headers", "null", None),
    ],
)
def test_a_result_has_the_value_and_type_of_its_expression(
    query: str, expression: str, text: str, declared: str | None
) -> None:
    (result,) = RecordQuery(query.format(expression)).apply(ROW)
    assert (result.value, notations(result).get("v")) == (f'{{"v":{text}}}'.encode(), declared)


@pytest.mark.parametrize("columns", ["*, id / 2.0 as id", "id / 2.0 as id, *"])
def test_a_replaced_field_loses_its_type_and_the_others_keep_theirs(columns: str) -> None:
    (result,) = RecordQuery(f"select {columns} from records").apply(ROW)
    assert result.value == (ROW.value or b"").replace(b":7,", b":3.5,")
    assert notations(result) == {name: text for name, text in notations(ROW).items() if name != "id"}


def test_undeclared_values_stay_exact_without_a_header() -> None:
    record = typed(f'{{"id":{2**64 - 1},"n":{LONG},"b":true}}')
    (result,) = RecordQuery("select id as key, n as m, b as paid from records").apply(record)
    assert result[:3] == (b"18446744073709551615", f'{{"m":{LONG},"paid":true}}'.encode(), ())


def test_the_schema_of_the_target_decides_between_booleans_and_numbers() -> None:
    query = RecordQuery("select doc ->> 'ok' as ok, b as share from records", {"ok": BOOLEAN, "share": FLOAT64})
    assert query.apply(ROW)[0].value == b'{"ok":true,"share":1}'


@pytest.mark.parametrize("sql", ["select id, value from records", "select * from records where id > 0"])
@pytest.mark.parametrize(
    "value", [b"\0\0\0\0\1\4\4", b'{"id":3,"n":', b'{"id":"\xfc"}', b'[{"id":5}]', b"", b"  ", b'{"id":1},', b"```"]
)
def test_an_unreadable_record_is_a_dead_letter_if_the_query_names_a_field(sql: str, value: bytes) -> None:
    result = Sql(sql).apply("t", 0, [typed('{"id":1}'), Record(None, value)])
    assert [record.value for record in result.records] == [b'{"id":1}']
    assert "cannot read the field `id`" in result.failed[1]


def test_computed_fields_do_not_revive_a_tombstone() -> None:
    tombstone = Record(b"7", None)
    assert RecordQuery("select id, 'north' as site from records").apply(tombstone) == [tombstone]
    assert RecordQuery("select value is null as deleted from records").apply(tombstone)[0].value == b'{"deleted":true}'


@pytest.mark.parametrize(
    ("suspicious", "warning", "corrected"),
    [
        ("key = 1", "`key` is a string", "key = '1'"),
        ("id in ('7')", "`id` is not a string", "id in (7)"),
        ("tz < '2024-03-31 12:00'", "datetime(tz)", "datetime(tz) < '2024-03-31 12:00'"),
        ("tz >= '2024-03-31T01:00:00+01:00'", "offset", "tz >= '2024-03-31T00:00:00+00:00'"),
        ("'2024-03-31T00:30:00Z' <= records.tz", "offset", "tz >= '2024-03-31'"),
        ("tz not between '2024' and '2024-04-01T00:00Z'", "offset", "tz between '2024' and '2024-04-01T00:00'"),
        ("tz in ('', '2024-03-31T00:30:00.000+00:00')", "format", "tz in ('', '2024-03-31T00:30:00+00:00')"),
        ("tz > '2024-03-31T00:30'", "format", "tz >= '2024-03-31T00:30'"),
        ("datetime(tz) > '2024-03-31T00:00Z'", "both sides", "datetime(tz) > datetime('2024-03-31T00:00Z')"),
        ("note * 2", "non-numeric", "typeof(note) = 'real' and note * 2"),
        ("n + 1", "double precision", "price + 1"),
    ],
)
def test_values_that_sqlite_misinterprets_cause_a_warning(suspicious: str, warning: str, corrected: str) -> None:
    def doubt(condition: str) -> str:
        transform = Sql(f"select * from records where {condition}")
        transform.apply("t", 0, [ROW, typed('{"w":900}'), typed('{"w":0.5}')])
        return transform.warning

    assert warning in doubt(suspicious)
    assert doubt(corrected) == ""


def test_an_alias_does_not_read_the_field_of_the_same_name() -> None:
    query = WindowQuery("select min(id) as n from records")
    assert query.run([(0, ROW)], 0)[0][0].value == b'{"n":7}' and not query.warnings


def test_dot_notation_is_explained() -> None:
    assert "actor ->> 'login'" in str(query_problem("select actor.login from records"))
    assert query_problem("select r.login from records r") is None


def test_a_program_keeps_all_digits_and_only_the_types_of_unchanged_records() -> None:
    assert Program(["cat"]).apply("t", 0, [ROW]).records == [ROW]
    (changed,) = Program(["sed", 's/"id":7/"id":0.5/']).apply("t", 0, [ROW]).records
    assert f'"n":{LONG},"price"'.encode() in (changed.value or b"") and not changed.headers


@pytest.mark.parametrize(
    ("definition", "expected"),
    [
        ({"type": ["integer", "null"]}, "int64"),
        ({"type": "integer", "maximum": 2**64}, "decimal"),
        ({"type": "number", "format": "decimal"}, "decimal"),
        ({"anyOf": [{"$ref": "#/$defs/at"}, {"type": "null"}]}, "timestamptz"),
        ({"type": "array", "items": {"type": "string"}}, "text[]"),
        ({"type": "array", "items": {"$ref": "#/properties/v"}}, "json"),
        ({"type": ["string", "number"]}, "None"),
        (True, "None"),
    ],
)
def test_a_json_schema_declares_types(definition: Any, expected: str) -> None:
    schema = {"properties": {"v": definition}, "$defs": {"at": {"type": "string", "format": "date-time"}}}
    assert str(schema_types(json.dumps(schema)).get("v")) == expected


def test_a_converted_record_has_its_own_types_and_those_of_the_schema() -> None:
    text = json.dumps({"properties": {"amount": {"type": "number"}, "rate": {"type": "number"}}})
    schema = TopicSchema(text, "2.0", convert={"1.0": "select price as amount, 1 as rate from records"})
    converted = RecordConverter("t", schema).apply(ROW._replace(headers=(*ROW.headers, ("hw-version", b"1.0"))))
    assert notations(with_schema_types(converted, schema)) == {"amount": "decimal(5,2)", "rate": "float64"}


@pytest.mark.parametrize(
    ("field_type", "exact", "lossy"),
    [
        (FieldType("int16"), [2.0, -32768], ["01067", 2.5, 32768, [1]]),
        (FieldType("float32"), [0.1, "NaN"], [16777217, 0.123456789012, 1e300]),
        (FLOAT64, [2**53, Decimal("0.10000000000000001")], [2**53 + 1, Decimal(LONG), "12E3"]),
        (FieldType("decimal", 5, 2), [999.99, Decimal("1.500")], [1000, 0.001]),
        (FieldType("timestamp"), ["2024-01-31T12:00:00"], [19723, "2024-01-31T12:00:00+02:00"]),
    ],
)
def test_conversion_is_lossless_or_refused(field_type: FieldType, exact: list[Any], lossy: list[Any]) -> None:
    assert [value for value in exact + lossy if fits(value, field_type)] == exact


@pytest.mark.parametrize(
    ("expression", "factor"),
    [("net * 1.19", "1.19"), ("-net * 1.19", "-1.19"), ("net * (1 - 0.93)", "0.07"), ("(net + 9999 - 9999) / 2", "0.5"),
     ("net * 1234567.89", "1234567.89"), ("net * 0.49999999", "0.49999999")],
)  # fmt: skip
def test_a_decimal_cast_rounds_like_decimal_arithmetic(expression: str, factor: str) -> None:
    query, cent = RecordQuery(f"select cast({expression} as decimal(12,2)) as v from records"), Decimal("0.01")
    for net in (cents * cent for cents in range(1, 10_001)):
        (result,) = query.apply(typed(f'{{"net":{net}}}', net="decimal(10,2)"))
        assert result.value == f'{{"v":{(net * Decimal(factor)).quantize(cent, ROUND_HALF_UP)}}}'.encode()


def test_a_window_rounds_half_a_cent_up() -> None:
    query = WindowQuery("select cast(sum(price) * 1.19 as decimal(10,2)) as v from records")
    assert query.run([(0, ROW)], 0)[0][0].value == b'{"v":2.98}'


@pytest.mark.parametrize(("number", "is_big"), [("Infinity", "true"), ("-Infinity", "false"), ("1E+999", "true")])
def test_infinity_is_a_number(number: str, is_big: str) -> None:
    record = typed(f'{{"x":{number},"list":[-Infinity,NaN]}}')
    (result,) = RecordQuery("select x, x > 1 as big, list from records").apply(record)
    assert result.value == f'{{"x":{number},"big":{is_big},"list":["-Infinity",null]}}'.encode()


def test_the_result_of_a_plugin_keeps_infinity() -> None:
    value = {"x": float("inf"), "list": [float("-inf"), None]}
    assert value_bytes(value) == b'{"x":Infinity,"list":["-Infinity",null]}'
