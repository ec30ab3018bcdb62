"""Parses INI files in `configparser` syntax into nodes with source locations.

`configparser` does not report locations. However, it calls `optionxform` for each key before it consumes the next line,
which reveals the line number.

Read next: `supervisord.py`.
"""

import re
from collections.abc import Iterator
from configparser import MissingSectionHeaderError, ParsingError, RawConfigParser
from itertools import takewhile

from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.yaml_nodes import MappingNode, ScalarNode

COMMENTS = (";", "#")  # also inline, after a value
_COMMENT = re.compile(r"(?<=\S)\s[;#]")
_HEADER = re.compile(r"\[(.+)\]")


def read(text: str, file: str, report: Report) -> MappingNode:
    """Parse into a map of sections, each a map of strings. Syntax errors are added to the report."""
    lines = text.splitlines()
    report.lines[file] = lines
    parser, top = _Parser(), MappingNode(Location(file, 1))
    try:
        parser.read_file(parser.counted(lines), file)
    except MissingSectionHeaderError as error:
        report.add(
            Location(file, error.lineno), "this line precedes the first `[section]`", "add a section header above it"
        )
        return top
    except ParsingError as error:
        for line, _ in error.errors:
            report.add(Location(file, line), "this line has no `=`", "write `key=value`")
        return top
    header_lines = {
        match[1]: number for number, line in reversed([*enumerate(lines, 1)]) if (match := _HEADER.match(line))
    }
    for name in parser.sections():
        location = Location(file, header_lines.get(name, 1))
        section = MappingNode(location)
        for key, value in parser.items(name, raw=True):
            number, _, short = key.partition(" ")
            key_location = Location(file, int(number))
            section.put(short, key_location, ScalarNode(key_location, value, value))
        top.put(name, location, section)
    return top


def comment_hint(node: ScalarNode, report: Report) -> str:
    """A hint if an inline comment may have truncated the value, otherwise an empty string."""
    first, *rest = report.lines[node.location.file][node.location.line - 1 :]
    for line in (first, *takewhile(lambda line: line[:1].isspace(), rest)):
        if match := _COMMENT.search(line):
            return f"`{match[0]}` starts a comment, even inside quotes; remove the space before it"
    return ""


class _Parser(RawConfigParser):
    """A parser that prefixes each key with its line number."""

    def __init__(self) -> None:
        super().__init__(strict=False, inline_comment_prefixes=COMMENTS)
        self.line = 0

    def counted(self, lines: list[str]) -> Iterator[str]:
        for self.line, line in enumerate(lines, 1):
            yield f"{line}\n"

    def optionxform(self, optionstr: str) -> str:
        return f"{self.line} {optionstr.lower()}"
