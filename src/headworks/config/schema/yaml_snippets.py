"""Formats the YAML snippets that appear in hints. Pure.

Users copy these into their files, so each must be valid and do what the user intended.

Read next: `other_tools.py`, which translates whole settings.
"""

import json
import shlex
from collections.abc import Iterable

from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, core_value
from headworks.foundation.regexes import regex

_PLAIN = regex(r"[\w./=+-][\w./=+:@%-]*(?<!:)")  # needs no quotes inside `[…]` and `{…}`
_CONFIG_VARIABLE = regex(r"\$\{[\w:./-]+\}")  # a configuration variable, not a shell variable
_SHELL_SYNTAX = regex(
    r"[|&;<>()$`*?~\\\n]|\{.*,.*\}|(?:^|\s)#"  # metacharacters
    r"|^\w+=|^(?:cd|source|\.|export|exit|ulimit|umask|set|unset|eval|exec|trap|if|for|while|until|case|!|:)(?:\s|$)"
)
_PLAIN_QUOTES = regex(r"""'[^']*'|"[^"$`\\]*\"""")  # quoted text that a shell takes literally


def needs_shell(line: str) -> bool:
    """Whether a command line uses shell syntax beyond a program and its arguments."""
    return bool(_SHELL_SYNTAX.search(_PLAIN_QUOTES.sub("_", line)))


def command_argv(line: str) -> list[str]:
    """Convert a shell command line to an argument list, wrapping it in `sh -c` if it needs a shell."""
    line = line.strip()
    if not line:
        return []
    try:
        words = shlex.split(line)
    except ValueError:  # unterminated quote
        words = []
    if words and all(len(word) > 1 and word[0] == "-" for word in words[:2]):
        return [word.removeprefix("-") for word in words]  # a YAML list with no space after its dashes
    return words if words and not needs_shell(_CONFIG_VARIABLE.sub("", line)) else ["sh", "-c", line]


def as_text(text: str) -> str:
    """Format a string for use inside `[…]` or `{…}`, quoting it if necessary."""
    is_plain = _PLAIN.fullmatch(text) and text != "-" and core_value(text) is not None
    return text if is_plain else json.dumps(text, ensure_ascii=False)


def as_list(words: Iterable[str]) -> str:
    """Format strings as a flow-style list."""
    return f"[{', '.join(map(as_text, words))}]"


def as_written(node: Node) -> str:
    """Format a node on one line."""
    if isinstance(node, ScalarNode):
        return json.dumps(node.text, ensure_ascii=False) if node.quoted else as_text(node.text) if node.text else ""
    if isinstance(node, MappingNode):
        return f"{{{', '.join(f'{as_text(key)}: {as_written(value)}' for key, value in node.entries.items())}}}"
    return f"[{', '.join(map(as_written, node.items))}]"
