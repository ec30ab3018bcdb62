"""Turns captured rows into records with the same JSON and types as those of a polled table.

Rows are converted column by column, which keeps most of the work out of Python loops.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter, itemgetter
from typing import Any, get_args

import msgspec

from headworks.connectors.postgresql.runtime.captured_tables import CapturedColumn
from headworks.connectors.postgresql.runtime.pgoutput import Values
from headworks.model.records.field_types import FRACTIONAL, INTEGER_BITS, JSON, JSON_NULL, FieldType
from headworks.records.captured_changes import (
    END_KEY,
    TABLE_HEADER,
    CapturedChange,
    Operation,
    change_header,
    change_of,
    deletion_of,
    key_prefix,
    with_change,
)
from headworks.records.truncation import TRUNCATE, truncate_marker
from headworks.records.typed_records import types_header
from headworks.streams.log.record_batch import Record

# The table, the operation, a row (None for a marker), the time, and the LSN and count of the position after it.
Event = tuple["RecordEncoder", Operation, Values | None, int, int, int]
ServerConversion = Callable[[CapturedColumn, Sequence[bytes | None]], list[tuple[str, bool]]]
_JSON_OIDS = (114, 3802)
_NUMBERS = {None: b"null", b"NaN": b'"NaN"', b"Infinity": b'"Infinity"', b"-Infinity": b'"-Infinity"'}
_BOOLEANS = {None: b"null", b"t": b"true", b"f": b"false"}
_WHOLE_HOURS = re.compile(rb'(?<=[+-]\d\d)(?="| BC")')
_LOOKS_LIKE_JSON = re.compile(rb'(?:\xef\xbb\xbf)?\s*["{]')
_encoder = msgspec.json.Encoder()


class RecordEncoder:
    """Encodes rows that have these columns. `table` is empty unless the records must name their table."""

    def __init__(
        self, columns: Sequence[CapturedColumn], key: Sequence[str], to_json: ServerConversion, table: str
    ) -> None:
        self._columns, self._key, self._to_json = columns, key, to_json
        self._types = {column.name: column.type for column in columns}
        self._key_indexes = [list(self._types).index(name) for name in key]
        self._prefix = key_prefix(table)
        origin = ((TABLE_HEADER, table.encode()),) if table else ()
        self._headers = {
            op: (*types_header(self._types), *change_header(CapturedChange(op, tuple(key))), *origin)
            for op in get_args(Operation)
        }
        self._template, self._key_template = _template(list(self._types)), _template(key)
        self.key_of = itemgetter(*self._key_indexes)

    def marker(self, op: Operation, time_ms: int, offset: int) -> Record:
        """The record for TRUNCATE, or for the beginning or end of a snapshot."""
        if op == "end":
            return as_last(Record(self._prefix + END_KEY, None, self._headers[op], time_ms, offset))
        marker = truncate_marker(self._key, time_ms, offset)
        return marker._replace(key=self._prefix + TRUNCATE.encode(), headers=marker.headers + self._headers[op])

    def records(self, events: Sequence[Event], offsets: Iterable[int]) -> list[Record]:
        """The records for events with rows."""
        _, operations, rows, times_ms, _, _ = zip(*events, strict=True)
        texts, overrides = list(zip(*rows, strict=True)), dict[int, dict[str, FieldType]]()
        fields = [self._json(column, text, overrides) for column, text in zip(self._columns, texts, strict=True)]
        pairs = zip(operations, zip(*fields, strict=True), strict=True)
        values = [None if op == "delete" else self._template % row for op, row in pairs]
        headers = [self._headers[op] for op in operations]
        for index, types in overrides.items():
            headers[index] = types_header(self._types | types) + headers[index][1:]
        keys = self._keys(texts, fields)
        if self._prefix:
            keys = [self._prefix + key for key in keys]
        records = list(map(Record, keys, values, headers, times_ms, offsets))
        for index, row in enumerate(rows) if "delete" in operations else ():
            if operations[index] == "delete" and row.count(self.key_of(row)) > 1:
                change = deletion_of(dict(zip(self._types, row, strict=True)), self._key)
                records[index] = with_change(records[index], change)
        return records

    def _keys(self, texts: Sequence[Sequence[Any]], fields: Sequence[Sequence[bytes]]) -> Sequence[bytes]:
        """A plain value where a table target reads it back unambiguously, and otherwise an object."""
        first, *others = self._key_indexes
        name, kind = self._key[0].casefold(), str(self._columns[first].type)
        if not others and (name == "key" or kind in (*INTEGER_BITS, "uuid")):
            return texts[first]
        if not others and kind == "text":
            pairs = zip(texts[first], fields[first], strict=True)
            return [field if _LOOKS_LIKE_JSON.match(text) else text for text, field in pairs]
        return [self._key_template % key for key in zip(*(fields[index] for index in self._key_indexes), strict=True)]

    def _json(
        self, column: CapturedColumn, texts: Sequence[Any], overrides: dict[int, dict[str, FieldType]]
    ) -> list[bytes]:
        """Convert one column, and add the rows in which it has another type to `overrides`."""
        if not column.type.is_array and column.type != JSON:
            return _scalars(column.type.kind, texts)
        if column.type_oid in _JSON_OIDS:
            documents = [(text or b"null", False) for text in texts]
        else:
            documents = [(document.encode(), is_nested) for document, is_nested in self._to_json(column, texts)]
        for index, (document, is_nested) in enumerate(documents):
            if is_nested or (texts[index] is not None and document.strip() == b"null"):
                overrides.setdefault(index, {})[column.name] = JSON if is_nested else JSON_NULL
        return [document for document, _ in documents]


def records_of(events: Sequence[Event], start: int) -> list[Record]:
    """The records for consecutive events, from the offset `start`. The rows of each table are encoded together."""
    records = list[Record]()
    row_offsets = defaultdict[RecordEncoder, list[int]](list)
    for offset, (encoder, op, row, time_ms, _, _) in enumerate(events, start):
        if row is None:
            records.append(encoder.marker(op, time_ms, offset))
        else:
            row_offsets[encoder].append(offset)
    for encoder, offsets in row_offsets.items():
        records += encoder.records([events[offset - start] for offset in offsets], offsets)
    return sorted(records, key=attrgetter("offset"))


def as_last(record: Record) -> Record:
    """Flag a record as the last one of its snapshot."""
    change = change_of(record)
    return with_change(record, change and msgspec.structs.replace(change, last=True))


def _scalars(kind: str, texts: Sequence[Any]) -> list[bytes]:
    if kind in INTEGER_BITS or kind in FRACTIONAL:
        return list(map(_NUMBERS.get, texts, texts))
    if kind == "boolean":
        return [_BOOLEANS[text] for text in texts]
    if kind in ("timestamp", "timestamptz"):
        texts = [text and text.replace(b" ", b"T", 1) for text in texts]
    lines = _encoder.encode_lines([None if text is None else text.decode() for text in texts])
    return (_WHOLE_HOURS.sub(b":00", lines) if kind == "timestamptz" else lines).split(b"\n")[:-1]


def _template(names: Sequence[str]) -> bytes:
    return b"{" + b",".join(_encoder.encode(name).replace(b"%", b"%%") + b":%b" for name in names) + b"}"
