"""Finds the value at a dotted path in the JSON of a record. Pure."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec

from headworks.records.typed_records import decode_fields

MISSING = object()  # unlike null, a missing field says nothing about a signal
_decode = msgspec.json.Decoder().decode


def decode_document(value: bytes | None) -> Any:
    """Any JSON value, or MISSING."""
    with suppress(ValueError, RecursionError):
        return _decode(value or b"")
    return decode_fields(value) or MISSING


def decode_documents(values: Sequence[Any]) -> list[Any]:
    """`decode_document` for each value."""
    try:
        return list(map(_decode, values))
    except ValueError, TypeError, RecursionError:
        return list(map(decode_document, values))


def decode_nested(value: Any) -> Any:
    """An archive stores objects and arrays as JSON."""
    is_document = type(value) is str and value.startswith(("{", "["))
    return document if is_document and (document := decode_document(value.encode())) is not MISSING else value


def column_at(documents: Sequence[Any], path: str) -> Sequence[Any]:
    """The value at a dotted path in each document; the documents themselves for an empty path."""
    if not path:
        return documents
    if "." not in path:
        with suppress(AttributeError):
            return [document.get(path, MISSING) for document in documents]
    if path == "value":  # as in rules and archives, it also names a bare payload
        return [document.get(path, MISSING) if type(document) is dict else document for document in documents]
    return [_lookup(document, path) for document in documents]


def _lookup(document: Any, path: str) -> Any:
    """Names may contain dots themselves."""
    if type(document) is list:
        document = {str(index): element for index, element in enumerate(document)}
    if type(document) is not dict:
        return MISSING
    if path in document:
        return document[path]
    end = -1
    while (end := path.find(".", end + 1)) >= 0:
        if path[:end] in document:
            return _lookup(document[path[:end]], path[end + 1 :])
    return MISSING
