"""The wire format of Kafka's serializers: a zero byte, a four-byte schema ID, then the value.

Only `hw schema-registry` can resolve an ID, but a JSON object or array is readable without it. Newer serializers can
put the ID in a header instead.
"""

import msgspec

HEAD = 5
KEY_ID_HEADER, VALUE_ID_HEADER = "__key_schema_id", "__value_schema_id"


def schema_id(value: bytes) -> bytes:
    """The schema prefix of a JSON object or array; empty for all other values."""
    return value[:HEAD] if value[:1] == b"\0" and _is_json(value[HEAD:]) else b""


def without_schema_id(value: bytes) -> bytes:
    """Strip the schema prefix from a JSON object or array. Other values are returned unchanged."""
    return value[HEAD:] if value[:1] == b"\0" and _is_json(value[HEAD:]) else value


def _is_json(data: bytes) -> bool:
    """The first byte is not enough: Avro encodes -62 as `{` and -46 as `[`."""
    if data[:2] == b'{"' and data[-1:] == b"}":  # also accepts NaN, which Python emits
        return True
    try:
        return data[:1] in (b"{", b"[") and msgspec.json.decode(data, type=msgspec.Raw) is not None
    except msgspec.DecodeError, ValueError, RecursionError:
        return False
