"""Collects the errors and warnings of a list. Thousands of rows may have the same error, so they are grouped."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from headworks.errors import Refused

GROUPS_MAX = 20
RANGES_MAX = 10  # of lines, in one message
_LINES_MAX = 1 << 32


def part_of_line(line: int, index: int) -> int:
    """The key of one of several rows that come from one line, such as the elements of an array."""
    return line_of(line) + index * _LINES_MAX


def line_of(key: int) -> int:
    """The line of a row."""
    return key % _LINES_MAX


class Finding(NamedTuple):
    """`is_fatal` marks an error that no file version tolerates."""

    message: str
    hint: str = ""
    is_warning: bool = False
    is_fatal: bool = False


class Findings:
    """The findings in the file `source`, whose rows are called `noun`.

    The file `is_registered` if it belongs to a release that was accepted earlier.
    """

    def __init__(self, source: str, noun: str = "line", *, is_registered: bool = False) -> None:
        self.source = source
        self.noun = noun
        self.is_registered = is_registered
        self._lines: dict[Finding, set[int]] = {}

    @property
    def has_errors(self) -> bool:
        return any(not finding.is_warning for finding in self._lines)

    def add(self, finding: Finding, line: int = 0) -> None:
        """Line 0 stands for the whole list."""
        self._lines.setdefault(finding, set()).add(line_of(line))

    def refuse(self, message: str, hint: str = "", line: int = 0) -> None:
        """Add an error."""
        self.add(Finding(message, hint), line)

    def warn(self, message: str, hint: str, line: int = 0) -> None:
        """Add a warning."""
        self.add(Finding(message, hint, is_warning=True), line)

    @contextmanager
    def at(self, line: int = 0) -> Iterator[None]:
        """Turn Refused into an error of this line."""
        try:
            yield
        except Refused as error:
            self.refuse(error.message, error.hint, line)

    def grouped(self) -> list[Finding]:
        """Each distinct finding with its lines, the most severe first."""
        ordered = sorted(self._lines, key=lambda item: (not item.is_fatal, item.is_warning, min(self._lines[item])))
        groups = [self._located(finding, self._lines[finding]) for finding in ordered[:GROUPS_MAX]]
        if omitted := ordered[GROUPS_MAX:]:
            summary = omitted[0]._replace(message=f"{len(omitted):,} more problems are not shown", hint="")
            groups.append(self._located(summary, {line for finding in omitted for line in self._lines[finding]}))
        return groups

    def _located(self, finding: Finding, lines: set[int]) -> Finding:
        location = self.source
        if numbers := sorted(lines - {0}):
            location = f"{self.noun}{'s' if len(numbers) > 1 else ''} {_ranges(numbers)} of {self.source}"
        return finding._replace(message=f"{finding.message} ({location})")


def _ranges(lines: list[int]) -> str:
    runs: list[list[int]] = []
    for line in lines:
        if runs and runs[-1][-1] == line - 1:
            runs[-1].append(line)
        else:
            runs.append([line])
    text = ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs[:RANGES_MAX])
    omitted = sum(map(len, runs[RANGES_MAX:]))
    return f"{text} and {omitted:,} more" if omitted else text
