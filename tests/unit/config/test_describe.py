"""Every key of the schema has a description, and appears in the example and the generated files."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import pytest

from headworks.config import Checks, explain, json_schema, load
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.yaml_nodes import MappingNode, plain, read
from headworks.config.schema.describe import generated
from headworks.config.schema.field_lookup import fields_of, section_of
from headworks.config.schema.platform import Application, Platform
from headworks.config.schema.section import Section
from headworks.errors import NotFound

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples" / "reference"
FILES = {
    "platform.yaml": "platform",
    "common.yaml": "platform",
    "cluster.yaml": "platform",
    "broker.yaml": "platform",
    "reports/app.yaml": "app",
}


def shapes(start: type[Section]) -> Iterator[type[Section]]:
    """A model and all models that its fields hold."""
    seen: list[type[Section]] = [start]
    for shape in seen:
        yield shape
        for field in fields_of(shape).values():
            inner = _inner(field.annotation)
            if inner is not None and inner not in seen:
                seen.append(inner)


def _inner(annotation: Any) -> type[Section] | None:
    from typing import get_args

    section = section_of(annotation)
    return section or next((candidate for candidate in map(_inner, get_args(annotation)) if candidate), None)


SHAPES = sorted({*shapes(Platform), *shapes(Application)}, key=lambda shape: shape.__name__)


def document(name: str) -> MappingNode:
    report = Report()
    node = read((EXAMPLE / name).read_bytes(), name, report)
    assert isinstance(node, MappingNode) and not report.errors
    return node


def keys(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield str(key)
            yield from keys(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from keys(inner)


def test_the_schema_walk_finds_the_models() -> None:
    shape_names = {shape.__name__ for shape in SHAPES}
    assert {"Platform", "Service", "Task", "Trigger", "Ready", "Restart", "Logs"} <= shape_names


@pytest.mark.parametrize("shape", SHAPES, ids=lambda shape: shape.__name__)
def test_every_key_is_described_and_appears_in_the_example(shape: type[Section]) -> None:
    shown = {key for name in FILES for key in keys(plain(document(name)))}
    shown |= {"image", "entrypoint", "mounts", "devices", "shm_size", "fields", "hosts", "tags", "writable", "outbound"}
    in_comments = ("UnitLimits", "ContainerMount", "Backup", "OutboundConnections", "AcmeSettings", "Writable")
    if shape.__name__ in in_comments:  # so that the example runs anywhere
        shown |= set((EXAMPLE / "platform.yaml").read_text().replace(":", " ").replace("{", " ").split())
    for name, field in fields_of(shape).items():
        assert field.description and field.description.endswith("."), f"{shape.__name__}.{name} has no description"
        # These appear in the example in their short form: `ready: spawned`, `trigger: on-start`.
        assert name in shown | {"spawned"}, f"`{name}` ({shape.__name__}) is not in examples/reference"


def test_the_example_is_valid_and_runs_here(tmp_path: Path) -> None:
    loaded = load(EXAMPLE, checks=Checks.here(tmp_path))
    assert len(loaded.spec.units) == 20


@pytest.mark.parametrize("file", sorted(set(FILES.values())))
def test_the_json_schema_accepts_the_examples(file: str) -> None:
    schema = json_schema(file)
    jsonschema.Draft202012Validator.check_schema(schema)
    for name in (name for name, kind in FILES.items() if kind == file):
        errors = list(jsonschema.Draft202012Validator(schema).iter_errors(_values(document(name))))
        assert not errors, f"{name}: {errors[0].message}"


def test_the_json_schema_rejects_a_misspelt_key() -> None:
    wrong = {"platform": "p", "services": {"web": {"comand": ["sh"]}}}
    assert not jsonschema.Draft202012Validator(json_schema()).is_valid(wrong)


def test_the_json_schema_restricts_placement_by_file_type() -> None:
    for node in ("any", "edge-1", ["edge-1", "edge-2"], {"site": "north", "rack": 12}):
        units = {"services": {"web": {"command": ["sh"], "node": node}}}
        assert jsonschema.Draft202012Validator(json_schema("app")).is_valid({"app": "a", **units})
        assert not jsonschema.Draft202012Validator(json_schema()).is_valid({"platform": "p", **units})


def test_the_json_schema_accepts_short_forms() -> None:
    units = {"a": {"depends_on": ["web"], "env_file": ".env", "finish_by": "06:00", "trigger": {"after": "b"}}}
    for short in ("web", ["web"], {"web": "ready"}, {"web": {"follow": "restart"}}):
        units["b"] = {"depends_on": short, "trigger": {"after": ["a"]}}
        validator = jsonschema.Draft202012Validator(json_schema())
        assert not [error.message for error in validator.iter_errors({"platform": "p", "tasks": units})]
    units["b"] = {"depends_on": {"web": "follow"}}
    assert not validator.is_valid({"platform": "p", "tasks": units})


@pytest.mark.parametrize(
    ("field", "taken"),
    [
        ("env_file", "string, map or list of these"),
        ("finish_by", "string or map"),
        ("restart", "one of never, on-failure, always; or map"),
        ("services.web.env", "map of names to string"),
        ("trigger.every", "duration"),
        (
            "services.web.node",
            "one of any, every; string; list of string; map of names to string; "
            "or map of names to map of names to string",
        ),
    ],
)
def test_explain_names_the_short_forms(field: str, taken: str) -> None:
    assert f"  type: {taken}\n" in f"{explain(field)}\n"


def _values(node: Any) -> Any:
    """The document as an editor's YAML reader sees it."""
    from headworks.config.reading.yaml_nodes import SequenceNode

    if isinstance(node, MappingNode):
        return {key: _values(inner) for key, inner in node.entries.items()}
    return [_values(item) for item in node.items] if isinstance(node, SequenceNode) else node.value


def test_generated_files_are_up_to_date() -> None:
    outdated = [name for name, text in generated().items() if (ROOT / name).read_text(encoding="utf-8") != text]
    assert not outdated, "run `python -m headworks.config.schema.describe .`"


def test_explain_finds_fields_by_their_path() -> None:
    text = explain("services.*.restart.policy")
    assert "When a service is restarted after it exits" in text and "on-abnormal" in text
    assert explain("restart.policy").splitlines()[1:] == text.splitlines()[1:]
    assert explain("services.restart.policy").splitlines()[1:] == text.splitlines()[1:]
    assert explain("stages.device_interval").splitlines()[1:] == explain("stages.a.device_interval").splitlines()[1:]
    assert "default: 10s" in explain("tasks.report.stop.grace")
    assert "second" in explain("cron") and "skip" in explain("overlap"), "fields of a trigger"
    assert "`fail` stops restarting" in explain("classes.steady.restart")
    assert "services" in explain()


def test_every_field_can_be_explained() -> None:
    for name in fields_of(Platform):
        assert explain(name)
    for kind in ("services", "tasks"):
        shape = section_of(fields_of(Platform)[kind].annotation.__args__[1])  # type: ignore[union-attr]
        assert shape is not None
        for name, field in fields_of(shape).items():
            assert str(field.description) in explain(f"{kind}.x.{name}")


def test_the_reference_covers_every_key() -> None:
    page = generated()["docs/reference/configuration.md"]
    for shape in SHAPES:
        for name, field in fields_of(shape).items():
            rows = [row for row in page.splitlines() if row.startswith(f"* `{name}`")]
            assert any(row.endswith(f": {field.description}") for row in rows), f"{shape.__name__}.{name}"


def test_required_keys_are_marked() -> None:
    page = generated()["docs/reference/configuration.md"]
    for shape in SHAPES:
        for name, field in fields_of(shape).items():
            if field.is_required():
                assert f"; required): {field.description}" in page, f"`{name}` ({shape.__name__}) looks optional"
    assert "* `time` (string; required): " in page and "* `timeout` (duration; default `1s`): " in page
    assert "\n  required" in explain("tasks.load.finish_by.time") and "required" not in explain("tasks.load.timeout")


def test_explain_refuses_unknown_fields() -> None:
    for path, hint in {
        "services.*.restart.polcy": "did you mean `policy`?\nallowed: backoff, ",
        "trigger.evry": "did you mean `every`?\nallowed: after, ",
        "tasks.load.trigger.data.topc": "did you mean `topic`?",
        "restart.restart": "allowed: backoff, ",
        "servces": "did you mean `services`?",
        "evry": "did you mean `every`?",
        "qqq": "run `hw explain` to list the top-level keys",
        "trigger.every.often": "`trigger.every` has no nested keys",
    }.items():
        with pytest.raises(NotFound) as caught:
            explain(path)
        assert hint in caught.value.hint, path


def test_the_config_package_is_imported_lazily() -> None:
    code = (
        "import sys; from headworks.config import ConfigError, expand_unit, plan, platform_name;"
        f"assert platform_name({str(EXAMPLE)!r}) == 'reference';"
        "print([name for name in ('pydantic', 'yaml') if name in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.strip() == "[]"
