r"""Escapes file names and program output so that JSON and the store can hold them. Pure.

File names, arguments and output are bytes. Python decodes invalid UTF-8 to lone surrogates, which cannot be encoded in
a store entry or an API response. Such a byte is therefore written as `\xf6`, and restored for the program that receives
the file. If a name itself contains such a sequence, its backslash becomes `\x5c`.

Used by `system/scheduling/input_watcher.py` and `system/runs/run_input.py` for file names, and by
`system/loop/controller.py` for all strings in events.
"""

import re
from typing import Any

import msgspec

from headworks.foundation.regexes import regex

_TO_ESCAPE = regex("[\udc80-\udcff]|\\\\(?=x(?:5c|[89a-f][0-9a-f]))")
_ESCAPED = regex(r"\\x(5c|[89a-f][0-9a-f])")
_SURROGATE = regex("[\ud800-\udfff]")


def escape(name: str) -> str:
    """Make a file name encodable as UTF-8. Most names are unchanged."""
    return _TO_ESCAPE.sub(lambda match: f"\\x{ord(match[0]) & 0xFF:02x}", name)


def unescape(text: str) -> str:
    """Reverse `escape`, giving a name that `open` accepts."""
    return _ESCAPED.sub(lambda match: "\\" if match[1] == "5c" else chr(0xDC00 + int(match[1], 16)), text)


def encode_json(value: Any) -> bytes:
    """Encode a value as JSON, escaping any lone surrogates."""
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError:
        return msgspec.json.encode(_escape_strings(msgspec.to_builtins(value)))


def with_valid_text[T](value: T) -> T:
    """Return the value, or an escaped copy if it contains lone surrogates."""
    try:
        msgspec.json.encode(value)
    except UnicodeEncodeError:
        return msgspec.convert(_escape_strings(msgspec.to_builtins(value)), type(value))
    return value


def _escape_strings(value: Any) -> Any:
    if isinstance(value, str):
        return _SURROGATE.sub(_escape_surrogate, value)
    if isinstance(value, dict):
        return {_escape_strings(name): _escape_strings(inner) for name, inner in value.items()}
    return [_escape_strings(inner) for inner in value] if isinstance(value, list | tuple) else value


def _escape_surrogate(match: re.Match[str]) -> str:
    """Escape an undecodable byte as in file names, and any other surrogate by its code point."""
    code_point = ord(match[0])
    return f"\\x{code_point & 0xFF:02x}" if 0xDC80 <= code_point <= 0xDCFF else f"\\u{code_point:04x}"
