"""The form in which Kafka's serializers write records: a zero byte, the id of the schema in four bytes, then the value.

Only `hw schema-registry` knows what an id means. But a JSON object or array can be read without it. Newer serializers
can put the id into a header instead.
"""

from __future__ import annotations

import msgspec

HEAD = 5
KEY_ID_HEADER, VALUE_ID_HEADER = "__key_schema_id", "__value_schema_id"


def schema_id(value: bytes) -> bytes:
    """What stands before a JSON object or array to name its schema; empty for all other values."""
    return value[:HEAD] if value[:1] == b"\0" and _is_json(value[HEAD:]) else b""


def without_schema_id(value: bytes) -> bytes:
    """The JSON object or array behind the id of its schema; other values as they are."""
    return value[HEAD:] if value[:1] == b"\0" and _is_json(value[HEAD:]) else value


def _is_json(data: bytes) -> bool:
    """The first byte does not decide: Avro writes -62 as `{`, and -46 as `[`."""
    if data[:2] == b'{"' and data[-1:] == b"}":  # also with NaN, which Python writes
        return True
    try:
        return data[:1] in (b"{", b"[") and msgspec.json.decode(data, type=msgspec.Raw) is not None
    except (msgspec.DecodeError, ValueError, RecursionError):
        return False
