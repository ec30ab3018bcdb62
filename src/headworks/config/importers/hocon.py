"""Parses HOCON and JSON into nodes with source locations.

This supports the subset of HOCON used in service configurations, which includes JSON: comments, unquoted and dotted
keys, `:` or `=` (optional before `{`), newlines as commas, and unquoted and triple-quoted strings. Duplicate keys merge
maps and replace other values. `${name}` is preserved, because murmur expands variables itself when a process starts.
`include` and `+=` are rejected. See docs/contributors/decisions/configuration.md for why no library is used.

murmur's own example departs from HOCON in three ways, which are accepted: a map in square brackets, an empty list
written with three quotes, and `::` in an unquoted string.

Read next: `murmur.py`.
"""

import json
import re
from typing import NoReturn

from headworks.config.importers.line_index import LineIndex
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.yaml_nodes import DEPTH_MAX, MappingNode, Node, ScalarNode, SequenceNode, core_value

_SPACE = re.compile(r"(?:[ \t\r\f\v\u00a0\ufeff]|//[^\n]*|#[^\n]*)*")
_WIDE_SPACE = re.compile(r"(?:[\s\u00a0\ufeff,]|//[^\n]*|#[^\n]*)*")  # between entries, where a newline acts as a comma
_THREE_QUOTES = re.compile(r'"""(.*?)("{3,})', re.DOTALL)
_QUOTED = re.compile(r'"(?:[^"\\\n]|\\.)*"')
_INNER_SPACE = re.compile(r"[ \t]+(?=[^\s,}\]#:=/]|/(?!/))")  # spaces within an unquoted string
_REFERENCE = re.compile(r"\$\{\??([^}\n]*)\}")
_INCLUDE = re.compile(r"include\s+(?:\"|\w+\()")
_WORD = re.compile(r"(?:(?!//)[^\s$\"{}\[\]:=,+#`^?!@*&\\])+")
_VALUE_WORD = re.compile(rf"{_WORD.pattern}|::")
_BRACKETED_MAP = re.compile(r'(?:"[^"\n]*"|[\w.-]+)[ \t]*[:=]\s*\{')  # after `[`
_QUOTES_AS_EMPTY_LIST = re.compile(r'\[[ \t]*"""[ \t]*\]')


def read(text: str, file: str, report: Report) -> MappingNode | None:
    """Parse the root map. On a syntax error, report it and return None."""
    report.lines[file] = text.split("\n")
    try:
        return _Reader(text, file, report).document()
    except _Stop:
        return None


class _Stop(Exception):
    """Aborts parsing after an error has been reported."""


class _Reader:
    """A recursive descent parser. `at` is the current offset."""

    def __init__(self, text: str, file: str, report: Report) -> None:
        self.text, self.lines, self.report = text, LineIndex(text, file), report
        self.at = 0
        self.depth = 0

    def document(self) -> MappingNode:
        """Parse the root map, whose braces are optional."""
        self._skip(_WIDE_SPACE)
        mapping = MappingNode(self._location())
        if self._next() == "{":
            self.at += 1
            self._entries(mapping, "}")
            self._skip(_WIDE_SPACE)
            if self.at < len(self.text):
                self._stop("unexpected content after the final `}`", "use a single top-level map")
        else:
            self._entries(mapping, "")
        return mapping

    # -- maps

    def _entries(self, mapping: MappingNode, end: str) -> None:
        opened = self.at
        while True:
            self._skip(_WIDE_SPACE)
            if self._next() == end:
                self.at += len(end)
                return
            if not self._next():
                self.at = max(0, opened - 1)
                self._stop(f"this `{self._next()}` is never closed", f"add the closing `{end}`")
            self._entry(mapping)

    def _entry(self, mapping: MappingNode) -> None:
        location = self._location()
        if _INCLUDE.match(self.text, self.at):
            self._stop("`include` is not supported", "paste the contents of the included file here")
        names = self._key()
        self._skip(_SPACE)
        if self._next() in ":=" and self._next():
            self.at += 1
            self._skip(_WIDE_SPACE)
        elif self._next() != "{":
            hint = "lists of values are not supported here" if self.text.startswith("+=", self.at) else ""
            self._stop(f"expected `:` after the key `{'.'.join(names)}`", hint or "write `key : value`")
        for name in names[:-1]:
            child = mapping.get(name)
            if not isinstance(child, MappingNode):
                child = MappingNode(location)
                mapping.put(name, location, child)
            mapping = child
        _put(mapping, names[-1], location, self._value())

    def _key(self) -> list[str]:
        """Parse a key, splitting it at unquoted dots. Space-separated words form one name."""
        names = [""]
        while True:
            if quoted := _QUOTED.match(self.text, self.at):
                names[-1] += self._unquoted(quoted[0])
                self.at = quoted.end()
            elif word := _WORD.match(self.text, self.at):
                first, *more = word[0].split(".")
                names = [*names[:-1], names[-1] + first, *more]
                self.at = word.end()
            else:
                break
            space = _SPACE.match(self.text, self.at)
            after = space.end() if space else self.at
            if _WORD.match(self.text, after) or self.text.startswith('"', after):
                names[-1] += self.text[self.at : after]
                self.at = after
        if not all(names):
            self._stop("expected a key", "write `key : value`")
        return names

    # -- values

    def _value(self) -> Node:
        self.depth += 1
        if self.depth > DEPTH_MAX:
            self._stop(f"the value is nested deeper than {DEPTH_MAX} levels")
        location = self._location()
        node: Node
        if self._next() == "{":
            self.at += 1
            node = MappingNode(location)
            self._entries(node, "}")
        elif empty := _QUOTES_AS_EMPTY_LIST.match(self.text, self.at):
            self.at = empty.end()
            node = SequenceNode(location)
        elif self._next() == "[":
            self.at += 1
            node = self._bracketed(location)
        else:
            node = self._scalar(location)
        self.depth -= 1
        self._skip(_SPACE)
        if self._next() not in {"", "\n", ",", "}", "]"}:
            self._report_trailing_text(node)
        return node

    def _bracketed(self, location: Location) -> MappingNode | SequenceNode:
        """Parse a list, or a map if it starts like `[ name : {`."""
        opened = self.at
        self._skip(_WIDE_SPACE)
        is_map = _BRACKETED_MAP.match(self.text, self.at)
        self.at = opened
        if not is_map:
            return self._items(location)
        mapping = MappingNode(location)
        self._entries(mapping, "]")
        return mapping

    def _items(self, location: Location) -> SequenceNode:
        opened, items = self.at, SequenceNode(location)
        while True:
            self._skip(_WIDE_SPACE)
            if self._next() == "]":
                self.at += 1
                return items
            if not self._next():
                self.at = opened - 1
                self._stop("this `[` is never closed", "add the closing `]`")
            items.items.append(self._value())

    def _scalar(self, location: Location) -> ScalarNode:
        """Concatenate adjacent quoted strings, words and references on one line."""
        text, quoted = "", False
        while True:
            if triple := _THREE_QUOTES.match(self.text, self.at):
                text, quoted = text + triple[1] + triple[2][3:], True
                self.at = triple.end()
            elif self.text.startswith('"""', self.at):
                self._stop("unterminated triple-quoted string", 'write "" for an empty string, or [] for an empty list')
            elif string := _QUOTED.match(self.text, self.at):
                text, quoted = text + self._unquoted(string[0]), True
                self.at = string.end()
            elif part := _REFERENCE.match(self.text, self.at) or _VALUE_WORD.match(self.text, self.at):
                text += f"${{{part[1]}}}" if part.re is _REFERENCE else part[0]
                self.at = part.end()
            else:
                break
            if space := _INNER_SPACE.match(self.text, self.at):
                text += space[0]
                self.at = space.end()
        if not text and not quoted:
            if self._next() == '"':
                self._stop("unterminated string", 'add the closing `"` on the same line')
            self._stop("expected a value", "quote strings that contain characters such as `:` or `$`")
        return ScalarNode(location, text, text if quoted else core_value(text), quoted)

    def _unquoted(self, text: str) -> str:
        try:
            return str(json.loads(text, strict=False))
        except ValueError:
            self._stop("invalid escape sequence", "write \\\\ for a backslash")

    def _report_trailing_text(self, node: Node) -> NoReturn:
        """Report text that follows a value, usually caused by missing quotes or a map in square brackets."""
        line = self.text[self.at :].partition("\n")[0]
        if isinstance(node, ScalarNode) and self._next() in ":=":
            if line.lstrip(":= ").startswith("{"):
                hint = "enclose it in `{` and `}` instead of `[` and `]`"
                self._stop("a map cannot be enclosed in square brackets", hint)
            rest = re.split(r"[,}\]\s]", line)[0]
            self._stop(f"a string that contains `{self._next()}` must be quoted", f'write "{node.text}{rest}"')
        self._stop(f"unexpected `{self._next()}`", "end each value with a comma or a newline")

    # -- scanning

    def _next(self) -> str:
        return self.text[self.at : self.at + 1]

    def _skip(self, pattern: re.Pattern[str]) -> None:
        match = pattern.match(self.text, self.at)
        self.at = match.end() if match else self.at

    def _location(self) -> Location:
        return self.lines.at(self.at)

    def _stop(self, message: str, hint: str = "") -> NoReturn:
        self.report.add(self._location(), message, hint)
        raise _Stop


def _put(mapping: MappingNode, name: str, location: Location, node: Node) -> None:
    """Set a key, merging if both values are maps."""
    existing = mapping.get(name)
    if isinstance(existing, MappingNode) and isinstance(node, MappingNode):
        for key, value in node.entries.items():
            _put(existing, key, node.keys[key], value)
    else:
        mapping.put(name, location, node)
