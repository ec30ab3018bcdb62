"""Reads the platform name from its configuration files. Every command does this first.

Errors in the rest of the file are tolerated, because `hw ps` must find the home while a user is editing the
configuration. The result is the same as in `loading.py`. Most files have the name in their first lines, where a regular
expression finds it in under a millisecond. Other files go through the YAML parser.

Read next: `layers.py`, which reads the whole file.
"""

import os
import re
from collections.abc import Sequence

from headworks.config.reading.locate import file_of
from headworks.errors import Error, Refused
from headworks.model.limits import NAME
lazy from headworks.config.reading.diagnostics import Report
lazy from headworks.config.reading.layers import MAIN, read_layers
lazy from headworks.config.reading.yaml_nodes import TEXT_BYTES_MAX, ScalarNode, top_scalar

_HEAD_BYTES = 8 * 1024
_END = r"(?:[ \t]+#.*)?[ \t]*"
_PLAIN_LINE = re.compile(rf"(?:#.*|---|[a-z_]+:[ \t]+[A-Za-z0-9][A-Za-z0-9_.-]*)?{_END}", re.ASCII)
_NAME_LINE = re.compile(rf"platform:[ \t]+([A-Za-z0-9][A-Za-z0-9_-]*){_END}", re.ASCII)
_NO_NAME = {"null", "Null", "NULL"}


def name_of_platform(paths: Sequence[str | os.PathLike[str]]) -> str:
    """The platform name from the last layer that has one. Raises Refused, with the layers' errors, if none does."""
    files = [file_of(path) for path in paths]
    for file in reversed(files):
        if name := _name_in_head(file) or _name_without_includes(file):
            return _validate_name(name, file)
    return _validate_name(_read(files), files[0])


def platform_name(path: str | os.PathLike[str]) -> str:
    """The platform name in a file, or in a directory's platform.yaml; empty if there is none."""
    try:
        return name_of_platform([path])
    except Error:
        return ""


def _validate_name(name: str, file: str) -> str:
    if not NAME.fullmatch(name):
        hint = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"
        raise Refused(f"cannot use {file}: invalid platform name `{name}`", hint=hint)
    return name


def _name_in_head(file: str) -> str:
    """The name, if only simple `key: value` lines precede it; else empty."""
    head = _text(file, _HEAD_BYTES)
    lines = iter(head.decode("utf-8-sig", "replace").splitlines())
    for line in lines:
        if match := _NAME_LINE.fullmatch(line):
            following = next((line for line in lines if line.strip()), None)
            is_truncated = following is None and len(head) == _HEAD_BYTES
            continues = following is not None and following[0] in " \t"  # a plain scalar may span lines
            return "" if is_truncated or continues or match[1] in _NO_NAME else match[1]
        if not _PLAIN_LINE.fullmatch(line):
            return ""
    return ""


def _name_without_includes(file: str) -> str:
    """The name in the file itself. Parsing stops there."""
    return top_scalar(_text(file, TEXT_BYTES_MAX), "platform")


def _read(files: Sequence[str]) -> str:
    """Read the name from the fully merged files, with their includes."""
    report = Report()
    tree = read_layers(list(files), report).apps.get(MAIN)
    node = tree.get("platform") if tree is not None else None
    if isinstance(node, ScalarNode) and node.value is not None:
        return node.text
    report.raise_errors()
    hint = "add a line such as `platform: plant-7`"
    raise Refused(f"cannot determine the platform name: {files[0]} has no `platform:` key", hint=hint)


def _text(file: str, bytes_max: int) -> bytes:
    try:
        with open(file, "rb") as stream:
            return stream.read(bytes_max)
    except OSError as error:
        raise Refused(f"cannot read {file}: {(error.strerror or 'unknown error').lower()}") from None
