"""Converts records of older schema versions as they are read.

    schema: {file: orders.json, convert: {"1.0": "select *, 'EUR' as currency from records"}}

`model/records/schema_versions.py` selects the converters. Each record yields exactly one, which must match the schema.
Key, timestamp, offset and headers are preserved, except that `hw-version` and `hw-schema` refer to the new version.
Tombstones and records without `hw-version` are not converted. The schema id that Kafka's serializers prefix to a value
is also preserved: their clients expect one, and it identifies the writer's schema.

The log itself never changes, so a faulty converter can be corrected and its dead letters redriven.

Used by `headworks/unit/topics.py`, stages and `hw topic`. Read next: `records/sql/record_query.py`.
"""

import logging

from headworks.errors import Refused
from headworks.model.records.record_schema import record_schema
from headworks.model.records.schema_types import schema_types
from headworks.model.records.schema_versions import converters_for
from headworks.model.records.wire_format import schema_id, without_schema_id
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.records.sql.record_query import RecordQuery
from headworks.records.typed_records import without_types
from headworks.streams.client import dead_letters
from headworks.streams.log.record_batch import Record, header_text

VERSIONS_MAX = 100  # cached converter chains; bounded because producers can write any version


class RecordConverter:
    """Converts records of older versions to this schema. Not thread-safe."""

    def __init__(self, topic: str, schema: TopicSchema) -> None:
        self.schema = schema
        types = schema_types(schema.text)
        self._queries = {version: RecordQuery(sql, types) for version, sql in schema.convert.items()}
        self._topic = topic
        self._logged = set[str]()
        self._steps: dict[str, list[RecordQuery]] = {}
        self._version_headers = {
            "hw-version": schema.version.encode(),
            "hw-schema": f"{topic}/{schema.version}".encode(),
        }

    def apply(self, record: Record) -> Record:
        """Return the converted record, or the same object if no conversion applies. Raise `Refused` on failure."""
        version = header_text(record, "hw-version")
        steps = self._steps.get(version)
        if steps is None:
            if len(self._steps) >= VERSIONS_MAX:
                self._steps.clear()
            steps = self._steps[version] = converters_for(version, self._queries)
        if not steps or record.value is None:
            return record
        try:
            converted = self._converted(record, steps)
        except Refused as error:
            reason = f"{error.message}{error.hint and ' (' + error.hint + ')'}"
            raise Refused(
                f"cannot convert the record from version {version} to {self.schema.version}: {reason}"
            ) from error
        headers = tuple((name, self._version_headers.get(name, value)) for name, value in converted.headers)
        return record._replace(value=converted.value, headers=headers)

    def _converted(self, record: Record, steps: list[RecordQuery]) -> Record:
        current, metadata = record, (record.key, record.timestamp_ms, without_types(record.headers))
        for query in steps:
            results = query.apply(current)
            if query.division_warnings:
                self._log(query.division_warnings)
            if len(results) != 1:
                raise Refused(f"the query must return one record, but returned {len(results)}")
            (current,) = results
            if (current.key, current.timestamp_ms, without_types(current.headers)) != metadata:
                raise Refused("the query changes the key, time or headers")
        if current.value is None or record.value is None:
            raise Refused("the query returned no value")
        if fault := record_schema(self.schema.text).fault(current.value):
            raise Refused(f"the result does not match the schema ({fault})")
        value = without_schema_id(current.value)
        return current._replace(value=schema_id(record.value) + value if value[:1] in (b"{", b"[") else value)

    def _log(self, warnings: list[str]) -> None:
        """A converter runs in each of its topic's readers, so it has no status of its own."""
        for warning in warnings:
            if warning not in self._logged:
                self._logged.add(warning)
                logging.getLogger("headworks").warning("a converter of %s warns: %s", self._topic, warning)


class ReadRecords:
    """Converts and checks records according to their topics' current declarations. Not thread-safe."""

    def __init__(self) -> None:
        self._converters: dict[str, RecordConverter] = {}

    def converted(self, record: Record, spec: TopicSpec | None) -> Record:
        """Convert a record to its topic's current schema. Raise `Refused` on failure."""
        if spec is None or spec.schema is None or not spec.schema.convert:
            return record
        converter = self._converters.get(spec.name)
        if converter is None or converter.schema != spec.schema:
            converter = self._converters[spec.name] = RecordConverter(spec.name, spec.schema)
        return converter.apply(record)

    def usable(self, record: Record, spec: TopicSpec | None) -> tuple[Record, str]:
        """Return the converted record, and the reason why it is unusable or an empty string."""
        try:
            converted = self.converted(record, spec)
        except Refused as error:
            return record, error.message
        is_known_to_fit = converted is not record
        return converted, dead_letters.fault(converted, spec, is_known_to_fit=is_known_to_fit)
