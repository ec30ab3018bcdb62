"""The input and output of every importer: foreign files, and the draft of the new configuration.

An importer receives the files in its format and a `Draft`. It adds units in source order, with settings as plain data
in `platform.yaml` syntax. It keeps the original unit and class names, including in `depends_on`, `after` and `class`;
`merging.py` makes them valid and reports renames.

    draft.service("api", {"command": ["gunicorn", "app:app"]}, location)
    draft.left_out(location, "stdout_logfile")                     uses the remark from the key table
    draft.to_check(location, "numprocs", "instances begin with 1 here, not with 0")
    draft.report.add(location, "this is no duration", "write `10s`")    an error: nothing is imported

Read next: `formats.py`, which detects the format.
"""

import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Any
from unicodedata import normalize

from headworks.config.importers.keys import Key, normalize_path
from headworks.config.importers.unit_files import template_of
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.yaml_nodes import TEXT_BYTES_MAX
from headworks.errors import NotFound, Refused
from headworks.foundation.text_encoding import Undecodable, decode_utf8
from headworks.native.accounts import account_named
from headworks.native.paths import is_rooted

LEFT_OUT, TO_CHECK, RENAMED, RUNS_TWICE = "left out", "to check", "renamed", "runs twice"


@dataclass(frozen=True, slots=True)
class ForeignFile:
    """Another tool's file, with its path as the user gave it.

    An `installed` file was discovered on this machine. It may contain system jobs and other users' jobs, which are not
    imported.
    """

    path: str
    text: str
    installed: bool = False

    @property
    def name(self) -> str:
        """The base name."""
        return PurePath(self.path).name


@dataclass(frozen=True, slots=True)
class Format:
    """An import format. `named` lists file name patterns unique to it; `looks` recognises its content."""

    name: str
    files: str  # human-readable description of the files
    named: tuple[str, ...]
    looks: Callable[[ForeignFile], bool]
    read: Callable[[Sequence[ForeignFile], Draft], None]
    keys: tuple[Key, ...]


@dataclass(frozen=True, slots=True)
class Remark:
    """A note about a setting that was dropped or converted inexactly."""

    location: Location
    key: str  # as documented: `processes.name`
    text: str
    kind: str = LEFT_OUT

    def __str__(self) -> str:
        twice = " would run twice" if self.kind == RUNS_TWICE else ""
        return f"{self.location}: {self.key}{twice}: {self.text}"


@dataclass(frozen=True, slots=True)
class DraftUnit:
    """A service or task. `made` means that its name was generated, so it may be changed silently."""

    section: str
    name: str
    settings: dict[str, Any]
    location: Location
    made: bool


@dataclass(slots=True)
class Draft:
    """An importer's result for all files in its format."""

    format: Format
    report: Report
    folder: str  # output directory
    environment: str = ""  # the selected environment, if the input defines several
    platform: str = ""  # set only if the input names the whole project
    vars: dict[str, str] = field(default_factory=dict)
    shared: dict[str, dict[str, Any]] = field(default_factory=dict)  # by file: `env`, `env_file` of all its units
    classes: dict[str, dict[str, Any]] = field(default_factory=dict)
    units: list[DraftUnit] = field(default_factory=list)
    remarks: list[Remark] = field(default_factory=list)
    taken: set[str] = field(default_factory=set)  # documented keys that were converted
    named: set[tuple[str, str]] = field(default_factory=set)  # (file, name) of each unit

    def service(self, name: str, settings: dict[str, Any], location: Location, *, made: bool = False) -> None:
        """Add a long-running unit."""
        self._add(DraftUnit("services", name, settings, location, made))

    def task(self, name: str, settings: dict[str, Any], location: Location, *, made: bool = False) -> None:
        """Add a unit that runs to completion."""
        self._add(DraftUnit("tasks", name, settings, location, made))

    def directory_of(self, file: str) -> str:
        """The directory of an input file, relative to `${root_dir}` if it is inside the output directory."""
        directory = os.path.dirname(os.path.abspath(file))
        relative = os.path.relpath(directory, self.folder)
        if relative.startswith(".."):
            return directory
        return "${root_dir}" if relative == "." else f"${{root_dir}}/{relative}"

    def directory(self, written: str, file: str) -> str:
        """A unit's working directory. A relative or empty path is resolved against the input file's directory."""
        base = self.directory_of(file)
        if base == "${root_dir}" or written.startswith("${") or is_rooted(written):
            return written
        return f"{base}/{written.removeprefix('./')}" if written else base

    def left_out(self, location: Location, key: str, text: str = "") -> None:
        """Report an unsupported key. `text` defaults to the remark in the key table."""
        documented = self.documented(key)
        fallback = documented.remark if documented else f"not a documented {self.format.name} key; ignored"
        if documented and documented.becomes:
            fallback = "not imported, because it does not apply together with the unit's other settings"
        self._remark(Remark(location, documented.path if documented else key, text or fallback))

    def to_check(self, location: Location, key: str, text: str) -> None:
        """Report an inexact conversion for the user to review."""
        self._remark(Remark(location, key, text, TO_CHECK))

    def note_environment(self, location: Location) -> None:
        """Report that units do not inherit the environment, as the old supervisor's programs did."""
        text = f"{self.format.name} passes on the environment of the shell that started it; declare what programs need"
        self.to_check(location, "all programs", f"{text} in `env:`")

    def knows(self, location: Location, key: str, word: str, known: Collection[str]) -> bool:
        """Whether `word` is empty or a valid value for the key. If not, report that it is ignored."""
        if word and word not in known:
            hint = did_you_mean(word, known, "allowed").replace("\n", " ")
            self.to_check(location, key, f"unknown value `{word}` is ignored; {hint}")
        return not word or word in known

    def runs_twice(self, location: Location, key: str, text: str) -> None:
        """Report how to disable a job in the old scheduler, so that it does not run twice."""
        self._remark(Remark(location, key, text, RUNS_TWICE))

    def documented(self, path: str) -> Key | None:
        """Look up a path in the key table. `processes.*` falls back to `classes.*`, whose keys it can override."""
        rows = {normalize_path(key.path): key for key in self.format.keys}
        return rows.get(normalize_path(path)) or rows.get(normalize_path(path.replace("processes.", "classes.", 1)))

    def _add(self, unit: DraftUnit) -> None:
        """Add a unit, reporting an error if its file already defines the name."""
        key = (unit.location.file, normalize("NFC", unit.name))
        if unit.name and not unit.made and key in self.named:
            self.report.add(unit.location, f"duplicate name `{unit.name}`", "use unique names")
        self.named.add(key)
        self.units.append(unit)

    def _remark(self, remark: Remark) -> None:
        """Add a remark unless it is a duplicate."""
        if all((other.key, other.text) != (remark.key, remark.text) for other in self.remarks):
            self.remarks.append(remark)


def drop_empty(settings: dict[str, Any]) -> dict[str, Any]:
    """Drop settings with falsy values."""
    return {key: value for key, value in settings.items() if value}


def home_of(user: str) -> str:
    """A local user's home directory, or an empty string if the user does not exist."""
    try:
        return account_named(user).pw_dir
    except KeyError, ValueError:
        return ""


def read_file(path: str) -> ForeignFile:
    """Read a file. Like systemd, `worker@1.service` falls back to its template. Raises NotFound or Refused."""
    template = template_of(path)
    try:
        with open(template if template and not os.path.exists(path) else path, "rb") as opened:
            data = opened.read(TEXT_BYTES_MAX + 1)
    except FileNotFoundError:
        raise NotFound(f"cannot find {path}", hint="check the path") from None
    except OSError as error:
        raise Refused(f"cannot read {path}: {(error.strerror or 'unknown error').lower()}") from None
    if len(data) > TEXT_BYTES_MAX:
        raise Refused(f"cannot read {path}: it is larger than {TEXT_BYTES_MAX // 1024**2} MiB")
    try:
        return ForeignFile(path, decode_utf8(data))
    except Undecodable as error:
        raise Refused(f"cannot read {path}: {error.message}", hint=error.hint) from None
