"""The files that install Headworks on a bare server: boot.sh, a bundle or wheels, and Debian packages."""

import hashlib
import json
import re
import sys
from pathlib import Path

from headworks.errors import NotFound, Refused

SCRIPT = "boot.sh"
BUNDLE_SUFFIX = ".run"
HEADER_BYTES_MAX = 1 << 16
_BUNDLE_HEADER = re.compile(rb"#!/bin/sh\n# Headworks bundle .*?\nsha256=(\w+)\n.*?\nexit\n", re.DOTALL)
WHEELS_COMMAND = "pip wheel --use-pep517 -c CLONE/constraints.txt --wheel-dir wheels CLONE"
CHUNK_BYTES = 1 << 20  # connections without a node certificate are closed after 30 s


def own_setup() -> Path | None:
    """Return the directory in which boot.sh kept these files, if it installed this program."""
    directory = Path(sys.prefix).parent
    if (directory.parent / SCRIPT).is_file() and _bundles(directory.parent):  # above `versions`
        return directory.parent
    return directory if (directory / SCRIPT).is_file() and (directory / "wheels").is_dir() else None


def check_bundle(path: Path) -> None:
    """Raise Refused unless the file is an intact bundle, for any architecture."""
    try:
        if path.is_file():
            with path.open("rb") as file:
                if header := _BUNDLE_HEADER.match(file.read(HEADER_BYTES_MAX)):
                    file.seek(header.end())
                    if hashlib.file_digest(file, "sha256").hexdigest().encode() == header[1]:
                        return
    except OSError as error:
        hint = "the platform's user must be able to read the bundle"
        raise Refused(f"cannot read {path}: {error.strerror}", hint=hint) from None
    raise Refused(f"cannot use {path}: it is truncated, corrupt or not a Headworks bundle", hint="copy it again")


def _bundles(directory: Path) -> list[Path]:
    return sorted(directory.glob(f"headworks*{BUNDLE_SUFFIX}"))


def files_to_send(setup: Path) -> list[Path]:
    """Like `setup_files`, but also accept a bundle, which contains boot.sh."""
    if setup.suffix != BUNDLE_SUFFIX:
        return setup_files(setup)
    check_bundle(setup)
    return [setup, *sorted(setup.parent.glob("debs/*.deb"))]


def setup_files(directory: Path) -> list[Path]:
    """List the files, beginning with boot.sh. Raises Refused if the directory is incomplete."""
    packages = _bundles(directory) or sorted(directory.glob("wheels/*.whl"))
    if not (directory / SCRIPT).is_file() or not packages:
        hint = f"add {SCRIPT} and the output of `{WHEELS_COMMAND}` to the directory"
        raise Refused(f"cannot set up a machine from {directory}", hint=hint)
    return [directory / SCRIPT, *packages, *sorted(directory.glob("debs/*.deb"))]


def manifest(directory: Path) -> bytes:
    """Return a JSON list with the relative path, size and SHA-256 of each file. Raises Refused."""
    entries = []
    try:
        for path in setup_files(directory):
            with path.open("rb") as file:
                digest = hashlib.file_digest(file, "sha256").hexdigest()
                entries.append((str(path.relative_to(directory)), file.tell(), digest))
    except OSError as error:
        hint = "the platform's user must be able to read the setup files"
        raise Refused(f"cannot read {error.filename}: {error.strerror}", hint=hint) from None
    return json.dumps(entries).encode()


def read_chunk(directory: Path, name: str, offset: int) -> bytes:
    """Read part of a file in the manifest. Raises NotFound for any other name."""
    if (path := directory / name) not in setup_files(directory):
        raise NotFound(f"cannot find the setup file {name[:200]!r}")
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(CHUNK_BYTES)
