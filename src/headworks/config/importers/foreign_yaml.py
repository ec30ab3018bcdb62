"""Parses other tools' YAML into nodes, resolving `<<` merge keys.

Read next: `process_compose.py`.
"""

from headworks.config.reading import yaml_nodes
from headworks.config.reading.diagnostics import Report
from headworks.config.reading.yaml_nodes import MappingNode, Node, SequenceNode


def read(text: str, file: str, report: Report) -> Node | None:
    """Parse a single document. Returns None if it is empty or invalid."""
    node = yaml_nodes.read(text, file, report, merge_keys=True)
    return None if node is None else _merged(node)


def _merged(node: Node) -> Node:
    if isinstance(node, SequenceNode):
        return SequenceNode(node.location, [_merged(item) for item in node.items])
    if not isinstance(node, MappingNode):
        return node
    result = MappingNode(node.location)
    bases = node.get("<<")
    for base in reversed(bases.items) if isinstance(bases, SequenceNode) else [bases]:  # earlier entries win
        if isinstance(base, MappingNode) and isinstance(flat := _merged(base), MappingNode):
            result.entries |= flat.entries
            result.keys |= flat.keys
    for key, value in node.entries.items():
        if key != "<<":
            result.put(key, node.keys[key], _merged(value))
    return result
