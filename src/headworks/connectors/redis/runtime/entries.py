"""Converts between records and the fields of stream entries, which are all strings. Pure.

    {"level": 1.5, "state": "run", "batch": "42"}    ⇄    level 1.5  state run  batch "42"

A field that is valid JSON is that value, and any other is a string. A string is therefore quoted only if it would
otherwise be read as something else. Fields that start with `hw-` hold the rest of the record.
"""

import base64
from collections.abc import Iterable
from contextlib import suppress

import msgspec

from headworks.model.records.field_types import BYTES
from headworks.records.typed_records import types_header
from headworks.streams.log.record_batch import Record

KEY, TIME, VALUE, TOMBSTONE = b"hw-key", b"hw-time", b"hw-value", b"hw-tombstone"
HEADER, NULL_HEADER = b"hw-header:", b"hw-null-header:"
FIELDS_MAX = 3000  # Lua passes fewer than 8,000 arguments to a command; a wider object is stored in `hw-value`
_TIME_DIGITS_MAX = 15
_NOT_JSON = (msgspec.DecodeError, ValueError, RecursionError)
_decode_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_any = msgspec.json.Decoder(msgspec.Raw).decode


def entry_fields(record: Record) -> list[bytes]:
    """The names and values of the record's entry, alternating."""
    fields = [TOMBSTONE, b""] if record.value is None else _value_fields(record.value)
    fields += [TIME, b"%d" % record.timestamp_ms]
    if record.key is not None:
        fields += [KEY, record.key]
    for name, value in record.headers:
        fields += [(NULL_HEADER if value is None else HEADER) + name.encode(), value or b""]
    return fields


def _value_fields(value: bytes) -> list[bytes]:
    with suppress(*_NOT_JSON):
        value.decode()  # msgspec does not validate the strings that it skips
        members = _decode_object(value)
        if len(members) <= FIELDS_MAX and not any(name.startswith("hw-") for name in members):
            return [part for name, raw in members.items() for part in (name.encode(), _field_text(bytes(raw)))]
    return [VALUE, value]


def _field_text(json_text: bytes) -> bytes:
    if not json_text.startswith(b'"'):
        return json_text
    unquoted = msgspec.json.decode(json_text, type=str).encode()
    return json_text if _is_json(unquoted) else unquoted


def _is_json(text: bytes) -> bool:
    try:
        return len(_decode_any(text)) == len(text)  # surrounding whitespace makes it a string
    except _NOT_JSON:
        return False


def record_of(fields: Iterable[tuple[bytes, bytes]], default_time_ms: int, offset: int) -> Record:
    """The record of an entry. No field is dropped: one that cannot have its special meaning is an ordinary field.

    So `n 10 hw-value 3` is `{"n":10,"hw-value":3}`.
    """
    own: dict[bytes, bytes] = {}
    headers: list[tuple[str, bytes | None]] = []
    ordinary: list[tuple[bytes, bytes]] = []
    for name, text in fields:
        if name not in own and (name == KEY or (name == TIME and _is_time(text))):
            own[name] = text
        elif name.startswith(HEADER) or (name.startswith(NULL_HEADER) and not text):
            headers.append((_label(name).partition(":")[2], text if name.startswith(HEADER) else None))
        else:
            ordinary.append((name, text))
    value: bytes | None
    if ordinary == [(TOMBSTONE, b"")]:
        value = None
    elif len(ordinary) == 1 and ordinary[0][0] == VALUE:
        value = ordinary[0][1]
    else:
        value, binary = _object_of(ordinary)
        headers += types_header(dict.fromkeys(binary, BYTES))
    return Record(own.get(KEY), value, tuple(headers), int(own.get(TIME, default_time_ms)), offset)


def _object_of(fields: Iterable[tuple[bytes, bytes]]) -> tuple[bytes, list[str]]:
    """The JSON object, and its members that are base64 because they are not UTF-8. A second `n` is named `n#2`."""
    members: dict[str, msgspec.Raw | str] = {}
    binary: list[str] = []
    repeats: dict[bytes, int] = {}
    for name, text in fields:
        label = _label(name)
        while label in members:
            repeats[name] = repeats.get(name, 1) + 1
            label = f"{_label(name)}#{repeats[name]}"
        try:
            string = text.decode()
            members[label] = msgspec.Raw(text) if _is_json(text) else string
        except UnicodeDecodeError:
            members[label] = base64.b64encode(text).decode()
            binary.append(label)
    return msgspec.json.encode(members), binary


def _label(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


def _is_time(text: bytes) -> bool:
    return text.removeprefix(b"-").isdigit() and len(text) <= _TIME_DIGITS_MAX
