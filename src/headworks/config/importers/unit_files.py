"""The syntax of systemd unit files: directives, drop-ins, quoting, `%` specifiers and time spans.

For a repeated directive, the last value wins, or all of them if it is a list. An empty value resets it. Drop-ins are
appended to the unit's directives.

Read next: `systemd_units.py`.
"""

import os
import platform
import re
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import PurePath

from headworks.config.reading.diagnostics import Location, Report
from headworks.native.accounts import account_of, real_uid

SUFFIXES = (".service", ".timer", ".path", ".socket")  # supported unit types
# An empty value for any of these resets all of them.
TIMES = ("OnCalendar", "OnActiveSec", "OnBootSec", "OnStartupSec", "OnUnitActiveSec", "OnUnitInactiveSec")
_HEADER = re.compile(r"\[([^\]]+)\]")
_ESCAPES = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "s": " "}
_CODE = re.compile(r"x([0-9a-fA-F]{2})|([0-7]{3})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})")
_SPAN = re.compile(r"(\d+(?:\.\d+)?)\s*([a-zA-Zµ]*)")
_UNITS_S = {
    ("usec", "us", "µs"): 1e-6,
    ("msec", "ms"): 1e-3,
    ("", "seconds", "second", "sec", "s"): 1.0,
    ("minutes", "minute", "min", "m"): 60.0,
    ("hours", "hour", "hr", "h"): 3600.0,
    ("days", "day", "d"): 86400.0,
    ("weeks", "week", "w"): 604800.0,
    ("months", "month", "M"): 2629800.0,
    ("years", "year", "y"): 31557600.0,
}
_LENGTHS = {name: length for names, length in _UNITS_S.items() for name in names}


@dataclass(frozen=True, slots=True)
class Directive:
    """A `name=value` line."""

    name: str
    value: str
    location: Location


@dataclass(slots=True)
class UnitFile:
    """A unit with its drop-ins. `name` includes the suffix and, for a template, the instance name."""

    name: str
    path: str
    settings: list[Directive] = field(default_factory=list)
    asked: set[str] = field(default_factory=set)
    is_of_user: bool = False  # run by a per-user systemd

    @property
    def stem(self) -> str:
        """The name without its suffix."""
        return self.name.rpartition(".")[0]

    @property
    def suffix(self) -> str:
        """The unit type: `.service`, `.timer` and so on."""
        return PurePath(self.name).suffix

    @property
    def instance(self) -> str:
        """The instance name, after the `@`."""
        return self.stem.partition("@")[2]

    @property
    def location(self) -> Location:
        """The location of the first directive."""
        return self.settings[0].location if self.settings else Location(self.path, 1)

    def all(self, name: str) -> list[Directive]:
        """The effective directives with this name, with specifiers expanded."""
        self.asked.add(name)
        directives: list[Directive] = []
        for directive in self.settings:
            if directive.name == name and directive.value:
                directives.append(Directive(name, self.expanded(directive.value), directive.location))
            elif directive.name == name or (not directive.value and directive.name in TIMES and name in TIMES):
                directives = []
        return directives

    def last(self, name: str) -> Directive | None:
        """The last effective directive with this name."""
        return next(reversed(self.all(name)), None)

    def text(self, name: str, default: str = "") -> str:
        """The value of a setting."""
        directive = self.last(name)
        return directive.value if directive else default

    def unread(self) -> Iterator[Directive]:
        """The settings that were not read."""
        return (directive for directive in self.settings if directive.name not in self.asked and directive.value)

    def expanded(self, text: str) -> str:
        """Expand `%` specifiers. Those that require a running systemd are left as they are."""
        return re.sub(r"%(.)", lambda match: self._specifier(match[1]), text) if "%" in text else text

    def _specifier(self, letter: str) -> str:
        prefix, of_user = self.stem.partition("@")[0], self.is_of_user
        home, uid = os.path.expanduser("~") if of_user else "/root", real_uid() if of_user else 0
        known = {
            "%": "%",
            "n": self.name,
            "N": self.stem,
            "p": prefix,
            "P": unescape(prefix),
            "i": self.instance,
            "I": unescape(self.instance),
            "j": prefix.rpartition("-")[2],
            "J": unescape(prefix.rpartition("-")[2]),
            "f": "/" + unescape(self.instance or prefix).lstrip("/"),
            "h": home,
            "u": account_of(uid).pw_name,
            "U": str(uid),
            "H": socket.gethostname(),
            "l": socket.gethostname().partition(".")[0],
            "v": platform.release(),
            "t": f"/run/user/{uid}" if of_user else "/run",
            "S": f"{home}/.local/state" if of_user else "/var/lib",
            "C": f"{home}/.cache" if of_user else "/var/cache",
            "L": f"{home}/.local/state/log" if of_user else "/var/log",
            "E": f"{home}/.config" if of_user else "/etc",
            "T": "/tmp",
            "V": "/var/tmp",
        }
        return known.get(letter, f"%{letter}")


def has_sections(text: str) -> bool:
    """Whether the text has a section header, as every unit file does."""
    return any(_HEADER.fullmatch(line.strip()) for line in text.splitlines())


def read_settings(text: str, path: str, report: Report) -> list[Directive]:
    """Parse a file's directives in order. Invalid lines are added to the report."""
    directives: list[Directive] = []
    section, continued, start = "", "", 0
    report.lines[path] = text.splitlines()
    for number, line in enumerate(text.splitlines(), 1):
        stripped = line.strip()
        if (not stripped and not continued) or stripped.startswith(("#", ";")):
            continue
        start = start or number
        if line.endswith("\\"):
            continued += f"{line[:-1]} "
            continue
        logical_line, location, continued, start = (continued + line).strip(), Location(path, start), "", 0
        name, is_setting, value = logical_line.partition("=")
        if header := _HEADER.fullmatch(logical_line):
            section = header[1]
        elif not is_setting or not section:
            report.add(
                location, "invalid unit file syntax", "write `Name=value` below a `[Section]`", width=len(logical_line)
            )
        elif not section.startswith("X-"):
            directives.append(Directive(name.strip(), value.strip(), location))
    return directives


def template_of(path: str) -> str:
    """The template path for an instance such as `worker@1.service`, otherwise an empty string."""
    name = PurePath(path).name
    prefix, at, rest = name.partition("@")
    instance, _, suffix = rest.rpartition(".")
    return str(PurePath(path).with_name(f"{prefix}@.{suffix}")) if at and instance else ""


def unescape(text: str) -> str:
    """Unescape a name like `systemd-escape --unescape`."""
    text = text.replace("-", "/")
    return re.sub(r"\\x([0-9a-fA-F]{2})", lambda match: chr(int(match[1], 16)), text)


def split_words(text: str) -> list[str]:
    """Split a value into unquoted words. Raises ValueError for an unterminated quote."""
    result: list[str] = []
    word: str | None = None
    quote, at = "", 0
    while at < len(text):
        char, at = text[at], at + 1
        if char == "\\" and at < len(text):
            escaped, at = _escape(text, at)
            word = (word or "") + escaped
        elif quote:
            if char == quote:
                quote = ""
            else:
                word = (word or "") + char
        elif char in "\"'":
            quote, word = char, word or ""
        elif not char.isspace():
            word = (word or "") + char
        elif word is not None:
            result.append(word)
            word = None
    if quote:
        raise ValueError(f"missing closing {quote}")
    return result if word is None else [*result, word]


def _escape(text: str, at: int) -> tuple[str, int]:
    """Decode the escape after a backslash and return it with the next offset. Unknown escapes are preserved."""
    if code := _CODE.match(text, at):
        digits = next(filter(None, code.groups()))
        return chr(int(digits, 8 if code[2] else 16)), code.end()
    char = text[at]
    return _ESCAPES.get(char, char if char in "\\\"'" else f"\\{char}"), at + 1


def seconds(text: str) -> float | None:
    """Parse a time span: `5min 20s` is 320, and `infinity` is None. Raises ValueError if it is invalid."""
    if text == "infinity":
        return None
    parts = _SPAN.findall(text)
    if not parts or _SPAN.sub("", text).strip() or any(unit not in _LENGTHS for _, unit in parts):
        raise ValueError(f"invalid time span `{text}`")
    return sum(float(number) * _LENGTHS[unit] for number, unit in parts)


def is_true(text: str) -> bool:
    """Whether systemd reads the value as true."""
    return text.lower() in ("1", "yes", "true", "on", "y", "t")


def is_false(text: str) -> bool:
    """Whether systemd reads the value as false."""
    return text.lower() in ("0", "no", "false", "off", "n", "f")


def names(settings: Sequence[Directive]) -> list[tuple[str, Location]]:
    """The names in list-valued directives, with their locations."""
    return [(name, directive.location) for directive in settings for name in directive.value.split()]
