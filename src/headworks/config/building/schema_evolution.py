"""Schema evolution: whether a reader of one schema version accepts what another version wrote. Pure.

The reader's schema must be no stricter than the writer's, so every keyword that can reject a record is compared: ranges
by their bounds, types and enums as sets, and properties one by one. Keywords that combine schemas or cannot be compared
(`oneOf`, `pattern`, `format` …) must be identical in the writer's schema or absent from the reader's. This is
conservative: it may reject a harmless change, but never accepts a harmful one.

The one exception is that properties which a schema allows without declaring them may be declared later. Otherwise no
optional field could ever be added.

A new major version may change anything. Called by `topics.py`.
"""

import re
from collections.abc import Iterator, Mapping
from math import inf
from typing import Any

from headworks.model.records.record_schema import as_draft_7

Schema = Mapping[str, Any]

DEPTH_MAX = 32
_ANYTHING: Schema = {}
_NOTHING: Schema = {"not": {}}
_MIN_KEYWORDS = ("minLength", "minItems", "minProperties", "minContains")
_MAX_KEYWORDS = ("maxLength", "maxItems", "maxProperties", "maxContains")
_EXACT_KEYWORDS = (
    "anyOf", "oneOf", "allOf", "not", "if", "then", "else", "pattern", "format", "patternProperties", "propertyNames",
    "contains", "dependencies", "dependentRequired", "dependentSchemas", "uniqueItems", "additionalItems",
    "prefixItems", "unevaluatedItems", "unevaluatedProperties", "contentEncoding", "contentMediaType",
)  # fmt: skip
_HARMLESS = {"uniqueItems": False, "additionalItems": True, "unevaluatedItems": True, "unevaluatedProperties": True}


def incompatible_changes(kind: str, old: Schema, new: Schema) -> list[str]:
    """The reasons why `new` cannot follow `old` within a major version. `kind` is backward, forward, full or none."""
    problems = []
    if kind in ("backward", "full"):
        problems += [f"{problem}, so old records may be invalid" for problem in unreadable_records(new, old)]
    if kind in ("forward", "full"):
        problems += [f"{problem}, so old consumers reject new records" for problem in unreadable_records(old, new)]
    return problems


def unreadable_records(reader: Schema, writer: Schema) -> list[str]:
    """The reasons why a record that is valid for `writer` may be invalid for `reader`."""
    reader, writer = as_draft_7(reader), as_draft_7(writer)
    return list(dict.fromkeys(_Pair(reader, writer).compare(reader, writer, "", 0)))


class _Pair:
    """Compares two root schemas, resolving their `$ref`s. Each pair is visited once, so schemas may be recursive."""

    def __init__(self, reader: Schema, writer: Schema) -> None:
        self._reader, self._writer = reader, writer
        self._compared: set[tuple[int, int]] = set()
        self._equal: set[tuple[int, int]] = set()

    def compare(self, reader: Any, writer: Any, at: str, depth: int) -> Iterator[str]:
        """Yield the reasons why the reader's subschema is stricter than the writer's. `at` is the field's path."""
        reader, writer = _resolve_refs(reader, self._reader), _resolve_refs(writer, self._writer)
        if (id(reader), id(writer)) in self._compared or writer == _NOTHING:
            return
        self._compared.add((id(reader), id(writer)))
        where = f"`{at}`" if at else "the record"
        if reader == _NOTHING:
            yield f"{where} is no longer allowed"
            return
        if depth > DEPTH_MAX:
            if not self._is_same(reader, writer):
                yield f"{where} is nested too deeply to compare"
            return
        yield from _types(reader, writer, where)
        yield from _choices(reader, writer, where)
        yield from _ranges(reader, writer, where)
        for keyword in _EXACT_KEYWORDS:
            if keyword not in reader or reader[keyword] is _HARMLESS.get(keyword):
                continue
            if keyword not in writer or not self._is_same(reader[keyword], writer[keyword]):
                yield f"{where} has a different `{keyword}`"
        yield from self._fields(reader, writer, at, depth + 1)
        yield from self._compare_undeclared(reader, writer, at, depth + 1)
        if isinstance(reader.get("items"), list):
            if not self._is_same(reader["items"], writer.get("items")):
                yield f"{where} has different `items`"
        elif "items" in reader:
            written = writer.get("items", True)
            for item in [*written, writer.get("additionalItems", True)] if isinstance(written, list) else [written]:
                yield from self.compare(reader["items"], item, f"{at}[]", depth + 1)

    def _fields(self, reader: Schema, writer: Schema, path: str, depth: int) -> Iterator[str]:
        """Compare the properties that the reader declares."""
        written = _table(writer, "properties")
        for name in _list(reader, "required"):
            if name not in _list(writer, "required"):
                yield f"`{_join(path, name)}` is required in only one version"
        for name, schema in _table(reader, "properties").items():
            candidates = [*([written[name]] if name in written else []), *_pattern_schemas(writer, name)]
            rest = writer.get("additionalProperties", True)
            if not candidates and (rest not in (True, _ANYTHING) or _resolve_refs(schema, self._reader) == _NOTHING):
                candidates = [rest]
            for candidate in candidates[:1]:  # a written value satisfies all of them, so one suffices
                yield from self.compare(schema, candidate, _join(path, name), depth)

    def _compare_undeclared(self, reader: Schema, writer: Schema, path: str, depth: int) -> Iterator[str]:
        """Compare the properties that the reader does not declare."""
        allowed = reader.get("additionalProperties", True)
        if allowed in (True, _ANYTHING):
            return
        known = _table(reader, "properties")
        for name, schema in _table(writer, "properties").items():
            if name in known or _pattern_schemas(reader, name) or _resolve_refs(schema, self._writer) == _NOTHING:
                continue
            if allowed is False:
                yield f"`{_join(path, name)}` is undefined in a version that forbids additional properties"
            else:
                yield from self.compare(allowed, schema, _join(path, name), depth)
        patterns = _table(writer, "patternProperties")
        rest = [schema for pattern, schema in patterns.items() if pattern not in _table(reader, "patternProperties")]
        for schema in [*rest, writer.get("additionalProperties", True)]:
            if _resolve_refs(schema, self._writer) == _NOTHING:
                continue
            if allowed is False:
                yield f"{f'`{path}`' if path else 'the record'} allows additional properties in only one version"
            else:
                yield from self.compare(allowed, schema, _join(path, "*"), depth)

    def _is_same(self, reader: Any, writer: Any) -> bool:
        """Whether two subschemas are equal after resolving references."""
        if isinstance(reader, dict) and isinstance(writer, dict):
            reader, writer = _resolve_refs(reader, self._reader), _resolve_refs(writer, self._writer)
            if (id(reader), id(writer)) in self._equal:
                return True
            self._equal.add((id(reader), id(writer)))
            return reader.keys() == writer.keys() and all(self._is_same(reader[key], writer[key]) for key in reader)
        if isinstance(reader, list) and isinstance(writer, list):
            return len(reader) == len(writer) and all(map(self._is_same, reader, writer))
        return _equal(reader, writer)


def _resolve_refs(schema: Any, root: Schema) -> Schema:
    """Resolve local `$ref`s, and convert boolean schemas to objects."""
    for _ in range(DEPTH_MAX):
        if not isinstance(schema, dict):
            return _NOTHING if schema is False else _ANYTHING
        if not str(schema.get("$ref", "")).startswith("#"):
            return schema
        target: Any = root
        for token in schema["$ref"].removeprefix("#").strip("/").split("/"):
            if token and isinstance(target, dict):
                target = target.get(token.replace("~1", "/").replace("~0", "~"), _ANYTHING)
        schema = target
    return _ANYTHING


def _types(reader: Schema, writer: Schema, where: str) -> Iterator[str]:
    allowed = _string_set(reader.get("type"))
    if not allowed:
        return
    if "number" in allowed:
        allowed.add("integer")
    written = _string_set(writer.get("type"))
    if not written or not written <= allowed:
        read_as = " or ".join(sorted(_string_set(reader["type"])))
        yield f"{where} is written as {' or '.join(sorted(written)) or 'any type'} but read as {read_as}"


def _choices(reader: Schema, writer: Schema, where: str) -> Iterator[str]:
    for keyword in ("const", "enum"):
        if keyword not in reader:
            continue
        allowed, written = _values(reader, keyword), _values(writer, "const") or _values(writer, "enum")
        if not written:
            yield f"{where} is restricted to a list of values in only one version"
            return
        for value in written:
            if not any(_equal(value, other) for other in allowed):
                yield f"{where} no longer allows {value!r}"


def _values(schema: Schema, keyword: str) -> list[Any]:
    if keyword not in schema:
        return []
    value = schema[keyword]
    return [value] if keyword == "const" else value if isinstance(value, list) else []


def _ranges(reader: Schema, writer: Schema, where: str) -> Iterator[str]:
    for keyword, sign in (("minimum", 1), ("maximum", -1)):
        if _limit(writer, keyword, sign) < _limit(reader, keyword, sign):
            yield f"{where} has a stricter `{keyword}`"
    for keywords, sign in ((_MIN_KEYWORDS, 1), (_MAX_KEYWORDS, -1)):
        for keyword in keywords:
            limit, written = reader.get(keyword), writer.get(keyword)
            if isinstance(limit, (int, float)) and not (
                isinstance(written, (int, float)) and sign * written >= sign * limit
            ):
                yield f"{where} has a stricter `{keyword}`"
    step, written = reader.get("multipleOf"), writer.get("multipleOf")
    if step and (not written or written % step):
        yield f"{where} has a different `multipleOf`"


def _limit(schema: Schema, keyword: str, sign: int) -> tuple[float, bool]:
    """The tightest bound on one side, and whether it is exclusive. Older drafts mark that with `true`."""
    limit, exclusive = schema.get(keyword), schema.get(f"exclusive{keyword.capitalize()}")
    bounds = [(-inf, False)]
    if isinstance(limit, (int, float)):
        bounds.append((sign * limit, exclusive is True))
    if isinstance(exclusive, (int, float)) and not isinstance(exclusive, bool):
        bounds.append((sign * exclusive, True))
    return max(bounds)


def _equal(value: Any, other: Any) -> bool:
    """JSON equality, in which `true` is not 1."""
    return isinstance(value, bool) == isinstance(other, bool) and bool(value == other)


def _pattern_schemas(schema: Schema, name: str) -> list[Any]:
    """The `patternProperties` subschemas that apply to a property."""
    return [subschema for pattern, subschema in _table(schema, "patternProperties").items() if re.search(pattern, name)]


def _string_set(value: Any) -> set[str]:
    return set(value) if isinstance(value, list) else {value} if isinstance(value, str) else set()


def _table(schema: Schema, key: str) -> Mapping[str, Any]:
    value = schema.get(key)
    return value if isinstance(value, dict) else {}


def _list(schema: Schema, key: str) -> list[str]:
    value = schema.get(key)
    return value if isinstance(value, list) else []


def _join(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name
