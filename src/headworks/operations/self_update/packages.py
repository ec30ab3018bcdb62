"""Seeds the environment of the next version with the packages of the running one.

The packages are hard-linked, so an upgrade needs the network only for new or changed ones, and the platform's extras
stay installed.

Only Headworks' own dependencies are taken, because it may share a project's environment with many other packages.
"""

import csv
import json
import os
import re
import shutil
import subprocess
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path

from msgspec import Struct

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.installer import OWNED_FILE
from headworks.host.empty_files import was_emptied
from headworks.host.unit_python import MADE_BY_UPGRADE
from headworks.model.releases.releases import OF_PLATFORM

DEVELOPMENT_EXTRAS = frozenset({"mutate", "test"})
SCRIPTS = "bin"
WHEELS = "wheels"  # in the environment of a bundle: those of the extras
LOCK_FILE = "headworks/constraints.txt"  # in site-packages; released versions look for it in their successors
_INSPECT_SCRIPT = """
import json, site, sys
print(json.dumps({"base": getattr(sys, "_base_executable", None) or sys.executable, "path": sys.path[1:],
  "prefix": sys.prefix, "base_prefix": sys.base_prefix, "packages": site.getsitepackages()}))
"""
_RELOCATABLE = b"""#!/bin/sh
'''exec' "$(dirname -- "$(realpath -- "$0")")/python" "$0" "$@"
' '''
"""
_REQUIREMENT = re.compile(r"([A-Za-z0-9._-]+)\s*(?:\[([^]]*)\])?")
_EXTRA = re.compile(r"""extra\s*==\s*['"]([^'"]+)""")
_SHEBANG = re.compile(rb"#![^\n]*python[^\n]*\n|#!/bin/sh\n'''exec' [^\n]*python[^\n]*\n' '''\n")


class Python(Struct, frozen=True):
    """A Python installation as reported by its interpreter. `base` is the interpreter behind its environment."""

    base: str
    path: list[str]
    prefix: str
    base_prefix: str
    packages: list[str]


def inspect_python(executable: str) -> Python:
    """Query an interpreter. Raises Refused if it cannot be run."""
    try:
        done = subprocess.run([executable, "-I", "-c", _INSPECT_SCRIPT], capture_output=True, check=True, cwd="/")
        return Python(**json.loads(done.stdout))
    except (OSError, subprocess.CalledProcessError, ValueError) as error:
        raise Refused(f"cannot use the Python interpreter {executable}: {error}") from None


def installed(path: Sequence[str]) -> dict[str, metadata.Distribution]:
    """The distributions on this module search path, by name."""
    packages: dict[str, metadata.Distribution] = {}
    for package in metadata.distributions(path=list(path)):
        with suppress(KeyError, TypeError):  # a corrupt distribution has no name
            packages.setdefault(_normalize_name(package.metadata["Name"]), package)
    return packages


def wheel_identity(wheel: Path) -> tuple[str, str]:
    """The package name and the version in a wheel's file name."""
    name, version, *_ = wheel.name.split("-")
    return _normalize_name(name), version


def mark_as_owned(environment: Path, source: str) -> None:
    """Record that an environment exists for Headworks alone, and where missing extras come from."""
    lock = next(environment.glob(f"lib/*/site-packages/{LOCK_FILE}"), None)
    sources = {
        "wheels": WHEELS if (environment / WHEELS).is_dir() else None,
        "constraints": str(lock.relative_to(environment)) if lock else None,
    }
    (environment / OWNED_FILE).write_text(json.dumps(sources))
    (environment / MADE_BY_UPGRADE).write_text(f"{source}\n")


def _normalize_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def requirements(package: metadata.Distribution) -> Iterator[tuple[str, str, set[str]]]:
    """Yield each dependency's name, the extra that requires it (empty if unconditional), and its own extras."""
    for text in package.requires or ():
        if match := _REQUIREMENT.match(text):
            extra = _EXTRA.search(text)
            yield _normalize_name(match[1]), extra[1] if extra else "", set(re.findall(r"[^\s,]+", match[2] or ""))


def _names(package: metadata.Distribution, extras: Collection[str]) -> set[str]:
    """The dependencies that only these extras add."""
    return {name for name, extra, _ in requirements(package) if extra in extras}


def extras_of(known: Mapping[str, metadata.Distribution]) -> list[str]:
    """The extras of Headworks whose packages are all installed."""
    complete: dict[str, bool] = {}
    for name, extra, inner in requirements(known[OF_PLATFORM]) if OF_PLATFORM in known else ():
        is_installed = name in known and _names(known[name], inner) <= known.keys()
        complete[extra] = complete.get(extra, True) and is_installed
    return sorted(
        extra for extra, is_installed in complete.items() if is_installed and extra not in ("", *DEVELOPMENT_EXTRAS)
    )


def link_packages(known: Mapping[str, metadata.Distribution], environment: Path, packages: Path) -> None:
    """Link pip, and the dependencies of Headworks and its extras, into a new environment."""
    extras, visited, pending = {"", *extras_of(known)}, {(OF_PLATFORM, "")}, [("pip", set[str]())]
    if OF_PLATFORM in known:
        pending += [(name, inner) for name, extra, inner in requirements(known[OF_PLATFORM]) if extra in extras]
    while pending:
        name, requested = pending.pop()
        new = {(name, extra) for extra in ("", *requested)} - visited
        if name in known and new:
            visited |= new
            if (name, "") in new:
                link_package(known[name], environment, packages)
            pending += [(other, inner) for other, extra, inner in requirements(known[name]) if (name, extra) in new]


def link_package(package: metadata.Distribution, environment: Path, packages: Path) -> None:
    """Link the files of a package. An incomplete package is left for pip to install."""
    listed = list(csv.reader((package.read_text("RECORD") or "").splitlines()))  # since 3.12 `files` hides missing ones
    links: list[tuple[Path, Path]] = []
    for row in filter(None, listed):
        name, source = row[0], Path(str(package.locate_file(row[0])))
        is_outside = name.startswith("..")
        if is_outside and source.parent.name != SCRIPTS:
            continue  # headers and manual pages, which an earlier update has left out too
        if was_emptied(source, row) or not (source.exists() or name.endswith(".pyc")):
            return
        links.append((source, environment / SCRIPTS / source.name if is_outside else packages / name))
    for source, target in links:
        with suppress(FileExistsError, FileNotFoundError):
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                os.link(source, target)
            except PermissionError, OSError:  # on another file system, or owned by another user
                shutil.copy2(source, target)


def relocate_scripts(environment: Path) -> None:
    """Rewrite the shebangs of an environment's scripts, so that its directory can be moved."""
    for script in (environment / SCRIPTS).iterdir():
        if script.is_symlink() or not script.is_file():
            continue
        data = script.read_bytes()
        if shebang := _SHEBANG.match(data):
            # Replace the file: it may be a hard link into another environment.
            files.replace(script, _RELOCATABLE + data[shebang.end() :], durable=False, shared=True)
            script.chmod(0o755)
