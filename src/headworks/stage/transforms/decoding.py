"""Decodes source records before the transform: reads Avro, upgrades records to the current version of their topic's
schema, and attaches the field types of that schema.

Read next: `avro.py`, `records/typed_records.py`.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache

from headworks.errors import Refused
from headworks.foundation import installer
from headworks.model.records.field_types import TEXT, FieldTypes
from headworks.model.records.schema_types import schema_types
from headworks.model.specs import TopicSchema
from headworks.records.typed_records import CACHED_HEADERS_MAX, parse_types, raw_types, types_header, without_types
from headworks.stage.kafka.single_topic import SingleTopic
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Headers, Record
lazy from headworks.stage.transforms.avro import AvroDecoder

REGISTRY_VARIABLE = "AVRO_REGISTRY_URL"


class RecordDecoder:
    """`Decoder` for the source of a route."""

    def __init__(self, route: Route) -> None:
        self._topics_for = cache(SingleTopic) if route.source.is_platform_topic else None
        self._avro = avro_decoder(os.environ) if route.source.in_kafka else None

    def for_batch(self, source: str, records: Sequence[Record]) -> Callable[[Record], Record] | None:
        topics = self._topics_for(source) if self._topics_for else None
        avro = self._avro
        if topics is None or (spec := topics.declaration(source)) is None or (schema := spec.schema) is None:
            return avro
        return lambda record: with_schema_types(topics.converted(source, avro(record) if avro else record), schema)


def avro_decoder(environment: Mapping[str, str]) -> Callable[[Record], Record] | None:
    """The function that decodes Avro records, if the stage's environment has a registry."""
    if not (url := environment.get(REGISTRY_VARIABLE)):
        return None
    if not url.startswith(("http://", "https://")):
        raise Refused(f"cannot use {REGISTRY_VARIABLE}: it is not an HTTP URL", hint="use http://HOST:PORT")
    try:
        return AvroDecoder(url).decode
    except ImportError as error:
        message = "cannot decode Avro: the package fastavro is not installed"
        raise Refused(message, hint=installer.install_command("avro"), code="missing_package") from error


def target_types(route: Route) -> FieldTypes:
    """The field types that the schema of the target topic requires of a query's results."""
    name = route.target.name
    spec = SingleTopic(name).declaration(name) if route.spec.sql and route.target.is_platform_topic else None
    return schema_types(spec.schema.text) if spec and spec.schema else {}


def with_schema_types(record: Record, schema: TopicSchema) -> Record:
    """Declare the types of a topic's schema in one of its records."""
    if record.value is None:
        return record
    headers = without_types(record.headers) + _merged_header(raw_types(record), schema.text)
    return Record(record.key, record.value, headers, record.timestamp_ms, record.offset)


@lru_cache(maxsize=CACHED_HEADERS_MAX)
def _merged_header(header: bytes | None, schema: str) -> Headers:
    """The record's own types take precedence, because JSON Schema is less precise, except for formats of strings."""
    types = dict(parse_types(header))
    types |= {name: declared for name, declared in schema_types(schema).items() if types.get(name, TEXT) == TEXT}
    return types_header(types)
