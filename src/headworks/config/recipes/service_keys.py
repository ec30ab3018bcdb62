"""The keys `version`, `extensions`, `settings` and `locale` of a unit with `use:`.

`version` selects the programs. The others become recipe variables of the same name, with one line for each entry.
"""

import re

from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.variables import Scope, escape
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.errors import Refused

VARIABLES = ("extensions", "settings", "locale")
KEYS = ("version", *VARIABLES)
VERSION = re.compile(r"[0-9]{1,8}(\.[0-9]{1,6}){0,3}")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,62}")


def declared_version(unit: MappingNode, scope: Scope) -> str:
    """The major version that the unit asks for, if any. Raises Refused or VariableError."""
    node = unit.get("version")
    version = scope.constant(text_of(node))
    if node is not None and not VERSION.fullmatch(version):
        raise Refused("`version` is not a version number", hint="for example `version: 17`")
    return version


def as_variables(unit: MappingNode, scope: Scope) -> MappingNode:
    """Return the unit with these keys moved to `vars`. Raises Refused or VariableError."""
    if not unit.entries.keys() & set(KEYS):
        return unit
    result, own = unit.only(unit.entries.keys() - set(KEYS)), unit.get("vars")
    variables = own.only(own.entries) if isinstance(own, MappingNode) else MappingNode(unit.location)
    for key in unit.entries.keys() & set(VARIABLES):
        text = escape("\n".join(_lines(key, unit.entries[key], scope)))
        variables.put(key, unit.keys[key], ScalarNode(unit.entries[key].location, text, text, quoted=True))
    result.put("vars", unit.keys.get("vars", unit.location), variables)
    return result


def _lines(key: str, node: Node, scope: Scope) -> list[str]:
    if key != "settings":
        items = node.items if key == "extensions" and isinstance(node, SequenceNode) else [node]
        return [_name(key, scope.constant(text_of(item))) for item in items]
    if not isinstance(node, MappingNode) or not all(isinstance(item, ScalarNode) for item in node.entries.values()):
        raise Refused("`settings` must map names to values", hint="for example `settings: {timezone: Europe/Berlin}`")
    lines = [f"{_name(key, name)}={scope.constant(text_of(item))}" for name, item in node.entries.items()]
    if not all(map(str.isprintable, lines)):
        raise Refused("a value in `settings` contains a line break or control character", hint="remove it")
    return lines


def _name(key: str, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise Refused(f"invalid name {name[:80]!r} in `{key}`", hint="use letters, digits, `_`, `-` and `.`")
    return name
