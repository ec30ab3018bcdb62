"""Converts a shell command line to `command:`.

A shell is used only if necessary. If it runs a single program, it does so with `exec`, so that signals and resource
statistics apply to the program.

Read next: `procfile.py`.
"""

import re
import shlex
from collections.abc import Collection, Sequence

from headworks.config.reading.variables import escape
from headworks.config.schema.yaml_snippets import needs_shell

_QUOTED = re.compile(r"""'[^']*'|"(?:[^"\\]|\\.)*\"""")
_SHELL_OPERATOR = re.compile(r"[|&;<>()`\n]")
_NO_PROGRAM = re.compile(r"\w+=|(?:cd|source|\.|export|set|eval|if|for|while|until|case|!|\[|\{)(?:\s|$)")
_BRACES = re.compile(r"\$\{(\w+)\}(?!\w)")  # redundant braces
_USED = re.compile(r"\$\$\{(\w+)|\$([A-Z_][A-Z0-9_]*)")  # expanded by the shell; Headworks expands `${NAME}` earlier
# Set by Headworks or a shell.
_PREDEFINED = {"PATH", "HOME", "USER", "LANG", "TZ", "PWD", "HOSTNAME", "RANDOM", "SHELL", "IFS"}


def outer_variables(command: Sequence[str], known: Collection[str]) -> list[str]:
    """The variables that a shell command would have inherited from the other tool's environment."""
    line = command[-1] if command[1:2] == ["-c"] else ""
    names = dict.fromkeys(match[1] or match[2] for match in _USED.finditer(line))
    assignment = r"(?:\b{0}=|\b(?:for|read|export) +{0}\b)"
    return [
        name for name in names if name not in {*known, *_PREDEFINED} and not re.search(assignment.format(name), line)
    ]


def command_of(line: str, shell: str = "sh") -> list[str]:
    """Split the line into arguments, or wrap it in a shell if necessary. Any `${` is left to the shell."""
    line = line.strip()
    is_simple = not _SHELL_OPERATOR.search(_QUOTED.sub("_", line)) and not _NO_PROGRAM.match(line)
    if is_simple:
        line = line.removeprefix("exec ").lstrip()
    if "'" not in line:
        line = _BRACES.sub(r"$\1", line)
    try:
        words = [] if needs_shell(line) else shlex.split(line)
    except ValueError:  # unterminated quote
        words = []
    return [escape(word) for word in words or [shell, "-c", f"exec {line}" if is_simple else line]]
