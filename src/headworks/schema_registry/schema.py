"""Schema types, with their validation and compatibility checks. Pure."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple
from uuid import UUID

lazy import fastavro

from headworks.config.building.schema_evolution import unreadable_records
from headworks.foundation import installer
from headworks.model.records.record_schema import schema_fault
from headworks.schema_registry.json_references import Bundle, UnknownReference
lazy from headworks.schema_registry.avro_changes import unreadable

AVRO, JSON = "AVRO", "JSON"
KINDS = (AVRO, JSON)
CHARS_MAX = 900_000  # a topic record is limited to a megabyte


class InvalidSchema(Exception):
    """The schema is invalid. The message gives the reason."""


class MissingReference(InvalidSchema):
    """A referenced schema is not registered, or has not been read yet."""


class Reference(NamedTuple):
    """The `name` by which a schema is referenced, and the subject and version where it is registered."""

    name: str
    subject: str
    version: int


class Schema:
    """A parsed schema. `used` holds the schemas of `references`, in the same order."""

    def __init__(self, kind: str, text: str, references: Sequence[Reference] = (), used: Sequence[Schema] = ()) -> None:
        self.kind, self.references, self._used = kind, tuple(references), tuple(used)
        try:
            parsed = json.loads(text)
        except (ValueError, RecursionError) as error:
            if kind != AVRO or not text.isidentifier():  # `string` stands for `"string"`
                raise InvalidSchema(f"it is not JSON: {error}") from None
            parsed = text
        self.content = _normalize_avro(parsed) if kind == AVRO else parsed
        self.text = json.dumps(self.content, separators=(",", ":"), ensure_ascii=False)

    @cached_property
    def identity(self) -> tuple[Any, ...]:
        """A key that is equal for schemas that differ only in key order and whitespace."""
        return self.kind, json.dumps(self.content, sort_keys=True), self.references

    @property
    def guid(self) -> str:
        """A UUID derived solely from the schema."""
        return str(UUID(bytes=hashlib.blake2b(json.dumps(self.identity).encode(), digest_size=16).digest(), version=5))

    def check(self) -> None:
        """Raise `InvalidSchema` if the schema cannot be used to validate or read records."""
        if len(self.text) > CHARS_MAX:
            raise InvalidSchema(f"it is longer than {CHARS_MAX:,} characters")
        if other := next((used for used in self._used if used.kind != self.kind), None):
            raise InvalidSchema(f"a schema of type {self.kind} cannot refer to one of type {other.kind}")
        if self.kind == AVRO:
            _ = self.avro
        elif problem := schema_fault(self.whole):
            raise InvalidSchema(problem)

    @cached_property
    def whole(self) -> Any:
        """The JSON Schema, bundled with the schemas that it references."""
        bundle, pointers = Bundle(), dict[tuple[Any, ...], str]()

        def used_by(schema: Schema) -> dict[str, str]:
            by_name = {}
            for reference, referenced in zip(schema.references, schema._used, strict=True):
                if referenced.identity not in pointers:
                    pointers[referenced.identity] = bundle.add(referenced.content, used_by(referenced))
                by_name[reference.name] = pointers[referenced.identity]
            return by_name

        try:
            return bundle.whole(self.content, used_by(self))
        except UnknownReference as error:
            raise InvalidSchema(f"it refers to {error}, which is not among its `references`") from None

    def _collect(self, collected: dict[tuple[Any, ...], Schema]) -> None:
        """Add the transitive references to `collected`, dependencies first."""
        for referenced in self._used:
            if referenced.identity not in collected:
                referenced._collect(collected)
                collected[referenced.identity] = referenced

    @cached_property
    def avro(self) -> tuple[Any, Mapping[str, Any]]:
        """The Avro schema with fully qualified names, and its named types."""
        try:
            parse_schema = fastavro.parse_schema
        except ImportError as error:
            message = (
                f"the package fastavro is not installed where the registry runs: {installer.install_command('avro')}"
            )
            raise InvalidSchema(message) from error
        named: dict[str, Any] = {}
        try:
            used = dict[tuple[Any, ...], Schema]()
            self._collect(used)
            for referenced in used.values():
                parse_schema(referenced.content, named)
            return parse_schema(self.content, named), named
        except Exception as error:  # fastavro raises many exception types
            raise InvalidSchema(str(error) or type(error).__name__) from None

    def changes_that_hide(self, writer: Schema) -> list[str]:
        """The reasons why this schema may fail to read records of `writer`. Empty if it is compatible."""
        if self.kind != writer.kind:
            return [f"the data is written as {writer.kind} but read as {self.kind}"]
        if self.kind == JSON:
            return unreadable_records(self.whole, writer.whole)
        return unreadable(self.avro, writer.avro)


def _normalize_avro(avro: Any) -> Any:
    """Normalize an Avro schema by reducing `{"type": "string"}` to `"string"`."""
    if isinstance(avro, list):
        return [_normalize_avro(branch) for branch in avro]
    if not isinstance(avro, dict):
        return avro
    if avro.keys() == {"type"} and isinstance(avro["type"], str):
        return avro["type"]
    normalized = {
        key: _normalize_avro(value) if key in ("type", "items", "values") else value for key, value in avro.items()
    }
    fields = normalized.get("fields")
    if isinstance(fields, list):
        normalized["fields"] = [
            {**field, "type": _normalize_avro(field["type"])} if isinstance(field, dict) and "type" in field else field
            for field in fields
        ]
    return normalized
