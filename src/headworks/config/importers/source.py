"""Reads a map in a foreign file and tracks which keys were used, so that none is dropped silently.

An importer reads the keys that it can convert, and `SourceMapping.report_unread` reports the rest, with the key table's
remark or as unknown. Key lookup ignores case and separators: `triggerType`, `trigger_type` and `trigger-type` are the
same key.

Read next: `copo.py`, the simplest importer that uses it.
"""

from collections.abc import Iterator

from headworks.config.importers.draft import Draft
from headworks.config.importers.keys import normalize_path
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode

PROCESSES_MAX = 1000  # per program; each may become a service


class SourceMapping:
    """A map in the input. `path` is its documented key path, such as `processes`."""

    def __init__(self, draft: Draft, mapping: MappingNode, path: str = "") -> None:
        self.draft, self.mapping, self.path = draft, mapping, path
        self.keys = {normalize_path(key): key for key in mapping.entries}
        self.asked: set[str] = set()

    def node(self, name: str) -> Node | None:
        """Return a key's value and mark the key as converted."""
        key = self.keys.get(normalize_path(name))
        if key is None:
            return None
        self.asked.add(key)
        documented = self.draft.documented(self._key_path(key))
        if documented:
            self.draft.taken.add(documented.path)
        return self.mapping.entries[key]

    def location(self, name: str) -> Location:
        """The location of a key, or of the map if the key is missing."""
        key = self.keys.get(normalize_path(name))
        return self.mapping.keys[key] if key else self.mapping.location

    def text(self, name: str, *, needed: bool = False) -> str:
        """Read a string. A missing value is empty, and is reported as an error if `needed`."""
        node = self.node(name)
        if isinstance(node, ScalarNode):
            text = "" if node.value is None else node.text
        else:
            text = ""
            if node is not None:
                self.draft.report.add(node.location, f"`{name}` must be a string", "write one value")
                return text
        if needed and not text:
            hint = did_you_mean(name, set(self.mapping.entries) - self.asked, "keys found")
            self.draft.report.add(self.location(name), f"missing required key `{name}`", hint)
        return text

    def count(self, name: str) -> int:
        """Read a process count, which defaults to 1. Exceeding `PROCESSES_MAX` is an error."""
        text = self.text(name)
        if text and not (text.isdecimal() and int(text[:9]) <= PROCESSES_MAX):
            hint = f"write a number up to {PROCESSES_MAX}"
            self.draft.report.add(self.location(name), f"`{name}` must be a number of processes", hint)
            return 1
        return int(text or 1)

    def texts(self, name: str, *, keeps_empty: bool = False) -> list[ScalarNode]:
        """Read a list of string nodes. A single string counts as a list of one. An argument may be empty."""
        node = self.node(name)
        items = node.items if isinstance(node, SequenceNode) else [] if node is None else [node]
        invalid = [item for item in items if not isinstance(item, ScalarNode)]
        for item in invalid:
            self.draft.report.add(item.location, f"`{name}` must be a list of strings", 'example: ["one", "two"]')
        keeps_empty &= isinstance(node, SequenceNode)
        return [item for item in items if isinstance(item, ScalarNode) and (item.text or keeps_empty)]

    def maps(self, name: str) -> Iterator[MappingNode]:
        """Read a list of maps."""
        node = self.node(name)
        for item in node.items if isinstance(node, SequenceNode) else [] if node is None else [node]:
            if isinstance(item, MappingNode):
                yield item
            else:
                self.draft.report.add(
                    item.location, f"`{name}` must be a list of maps", "enclose each item in `{` and `}`"
                )

    def report_unread(self) -> None:
        """Report every key that has not been read."""
        for key, node in self.mapping.entries.items():
            if key in self.asked or (isinstance(node, ScalarNode) and node.text.lower() in ("", "false")):
                continue  # a disabled setting needs no equivalent
            self.draft.left_out(self.mapping.keys[key], self._key_path(key))

    def _key_path(self, key: str) -> str:
        return f"{self.path}.{key}" if self.path else key
