"""Variable scopes: a unit sees its own variables, then those of its app, then those of the platform.

Thousands of units may see the same thousands of variables, so each unit's own are an overlay rather than a copy.

Called by `loading.py`. The kinds of variables are in `config/reading/variables.py`.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.variables import EARLY, LATE
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode


class Overlay[K, V](Mapping[K, V]):
    """A view of `upper` over `lower`, in which the `hidden` keys of `lower` are omitted."""

    def __init__(self, upper: Mapping[K, V], lower: Mapping[K, V], hidden: frozenset[K] = frozenset()) -> None:
        self._upper, self._lower, self._hidden = upper, lower, hidden

    def __getitem__(self, key: K) -> V:
        if key in self._upper:
            return self._upper[key]
        if key in self._hidden:
            raise KeyError(key)
        return self._lower[key]

    def __iter__(self) -> Iterator[K]:
        yield from self._upper
        yield from (key for key in self._lower if key not in self._upper and key not in self._hidden)

    def __len__(self) -> int:
        return sum(1 for _ in self)


class VisibleVariables(Struct, frozen=True):
    """The node and text of each variable, and the base directory of those that refer to files."""

    nodes: Mapping[str, Node]
    texts: Mapping[str, str]
    folders: Mapping[str | None, str]


def variables_of(mapping: MappingNode, report: Report) -> VisibleVariables:
    """The variables of one map; reports invalid names."""
    for name in mapping.entries:
        _check_name(name, mapping, report)
    texts = {name: text_of(node) for name, node in mapping.entries.items()}
    directories: dict[str | None, str] = {
        name: report.directory_of(mapping.entries[name].location.file)
        for name, text in texts.items()
        if "${file:" in text
    }
    return VisibleVariables(mapping.entries, texts, directories)


def overlay(own: MappingNode, below: VisibleVariables, report: Report) -> VisibleVariables:
    """Layer `own` variables over inherited ones. `name: null` removes an inherited variable."""
    if not own.entries:
        return below
    removed = {name for name, node in own.entries.items() if _is_null(node) and name in below.nodes}
    kept = {name: node for name, node in own.entries.items() if name not in removed}
    upper = variables_of(MappingNode(own.location, kept, own.keys), report)
    return VisibleVariables(
        Overlay(upper.nodes, below.nodes, frozenset(removed)),
        Overlay(upper.texts, below.texts, frozenset(removed)),
        Overlay(upper.folders, below.folders, frozenset(own.entries)),
    )


def text_of(node: Node | None) -> str:
    """The text of a scalar; empty for anything else."""
    return node.text if isinstance(node, ScalarNode) and node.value is not None else ""


def _is_null(node: Node) -> bool:
    return isinstance(node, ScalarNode) and node.value is None


def _check_name(name: str, mapping: MappingNode, report: Report) -> None:
    if name in EARLY or name in LATE:
        message = f"`{name}` is a built-in variable"
        report.add(mapping.keys[name], message, "choose another name", width=len(name))
    elif not name.isidentifier() or not name.isascii():
        hint = "use letters, digits and `_`, not beginning with a digit"
        report.add(mapping.keys[name], f"invalid variable name `{name}`", hint, width=len(name))
