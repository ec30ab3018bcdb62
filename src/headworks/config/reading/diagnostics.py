"""Configuration diagnostics: errors and warnings with a location and a hint.

Loading does not stop at the first error. All errors are collected in a `Report` and raised together as a `ConfigError`.
Its `detail` carries them over the API, where `errors_of` recovers them and `render` formats them.

Read next: `yaml_nodes.py`.
"""

import os
from collections.abc import Mapping, Sequence
lazy from textwrap import wrap

from msgspec import Struct, field
from msgspec.structs import asdict

from headworks.errors import Error, Refused
lazy from headworks.config.inline_secrets import mask_line, mask_message

ERRORS_MAX = 200  # further errors are dropped
HINT_COLUMNS, WIDTH_MIN = 110, 20
SOURCE_CHARS_MAX, SOURCE_BEFORE = 400, 100  # characters shown of a line, and of the part before the error
SCANNED_CHARS_MAX = 2000  # searched for passwords on each side of the error


class Location(Struct, frozen=True, order=True):
    """A position in a file: line and column count from 1."""

    file: str
    line: int
    col: int = 1

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


class Diagnostic(Struct, frozen=True, order=True):
    """An error or warning. `width` is the number of characters to underline. For a very long line, `source_line` is an
    excerpt that starts at `source_col`.
    """

    file: str
    line: int
    col: int
    message: str
    hint: str = ""
    source_line: str = ""
    width: int = 1
    source_col: int = 1

    def render(self, columns: int | None = None) -> str:
        """Format `file:line:col: message`, the source line with carets, and the hint, wrapped to `columns`."""
        heading = f"{self.file}:{self.line}:{self.col}: {self.message}"
        rows = [heading] if columns is None else _wrapped(heading, columns, (0, 4))
        if self.source_line:
            number = f"{self.line:>5} | "
            source, offset = self.source_line, self.col - self.source_col
            room = max(WIDTH_MIN, (columns or SOURCE_CHARS_MAX + len(number)) - len(number))
            start = max(0, min(offset - room // 3, len(source) - room))
            source, offset = source[start : start + room], offset - start
            # Tabs are kept in the indent of the caret line, so that it lines up whatever a tab's width is.
            indent = "".join(char if char == "\t" else " " for char in source[:offset])
            width = max(1, min(self.width, len(source) - len(indent)))
            rows += [number + source, "      | " + indent + "^" * width]
        if self.hint:
            width = min(columns or HINT_COLUMNS, HINT_COLUMNS)
            rows += [row for line in self.hint.splitlines() for row in _wrapped(line, width, (8, 10))]
        return "\n".join(rows)


def _wrapped(text: str, width: int, indents: tuple[int, int]) -> list[str]:
    first, subsequent = (" " * indent for indent in indents)
    return wrap(
        text, width, initial_indent=first, subsequent_indent=subsequent, break_long_words=False, break_on_hyphens=False
    )


class ConfigError(Refused):
    """All errors of one configuration, none of which was applied."""

    code = "invalid_configuration"

    def __init__(self, errors: Sequence[Diagnostic]) -> None:
        self.errors = tuple(errors)
        files = list(dict.fromkeys(diagnostic.file for diagnostic in self.errors))
        count = "1 error" if len(self.errors) == 1 else f"{len(self.errors)} errors"
        super().__init__(
            f"cannot use {', '.join(files)}: {count}",
            hint="nothing was changed; running units are not affected",
            mistakes=[asdict(diagnostic) for diagnostic in self.errors],
        )

    def render(self) -> str:
        """Format each error with its location, followed by a summary."""
        return render(self)


def errors_of(error: Error) -> tuple[Diagnostic, ...]:
    """Return the diagnostics of a ConfigError, including one received over the API; empty for other errors."""
    entries = error.detail.get("mistakes")
    if not isinstance(entries, list):
        return ()
    names = Diagnostic.__struct_fields__
    return tuple(
        Diagnostic(**{k: v for k, v in entry.items() if k in names}) for entry in entries if isinstance(entry, Mapping)
    )


def render(error: Error, columns: int | None = None) -> str:
    """Format an error for display: its diagnostics, if any, followed by its message and hint."""
    parts = [diagnostic.render(columns) for diagnostic in errors_of(error)]
    return "\n\n".join([*parts, f"{error.message}\n{error.hint}".rstrip()])


class Report(Struct):
    """Collects errors and warnings during loading. Also holds each file's directory and its lines, for quoting."""

    lines: dict[str, list[str]] = field(default_factory=dict)
    errors: dict[Diagnostic, None] = field(default_factory=dict)
    warnings: dict[Diagnostic, None] = field(default_factory=dict)
    unreadable: set[Location] = field(default_factory=set)  # other errors there are not reported
    folders: dict[str, str] = field(default_factory=dict)
    list_files: set[str] = field(default_factory=set)  # the paths of `hosts` and `tags`
    node_list_files: set[str] = field(default_factory=set)  # those whose rows are assigned to nodes
    is_registered: bool = False  # the files are those of a release that was accepted earlier

    def directory_of(self, file: str) -> str:
        """The absolute path of the directory that contains a file."""
        return self.folders.get(file) or os.path.dirname(os.path.abspath(file))

    def add(self, location: Location, message: str, hint: str = "", *, width: int = 1) -> None:
        """Record an error. Duplicates count once, such as an error in a class that ten units use."""
        if len(self.errors) < ERRORS_MAX and location not in self.unreadable:
            self.errors[self._make_diagnostic(location, message, hint, width)] = None

    def warn(self, location: Location, message: str, hint: str = "", *, width: int = 1) -> None:
        """Record a warning about something that is valid but probably unintended."""
        self.warnings[self._make_diagnostic(location, message, hint, width)] = None

    def raise_errors(self) -> None:
        """Raise ConfigError with all errors in source order, if there are any."""
        if self.errors:
            order = {name: number for number, name in enumerate(self.lines)}
            raise ConfigError(sorted(self.errors, key=lambda error: (order.get(error.file, -1), error.line, error.col)))

    def _make_diagnostic(self, location: Location, message: str, hint: str, width: int) -> Diagnostic:
        rows = self.lines.get(location.file, [])
        line = rows[location.line - 1] if 0 < location.line <= len(rows) else ""
        scanned_from = max(0, location.col - SCANNED_CHARS_MAX)
        masked, secrets = mask_line(line[scanned_from : location.col + SCANNED_CHARS_MAX])
        source = line[:scanned_from] + masked
        message, hint = mask_message(message, secrets), mask_message(hint, secrets)
        start = location.col - SOURCE_BEFORE if location.col > SOURCE_CHARS_MAX - SOURCE_BEFORE else 1
        excerpt = source[start - 1 : start - 1 + SOURCE_CHARS_MAX]
        return Diagnostic(location.file, location.line, location.col, message, hint, excerpt, width, start)
