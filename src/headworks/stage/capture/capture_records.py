"""Turns captured rows into records with the same JSON and types as those of a polled table.

Rows are converted column by column, which keeps most of the work out of Python loops.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any

import msgspec

from headworks.model.field_types import FRACTIONAL, INTEGER_BITS, JSON, JSON_NULL, FieldType
from headworks.stage.capture.capture_catalog import Column
from headworks.stage.capture.pgoutput import Values
from headworks.streams.log.record_batch import Record
from headworks.streams.truncation import truncate_marker
from headworks.streams.typed_records import types_header

# A row (None for TRUNCATE), whether it was deleted, the time, and the LSN and count of the position after it.
Event = tuple[Values | None, bool, int, int, int]
ServerConversion = Callable[[Column, Sequence[bytes | None]], list[tuple[str, bool]]]
_JSON_OIDS = (114, 3802)
_NUMBERS = {None: b"null", b"NaN": b'"NaN"', b"Infinity": b'"Infinity"', b"-Infinity": b'"-Infinity"'}
_BOOLEANS = {None: b"null", b"t": b"true", b"f": b"false"}
_WHOLE_HOURS = re.compile(rb'(?<=[+-]\d\d)(?="| BC")')
_LOOKS_LIKE_JSON = re.compile(rb'(?:\xef\xbb\xbf)?\s*["{]')
_encoder = msgspec.json.Encoder()


class RecordEncoder:
    """Encodes rows that have these columns."""

    def __init__(self, columns: Sequence[Column], key: Sequence[str], to_json: ServerConversion) -> None:
        self._columns, self._key, self._to_json = columns, key, to_json
        self._types = {column.name: column.type for column in columns}
        self._key_indexes = [list(self._types).index(name) for name in key]
        self._headers = types_header(self._types)
        self._template, self._key_template = _template(list(self._types)), _template(key)
        self.key_of = itemgetter(*self._key_indexes)

    def records(self, events: Sequence[Event], offset: int) -> list[Record]:
        """The records for consecutive events, of which only the last may be a TRUNCATE."""
        if not events:
            return []
        if events[-1][0] is None:
            marker = truncate_marker(self._key, events[-1][2], offset + len(events) - 1)
            return [*self.records(events[:-1], offset), marker]
        rows, deletions, times_ms, _, _ = zip(*events, strict=True)
        texts, overrides = list(zip(*rows, strict=True)), dict[int, dict[str, FieldType]]()
        fields = [self._json(column, text, overrides) for column, text in zip(self._columns, texts, strict=True)]
        pairs = zip(deletions, zip(*fields, strict=True), strict=True)
        values = [None if is_deleted else self._template % row for is_deleted, row in pairs]
        headers = [self._headers] * len(rows)
        for index, types in overrides.items():
            headers[index] = types_header(self._types | types)
        return list(
            map(Record, self._keys(texts, fields), values, headers, times_ms, range(offset, offset + len(rows)))
        )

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

    def _json(self, column: Column, texts: Sequence[Any], overrides: dict[int, dict[str, FieldType]]) -> list[bytes]:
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
