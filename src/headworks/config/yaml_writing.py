"""Writes YAML with PyYAML, in a form that both our reader (YAML 1.2) and PyYAML's (YAML 1.1) read back unchanged."""

from dataclasses import dataclass
from typing import Any

import yaml

from headworks.config.reading.yaml_nodes import core_value


@dataclass(frozen=True)
class Inline:
    """Marks a collection that is written on one line, as in `{a: [1, 2]}`."""

    value: Any


class _Dumper(yaml.CSafeDumper):
    def ignore_aliases(self, data: Any) -> bool:
        """Write a repeated object in full, because our reader has no aliases."""
        return True


def _represent_text(dumper: _Dumper, text: str) -> yaml.Node:
    text = text.encode(errors="backslashreplace").decode()  # libyaml refuses the surrogates in odd file names
    style = None
    if "\n" in text:
        style = "|"
    elif not isinstance(core_value(text), str):  # PyYAML does not know that `1e3` and `09` are numbers
        style = "'"
    elif not text.isprintable():  # our reader refuses a bare no-break space
        style = '"'
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style)


def _represent_inline(dumper: _Dumper, inline: Inline) -> yaml.Node:
    node = dumper.represent_data(inline.value)
    if isinstance(node, yaml.CollectionNode):
        node.flow_style = True
    return node


_Dumper.add_representer(str, _represent_text)
_Dumper.add_multi_representer(str, _represent_text)
_Dumper.add_representer(Inline, _represent_inline)


def yaml_lines(document: Any) -> list[str]:
    """Serialize a collection of JSON types, keeping the order of keys. Long lines are not folded."""
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=-1)
    return text.removesuffix("\n").split("\n")
