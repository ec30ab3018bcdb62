"""Decodes Avro records to typed JSON, with schemas from a Confluent-compatible registry.

A record that cannot be decoded is refused and becomes a dead letter. While the registry is unavailable, records wait.

Read next: `model/records/wire_format.py`.
"""

import base64
import io
import json
from contextlib import suppress
from datetime import date, time
from functools import lru_cache
from math import isfinite
from typing import Any, NamedTuple
from urllib.parse import quote
from uuid import UUID

from fastavro import parse_schema, schemaless_reader
from fastavro.schema import SchemaParseException

from headworks.errors import NotFound, Refused, Unavailable
from headworks.foundation.http_session import open_url
from headworks.model.records.field_types import JSON, FieldType, Kind, decimal_type
from headworks.model.records.wire_format import HEAD, KEY_ID_HEADER, VALUE_ID_HEADER
from headworks.records.typed_records import TYPES_HEADER, binary_field, field_text, types_header
from headworks.stage.tls import current_outbound
from headworks.streams.log.record_batch import Headers, Record

TIMEOUT_S = 10.0
RESPONSE_BYTES_MAX = 8 * 1024 * 1024
SCHEMAS_MAX = 1000  # cached
_NOT_FOUND_CODES = (40401, 40402, 40403)  # subject, version, schema; any other 404 suggests a wrong URL
_KINDS: dict[str, Kind] = {
    "boolean": "boolean",
    "int": "int32",
    "long": "int64",
    "float": "float32",
    "double": "float64",
    "string": "text",
    "enum": "text",
    "bytes": "bytes",
    "fixed": "bytes",
}
_LOGICAL_KINDS: dict[tuple[str, str], Kind] = {
    ("string", "uuid"): "uuid",
    ("int", "date"): "date",
    ("int", "time-millis"): "time",
    ("long", "time-micros"): "time",
    ("long", "timestamp-millis"): "timestamptz",
    ("long", "timestamp-micros"): "timestamptz",
    ("long", "local-timestamp-millis"): "timestamp",
    ("long", "local-timestamp-micros"): "timestamp",
}


class _Schema(NamedTuple):
    parsed: Any
    types: Headers


class AvroDecoder:
    """Decodes with the registry at `url`, which may contain credentials for basic authentication."""

    def __init__(self, url: str) -> None:
        scheme, _, rest = url.partition("://")
        login, _, location = rest.rpartition("@")  # a password from a secret is not percent-encoded
        self._url = f"{scheme}://{location.rstrip('/')}"
        self._authorization = login and f"Basic {base64.b64encode(login.encode()).decode()}"
        self._schema = lru_cache(SCHEMAS_MAX)(self._load)
        self._key_schema = lru_cache(SCHEMAS_MAX)(self._load_for_key)

    def decode(self, record: Record) -> Record:
        """The record with its Avro key and value as JSON. Parts without a schema id are unchanged."""
        key, value, headers = record.key, record.value, dict(record.headers)
        stale, types = list[str](), Headers()
        if value is not None and (framed := _unframe(value, headers.get(VALUE_ID_HEADER))):
            try:
                schema = self._schema(framed[0])
            except NotFound as error:
                raise Refused(error.message) from error
            if schema:
                value, types = _read(framed[1], schema), schema.types
                stale += [VALUE_ID_HEADER, TYPES_HEADER]
        framed = None if key is None else _unframe(key, headers.get(KEY_ID_HEADER))
        if framed and (schema := self._key_schema(framed[0])):
            with suppress(Refused):  # a binary key, such as a big-endian integer, may only resemble Avro
                key = _read(framed[1], schema)
                stale.append(KEY_ID_HEADER)
        kept = tuple(header for header in record.headers if header[0] not in stale)
        return Record(key, value, kept + types, record.timestamp_ms, record.offset)

    def _load_for_key(self, path: str) -> _Schema | None:
        try:
            return self._load(path)
        except NotFound, Refused:
            return None

    def _load(self, path: str) -> _Schema | None:
        """None for a JSON Schema, whose records need no decoding."""
        entry, named = self._get(path), dict[str, Any]()
        if (kind := entry.get("schemaType", "AVRO")) == "JSON":
            return None
        if kind != "AVRO":
            raise Refused(f"cannot decode a {kind} record; only Avro and JSON are supported")
        try:
            parsed = self._parse(entry, named, set())
        except (SchemaParseException, ValueError, LookupError, TypeError, RecursionError) as error:
            raise Refused(f"cannot parse the Avro schema {path}: {error}") from error
        fields = parsed.get("fields", ()) if isinstance(parsed, dict) else ()
        return _Schema(parsed, types_header({field["name"]: _type_of(field["type"], named) for field in fields}))

    def _parse(self, entry: dict[str, Any], named: dict[str, Any], loaded: set[str]) -> Any:
        for reference in entry.get("references") or ():
            path = f"subjects/{quote(reference['subject'], safe='')}/versions/{int(reference['version'])}?deleted=true"
            if path not in loaded:
                loaded.add(path)
                self._parse(self._get(path), named, loaded)
        return parse_schema(json.loads(entry["schema"]), named)

    def _get(self, path: str) -> dict[str, Any]:
        failure, url = f"cannot use the schema registry at {self._url}", f"{self._url}/{path}"
        try:
            with open_url(url, TIMEOUT_S, current_outbound(), authorization=self._authorization) as response:
                entry = _json_object(response.read(RESPONSE_BYTES_MAX))
        except Unavailable as error:
            raise Unavailable(f"{failure}: {error.message}", hint=error.hint) from error
        except ValueError as error:
            raise Unavailable(f"{failure}: {error}") from error
        if response.status >= 300:
            if entry.get("error_code") in _NOT_FOUND_CODES:
                raise NotFound(f"cannot find {path} in the schema registry at {self._url}")
            raise Unavailable(f"{failure}: {response.status_text}")
        if "schema" not in entry:
            raise Unavailable(f"{failure}: the response contains no schema")
        return entry


def _json_object(body: bytes) -> dict[str, Any]:
    """Empty for any other body."""
    with suppress(ValueError):
        if isinstance(value := json.loads(body), dict):
            return value
    return {}


def _unframe(data: bytes, header: bytes | None) -> tuple[str, bytes] | None:
    """The schema's path in the registry, and the payload."""
    if header and header[0] == 1 and len(header) >= 17:
        return f"schemas/guids/{UUID(bytes=header[1:17])}", data
    prefix, payload = (header, data) if header else (data[:HEAD], data[HEAD:])
    if len(prefix) >= HEAD and prefix[0] == 0 and (schema_id := int.from_bytes(prefix[1:HEAD], signed=True)) > 0:
        return f"schemas/ids/{schema_id}", payload
    return None


def _read(payload: bytes, schema: _Schema) -> bytes | None:
    if schema.parsed == "bytes":  # Confluent's serializers write these without a length
        return payload
    stream = io.BytesIO(payload)
    try:
        value = _as_json(schemaless_reader(stream, schema.parsed, None))
    except (EOFError, ValueError, LookupError, ArithmeticError, RecursionError, MemoryError) as error:
        raise Refused(f"cannot decode the Avro record: {str(error) or 'it is truncated'}") from error
    if stream.tell() != len(payload):
        raise Refused("cannot decode the Avro record: it is longer than its schema allows")
    return None if value is None else field_text(value).encode()


def _as_json(value: Any) -> Any:
    match value:
        case dict():
            return {name: _as_json(item) for name, item in value.items()}
        case list():
            return [_as_json(item) for item in value]
        case bytes():
            return binary_field(value)
        case float() if not isfinite(value):
            return json.dumps(value)
        case date() | time():
            return value.isoformat()
        case UUID():
            return str(value)
    return value


def _type_of(schema: Any, named: dict[str, Any]) -> FieldType:
    if isinstance(schema, list):
        branches = [branch for branch in schema if branch != "null"]
        return _type_of(branches[0], named) if len(branches) == 1 else JSON
    if isinstance(schema, str):
        schema = named.get(schema, {"type": schema})
    name, logical = schema["type"], schema.get("logicalType", "")
    if name == "array":
        element = _type_of(schema["items"], named)
        return JSON if element == JSON or element.is_array else element._replace(is_array=True)
    if logical == "decimal" and name in ("bytes", "fixed"):
        return decimal_type(schema.get("precision", 0), schema.get("scale", 0))
    return FieldType(_LOGICAL_KINDS.get((name, logical)) or _KINDS.get(name, "json"))
