"""Parses YAML into a tree of nodes with source locations. Opens no files.

PyYAML's libyaml binding does the scanning, but scalars are resolved here, by the YAML 1.2 core schema. So `no` and `on`
are strings, `22:22` is a string and not 1342, `012` is twelve, and only booleans, `null` and numbers are special. A
scalar keeps its source text, so `version: 1.10` is still "1.10" where a string is expected.

Duplicate keys, tags, merge keys and non-scalar keys are rejected, because each has hidden errors in real files. Anchors
are allowed. Each alias counts in full against `NODES_MAX`, which stops alias bombs.

The tree is built from the event stream with an explicit stack, so nesting that would overflow the C stack of a
recursive parser is an ordinary error.

Read next: `layers.py`, which finds the files and merges their trees.
"""

import re
from collections.abc import Collection, Iterator
from typing import Any, NoReturn

import yaml
from msgspec import Struct, field

from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.syntax_errors import ODD, ODD_SPACE, explain
from headworks.foundation.text_encoding import Undecodable, decode_utf8

TEXT_BYTES_MAX = 16 * 1024 * 1024
NODES_MAX = 1_000_000
DEPTH_MAX = 32

_CURLY = frozenset("“”„‘’‚")  # typographic quotes
_NULL = {"", "~", "null", "Null", "NULL"}
_TRUE = {"true", "True", "TRUE"}
_FALSE = {"false", "False", "FALSE"}
_INT = re.compile(r"[-+]?[0-9]{1,300}", re.ASCII)
_OCTAL = re.compile(r"0o[0-7]{1,300}", re.ASCII)
_HEX = re.compile(r"0x[0-9a-fA-F]{1,300}", re.ASCII)
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?", re.ASCII)
_SPECIAL = {".inf": float("inf"), "-.inf": float("-inf"), "+.inf": float("inf"), ".nan": float("nan")}


class ScalarNode(Struct):
    """A string, number, boolean or null, with both its source `text` and its resolved `value`."""

    location: Location
    text: str
    value: str | int | float | bool | None
    quoted: bool = False


class SequenceNode(Struct):
    """A list."""

    location: Location
    items: list[Node] = field(default_factory=list)


class MappingNode(Struct):
    """A map. `entries` holds the value of each key, and `keys` its location."""

    location: Location
    entries: dict[str, Node] = field(default_factory=dict)
    keys: dict[str, Location] = field(default_factory=dict)

    def get(self, key: str) -> Node | None:
        return self.entries.get(key)

    def put(self, key: str, location: Location, node: Node) -> None:
        self.entries[key] = node
        self.keys[key] = location

    def only(self, keys: Collection[str]) -> MappingNode:
        """A copy that is restricted to these keys."""
        kept = {key: node for key, node in self.entries.items() if key in keys}
        return MappingNode(self.location, kept, {key: self.keys[key] for key in kept})


Node = ScalarNode | SequenceNode | MappingNode


class TypedText(str):
    """A scalar as input to the models: a string that also carries its typed `value`, for fields of other types."""

    __slots__ = ("quoted", "value")
    value: str | int | float | bool | None
    quoted: bool


def core_value(text: str) -> str | int | float | bool | None:
    """Resolve a plain scalar by the YAML 1.2 core schema."""
    if text in _NULL:
        return None
    if text in _TRUE or text in _FALSE:
        return text in _TRUE
    if text[0] not in "+-.0123456789":
        return text
    if _INT.fullmatch(text):
        return int(text)
    if _OCTAL.fullmatch(text):
        return int(text[2:], 8)
    if _HEX.fullmatch(text):
        return int(text, 16)
    if _FLOAT.fullmatch(text):
        return float(text)
    return _SPECIAL.get(text.lower(), text)


def typed_text(text: str, value: str | int | float | bool | None, quoted: bool = False) -> TypedText:
    """A `TypedText` with its value."""
    typed = TypedText(text)
    typed.value = value
    typed.quoted = quoted
    return typed


def plain(node: Node) -> Any:
    """Convert a tree to the input of the models: dicts, lists, `TypedText`s and None."""
    if isinstance(node, MappingNode):
        return {key: plain(value) for key, value in node.entries.items()}
    if isinstance(node, SequenceNode):
        return [plain(item) for item in node.items]
    return None if node.value is None else typed_text(node.text, node.value, node.quoted)


# JSON escapes emoji as surrogate pairs, \ud83d\udea8, but YAML accepts only \U0001f6a8.
_SURROGATES = re.compile(r"\\u([dD][89abAB][0-9a-fA-F]{2})\\u([dD][c-fC-F][0-9a-fA-F]{2})")


def _join_surrogates(pair: re.Match[str]) -> str:
    high, low = int(pair[1], 16), int(pair[2], 16)
    return f"\\U{0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00):08x}"


def read(text: str | bytes, file: str, report: Report, *, merge_keys: bool = False) -> Node | None:
    """Parse a single document; None if it is empty or invalid.

    `merge_keys` accepts `<<` as an ordinary key, for the files of tools that support it.
    """
    if isinstance(text, str):
        text = text.encode("utf-8", "surrogatepass")
    report.lines.setdefault(file, [])
    if len(text) > TEXT_BYTES_MAX:
        report.add(
            Location(file, 1),
            f"the file is larger than {TEXT_BYTES_MAX // 1024**2} MiB",
            "split the file and use `include:`",
        )
        return None
    try:
        source = decode_utf8(text)
    except Undecodable as error:
        report.add(Location(file, error.detail["line"]), "this line is not valid UTF-8", error.hint)
        return None
    report.lines[file] = re.split(r"\r\n|[\r\n\x85\u2028\u2029]", source)
    builder = _Builder(file, report, merge_keys)
    try:
        return builder.build(yaml.parse(source, Loader=yaml.CLoader))
    except _Stop:
        return None
    except yaml.MarkedYAMLError as error:
        joined = (
            _SURROGATES.sub(_join_surrogates, source) if "Unicode character escape" in str(error.problem) else source
        )
        if joined != source:
            return read(joined, file, report, merge_keys=merge_keys)
        line, col, message, hint, width = explain(error, report.lines[file])
        report.add(Location(file, line + 1, col + 1), message, hint, width=width)
    except yaml.reader.ReaderError as error:
        before = source[: error.position] if isinstance(error.position, int) else ""
        location = Location(file, before.count("\n") + 1, len(before) - before.rfind("\n"))
        report.add(location, "unexpected control character", 'remove it, or escape it in double quotes: "\\x07"')
    return None


def top_scalar(text: bytes, key: str) -> str:
    """The value of a top-level key; empty if it has none or if an error precedes it. Later errors are ignored."""
    try:
        events = yaml.parse(decode_utf8(text), Loader=yaml.CLoader)
        root = next(event for event in events if isinstance(event, yaml.NodeEvent))
        while isinstance(root, yaml.MappingStartEvent) and isinstance(name := next(events), yaml.NodeEvent):
            _skip(name, events)
            value = next(events)
            if isinstance(name, yaml.ScalarEvent) and name.value == key:
                return _scalar_text(value)
            _skip(value, events)
    except Undecodable, StopIteration, yaml.YAMLError:
        pass
    return ""


def _scalar_text(event: Any) -> str:
    """The text of a scalar; empty for `null` and for anything else."""
    if not isinstance(event, yaml.ScalarEvent) or (not event.style and core_value(event.value) is None):
        return ""
    return str(event.value)


def _skip(event: Any, events: Iterator[Any]) -> None:
    """Skip to the end of the list or map that begins with this event."""
    depth = int(isinstance(event, yaml.CollectionStartEvent))
    while depth:
        event = next(events)
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)


class _Stop(Exception):
    """Parsing cannot continue. The error is already in the report."""


class _Open(Struct):
    """A list or map under construction. `key` is the key whose value comes next."""

    node: SequenceNode | MappingNode
    anchor: str | None
    key: tuple[str, Location] | None = None
    skip: bool = False  # the key was rejected, so drop its value


class _Builder:
    """Assembles parser events into nodes, using a stack instead of recursion."""

    def __init__(self, file: str, report: Report, merge_keys: bool) -> None:
        self.file = file
        self.report = report
        self.merge_keys = merge_keys
        self.stack: list[_Open] = []
        self.anchors: dict[str, Node] = {}
        self.root: Node | None = None
        self.count = 0
        self.end: Any = None  # where the last scalar ended

    def build(self, events: Iterator[Any]) -> Node | None:
        documents = 0
        for event in events:
            if isinstance(event, yaml.ScalarEvent):
                self._scalar(event, self._at(event))
            elif isinstance(event, yaml.CollectionEndEvent):
                done = self.stack.pop()
                if done.anchor:
                    self.anchors[done.anchor] = done.node
                self._attach(done.node)
            elif isinstance(event, yaml.CollectionStartEvent):
                self._open(event, self._at(event))
            elif isinstance(event, yaml.AliasEvent):
                self._alias(str(event.anchor), self._at(event))
            elif isinstance(event, yaml.DocumentStartEvent):
                documents += 1
                if documents > 1:
                    self.report.add(
                        self._at(event),
                        "unexpected second YAML document",
                        "move it to a separate file and use `include:`",
                    )
                    break
        return self.root

    def _at(self, event: Any) -> Location:
        mark = event.start_mark
        return Location(self.file, mark.line + 1, mark.column + 1)

    def _scalar(self, event: Any, location: Location) -> None:
        self._reject_tag(event, location)
        quoted = event.style is not None and event.style != ""
        if not event.value and not quoted:
            self._reject_bare_key(event.start_mark)
        if not quoted and event.value[:1] in _CURLY:
            hint = 'replace it with `"`, or quote the whole string if the character is intended'
            self.report.warn(location, f"`{event.value[0]}` is treated as part of the string, not as a quote", hint)
        self.end = event.end_mark
        node = ScalarNode(location, event.value, event.value if quoted else core_value(event.value), quoted)
        if event.anchor:
            self.anchors[event.anchor] = node
        self._attach(node)

    def _reject_bare_key(self, mark: Any) -> None:
        """Reject a key without a `:`, such as `Wed` in `{cron: 0 9 * * Mon,Wed}`, which would silently be lost."""
        top = self.stack[-1] if self.stack else None
        if top is None or top.key is None:
            return
        row = self.report.lines[self.file][self.end.line]
        if ":" not in row[self.end.column : mark.column if mark.line == self.end.line else None]:
            key, location = top.key
            hint = "inside `{…}`, quote strings that contain commas"
            if not key.startswith(("//", "/*")):  # these are reported as syntax errors
                self.report.add(location, f"`{key}` is parsed as a key without a value", hint, width=len(key))
            top.key, top.skip = None, True

    def _alias(self, anchor: str, location: Location) -> None:
        node = self.anchors.get(anchor)
        if node is None:
            is_recursive = any(open_.anchor == anchor for open_ in self.stack)
            self.report.add(
                location,
                f"alias `*{anchor}` is recursive" if is_recursive else f"undefined anchor `&{anchor}`",
            )
            self.report.unreadable.add(location)
            node = ScalarNode(location, "", None)
        nodes, depth = _measure(node)
        self._count(nodes, location)
        if len(self.stack) + depth > DEPTH_MAX:
            self._too_deep(location)
        self._attach(node)

    def _open(self, event: Any, location: Location) -> None:
        self._reject_tag(event, location)
        if len(self.stack) >= DEPTH_MAX:
            self._too_deep(location)
        node: SequenceNode | MappingNode = (
            MappingNode(location) if isinstance(event, yaml.MappingStartEvent) else SequenceNode(location)
        )
        self.stack.append(_Open(node, event.anchor))

    def _attach(self, node: Node) -> None:
        self._count(1, node.location)
        if not self.stack:
            self.root = node
            return
        top = self.stack[-1]
        if isinstance(top.node, SequenceNode):
            top.node.items.append(node)
        elif top.key is None and not top.skip:
            self._key(top, top.node, node)
        else:
            if top.key is not None:
                top.node.put(*top.key, node)
            top.key, top.skip = None, False

    def _key(self, top: _Open, mapping: MappingNode, node: Node) -> None:
        top.skip = True
        if not isinstance(node, ScalarNode):
            self.report.add(
                node.location, "a key must be a string, not a list or map", "quote strings that contain `{` or `[`"
            )
        elif (odd := ODD_SPACE.search(node.text)) and not node.quoted:
            self.report.add(Location(self.file, node.location.line, node.location.col + odd.start()), *ODD)
        elif node.text == "<<" and not node.quoted and not self.merge_keys:
            self.report.add(
                node.location,
                "merge keys (`<<`) are not part of YAML 1.2",
                "use `class:` for settings that units share",
                width=2,
            )
        elif node.text in mapping.entries:
            first = mapping.keys[node.text].line
            hint = f"it is already set on line {first}; remove one of them"
            self.report.add(node.location, f"duplicate key `{node.text}`", hint, width=len(node.text))
        else:
            top.key, top.skip = (node.text, node.location), False

    def _reject_tag(self, event: Any, location: Location) -> None:
        if event.tag is not None:
            name = event.tag.replace("tag:yaml.org,2002:", "!!")
            self.report.add(
                location,
                f"tags such as `{name}` are not allowed",
                "remove the tag; quote a value to make it a string",
            )
            self.report.unreadable.add(location)

    def _too_deep(self, location: Location) -> NoReturn:
        self.report.add(location, f"the value is nested deeper than {DEPTH_MAX} levels")
        raise _Stop

    def _count(self, nodes: int, location: Location) -> None:
        self.count += nodes
        if self.count > NODES_MAX:
            self.report.add(
                location,
                f"the file has more than {NODES_MAX:,} values after expanding aliases",
                "split the file and use `include:`",
            )
            raise _Stop


def _measure(node: Node) -> tuple[int, int]:
    """The node count and depth of a tree. Stops counting above `NODES_MAX`."""
    count, deepest, pending = 0, 0, [(node, 0)]
    while pending and count <= NODES_MAX:
        current, depth = pending.pop()
        count, deepest = count + 1, max(deepest, depth)
        children = (
            current.items
            if isinstance(current, SequenceNode)
            else current.entries.values()
            if isinstance(current, MappingNode)
            else ()
        )
        pending.extend((child, depth + 1) for child in children)
    return count, deepest
