"""Data that an older version cannot read has a higher format number, and is not written until that is allowed."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from headworks.model.alarms.alerts import Alert
from headworks.model.codec import AppliedConfig
from headworks.model.compatibility import spec_fields
from headworks.model.events import ConfigApplied
from headworks.model.home_format import FORMAT, NEW_VALUES, needs_newer
from headworks.model.releases.releases import Deployment, Release
from headworks.model.specs import PlatformSpec, Probe, UnitSpec
from headworks.model.state import Instance, PreviousSpec, Request, TriggerState
from headworks.system.loop.state_store import Part
from support.spec_fields import field_paths

KNOWN = Path(__file__).parents[2] / "support" / "stored_words.txt"
STORED = (
    Alert, AppliedConfig, Deployment, Instance, Part, PreviousSpec, Release, Request, TriggerState, UnitSpec,
)  # fmt: skip


def words_of(schema: Any, field: str) -> Iterator[str]:
    """The string literals that a field accepts, as `Structure.field text`."""
    if isinstance(schema, dict):
        for word in schema.get("enum", [schema["const"]] if "const" in schema else []):
            yield f"{field} {word}"
        for name, inner in schema.get("properties", {}).items():
            yield from words_of(inner, f"{field}.{name}")
        for key in ("anyOf", "items", "prefixItems", "additionalProperties"):
            yield from words_of(schema.get(key), field)
    elif isinstance(schema, list):
        for inner in schema:
            yield from words_of(inner, field)


def test_each_new_literal_of_a_known_field_raises_the_format() -> None:
    """Older versions ignore new fields, but refuse the whole state if it has an unknown literal.

    Declare new values of a spec field with `NewValues`, and list those of new fields in support/stored_words.txt.
    """
    known = set(KNOWN.read_text().splitlines())
    _, schemas = msgspec.json.schema_components(STORED)
    literals = {word for name, schema in schemas.items() for word in words_of(schema, name)}
    explained = {word for number, words in NEW_VALUES.items() if number > 2 for word in words}
    for _, (*_, (struct, name)) in field_paths():
        if field := spec_fields(struct).get(name):
            explained |= {f"{struct.__name__}.{name} {value}" for added in field.new_values for value in added.values}
    fields = {word.partition(" ")[0] for word in known}
    assert {word for word in literals - known - explained if word.partition(" ")[0] in fields} == set(), "see NewValues"
    assert literals - known - explained == set(), f"new fields: add these lines to {KNOWN.name}"
    assert known - literals == set(), "older homes have these words"
    assert max(NEW_VALUES) <= FORMAT


def test_a_literal_of_a_newer_format_is_found_at_any_depth() -> None:
    unit = UnitSpec("main", "a", "service", ("a",), "/", health=Probe("log", "x"))
    event = ConfigApplied(PlatformSpec("p", {"main/a": unit}))
    assert needs_newer(event, 1) == "Probe.kind log" and needs_newer(event, FORMAT) == ""
    assert needs_newer(ConfigApplied(PlatformSpec("p", {})), 1) == ""
