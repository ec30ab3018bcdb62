"""The formats that `hw import` supports, and format detection.

Detection is by content: parsed keys for TOML, JSON and HOCON, where a key has many spellings, and text patterns
otherwise. If nothing matches, as with an empty or invalid file, the file name selects the format so that its parser can
report the error. Any other file is rejected.

Read next: `crontab.py`, a complete importer.
"""

import re
from fnmatch import fnmatchcase

from headworks.config.importers import (
    copo,
    crontab,
    hocon,
    murmur,
    pm2,
    process_compose,
    procfile,
    supervisord,
    systemd_units,
    toml,
)
from headworks.config.importers.draft import ForeignFile, Format
from headworks.config.importers.keys import normalize_path
from headworks.config.reading.diagnostics import Report
from headworks.errors import Refused

FORMATS: tuple[Format, ...] = (
    crontab.FORMAT, systemd_units.FORMAT, supervisord.FORMAT, procfile.FORMAT, pm2.FORMAT, process_compose.FORMAT,
    copo.FORMAT, murmur.FORMAT,
)  # fmt: skip
_CONTAINERS = re.compile(r"^services:(?:\n(?:[ \t#].*)?)*\n[ \t]+.*\b(?:image|build):", re.MULTILINE)


def format_of(file: ForeignFile) -> Format:
    """Detect a file's format. Raises Refused if it is unknown or ambiguous."""
    if by_keys := _detect_by_keys(file):
        return by_keys
    if fnmatchcase(file.name, "docker-compose*.y*ml") or _CONTAINERS.search(file.text):
        raise Refused(
            f"cannot import {file.path}: Docker Compose files are not supported; declare each container as a service "
            "with `image:`"
        )
    if re.search(r"^platform:", file.text, re.MULTILINE) and file.name.endswith((".yaml", ".yml")):
        raise Refused(f"cannot import {file.path}: it is already a Headworks configuration", hint=f"hw up {file.path}")
    matches = [candidate for candidate in FORMATS if candidate.looks(file)]
    if not matches:
        matches = [
            candidate for candidate in FORMATS if any(fnmatchcase(file.name, pattern) for pattern in candidate.named)
        ]
    if len(matches) == 1:
        return matches[0]
    if matches:
        names = " and ".join(candidate.name for candidate in matches)
        raise Refused(
            f"cannot import {file.path}: it matches several formats ({names})", hint=_supported_formats_hint()
        )
    raise Refused(f"cannot import {file.path}: unrecognized format", hint=_supported_formats_hint())


def _detect_by_keys(file: ForeignFile) -> Format | None:
    """The format whose parser accepts the file and finds one of its top-level keys."""
    for candidate, suffixes, parse, keys in (
        (copo.FORMAT, copo.SUFFIXES, toml.read, copo.TOP),
        (murmur.FORMAT, murmur.SUFFIXES, hocon.read, murmur.TOP),
    ):
        top = parse(file.text, file.path, Report()) if file.name.lower().endswith(suffixes) else None
        if top is not None and set(map(normalize_path, keys)) & set(map(normalize_path, top.entries)):
            return candidate
    return None


def _supported_formats_hint() -> str:
    return "\n".join(["supported formats:", *(f"  {supported.name}: {supported.files}" for supported in FORMATS)])
