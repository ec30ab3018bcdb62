"""The words in the stored state, which earlier homes have and the previous release must be able to read."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from headworks.model.alarms.alerts import Alert
from headworks.model.releases.releases import Deployment, Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, PreviousSpec, Request, TriggerState
from headworks.system.loop.state_store import Part

KNOWN = Path(__file__).parents[2] / "support" / "stored_words.txt"
STORED = (
    Alert, Deployment, Instance, Part, PlatformSpec, PreviousSpec, Release, Request, TriggerState, UnitSpec,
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


def test_the_stored_literals_change_only_with_the_format() -> None:
    """A version ignores unknown fields, but refuses the whole state if it has an unknown literal."""
    known = set(KNOWN.read_text().splitlines())
    _, schemas = msgspec.json.schema_components(STORED)
    literals = {word for name, schema in schemas.items() for word in words_of(schema, name)}
    assert literals - known == set(), f"add these lines to {KNOWN.name}; a new value of an old field needs a new format"
    assert known - literals == set(), "older homes have these words"
