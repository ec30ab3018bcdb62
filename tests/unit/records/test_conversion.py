"""Records of older versions of a schema, as readers get them."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.config import Checks, load
from headworks.config.reading.diagnostics import ConfigError
from headworks.errors import Refused
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.records.conversion import ReadRecords
from headworks.streams.log.record_batch import Record, pack, seal
from headworks.streams.log.topic_settings import SCHEMA_BYTES_MAX, settings_of
from headworks.streams.log.validation import validate
from headworks.system.processes.declared_topics import keep_schemas, with_converted_schemas

SCHEMA = {
    "version": "1.2",
    "type": "object",
    "required": ["currency", "cents"],
    "properties": {
        "id": {"type": "integer"},
        "cents": {"type": "integer"},
        "currency": {"type": "string"},
        "paid": {"type": ["boolean", "null"]},
    },
}
CONVERT = {
    "1.0": "select *, 'EUR' as currency from records",
    "1.1": "select id, currency, price * 100 as cents, false as paid from records",
}
SPEC = TopicSpec("orders", schema=TopicSchema(json.dumps(SCHEMA), "1.2", convert=CONVERT))


def record(version: str, value: bytes | None) -> Record:
    headers = (("site", b"\xff"), ("hw-version", version.encode()), ("hw-schema", f"orders/{version}".encode()))
    return Record(b"k", value, headers if version else headers[:1], 5000, 7)


def read(given: Record, spec: TopicSpec = SPEC) -> tuple[Record, str]:
    return ReadRecords().usable(given, spec)


@pytest.mark.parametrize(
    ("version", "value", "made"),
    [
        ("1.0", b'{"id":1,"price":2.5}', b'{"id":1,"currency":"EUR","cents":250,"paid":false}'),
        ("1.1", b'{"id":1,"price":2.5,"currency":"USD"}', b'{"id":1,"currency":"USD","cents":250,"paid":false}'),
        ("0.9", b'{"id":1}', b'{"id":1}'),
        ("2.0", b'{"id":1}', b'{"id":1}'),
        ("1.2", b'{"cents": 3, "currency": "EUR"}', b'{"cents": 3, "currency": "EUR"}'),
        ("", b'{"cents": 3, "currency": "EUR"}', b'{"cents": 3, "currency": "EUR"}'),
        ("1.0", None, None),
        ("1.0", b'\0\0\0\0\7{"price":1}', b'\0\0\0\0\7{"currency":"EUR","cents":100,"paid":false}'),
    ],
)
def test_a_record_passes_through_all_converters_from_its_version(version: str, value: bytes, made: bytes) -> None:
    given = record(version, value)
    converted, fault = read(given)
    assert (converted.value, fault) == (made, "")
    is_converted = made != value
    now = record("1.2" if is_converted else version, made)
    assert converted == now, "key, time, offset and headers stay, except for those that name the schema"


def test_a_version_without_a_converter_uses_the_next_converter() -> None:
    last = {"1.1": CONVERT["1.1"]}
    spec = replace(SPEC, schema=replace(SPEC.schema, convert=last))
    converted, fault = read(record("1.0", b'{"id":1,"price":2,"currency":"EUR"}'), spec)
    assert (json.loads(converted.value or b"")["cents"], fault) == (200, "")


def test_an_older_major_version_is_converted_if_it_has_a_converter() -> None:
    schema = TopicSchema('{"type": "string"}', "2.0", convert={"1.4": "select name as value from records"})
    spec = TopicSpec("orders", schema=schema, accepts=(2,))
    wrong = read(record("1.2", b'{"name":"ann"}'), spec)
    assert "the result does not match the schema (it must be string" in wrong[1] and wrong[0].value == b'{"name":"ann"}'
    as_object = replace(schema, text='{"required": ["value"]}')
    assert read(record("1.2", b'{"name":"ann"}'), replace(spec, schema=as_object))[0].value == b'{"value":"ann"}'
    assert "accepts only 2" in read(record("1.5", b"{}"), spec)[1], "later than all that have one"


@pytest.mark.parametrize(
    ("sql", "told"),
    [
        (
            "select id from records",
            "the result does not match the schema (it must contain ['cents', 'currency'] properties",
        ),
        ("select * from records where id > 5", "the query must return one record, but returned 0"),
        ("select * from records union all select * from records", "the query must return one record, but returned 2"),
        ("select *, 'x' as key from records", "the query changes the key, time or headers"),
        ("select json_extract('{', '$.a') as a from records", "malformed JSON"),
    ],
)
def test_a_failed_conversion_reports_its_reason(sql: str, told: str) -> None:
    spec = replace(SPEC, schema=replace(SPEC.schema, convert={"1.1": sql}))
    given = record("1.1", b'{"id":1}')
    converted, fault = read(given, spec)
    assert (
        converted is given and fault.startswith("cannot convert the record from version 1.1 to 1.2: ") and told in fault
    )


def test_a_changed_converter_applies_to_the_next_record() -> None:
    reader, given = ReadRecords(), record("1.1", b'{"price":1,"currency":"EUR"}')
    assert b'"cents":100' in (reader.usable(given, SPEC)[0].value or b"")
    dearer = replace(SPEC.schema, convert={"1.1": "select currency, price * 200 as cents from records"})
    assert b'"cents":200' in (reader.usable(given, replace(SPEC, schema=dearer))[0].value or b"")


# --- the declaration


def configured(folder: Path, version: str, convert: dict[str, str], **more: Any) -> dict[str, TopicSpec]:
    topic = {"schema": {"file": "orders.json", "convert": convert, **more}}
    (folder / "platform.yaml").write_text(f"platform: p\ntopics: {json.dumps({'orders': topic})}\n")
    required = {"1.0": ["price"], "1.1": ["price", "currency"], "1.2": ["cents", "currency"]}[version]
    (folder / "orders.json").write_text(
        json.dumps({"version": version, "required": required, "properties": {"id": {}}})
    )
    loaded = load(folder, checks=Checks.here(folder / "home"))
    assert not loaded.warnings, loaded.warnings
    keep_schemas(folder / "home", loaded.spec.topics)
    return loaded.spec.topics


def refused(folder: Path, version: str, convert: dict[str, str], **more: Any) -> str:
    with pytest.raises(ConfigError) as caught:
        configured(folder, version, convert, **more)
    return caught.value.render()


def test_a_converter_makes_old_records_compatible_with_a_new_version(tmp_path: Path) -> None:
    configured(tmp_path, "1.0", {})
    assert '`convert: {1.0: "select *, … from records"}`' in refused(tmp_path, "1.1", {})
    configured(tmp_path, "1.1", {"1.0": CONVERT["1.0"]})
    assert "is incompatible with version 1.1" in refused(tmp_path, "1.2", {"1.0": CONVERT["1.0"]})
    message = refused(tmp_path, "1.2", CONVERT, compatibility="full")
    assert "old consumers reject new records" in message and "old records may be invalid" not in message
    assert configured(tmp_path, "1.2", CONVERT)["orders"].schema.convert == CONVERT


def test_a_converter_that_reads_an_unknown_field_warns_before_apply(tmp_path: Path) -> None:
    configured(tmp_path, "1.0", {})

    def told(sql: str) -> str:
        (tmp_path / "orders.json").write_text('{"version": "1.1", "required": ["cents"]}')
        schema = {"file": "orders.json", "convert": {"1.0": sql}}
        (tmp_path / "platform.yaml").write_text(f"platform: p\ntopics: {json.dumps({'orders': {'schema': schema}})}\n")
        return "".join(warning.render() for warning in load(tmp_path, checks=Checks.here(tmp_path / "home")).warnings)

    assert told("select price * 100 as cents from records") == ""
    misspelt = told("select prize * 100 as cents from records")
    assert "version 1.0 does not define the field `prize`" in misspelt and "did you mean `price`?" in misspelt
    assert "the result lacks the required field `cents`" in told("select *, price * 100 as cent from records")


def batch(version: str, value: bytes) -> memoryview:
    return memoryview(bytearray(seal(pack([record(version, value)]), 0)))


def test_programs_may_keep_writing_convertible_versions(tmp_path: Path) -> None:
    """The topic still validates each record against its declared version."""
    for version, convert in (("1.0", {}), ("1.1", {"1.0": CONVERT["1.0"]}), ("1.2", CONVERT)):
        topic = configured(tmp_path, version, convert)["orders"]
    topic = with_converted_schemas(tmp_path / "home", topic)
    settings = settings_of({"record.schema": topic.schema.text})
    for version, value in (("1.0", b'{"price": 1}'), ("1.1", b'{"price": 1, "currency": "EUR"}')):
        assert validate(batch(version, value), settings, 10_000)
        with pytest.raises(Refused, match="cents"):
            validate(batch("", value), settings, 10_000)
        with pytest.raises(Refused, match="cents"):
            validate(batch("1.2", value), settings, 10_000)
    with pytest.raises(Refused, match="currency"):
        validate(batch("1.1", b'{"price": 1}'), settings, 10_000)


def test_schemas_that_are_too_large_for_a_setting_are_left_to_readers(tmp_path: Path) -> None:
    large = json.dumps({"required": ["price"], "title": "x" * (SCHEMA_BYTES_MAX - 5000)})
    for version in ("1.0", "1.1"):
        keep_schemas(tmp_path, {"orders": TopicSpec("orders", schema=TopicSchema(large, version))})
    topic = with_converted_schemas(tmp_path, SPEC)
    settings = settings_of({"record.schema": topic.schema.text})
    assert validate(batch("1.0", b"{}"), settings, 10_000)
    with pytest.raises(Refused, match="price"):
        validate(batch("1.1", b"{}"), settings, 10_000)
