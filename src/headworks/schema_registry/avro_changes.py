"""Avro schema resolution: whether a reader's schema can decode data written with another. Pure.

    unreadable((reader, its types), (writer, its types))  → problems; empty if compatible

The rules follow "Schema Resolution" in the Avro specification. Schemas are in the form that fastavro's `parse_schema`
returns: names are fully qualified, and each named type is defined once and listed in the mapping.
"""

from collections.abc import Iterator, Mapping
from typing import Any

Parsed = tuple[Any, Mapping[str, Any]]

_WIDER = {
    "int": {"long", "float", "double"},
    "long": {"float", "double"},
    "float": {"double"},
    "string": {"bytes"},
    "bytes": {"string"},
}
_RECORDS = ("record", "error")


def unreadable(reader: Parsed, writer: Parsed) -> list[str]:
    """The reasons why `reader` may fail to read a record of `writer`."""
    return list(dict.fromkeys(_Pair(reader[1], writer[1]).compare(reader[0], writer[0], "")))


class _Pair:
    """The named types of both schemas. Each pair of types is compared once, which supports recursive types."""

    def __init__(self, reader: Mapping[str, Any], writer: Mapping[str, Any]) -> None:
        self._reader, self._writer = reader, writer
        self._known: dict[tuple[Any, Any], list[str]] = {}

    def compare(self, reader: Any, writer: Any, at: str) -> list[str]:
        """The incompatibilities between two types. `at` is the path of the field."""
        reader = self._reader.get(reader, reader) if isinstance(reader, str) else reader
        writer = self._writer.get(writer, writer) if isinstance(writer, str) else writer
        if not isinstance(reader, dict) or not isinstance(writer, dict):
            return list(self._problems(reader, writer, at))
        pair = reader.get("name", id(reader)), writer.get("name", id(writer))
        if pair not in self._known:
            self._known[pair] = []  # assume that recursive references are compatible
            self._known[pair] = list(self._problems(reader, writer, at))
        return self._known[pair]

    def _problems(self, reader: Any, writer: Any, path: str) -> Iterator[str]:
        if isinstance(writer, list):
            for branch in writer:
                yield from self.compare(reader, branch, path)
            return
        if isinstance(reader, list):
            tried = [self.compare(branch, writer, path) for branch in reader]
            if all(tried):
                same = [
                    problems for branch, problems in zip(reader, tried, strict=True) if _name(branch) == _name(writer)
                ]
                yield from (
                    same[0]
                    if same
                    else [f"{_describe_path(path)} may be {_name(writer)}, which is not in the reader's union"]
                )
            return
        old, new = _kind(writer), _kind(reader)
        if old != new and new not in _WIDER.get(old, ()):
            yield f"{_describe_path(path)} is written as {_name(writer)} but read as {_name(reader)}"
        elif new in _RECORDS:
            yield from self._record(reader, writer, path)
        elif new == "array":
            yield from self.compare(reader["items"], writer["items"], f"{path}[]")
        elif new == "map":
            yield from self.compare(reader["values"], writer["values"], f"{path}.*".lstrip("."))
        elif new == "enum":
            yield from _enum(reader, writer, path)
        elif new == old == "fixed" and (not _names_match(reader, writer) or reader["size"] != writer["size"]):
            old, new = (f"{_name(schema)} of {schema['size']} bytes" for schema in (writer, reader))
            yield f"{_describe_path(path)} is written as {old} but read as {new}"
        if _decimal(reader) and _decimal(writer) and _decimal(reader) != _decimal(writer):
            yield f"{_describe_path(path)} has a different precision or scale"

    def _record(self, reader: Mapping[str, Any], writer: Mapping[str, Any], path: str) -> Iterator[str]:
        if not _names_match(reader, writer):
            yield f"{_describe_path(path)} is written as {_name(writer)} but read as {_name(reader)}"
            return
        written = {field["name"]: field for field in writer["fields"]}
        for field in reader["fields"]:
            name = next((alias for alias in (field["name"], *field.get("aliases", ())) if alias in written), None)
            field_path = f"{path}.{field['name']}".lstrip(".")
            if name is not None:
                yield from self.compare(field["type"], written[name]["type"], field_path)
            elif "default" not in field:
                yield f"`{field_path}` is missing in some records and has no default"


def _enum(reader: Mapping[str, Any], writer: Mapping[str, Any], path: str) -> Iterator[str]:
    if not _names_match(reader, writer):
        yield f"{_describe_path(path)} is written as {_name(writer)} but read as {_name(reader)}"
    elif "default" not in reader and (
        missing := [symbol for symbol in writer["symbols"] if symbol not in reader["symbols"]]
    ):
        yield f"{_describe_path(path)} may be {', '.join(missing)}, which is not in the reader's enum"


def _names_match(reader: Mapping[str, Any], writer: Mapping[str, Any]) -> bool:
    """Whether the unqualified names match, or the writer's name is one of the reader's aliases."""
    return _last(reader["name"]) == _last(writer["name"]) or any(
        alias in (writer["name"], _last(writer["name"])) for alias in reader.get("aliases", ())
    )


def _kind(schema: Any) -> str:
    return str(schema["type"] if isinstance(schema, dict) else schema)


def _name(schema: Any) -> str:
    """The type's display name."""
    if isinstance(schema, list):
        return " or ".join(map(_name, schema))
    return _last(schema["name"]) if isinstance(schema, dict) and "name" in schema else _last(_kind(schema))


def _last(name: str) -> str:
    return name.rpartition(".")[2]


def _decimal(schema: Any) -> tuple[int, int] | None:
    if not isinstance(schema, dict) or schema.get("logicalType") != "decimal":
        return None
    return schema.get("precision", 0), schema.get("scale", 0)


def _describe_path(path: str) -> str:
    return f"`{path}`" if path else "the record"
