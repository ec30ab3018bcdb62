"""Converts systemd command lines (`ExecStart=` and related directives).

systemd uses no shell but expands variables: `${NAME}` stays one argument, while a standalone `$NAME` is split into
words. A command is therefore wrapped in a shell if it has variables, or if a run consists of several commands. The last
command is run with `exec`.

Read next: `systemd_units.py`.
"""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from headworks.config.importers.unit_files import Directive, split_words
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.variables import escape

_PREFIXES = re.compile(r"[-@:+!|]*")
_VARIABLE = re.compile(r"\$\$|\$\{(\w+)\}")
_WORD = re.compile(r"\$[A-Za-z_]\w*")


@dataclass(frozen=True, slots=True)
class ExecLine:
    """A command's arguments and its prefix characters, such as `-` or `+`."""

    prefixes: str
    words: tuple[str, ...]
    location: Location

    @property
    def may_fail(self) -> bool:
        return "-" in self.prefixes

    @property
    def is_privileged(self) -> bool:
        return "+" in self.prefixes or "!" in self.prefixes

    @property
    def has_variables(self) -> bool:
        """Whether the command needs variable expansion."""
        return ":" not in self.prefixes and any(_names(word) or _WORD.fullmatch(word) for word in self.words)

    def shell(self) -> str:
        """The command in shell syntax."""
        return " ".join(shlex.quote(word) if ":" in self.prefixes else _quoted(word) for word in self.words)


def exec_lines(settings: Sequence[Directive], report: Report) -> list[ExecLine]:
    """Parse the directives' commands. A line may contain several, separated by `;`."""
    lines = []
    for directive in settings:
        try:
            rest = split_words(re.sub(r"(?<=\s)\\;(?=\s|$)", "\\\\\\\\;", directive.value))
        except ValueError as error:
            report.add(directive.location, str(error), "add the closing quote", width=len(directive.name))
            continue
        while rest:
            end = rest.index(";") if ";" in rest else len(rest)
            command, rest = [";" if word == "\\;" else word for word in rest[:end]], rest[end + 1 :]
            match = _PREFIXES.match(command[0] if command else "")
            prefixes = match[0] if match else ""
            if command:
                command[0] = command[0][len(prefixes) :] or "".join(command.pop(1) if len(command) > 1 else "")
            if "@" in prefixes and len(command) > 1:  # the argv[0] override
                del command[1]
            if command and command[0]:
                lines.append(ExecLine(prefixes, tuple(command), directive.location))
            else:
                report.add(
                    directive.location,
                    "no program is specified",
                    "add one, such as /usr/bin/date",
                    width=len(directive.name),
                )
    return lines


def command(
    lines: Sequence[ExecLine], *, before: Sequence[ExecLine] = (), conditions: Sequence[ExecLine] = ()
) -> list[str]:
    """Combine the lines into one sequential command. If one of `conditions` fails, it stops with exit status 0."""
    *first, last = lines
    if not (first or before or conditions or last.has_variables or last.may_fail):
        return [escape(item.replace("$$", "$") if ":" not in last.prefixes else item) for item in last.words]
    steps = [f"{{ {item.shell()} || exit 0; }}" for item in conditions]
    steps += [f"{{ {item.shell()} || true; }}" if item.may_fail else item.shell() for item in (*before, *first)]
    steps.append(f"exec {last.shell()}" if not last.may_fail else f"{{ {last.shell()} || true; }}")
    if len(steps) == 1:
        steps = [steps[0].removeprefix("{ ").removesuffix("; }")]
    return ["sh", "-c", escape(" && ".join(steps))]


def _names(word: str) -> list[str]:
    """The variables referenced in a word."""
    return [match[1] for match in _VARIABLE.finditer(word) if match[1]]


def _quoted(word: str) -> str:
    """Quote a word for the shell, preserving variable expansion."""
    if _WORD.fullmatch(word):
        return word
    if not _names(word):
        return shlex.quote(word.replace("$$", "$"))
    text, offset = "", 0
    for match in _VARIABLE.finditer(word):
        next_char = word[match.end() : match.end() + 1]
        name = f"${{{match[1]}}}" if re.match(r"\w", next_char) else f"${match[1]}"
        text += _escape_double_quoted(word[offset : match.start()]) + (name if match[1] else r"\$")
        offset = match.end()
    return f'"{text}{_escape_double_quoted(word[offset:])}"'


def _escape_double_quoted(text: str) -> str:
    """Escape text for use inside double quotes."""
    return re.sub(r'(["\\$`])', r"\\\1", text)
