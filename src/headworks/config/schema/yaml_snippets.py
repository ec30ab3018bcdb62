"""YAML snippets: parts of a configuration as they have to be written. Messages about mistakes show them. Pure.

What is shown here is meant to be copied into the file, so it must be valid and do what the user meant.

Read next: `other_tools.py`, which translates whole settings.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable

from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, core_value
from headworks.regexes import regex

_PLAIN = regex(r"[\w./=+-][\w./=+:@%-]*(?<!:)")  # words that need no quotes inside of `[…]` and `{…}`
_OURS = regex(r"\$\{[\w:./-]+\}")  # a variable of the file, not of a shell
_FOR_A_SHELL = regex(
    r"[|&;<>()$`*?~\\\n]|\{.*,.*\}|(?:^|\s)#"  # signs
    r"|^\w+=|^(?:cd|source|\.|export|exit|ulimit|umask|set|unset|eval|exec|trap|if|for|while|until|case|!|:)(?:\s|$)"
)
_PLAIN_QUOTES = regex(r"""'[^']*'|"[^"$`\\]*\"""")  # what a shell finds in these is only text


def needs_shell(line: str) -> bool:
    """Whether a line holds more than a program and its arguments."""
    return bool(_FOR_A_SHELL.search(_PLAIN_QUOTES.sub("_", line)))


def command_words(line: str) -> list[str]:
    """The command that does what a shell does with this line: its words, or a shell if it holds more than words."""
    line = line.strip()
    if not line:
        return []
    try:
        words = shlex.split(line)
    except ValueError:  # a quote is not closed
        words = []
    if words and all(len(word) > 1 and word[0] == "-" for word in words[:2]):
        return [word.removeprefix("-") for word in words]  # a list whose dashes have no space behind them
    return words if words and not needs_shell(_OURS.sub("", line)) else ["sh", "-c", line]


def as_text(text: str) -> str:
    """A text inside of `[…]` or `{…}`."""
    is_plain = _PLAIN.fullmatch(text) and text != "-" and core_value(text) is not None
    return text if is_plain else json.dumps(text, ensure_ascii=False)


def as_list(words: Iterable[str]) -> str:
    """A list of texts."""
    return f"[{', '.join(map(as_text, words))}]"


def as_written(node: Node) -> str:
    """A part of a file, in one line."""
    if isinstance(node, ScalarNode):
        return json.dumps(node.text, ensure_ascii=False) if node.quoted else as_text(node.text) if node.text else ""
    if isinstance(node, MappingNode):
        return f"{{{', '.join(f'{as_text(key)}: {as_written(value)}' for key, value in node.entries.items())}}}"
    return f"[{', '.join(map(as_written, node.items))}]"
