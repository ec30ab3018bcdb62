"""Parses the payload formats of `format`. Each yields JSON objects, with fractions as Decimal. Pure."""

import re
from codecs import BOM_UTF8
from collections.abc import Callable
from decimal import Decimal
from typing import Any
from urllib.parse import parse_qsl

from headworks.errors import Refused
from headworks.model.records.wire_format import without_schema_id
from headworks.model.signals.device_values import NUMERIC, example, number_or_text
from headworks.records.record_fields import decoding_fault
from headworks.records.sql.statements import ALONE
from headworks.records.typed_records import decode_fields

RECORDS_MAX = 10_000  # of one payload
FORM_FIELDS_MAX = 1000
Document = dict[str, Any]
_FORM = re.compile(r"[^\s,=&{\[\"][^\s,=&]*=[^\n]*")
_NAME = r"(?:\\.|[^\\ ,=])++"
_FIELD = re.compile(rf'({_NAME})=("(?:\\.|[^\\"])*+"|[^ ,"]++)')
_TAG = re.compile(rf",({_NAME})=({_NAME})")
_LINE = re.compile(
    rf"(?P<measurement>(?:\\.|[^\\ ,])++)(?P<tags>(?:{_TAG.pattern})*+) +"
    rf"(?P<fields>{_FIELD.pattern}(?:,{_FIELD.pattern})*+)(?: +(?P<time>-?[0-9]{{1,19}}))?"
)
_BOOLEANS = dict.fromkeys(("t", "T", "true", "True", "TRUE"), True)
_BOOLEANS |= dict.fromkeys(("f", "F", "false", "False", "FALSE"), False)


def documents(payload: bytes, payload_format: str) -> list[Document]:
    """The objects in a payload; a value that is not an object is the field `value`. Raises Refused."""
    return _PARSERS[payload_format or "json"](payload)


def _text(payload: bytes) -> str:
    """Without the byte order mark of Windows and the terminator of a C string."""
    try:
        return payload.removeprefix(BOM_UTF8).rstrip(b"\0 \t\r\n").lstrip().decode()
    except UnicodeDecodeError as error:
        raise Refused(decoding_fault(payload)) from error


def _json(payload: bytes) -> list[Document]:
    if (fields := decode_fields(payload, decimals=True)) is not None:
        return [fields]
    text = _text(without_schema_id(payload))
    if text[:1] in ('"', "[") or text in ("true", "false", "null"):
        fields = decode_fields(f'{{"{ALONE}":{text}}}'.encode(), decimals=True)
        if fields is not None and len(fields) == 1:
            return [fields]
    if text[:1] in ("{", "[") or "\0" in text:
        raise Refused(decoding_fault(payload) or "the value is neither JSON nor a plain value")
    return [{ALONE: number_or_text(text)}]


def _form(payload: bytes) -> list[Document]:
    if not _FORM.fullmatch(text := _text(payload)):
        raise Refused("the value is not a form such as a=1&b=2")
    fields = dict[str, list[Any]]()
    try:
        for name, value in parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=FORM_FIELDS_MAX):
            fields.setdefault(name, []).append(number_or_text(value))
    except ValueError as error:
        raise Refused(f"the value is not a form of up to {FORM_FIELDS_MAX:,} fields in UTF-8") from error
    return [{name: values if len(values) > 1 else values[0] for name, values in fields.items()}]


def influx_lines(payload: bytes) -> list[str]:
    """The lines of InfluxDB line protocol that are neither empty nor comments."""
    lines = [line for line in map(str.strip, _text(payload).split("\n")) if line and not line.startswith("#")]
    if not 0 < len(lines) <= RECORDS_MAX:
        raise Refused(f"the value must have 1 to {RECORDS_MAX:,} lines of InfluxDB line protocol")
    return lines


def _influx_point(line: str) -> Document:
    if not (match := _LINE.fullmatch(line)):
        raise Refused(f"{example(line)} is not InfluxDB line protocol")
    pairs: list[tuple[str, Any]] = [("measurement", _unescaped(match["measurement"]))]
    pairs += [(_unescaped(name), _unescaped(value)) for name, value in _TAG.findall(match["tags"])]
    pairs += [(_unescaped(name), _influx_value(value)) for name, value in _FIELD.findall(match["fields"])]
    pairs += [("time", int(match["time"]))] if match["time"] else []
    if len(point := dict(pairs)) < len(pairs):
        raise Refused(f"a name occurs twice in {example(line)}, or is `measurement` or `time`")
    return point


def _unescaped(name: str) -> str:
    return re.sub(r"\\([ ,=\\])", r"\1", name) if "\\" in name else name


def _influx_value(text: str) -> Any:
    if text[0] == '"':
        return re.sub(r'\\(["\\])', r"\1", text[1:-1])
    if re.fullmatch(r"-?[0-9]{1,20}i|[0-9]{1,20}u", text):
        return int(text[:-1])
    if NUMERIC.fullmatch(text) and len(text) < 100 and abs(float(text)) < 1e308:
        return Decimal(repr(float(text)))
    if text in _BOOLEANS or text.lower() in ("nan", "-nan"):
        return _BOOLEANS.get(text)
    raise Refused(f"{example(text)} is not a field value of InfluxDB line protocol")


_PARSERS: dict[str, Callable[[bytes], list[Document]]] = {
    "json": _json,
    "text": lambda payload: [{ALONE: _text(payload)}],
    "form": _form,
    "influx": lambda payload: list(map(_influx_point, influx_lines(payload))),
}
