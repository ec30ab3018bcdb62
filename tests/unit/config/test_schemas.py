"""Schema evolution rules, and the validation of records."""

import json
from pathlib import Path
from typing import Any

import pytest

from headworks.config import Checks, load
from headworks.config.building.schema_evolution import incompatible_changes
from headworks.config.reading.diagnostics import ConfigError
from headworks.errors import Refused
from headworks.model.records.record_schema import RecordSchema, as_draft_7, schema_fault
from headworks.streams.log.record_batch import Record
from headworks.streams.log.topic_settings import settings_of
from headworks.streams.log.validation import validate
from headworks.system.processes.declared_topics import keep_schemas
from support.log_batches import compressed

NUMBER, TEXT = {"type": "number"}, {"type": "string"}
OLD = {"type": "object", "required": ["a"], "properties": {"a": {"type": "integer", "maximum": 9}}}


def with_(**changed: Any) -> dict[str, Any]:
    return {**OLD, **changed}


@pytest.mark.parametrize(
    ("new", "backward", "forward"),
    [
        (with_(), True, True),
        (with_(properties={**OLD["properties"], "b": TEXT}), True, True),  # type: ignore[dict-item]
        (with_(required=["a", "b"], properties={**OLD["properties"], "b": TEXT}), False, True),  # type: ignore[dict-item]
        (with_(required=[]), True, False),
        (with_(properties={"a": {"type": "number", "maximum": 9}}), True, False),
        (with_(properties={"a": {"type": "integer", "maximum": 5}}), False, True),
        (with_(properties={"a": TEXT}), False, False),
        (with_(properties={"a": {"enum": [1, 2]}}), False, False),
    ],
)
def test_a_minor_version_allows_only_compatible_changes(new: dict[str, Any], backward: bool, forward: bool) -> None:
    assert (not incompatible_changes("backward", OLD, new)) is backward
    assert (not incompatible_changes("forward", OLD, new)) is forward
    assert (not incompatible_changes("full", OLD, new)) is (backward and forward)
    assert incompatible_changes("none", OLD, new) == []


PLAIN = {"type": "object", "properties": {"a": {}}}
TIED = {"type": "object", "properties": {"a": {"$ref": "#/definitions/a"}}, "definitions": {"a": {"maximum": 9}}}


def in_a(**words: Any) -> dict[str, Any]:
    return {"type": "object", "properties": {"a": words}}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (PLAIN, {**PLAIN, "additionalProperties": False}),
        (PLAIN, {**PLAIN, "additionalProperties": NUMBER}),
        ({**PLAIN, "additionalProperties": {}}, {**PLAIN, "additionalProperties": False}),
        ({**PLAIN, "additionalProperties": NUMBER}, {**PLAIN, "additionalProperties": {"type": "integer"}}),
        (
            {**PLAIN, "additionalProperties": NUMBER},
            {"properties": {"a": {}, "b": TEXT}, "additionalProperties": NUMBER},
        ),
        (
            {"additionalProperties": False, "patternProperties": {"^x": {}}, "properties": {"a": {}}},
            {"additionalProperties": False, "properties": {"a": {}}},
        ),
        (PLAIN, {**PLAIN, "patternProperties": {"^x": NUMBER}}),
        ({"patternProperties": {"^x": NUMBER}}, {"patternProperties": {"^x": NUMBER}, "properties": {"x1": TEXT}}),
        (PLAIN, {**PLAIN, "propertyNames": {"maxLength": 3}}),
        (PLAIN, {**PLAIN, "minProperties": 1}),
        (PLAIN, {**PLAIN, "maxProperties": 1}),
        (PLAIN, {**PLAIN, "required": ["a"]}),
        (PLAIN, {**PLAIN, "dependencies": {"a": ["b"]}}),
        (PLAIN, {**PLAIN, "dependentRequired": {"a": ["b"]}}),
        (PLAIN, {**PLAIN, "properties": {"a": {}, "b": False}}),
        (PLAIN, {**PLAIN, "not": {"required": ["b"]}}),
        (PLAIN, {**PLAIN, "oneOf": [{"required": ["a"]}, {"required": ["b"]}]}),
        (PLAIN, {**PLAIN, "anyOf": [{"required": ["a"]}]}),
        (PLAIN, {**PLAIN, "allOf": [{"required": ["a"]}]}),
        (PLAIN, {**PLAIN, "if": {"required": ["b"]}, "then": {"required": ["a"]}}),
        (in_a(**TEXT), in_a(**TEXT, format="date-time")),
        (in_a(**TEXT, format="date"), in_a(**TEXT, format="date-time")),
        (in_a(**TEXT), in_a(**TEXT, pattern="^x")),
        (in_a(**TEXT), in_a(**TEXT, minLength=1)),
        (in_a(**TEXT), in_a(**TEXT, maxLength=9)),
        (in_a(**TEXT), in_a(**TEXT, enum=["x"])),
        (in_a(**TEXT), in_a(**TEXT, const="x")),
        (in_a(enum=["x", "y"]), in_a(enum=["x"])),
        (in_a(enum=[1]), in_a(enum=[True])),
        (in_a(const="x"), in_a(const="y")),
        (in_a(**NUMBER), in_a(**NUMBER, minimum=1)),
        (in_a(**NUMBER), in_a(**NUMBER, exclusiveMaximum=1)),
        (in_a(**NUMBER, minimum=1), in_a(**NUMBER, exclusiveMinimum=1)),
        (in_a(**NUMBER, multipleOf=3), in_a(**NUMBER, multipleOf=6)),
        (in_a(**NUMBER), in_a(type="integer")),
        (in_a(type=["string", "null"]), in_a(**TEXT)),
        (in_a(type="array"), in_a(type="array", items=NUMBER)),
        (in_a(type="array"), in_a(type="array", items=False)),
        (in_a(type="array"), in_a(type="array", minItems=1)),
        (in_a(type="array"), in_a(type="array", maxItems=1)),
        (in_a(type="array"), in_a(type="array", uniqueItems=True)),
        (in_a(type="array"), in_a(type="array", contains=NUMBER)),
        (in_a(items=[{}]), in_a(items=[{}], additionalItems=False)),
        (in_a(items=[NUMBER, TEXT]), in_a(items=NUMBER)),
        (TIED, {**TIED, "definitions": {"a": {"maximum": 5}}}),
        (
            {**TIED, "properties": {"b": TIED}},
            {**TIED, "properties": {"b": TIED}, "definitions": {"a": {"maximum": 5}}},
        ),
        (
            {"oneOf": [{"$ref": "#/definitions/a"}], "definitions": {"a": {"maximum": 9}}},
            {"oneOf": [{"$ref": "#/definitions/a"}], "definitions": {"a": {"maximum": 5}}},
        ),
    ],
)
def test_narrowing_a_schema_is_not_a_minor_change(old: dict[str, Any], new: dict[str, Any]) -> None:
    assert incompatible_changes("backward", old, new), "records that fitted do not fit any more"
    assert incompatible_changes("forward", new, old), "new records do not fit what old readers know"
    assert incompatible_changes("full", old, old) == incompatible_changes("full", new, new) == []


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (PLAIN, {**PLAIN, "properties": {"a": {}, "b": TEXT}}),
        ({**PLAIN, "additionalProperties": False}, {**PLAIN, "properties": {"a": {}, "b": TEXT}}),
        ({**PLAIN, "additionalProperties": False}, {"properties": {"a": {}, "b": TEXT}, "additionalProperties": False}),
        (in_a(**TEXT, format="date", pattern="x"), in_a(**TEXT)),
        (in_a(**NUMBER, exclusiveMinimum=1), in_a(**NUMBER, minimum=1)),
        (in_a(**NUMBER, multipleOf=6), in_a(**NUMBER, multipleOf=3)),
        (in_a(type="array"), in_a(type="array", uniqueItems=False)),
        (in_a(const="x"), in_a(enum=["x", "y"])),
    ],
)
def test_widening_a_schema_is_a_minor_change(old: dict[str, Any], new: dict[str, Any]) -> None:
    assert incompatible_changes("backward", old, new) == []


def test_schemas_that_refer_to_themselves_are_compared() -> None:
    tree = {"type": "object", "properties": {"next": {"$ref": "#"}, "size": NUMBER}}
    assert incompatible_changes("full", tree, json.loads(json.dumps(tree))) == []
    assert incompatible_changes("backward", tree, {**tree, "properties": {**tree["properties"], "size": TEXT}})  # type: ignore[dict-item]


@pytest.mark.parametrize(
    ("value", "fits"),
    [
        (b'{"a": 3}', True),
        (b'{"a": 10}', False),
        (b"{}", False),
        (b"[1]", False),
        (b"{", False),
        (b"\xff", False),
        (None, True),
    ],
)
def test_records_are_validated_against_the_schema(value: bytes | None, fits: bool) -> None:
    assert (not RecordSchema(json.dumps(OLD)).fault(value)) is fits


def beside_reference(field: str = "level", **keywords: Any) -> dict[str, Any]:
    return {"properties": {field: {"$ref": "#/$defs/n", **keywords}}, "$defs": {"n": NUMBER}}


@pytest.mark.parametrize("draft", [{}, {"$schema": "https://json-schema.org/draft/2020-12/schema"}])
@pytest.mark.parametrize("field", ["level", "default", "properties"])
@pytest.mark.parametrize("keywords", [{"maximum": 5}, {"not": {"const": 99}}, {"allOf": [{"maximum": 5}]}])
def test_keywords_next_to_a_ref_are_applied(draft: dict[str, str], field: str, keywords: dict[str, Any]) -> None:
    schema = RecordSchema(json.dumps(draft | beside_reference(field, **keywords)))
    faults = [bool(schema.fault(json.dumps({field: value}).encode())) for value in (5, 99, "five")]
    assert faults == [False, True, True]


def test_a_schema_that_names_draft_7_and_constants_keep_their_meaning() -> None:
    named = {"$schema": "http://json-schema.org/draft-07/schema#", **beside_reference(maximum=5)}
    assert not RecordSchema(json.dumps(named)).fault(b'{"level": 99}')
    constant = {"$ref": "#", "maximum": 5}
    assert as_draft_7({"const": constant}) == {"const": constant}


def test_keywords_beside_a_reference_are_compared_between_versions() -> None:
    assert incompatible_changes("backward", beside_reference(maximum=9), beside_reference(maximum=5))
    assert not incompatible_changes("backward", beside_reference(maximum=5), beside_reference(maximum=9))


def test_a_schema_loads_no_other_document() -> None:
    assert "external reference" in schema_fault({"$ref": "file:///etc/passwd"})
    assert schema_fault({"$ref": "#/definitions/a", "definitions": {"a": NUMBER}}) == ""


def configuration(folder: Path, schema: dict[str, Any], home: Path) -> Any:
    (folder / "platform.yaml").write_text("version: 2\nplatform: p\ntopics: {raw: {schema: raw.json}}\n")
    (folder / "raw.json").write_text(json.dumps(schema))
    return load(folder, checks=Checks.here(home)).spec


def test_versions_of_a_schema_are_compared_with_those_that_were_applied(tmp_path: Path) -> None:
    home = tmp_path / "home"
    keep_schemas(home, configuration(tmp_path, {"version": "1.0", **OLD}, home).topics)
    stricter = with_(required=["a", "b"])
    for schema, expected in (
        (with_(title="another"), "its version is still 1.0"),
        ({"version": "1.1", **stricter}, "`b` is required in only one version"),
    ):
        with pytest.raises(ConfigError) as caught:
            configuration(tmp_path, schema, home)
        assert expected in caught.value.render()
    spec = configuration(tmp_path, {"version": "2.0", **stricter}, home)
    assert spec.topics["raw"].schema.version == "2.0"
    keep_schemas(home, spec.topics)
    with pytest.raises(ConfigError) as caught:
        configuration(tmp_path, with_(title="x"), home)
    assert "its version is still 1.0" in caught.value.render()


def test_a_schema_downgrade_reports_its_effect_on_newer_records(tmp_path: Path) -> None:
    home, wider = tmp_path / "home", {**OLD, "required": []}
    versions = {"1.0": OLD, "1.1": with_(title="same"), "1.2": wider, "2.0": {"type": "string"}}

    def warned(version: str) -> str:
        configuration(tmp_path, {"version": version, **versions[version]}, home)
        loaded = load(tmp_path, checks=Checks.here(home))
        keep_schemas(home, loaded.spec.topics)
        return "".join(warning.render() for warning in loaded.warnings)

    assert warned("1.0") == warned("1.1") == ""
    assert (
        "1.0 is older than the previously applied version 1.1" in (message := warned("1.0"))
        and "1.1 are kept and remain valid" in message
    )
    assert warned("1.1") == warned("1.2") == ""
    assert "dead-letter those that are invalid: `a` is required" in warned("1.1")
    assert warned("2.0") == ""
    assert "records of version 2.0 are kept; their compatibility is not checked" in warned("1.2")


def test_a_topic_belongs_to_all_apps(tmp_path: Path) -> None:
    (tmp_path / "platform.yaml").write_text("version: 2\nplatform: p\ninclude: [more.yaml]\ntopics: {raw: {}}\n")
    (tmp_path / "more.yaml").write_text("version: 2\napp: more\ntopics: {raw: {}}\n")
    with pytest.raises(ConfigError) as caught:
        load(tmp_path)
    assert "topic `raw` is already declared" in caught.value.render()


@pytest.mark.parametrize("codec", [0, 1, 2, 3, 4])
def test_records_are_checked_however_their_batch_is_compressed(codec: int) -> None:
    settings = settings_of({"record.schema": '{"type": "object", "required": ["level"]}'})
    for value, fits in ((b'{"level": 1}', True), (b'{"levle": 1}', False)):
        batch = memoryview(compressed([Record(None, b'{"level": 0}'), Record(None, value)], codec))
        if fits:
            assert len(validate(batch, settings, 0)) == 1
        else:
            with pytest.raises(Refused, match="cannot accept record 1 of a batch"):
                validate(batch, settings, 0)


def test_unusable_schemas_are_refused() -> None:
    with pytest.raises(Refused, match="not a valid JSON Schema"):
        settings_of({"record.schema": '{"type": "objekt"}'})
    assert settings_of({"record.schema": '{"type": "object"}'}).schema


def test_an_unknown_type_is_reported_with_its_field() -> None:
    fields = {"type": {"type": "string"}, "level": {"type": "numbr"}}  # a field may be called `type`
    assert schema_fault({"properties": fields}).startswith("unknown type `numbr` in properties.level; valid types are ")
    assert schema_fault({"properties": {"type": {"type": "string"}}}) == ""
