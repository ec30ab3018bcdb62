"""The named fields of a record, for a stage's `where:` and SQL, and their form as one line of JSON.

`hw topic tail --json`, the stdin of triggered runs and that of stage programs all use the same line format.
"""

import base64
from collections.abc import Callable
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.model.escaping import encode_json
from headworks.model.records.wire_format import HEAD, without_schema_id
from headworks.model.scheduling.predicate import parse
from headworks.records.typed_records import decode_exact, encode_exact
from headworks.streams.log.record_batch import Record


class RecordFields(dict[str, Any]):
    """A record's fields, under the names that predicates use. Key, headers and value are decoded lazily."""

    def __init__(self, partition: int, record: Record) -> None:
        super().__init__(partition=partition, offset=record.offset, time=record.timestamp_ms / 1000)
        self._record = record

    def get(self, name: str, default: Any = None) -> Any:
        """Return a field, decoding it on first access."""
        if name not in self:
            self[name] = self._read(name)
        return self[name]

    def _read(self, name: str) -> Any:
        if name == "headers":
            return {name: text_of(value) for name, value in self._record.headers}
        if name == "key":
            return text_of(self._record.key)
        if self._record.value is None:
            return None
        try:
            return msgspec.json.decode(without_schema_id(self._record.value))
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return text_of(self._record.value)

    def line(self, topic: str, **more: object) -> bytes:
        """Encode the record as JSON. `headers` keeps the last of duplicate names; `all_headers` then lists them all."""
        fields = {name: self.get(name) for name in ("partition", "offset", "time", "key", "headers", "value")}
        if len(fields["headers"]) < len(self._record.headers):
            fields["all_headers"] = [[name, text_of(value)] for name, value in self._record.headers]
        if isinstance(fields["value"], dict | list | float):  # preserve all digits
            with suppress(msgspec.DecodeError, ValueError, ArithmeticError, RecursionError):
                fields["value"] = msgspec.Raw(encode_exact(decode_exact(without_schema_id(self._record.value or b""))))
        return encode_json({"topic": topic, **fields, **more})


def record_filter(key: str, where: str) -> Callable[[int, Record], bool] | None:
    """The test for a key pattern and a condition, which takes a partition and a record; None if both are empty."""
    if not key and not where:
        return None
    try:
        condition = parse(where) if where else None
    except ValueError as error:
        raise Refused(
            f"cannot parse the condition: {error}", hint="use an expression such as `value.celsius > 80`"
        ) from error

    def test(partition: int, record: Record) -> bool:
        fields = RecordFields(partition, record)
        if key and (record.key is None or not fnmatchcase(str(fields.get("key")), key)):
            return False
        return condition is None or bool(condition(fields))

    return test


def redacted_record(record: Record, redactor: Redactor) -> Record:
    """Redact the known secrets in a record, including its binary parts."""
    key, value, headers = record.key, record.value, record.headers
    return record._replace(
        key=None if key is None else redactor.known_bytes(key),
        value=None if value is None else redactor.known_bytes(value),
        headers=tuple(
            (name, None if header_value is None else redactor.known_bytes(header_value))
            for name, header_value in headers
        ),
    )


def decoding_fault(value: bytes) -> str:
    """Return why a value is not the valid text or JSON that it appears to be, or an empty string."""
    data = without_schema_id(value)
    if data[:1] == b"\0" and len(data) > HEAD and (schema := int.from_bytes(data[1:HEAD])):
        return f"the value looks like Avro or Protobuf with schema id {schema}, but only text and JSON are decoded"
    try:
        data.decode()
        if data.startswith(b"{"):
            msgspec.json.decode(data, type=msgspec.Raw)  # validates without building objects
    except UnicodeDecodeError as error:
        return (
            f"the value is not valid UTF-8 (byte {len(value) - len(data) + error.start} is 0x{data[error.start]:02x})"
        )
    except (msgspec.DecodeError, RecursionError) as error:
        return f"the value is malformed JSON: {str(error).removeprefix('JSON is malformed: ')}"
    return ""


def text_of(data: bytes | None) -> Any:
    """Decode UTF-8, or return `{"base64": …}` for binary data."""
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}
