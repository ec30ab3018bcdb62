"""Parses TOML into nodes with source locations.

`tomllib` parses the values but does not report locations. A second pass over the validated text therefore records the
position of each key. It skips values, so it is much simpler than a parser.

Read next: `copo.py`.
"""

import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from headworks.config.importers.line_index import LineIndex
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode

_KEY_PART = r"""(?:"(?:[^"\\]|\\.)*"|'[^']*'|[A-Za-z0-9_-]+)"""
_KEY = re.compile(rf"[ \t]*({_KEY_PART}(?:[ \t]*\.[ \t]*{_KEY_PART})*)[ \t]*=[ \t]*")
_HEADER = re.compile(rf"[ \t]*(\[\[?)[ \t]*({_KEY_PART}(?:[ \t]*\.[ \t]*{_KEY_PART})*)[ \t]*\]\]?")
_AT = re.compile(r"(.*) \(at (?:line (\d+), column (\d+)|end of document)\)", re.DOTALL)
# The tokens needed to find the end of a value: strings, comments and single characters, including brackets.
_PIECE = re.compile(r'"""(?:[^\\]|\\.)*?"{3,5}|\'\'\'.*?\'{3,5}|"(?:[^"\\\n]|\\.)*"|\'[^\'\n]*\'|#[^\n]*|.', re.DOTALL)

Path = tuple[str | int, ...]


def read(text: str, file: str, report: Report) -> MappingNode | None:
    """Parse the root table. On a syntax error, report it and return None."""
    report.lines[file] = text.splitlines()
    try:
        values = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        match = _AT.fullmatch(str(error))
        line, column = (int(match[2]), int(match[3])) if match and match[2] else (len(report.lines[file]) or 1, 1)
        message = match[1] if match else str(error)
        if message == "Illegal character '\\n'":
            message = "Unterminated string"
        report.add(Location(file, line, column), f"invalid TOML: {message[:1].lower()}{message[1:]}")
        return None
    except RecursionError:
        report.add(Location(file, 1), "arrays or tables in this file are nested too deeply")
        return None
    except ValueError:  # Python's limit for the digits of an integer
        report.add(Location(file, 1), "a number in this file has too many digits", "quote the number")
        return None
    lines = LineIndex(text, file)
    locations = {path: lines.at(offset) for path, offset in _statements(text)}
    node = _node(values, (), Location(file, 1), locations)
    assert isinstance(node, MappingNode)
    return node


def _node(value: Any, path: Path, parent: Location, locations: Mapping[Path, Location]) -> Node:
    location = locations.get(path, parent)
    if isinstance(value, dict):
        table = MappingNode(location)
        for key, child in value.items():
            table.put(key, locations.get((*path, key), location), _node(child, (*path, key), location, locations))
        return table
    if isinstance(value, list):
        return SequenceNode(
            location, [_node(child, (*path, index), location, locations) for index, child in enumerate(value)]
        )
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return ScalarNode(location, text, value if isinstance(value, str | int | float) else text, isinstance(value, str))


def _statements(text: str) -> Iterator[tuple[Path, int]]:
    """The path and the offset of each header and key."""
    counts: dict[Path, int] = {}
    table: Path = ()
    at = 0
    while at < len(text):
        if header := _HEADER.match(text, at):
            names = _resolve_indexes(_names(header[2]), counts)
            if header[1] == "[[":
                counts[names] = counts.get(names, -1) + 1
                yield names, header.start(2)
                names = (*names, counts[names])
            yield names, header.start(2)
            table, at = names, header.end()
        elif key := _KEY.match(text, at):
            path = (*table, *_names(key[1]))
            yield path, key.start(1)
            for number, start in enumerate(_items(text, key.end())):
                yield (*path, number), start
            at = key.end()
        at = _next_statement(text, at)


def _names(dotted: str) -> Path:
    return tuple(
        tomllib.loads(f"key = {part}")["key"] if part[0] in "\"'" else part for part in re.findall(_KEY_PART, dotted)
    )


def _resolve_indexes(names: Path, counts: Mapping[Path, int]) -> Path:
    """Resolve array indexes in a header: `a.b` after `[[a]]` refers to the last `a`."""
    path: Path = ()
    for at, name in enumerate(names):
        path = (*path, name)
        if path in counts and at + 1 < len(names):
            path = (*path, counts[path])
    return path


def _next_statement(text: str, at: int) -> int:
    """The offset after the newline that ends the value at `at`."""
    return next((piece.end() for piece, depth in _pieces(text, at) if piece[0] == "\n" and depth == 0), len(text))


def _items(text: str, at: int) -> Iterator[int]:
    """Yield the offsets of the items if the value at `at` is an array."""
    expecting_item = False
    for piece, depth in _pieces(text, at) if text.startswith("[", at) else ():
        if expecting_item and not piece[0].isspace() and piece[0][0] not in "#]":
            yield piece.start()
            expecting_item = False
        if depth == 0:
            return
        expecting_item = expecting_item or (depth == 1 and piece[0] in "[,")


def _pieces(text: str, at: int) -> Iterator[tuple[re.Match[str], int]]:
    """Yield the tokens from `at`, each with the bracket depth after it."""
    depth = 0
    for piece in _PIECE.finditer(text, at):
        depth += {"[": 1, "{": 1, "]": -1, "}": -1}.get(piece[0], 0)
        yield piece, depth
