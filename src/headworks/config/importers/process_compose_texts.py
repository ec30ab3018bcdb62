"""Converts the strings of a process-compose.yaml to Headworks syntax.

When process-compose loads its file, it expands `${NAME}` from `.env` or its own environment, `$$` to `$`, and
`{{.NAME}}` from `vars:`.

Read next: `process_compose.py`.
"""

import re
from collections.abc import Collection, Iterator, Mapping

from headworks.config.importers.draft import Draft
from headworks.config.importers.env_beside import ENV_FILE
from headworks.config.importers.placeholders import Placeholders
from headworks.config.importers.shell_lines import command_of
from headworks.config.reading.variables import EARLY, LATE, concatenate, escape
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode

_SPECIAL = re.compile(  # `$$`, `${NAME:-text}`, `{{.NAME}}`, another template, `$NAME`
    r"\$\$|\$\{(\w+)(?::?[-=]([^{}]*))?[^{}]*\}|\{\{-?\s*\.(\w+)\s*-?\}\}|\{\{.*?\}\}|\$([A-Z][A-Z0-9_]*)", re.DOTALL
)


class Texts:
    """Converts the strings of one file. `dotenv` holds the variables of `.env`, and `names` the keys of `vars:`."""

    def __init__(self, draft: Draft, dotenv: Mapping[str, str], names: Collection[str]) -> None:
        self.draft, self.dotenv, self.names = draft, dotenv, names

    def text(self, node: Node | None, *, templates: bool = True) -> str:
        """Convert a string that no shell will process. Empty if the value is missing."""
        if not isinstance(node, ScalarNode) or node.value is None:
            return ""
        return concatenate(self._parts(node, templates))

    def constant(self, node: ScalarNode) -> str:
        """Expand variables immediately, for a value that is needed at import time."""
        return _SPECIAL.sub(lambda match: self.dotenv.get(match[1] or match[4] or "", match[2] or ""), node.text)

    def line(self, node: ScalarNode, shell: str, *, templates: bool = True) -> list[str]:
        """Convert a shell command, leaving `${NAME}` for the shell to expand."""
        hidden = Placeholders()

        def convert(match: re.Match[str]) -> str:
            if match[0] == "$$":
                return "$"
            if match[1] or match[4] or not templates:
                return match[0]
            if not match[3]:
                self._template(node, match[0])
                return match[0]
            return hidden.hide(self._variable(node, match[3]))

        return [hidden.restored(word) for word in command_of(_SPECIAL.sub(convert, node.text), shell)]

    def variables(self, node: Node | None) -> dict[str, str]:
        """Convert a map of strings."""
        entries = node.entries if isinstance(node, MappingNode) else {}
        return {_name(key): self.text(value) for key, value in entries.items()}

    def _parts(self, node: ScalarNode, templates: bool) -> Iterator[str]:
        offset = 0
        for match in _SPECIAL.finditer(node.text):
            yield escape(node.text[offset : match.start()])
            offset = match.end()
            name = match[1] or match[4]
            if match[0] == "$$":
                yield "$"
            elif name in self.dotenv:
                text = (
                    "its values were substituted during the import, so later changes to the file do not affect "
                    "those settings"
                )
                self.draft.to_check(node.location, ENV_FILE, text)
                yield escape(self.dotenv[name])
            elif name:
                yield f"${{env:{name}:-{match[2] or ''}}}"
            elif not templates:
                yield match[0]
            elif match[3]:
                yield self._variable(node, match[3])
            else:
                self._template(node, match[0])
                yield match[0]
        yield escape(node.text[offset:])

    def _variable(self, node: ScalarNode, name: str) -> str:
        if name not in self.names:
            self.draft.report.add(node.location, f"undefined variable `{name}`", "declare it under `vars:`")
        return f"${{{_name(name)}}}"

    def _template(self, node: ScalarNode, text: str) -> None:
        self.draft.to_check(node.location, text, "Go templates are not supported; replace the template with its value")


def _name(name: str) -> str:
    """A variable's name, with `_` appended if Headworks reserves it."""
    return f"{name}_" if name in (*EARLY, *LATE) else name
