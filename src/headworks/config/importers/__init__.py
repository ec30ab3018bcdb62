"""Converts other tools' configuration files into a valid `platform.yaml` and reports unsupported settings.

    convert("crontab", "supervisord.conf")    → Converted: text and remarks; raises ConfigError

    formats.py    detects the format; each format has its own module
    draft.py      defines an importer's input and output
    merging.py    merges drafts and assigns valid names
    writing.py    renders the result as YAML

Read next: `draft.py`.
"""

import os
import re
import shlex
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from headworks.config.building.host_checks import Checks
from headworks.config.importers import murmur, procfile
from headworks.config.importers.draft import Draft, ForeignFile, Remark, read_file
from headworks.config.importers.formats import format_of
from headworks.config.importers.merging import merged, plain_name
from headworks.config.importers.writing import text_of
from headworks.config.loading import load
from headworks.config.reading.diagnostics import ConfigError, Diagnostic, Report
from headworks.config.reading.layers import MAIN
from headworks.config.reading.locate import FILE_NAME
from headworks.errors import Refused
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_PLATFORM

__all__ = ["Converted", "ForeignFile", "Remark", "convert", "convert_files", "read_file"]

_ENVIRONMENT = re.compile(r"\$\{env:(\w+)")  # the target environment is unknown


@dataclass(frozen=True, slots=True)
class Converted:
    """`text` is a valid platform.yaml; `taken` lists the documented keys that were converted."""

    format: str
    text: str
    remarks: tuple[Remark, ...]
    taken: frozenset[str]
    content: Mapping[str, Any]
    comments: Sequence[str]

    def as_app(self, name: str) -> str:
        """Render the same units as an app.yaml. A Procfile's `release` process runs before each release starts."""
        if not NAME.fullmatch(name) or name in (MAIN, OF_PLATFORM):
            hint = f"use letters, digits, `-` and `_`; `{MAIN}` and `{OF_PLATFORM}` are reserved"
            raise Refused(f"cannot use {name!r} as an app name", hint=hint)
        content: dict[str, Any] = {"app": name, **self.content}
        del content["platform"]
        tasks = content.get("tasks", {})
        if procfile.FORMAT.name in self.format and "release" in tasks:
            content["tasks"] = tasks | {"release": tasks["release"] | {"upgrade": {"sequence": 1}}}
        for section in content.keys() & {"classes", "services"}:
            content[section] = {key: _with_lasting_log(unit) for key, unit in content[section].items()}
        return text_of(content, self.comments, self.remarks).replace("${root_dir}", "${app_dir}")


def _with_lasting_log(unit: dict[str, Any]) -> dict[str, Any]:
    """In a deployed app, `${app_dir}` is the directory of the release, which is removed with it."""
    if "file" not in (logs := unit.get("logs", {})):
        return unit
    return unit | {"logs": logs | {"file": re.sub(r"\$\{(app|root)_dir\}", "${data_dir}", logs["file"])}}


def convert(
    *paths: str | os.PathLike[str],
    zone: str = "UTC",
    platform: str = "",
    directory: str | os.PathLike[str] = "",
    environment: str = "",
) -> Converted:
    """Convert the files at `paths`. Raises NotFound, ConfigError, or Refused if the format is unknown."""
    files = [read_file(os.fspath(path)) for path in paths]
    return convert_files(files, zone=zone, platform=platform, directory=directory, environment=environment)


def convert_files(
    files: Sequence[ForeignFile],
    *,
    zone: str,
    platform: str = "",
    directory: str | os.PathLike[str] = "",
    environment: str = "",
) -> Converted:
    """Like `convert`, for files that are already loaded.

    `zone` is the time zone of the source machine, and `platform` the fallback platform name. `directory` is the output
    directory (default: that of the first input). `environment` selects one if an input defines several.
    """
    if not files:
        raise Refused("cannot import from this system: no crontab found", hint="specify systemd units or files")
    directory = os.path.abspath(directory or os.path.dirname(files[0].path))
    report = Report()
    drafts: dict[str, Draft] = {}
    grouped: dict[str, list[ForeignFile]] = {}
    for file in files:
        file_format = format_of(file)
        report.lines[file.path] = file.text.splitlines()
        drafts.setdefault(file_format.name, Draft(file_format, report, directory, environment))
        grouped.setdefault(file_format.name, []).append(file)
    for name, draft in drafts.items():
        draft.format.read(grouped[name], draft)
    report.raise_errors()
    model = drafts.get(murmur.FORMAT.name)  # its classes and variables are useful even without processes
    if not any(draft.units for draft in drafts.values()) and not (model and (model.classes or model.vars)):
        names = ", ".join(file.path for file in files)
        raise Refused(f"cannot import {names}: no programs or jobs found")
    content, remarks = merged(list(drafts.values()), report)
    report.raise_errors()
    order = {file.path: number for number, file in enumerate(files)}
    remarks += [remark for draft in drafts.values() for remark in draft.remarks]
    remarks.sort(key=lambda item: (order.get(item.location.file, len(order)), item.location))
    platform_name = (
        next((draft.platform for draft in drafts.values() if draft.platform), platform) or Path(files[0].path).stem
    )
    content = {"platform": plain_name(platform_name) or "imported", "zone": zone, **content}
    comments = _comments(files, drafts, content)
    text = text_of(content, comments, remarks)
    _check(text, report)
    taken = frozenset(key for draft in drafts.values() for key in draft.taken)
    return Converted(", ".join(drafts), text, tuple(remarks), taken, content, comments)


def _comments(files: Sequence[ForeignFile], drafts: dict[str, Draft], content: dict[str, object]) -> list[str]:
    units = " ".join(dict.fromkeys(file.name for file in files if file.name.endswith(".service")))
    from_system = any(file.installed for file in files)
    names = f"--from-system {units}".strip() if from_system else shlex.join(file.path for file in files)
    comments = [f"Generated by `hw import {names}`. Run `hw explain KEY` for help on a key."]
    if "Copo" in drafts and content["tasks"]:
        comments.append(
            "Tasks run to completion. Move long-running programs to `services:` and remove their `trigger:`."
        )
    return comments


def _check(text: str, report: Report) -> None:
    """Validate the output to catch invalid expressions, invalid time zones and cycles."""
    with tempfile.TemporaryDirectory(prefix="hw-import-") as directory:
        path = os.path.join(directory, FILE_NAME)
        Path(path).write_text(text)
        try:
            load(path, checks=Checks(environment=dict.fromkeys(_ENVIRONMENT.findall(text), "1")))
        except ConfigError as error:
            raise ConfigError(sorted(_locate_in_source(diagnostic, report) for diagnostic in error.errors)) from None


def _locate_in_source(diagnostic: Diagnostic, report: Report) -> Diagnostic:
    """Move a diagnostic to the first occurrence of the same text in an input file, if there is one."""
    words = diagnostic.source_line[diagnostic.col - 1 : diagnostic.col - 1 + diagnostic.width].strip("'\"")
    pattern = re.compile(rf"(?<![\w-]){re.escape(words)}(?![\w-])")
    for file, lines in report.lines.items():
        for number, line in enumerate(lines, 1):
            if words and (match := pattern.search(line)):
                moved = replace(diagnostic, file=file, line=number, col=match.start() + 1)
                return replace(moved, source_line=line, width=len(words))
    return replace(diagnostic, file=FILE_NAME)
