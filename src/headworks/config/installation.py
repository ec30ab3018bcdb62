"""Adapts an app's configuration to one installation of it: its name, variables and generated secrets."""

import re

from msgspec.structs import replace

from headworks.config.reading.diagnostics import Report
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode, core_value
from headworks.model.releases.installations import Installation

_SECRET = re.compile(r"(?<!\$)((?:\$\$)*\$\{secret:)([\w.-]+)", re.ASCII)


def installed(tree: MappingNode, installation: Installation, inherited: set[str], report: Report) -> MappingNode:
    """Return the tree as the installation sees it. `inherited` has the names of the platform's variables."""
    own, location = tree.get("vars"), tree.location
    variables = own.only(own.entries) if isinstance(own, MappingNode) else MappingNode(location)
    known = inherited | variables.entries.keys()
    for name, text in installation.vars.items():
        if name not in known:
            hint = f"{did_you_mean(name, known, 'variables')}\ndeclare it under `vars:`, or remove it with --unset"
            report.add(location, f"the app has no variable `{name}`", hint.strip())
        at = variables.keys.get(name, location)
        variables.put(name, at, ScalarNode(at, text, core_value(text) if text else text))
    result = tree.only(tree.entries)
    if installation.vars:
        result.put("vars", tree.keys.get("vars", location), variables)
    if not installation.source:
        return result
    declared = tree.get("secrets")
    secrets = {name: f"{installation.app}.{name}" for name in getattr(declared, "entries", ())}
    if isinstance(declared, MappingNode):
        entries = {secrets[name]: node for name, node in declared.entries.items()}
        keys = {secrets[name]: at for name, at in declared.keys.items()}
        result.entries["secrets"] = MappingNode(declared.location, entries, keys)
    renamed = _rename_app(result, "", installation, secrets)
    assert isinstance(renamed, MappingNode)
    return renamed


def _rename_app(node: Node, key: str, installation: Installation, secrets: dict[str, str]) -> Node:
    """`app:` occurs at the top level and in bindings. Either would otherwise reach the source app's data."""
    if isinstance(node, SequenceNode):
        return replace(node, items=[_rename_app(item, key, installation, secrets) for item in node.items])
    if isinstance(node, MappingNode):
        entries = {name: _rename_app(child, name, installation, secrets) for name, child in node.entries.items()}
        return replace(node, entries=entries)
    text = _SECRET.sub(lambda match: match[1] + secrets.get(match[2], match[2]), node.text)
    if key == "app" and text_of(node) == installation.source:
        text = installation.app
    return node if text == node.text else replace(node, text=text, value=text)
