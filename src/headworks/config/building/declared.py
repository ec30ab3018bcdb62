"""A declared unit: its nodes and their locations, its validated settings, and methods for reporting errors.

Read next: `build.py`, which builds the unit's spec from this; `policies.py` for its runtime behaviour.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct, field

from headworks.config.reading.diagnostics import Location
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.syntax_errors import ODD_SPACE
from headworks.config.reading.variables import VariableError, secrets_in
from headworks.config.reading.yaml_nodes import MappingNode
from headworks.config.schema.proxy import HttpProxy
from headworks.config.schema.units import Service, Task
from headworks.config.schema.validate import ValidationContext, find_node, report_variable, warn_of_passwords
from headworks.foundation.regexes import regex
from headworks.model.specs import Kind
from headworks.model.stage.specs import StoredLists
from headworks.model.supervision.proxy import PORT_VARIABLE
from headworks.schedules.calendar import Blackout, Calendar, begins_with_date, blackouts, dates, weekdays

KeyPath = tuple[str | int, ...]
_SHELL_SYNTAX = regex(r"\$[A-Z_]+|~/.*|&&|\|\|?|;|>>?|<|2>&1|\$\(.+\)|`\w+`?", re.ASCII)
_DASH = regex(r"[–—][\w–—].*", re.DOTALL)
_INVISIBLE = regex("[\u200b\u2060\ufeff]")
_QUOTED = regex(r"""'[^']*'|"(?:[^"\\]|\\.)*\"""")
_CURLY = regex(r"[\s=(]([“”„‘’])")


class NamedCalendars(Struct, frozen=True):
    """The calendars and blackouts that the triggers of an app may name."""

    calendars: Mapping[str, Calendar] = field(default_factory=dict)
    blackouts: Mapping[str, tuple[Blackout, ...]] = field(default_factory=dict)

    def days(self, word: str) -> Calendar:
        """Resolve a calendar name, weekdays or dates. Raises ValueError for anything else."""
        if word in self.calendars:
            return self.calendars[word]
        for read in (dates, weekdays):
            with suppress(ValueError):
                return read(word)
        hint = did_you_mean(word, self.calendars, "calendars") if self.calendars else "declare it in `calendars:`"
        raise ValueError(f"`{word}` is not a calendar, weekday or date: {hint}\nor write Mo-Fr, [Sa, Su] or 2026-12-25")

    def times(self, word: str) -> tuple[Blackout, ...]:
        """Resolve a blackout name or a `from..until` period. Raises ValueError for anything else."""
        if word in self.blackouts:
            return self.blackouts[word]
        if not begins_with_date(word):
            hint = did_you_mean(word, self.blackouts, "blackouts") if self.blackouts else "declare it in `blackouts:`"
            raise ValueError(f"unknown blackout `{word}`: {hint}\nor write 2026-12-24 18:00..2027-01-02 06:00")
        return blackouts(word)


class Declared(Struct, frozen=True):
    """`node` is the unit merged over its classes. `wrong` holds the invalid keys, which `settings` omits."""

    app: str
    name: str
    kind: Kind
    location: Location  # of its name
    node: MappingNode
    settings: Service | Task
    wrong: set[str]
    zone: str
    context: ValidationContext
    calendars: NamedCalendars = field(default_factory=NamedCalendars)  # calendars and blackouts that triggers may name
    stored_lists: Callable[[], StoredLists | None] = lambda: None  # if the unit is part of a registered release

    @property
    def full_name(self) -> str:
        return f"{self.app}/{self.name}"

    @property
    def proxy(self) -> HttpProxy | None:
        return self.settings.proxy if isinstance(self.settings, Service) else None

    def full(self, name: str) -> str:
        """Qualify a unit name. A short name refers to the same app."""
        return name if "/" in name else f"{self.app}/{name}"

    def refuse(self, path: Sequence[str | int], message: str, hint: str = "", *, key: bool = False) -> None:
        """Report an error at the value under `path`, or at its key."""
        location, width = self.at(path, key=key)
        self.context.report.add(location, message, hint, width=width)

    def warn(self, path: Sequence[str | int], message: str, hint: str) -> None:
        """Warn about a value that is valid but probably unintended."""
        location, width = self.at(path)
        self.context.report.warn(location, message, hint, width=width)

    def at(self, path: Sequence[str | int], *, key: bool = False) -> tuple[Location, int]:
        """The location and width of a value, or of its key."""
        node, location, width = find_node(self.node, path)
        return (location, width) if key else find_node(node, ())[1:]

    def folder(self, *path: str | int) -> str:
        """The directory of the file that defines a value."""
        location = find_node(self.node, path)[0].location if path else self.location
        return self.context.report.directory_of(location.file)

    def path(self, written: str, *path: str | int) -> str:
        """Resolve a file system path relative to the file that contains it."""
        text = self.text(written, *path)
        return text if text.startswith("${") else os.path.normpath(os.path.join(self.folder(*path), text))

    def words(self, words: Sequence[str], *path: str | int) -> tuple[str, ...]:
        """Resolve and check a command, which runs without a shell."""
        if not words[0]:
            self.refuse((*path, 0), "the program name is empty", "put the program first: [python, main.py]")
        for index in range(len(words)):
            if not (self.proxy and words[index] == PORT_VARIABLE) and (warning := _argument_warning(words, index)):
                self.warn((*path, index), *warning)
        resolved = tuple(self.text(word, *path, index) for index, word in enumerate(words))
        if words[0] and not resolved[0]:
            self.refuse(
                (*path, 0), f"the program name `{words[0]}` expands to an empty string", "give the variable a value"
            )
        return resolved

    def text(self, text: str, *path: str | int, secrets: bool = False) -> str:
        """Substitute the constants in a string, and report references that cannot be resolved."""
        if "\0" in text:
            self.refuse(path, "the value contains a NUL byte", "remove it; NUL bytes cannot be passed to a program")
            text = text.replace("\0", "")
        if "$" not in text:
            return text
        warn_of_passwords(find_node(self.node, path)[0], self.context.report)
        try:
            resolved = self.context.scope.resolve(text, self.folder(*path))
        except VariableError as error:
            report_variable(error, find_node(self.node, path)[0], self.context)
            return text
        if not secrets and (names := secrets_in(resolved)):
            hint = f"pass it in `env:`, or have the program read the file `${{home}}/secrets/{names[0]}`"
            self.refuse(path, f"the secret `{names[0]}` would be visible here to every user of this machine", hint)
        return resolved


def _argument_warning(words: Sequence[str], index: int) -> tuple[str, str] | None:
    """A warning and hint for an argument that looks like shell syntax or was mangled by pasting; otherwise None."""
    word = words[index]
    literal_message = f"`{word}` is passed to the program literally"
    if _SHELL_SYNTAX.fullmatch(word):
        return literal_message, (
            "commands do not run in a shell; write `${env:NAME}` for a variable, or use [sh, -c, 'the whole line']"
        )
    if _DASH.fullmatch(word):
        return literal_message, f"replace `{word[0]}` with the ASCII hyphen `-`"
    if word.isascii():
        return None
    if _INVISIBLE.search(word):
        return "the value contains an invisible character", "retype it; it may have been pasted from a web page"
    if index and words[index - 1] == "-c" and words[0].rpartition("/")[2] in ("sh", "bash", "dash", "zsh"):
        script = _QUOTED.sub("", word)
        if ODD_SPACE.search(script):
            return (
                "the script contains a non-ASCII space, which the shell does not treat as a separator",
                "retype it; it may have been pasted from a web page",
            )
        if curly := _CURLY.search(script):
            return f"the shell does not treat `{curly[1]}` as a quote", "type `\"` or `'` instead"
    return None
