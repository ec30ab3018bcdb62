"""Escaping: file names and program output in a form that JSON and the store can hold.

Names of files, arguments and words of programs are bytes. Python hands on those that are no UTF-8 as lone surrogates,
and nothing can be written with these: not an entry of the store, not an answer of the API. So a byte of such a name
is written as `\\xf6`, and is that byte again for the program that gets the file. If a name
contains such a sequence itself, its backslash becomes `\\x5c`. Pure.

Who calls this: `system/triggers/input_watcher.py` and `system/runs/run_input.py` for names of files,
`system/loop/controller.py` for all texts of events.
"""

from __future__ import annotations

import re
from typing import Any, TypeVar

import msgspec

from headworks.regexes import regex

T = TypeVar("T")
_TO_ESCAPE = regex("[\udc80-\udcff]|\\\\(?=x(?:5c|[89a-f][0-9a-f]))")
_ESCAPED = regex(r"\\x(5c|[89a-f][0-9a-f])")
_SURROGATE = regex("[\ud800-\udfff]")


def escape(name: str) -> str:
    """The name of a file as text that can be written down; most names stay as they are."""
    return _TO_ESCAPE.sub(lambda found: f"\\x{ord(found[0]) & 0xFF:02x}", name)


def unescape(text: str) -> str:
    """The name that `escape` was given, as `open` takes it."""
    return _ESCAPED.sub(lambda found: "\\" if found[1] == "5c" else chr(0xDC00 + int(found[1], 16)), text)


def encode_json(value: Any) -> bytes:
    """JSON of a value, whatever texts it holds."""
    try:
        return msgspec.json.encode(value)
    except UnicodeEncodeError:
        return msgspec.json.encode(_mended(msgspec.to_builtins(value)))


def with_valid_text(value: T) -> T:
    """The value itself; if a text in it cannot be written down, its like with that text escaped."""
    try:
        msgspec.json.encode(value)
    except UnicodeEncodeError:
        return msgspec.convert(_mended(msgspec.to_builtins(value)), type(value))
    return value


def _mended(value: Any) -> Any:
    if isinstance(value, str):
        return _SURROGATE.sub(_shown, value)
    if isinstance(value, dict):
        return {_mended(name): _mended(inner) for name, inner in value.items()}
    return [_mended(inner) for inner in value] if isinstance(value, list | tuple) else value


def _shown(found: re.Match[str]) -> str:
    """A byte that was no UTF-8 as in names of files; any other half of a pair by its number."""
    number = ord(found[0])
    return f"\\x{number & 0xFF:02x}" if 0xDC80 <= number <= 0xDCFF else f"\\u{number:04x}"
