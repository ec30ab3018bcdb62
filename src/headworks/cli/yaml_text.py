"""A fast equivalent of `yaml.safe_dump(answer, sort_keys=False, allow_unicode=True)` for API responses.

PyYAML takes a minute for a response with 10,000 units, because it tests whether each string could be read as a number,
date or boolean. Nearly all strings clearly cannot, and are written directly. The rest, such as quoted or multi-line
strings, still go through PyYAML, cached by value and depth. Repeated objects are written out in full, not as aliases.
"""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any

lazy import yaml

WIDTH = 80  # PyYAML folds text that is longer than the line
_KEY_LENGTH_MAX = 100  # beyond it PyYAML writes some keys over two lines

# One or more words that can only parse as a string. Within a word, `#` and `:` have no meaning in YAML.
_WORD = r"(?:[\w./@+#,=%-]|:(?=[\w./@+#,=%-]))"
_TEXT = re.compile(rf"[A-Za-z/_]{_WORD}*(?: [A-Za-z0-9_./]{_WORD}*)*", re.ASCII)
_SWITCHES = frozenset(
    form for word in ("yes", "no", "true", "false", "on", "off", "null") for form in (word, word.title(), word.upper())
)
_FLOAT = re.compile(r"-?[0-9]+\.[0-9]+")


def yaml_lines(response: Mapping[str, Any]) -> list[str]:
    """Serialize a response that consists of JSON types."""
    return list(_map(response, 0)) if response else ["{}"]


def _map(entries: Mapping[str, Any], indent: int) -> Iterator[str]:
    """The lines of a map that is not empty."""
    margin = " " * indent
    for key, value in entries.items():
        if not _is_text(key) or len(key) > _KEY_LENGTH_MAX:
            yield from _dump_with_pyyaml({key: value}, indent)
        elif isinstance(value, dict) and value:
            yield f"{margin}{key}:"
            yield from _map(value, indent + 2)
        elif isinstance(value, (list, tuple)) and value:
            yield f"{margin}{key}:"
            yield from _list(value, indent)
        elif (text := _scalar(value, WIDTH - indent - len(key) - 2)) is not None:
            yield f"{margin}{key}: {text}"
        else:
            yield from _entry(key, value, indent)


def _list(items: list[Any] | tuple[Any, ...], indent: int) -> Iterator[str]:
    """The lines of a non-empty list. Each item starts on the line of its dash."""
    margin = " " * indent
    for item in items:
        if isinstance(item, (dict, list, tuple)) and item:
            inner = _map(item, indent + 2) if isinstance(item, dict) else _list(item, indent + 2)
            yield f"{margin}- {next(inner)[indent + 2 :]}"
            yield from inner
        elif (text := _scalar(item, WIDTH - indent - 2)) is not None:
            yield f"{margin}- {text}"
        else:
            yield from _item(item, indent)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and _TEXT.fullmatch(value) is not None and value not in _SWITCHES


def _scalar(value: object, width: int) -> str | None:
    """Serialize a scalar or an empty collection; None if it needs PyYAML."""
    if isinstance(value, str):
        return value if _is_text(value) and (len(value) <= width or " " not in value) else None if value else "''"
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return text if _FLOAT.fullmatch(text := repr(value)) else None
    return "{}" if isinstance(value, dict) else "[]"


@lru_cache(maxsize=20_000)
def _entry(key: str, value: str | float, indent: int) -> list[str]:
    return _dump_with_pyyaml({key: value}, indent)


@lru_cache(maxsize=20_000)
def _item(value: str | float, indent: int) -> list[str]:
    return _dump_with_pyyaml({"list": [value]}, indent)[1:]


def _dump_with_pyyaml(part: Mapping[str, Any], indent: int) -> list[str]:
    """Serialize a map with PyYAML at its real depth, which determines where strings are folded."""
    for _ in range(indent // 2):
        part = {"in": part}
    text = yaml.safe_dump(part, sort_keys=False, allow_unicode=True)
    return str(text).rstrip("\n").split("\n")[indent // 2 :]
