"""Chooses the executables of a recipe: those on the machine, or else conda packages.

The choice is pinned, so a newly installed version does not replace it. `operations/services/packages.py` downloads.
"""

import os
import re
import subprocess
from collections.abc import Sequence
from functools import partial
from glob import glob
from pathlib import Path

import yaml
from pydantic import Field

from headworks import extras
from headworks.config.building.host_checks import Checks
from headworks.config.recipes.architecture import SUBDIRS, architecture
from headworks.config.recipes.pins import PinnedPrograms
from headworks.config.recipes.recipe import RECIPE_FILE
from headworks.config.recipes.versions import major, reported_version
from headworks.config.schema.field_types import Constant
from headworks.config.schema.section import Section
from headworks.errors import NotFound, Refused
from headworks.foundation import installer
from headworks.native.programs import find_program

PACKAGE = re.compile(r"[a-z0-9_][a-z0-9_.-]{0,63}(=[0-9][0-9a-z._]{0,31})?")
VERSION_TIMEOUT_S = 30


class Programs(Section):
    """The `programs:` of a recipe. The first command and the first conda package are the server."""

    commands: list[Constant] = Field(default=[])
    path: list[Constant] = Field(default=[])  # glob patterns of directories to search before PATH
    apt: Constant = ""
    conda: Constant = ""  # NAME or NAME=VERSION, separated by spaces
    jars: list[Constant] = Field(default=[])  # starting with the server; the other keys then describe Java
    version_option: Constant = ""  # makes the first command print its version
    version_min: Constant = ""  # an older server on the machine is ignored
    version_tested: Constant = ""  # the newest tested version, with as many components as matter; newer ones warn
    external: dict[str, Constant] = Field(default={})  # Debian packages by command; neither downloaded nor pinned
    extra: Constant = ""  # an extra of the package `headworks`
    extensions: dict[str, Constant] = Field(default={})  # conda packages, for those that the server does not include
    extension_files: list[Constant] = Field(default=[])  # one exists for an installed extension NAME of VERSION
    extension_apt: Constant = ""  # the usual name of its Debian package
    versions_fixed: list[Constant] = Field(default=[])  # earlier releases of their series are the last choice

    def packages(self, version: str = "") -> tuple[str, ...]:
        """The conda packages, optionally with another version of the server. Raises Refused."""
        packages = self.conda.split()
        if packages and version:
            packages[0] = f"{packages[0].partition('=')[0]}={version}"
        check_packages(packages)
        return tuple(packages)

    def version_command(self, pinned: PinnedPrograms) -> tuple[str, ...]:
        """The command that prints the server's version, if a system update can replace the server."""
        is_replaceable = self.commands and self.version_option and pinned.version and not pinned.packages
        return (self.commands[0], self.version_option) if is_replaceable and not self.jars else ()


def programs_of(recipe: Path) -> Programs:
    """The `programs:` of a recipe that has been validated before, without its `when:` sections."""
    declared = yaml.load((recipe / RECIPE_FILE).read_bytes(), yaml.BaseLoader).get("programs") or {}
    return Programs.defaults().model_copy(update=declared)


def check_packages(packages: Sequence[str]) -> None:
    """Raise Refused for anything but names with optional versions."""
    for package in packages:
        if not PACKAGE.fullmatch(package):
            raise Refused(f"`{package}` is not a valid conda package", hint="write NAME or NAME=VERSION")


def resolve_programs(programs: Programs, pinned: PinnedPrograms, checks: Checks) -> PinnedPrograms:
    """Keep the pinned programs, or replace missing ones with the same major version. Raises NotFound or Refused."""
    if programs.jars:  # the data does not depend on the version of Java, so that is not pinned
        java = PinnedPrograms(pinned.directories[bool(pinned.jars) :], "", pinned.packages, pinned.apt)
        return resolve_programs(programs.model_copy(update={"jars": []}), java, checks).with_jars(programs.jars)
    packages = programs.packages(pinned.version)
    if checks.packages_only and packages:
        return PinnedPrograms.from_packages(packages, programs.apt)
    has_same_packages = packages != () and pinned.packages == packages
    if has_same_packages and (not checks.machine or pinned.is_installed(checks.home or "")):
        return pinned
    if pinned.packages and packages and pinned.packages[1:] != packages[1:]:  # the extensions have changed
        return PinnedPrograms.from_packages(packages, programs.apt)
    if not checks.machine or all(find_program(name, "/", ":".join(pinned.directories)) for name in programs.commands):
        return pinned
    try:
        return find_on_machine(programs, major(pinned.version), checks.path, pinned.directories)
    except NotFound as missing:
        _check_downloadable(packages, programs.apt, missing)
    return PinnedPrograms.from_packages(packages, programs.apt)


def upgrade_programs(programs: Programs, pinned: PinnedPrograms, version: str, checks: Checks) -> PinnedPrograms:
    """Choose the programs of `version`, by default of the pinned major version. Raises NotFound or Refused."""
    if programs.jars:
        upgraded = resolve_programs(programs, pinned, checks)
        if version and not f"{upgraded.version}.".startswith(f"{version}."):
            raise Refused(f"the recipe provides only version {upgraded.version}", hint="omit the version")
        return upgraded
    version = version or major(pinned.version)
    packages = programs.packages(version)
    if version and not (packages or programs.version_option):
        raise Refused("the recipe cannot select a version", hint="add `conda` or `version_option` to its `programs`")
    keeps_packages = packages and pinned.packages and major(version) == major(pinned.version)
    if not keeps_packages and (programs.version_option or not version):
        try:
            return find_on_machine(programs, version, checks.path, pinned.directories)
        except NotFound as missing:
            _check_downloadable(packages, programs.apt, missing)
    return PinnedPrograms.from_packages(packages, programs.apt)


def download_alternative(packages: Sequence[str], apt: str) -> str:
    """Advice for a machine that cannot get these packages."""
    if apt:
        return f"run `apt install {apt}`"
    return f"install {packages[0].partition('=')[0]} yourself on PATH, or use an external server instead of the recipe"


def _check_downloadable(packages: Sequence[str], apt: str, missing: NotFound) -> None:
    if not packages:
        raise missing
    if architecture() not in SUBDIRS:
        message = f"{missing.message}, and conda-forge has no packages for {architecture()}"
        raise NotFound(message, hint=download_alternative(packages, apt))


def find_on_machine(programs: Programs, version: str, path: str, preferred: Sequence[str] = ()) -> PinnedPrograms:
    """Locate all commands. A non-empty `version` restricts the server, if it reports one. Raises NotFound."""
    matches = [match for pattern in programs.path for match in sorted(glob(pattern), key=_numbers, reverse=True)]
    directories: list[str] = []
    server_version = ""
    for name in programs.commands:
        is_versioned = bool(programs.version_option) and not directories
        candidates = list(dict.fromkeys([*directories, *preferred, *matches, *path.split(":")]))
        if is_versioned and programs.versions_fixed:
            candidates.sort(key=partial(_has_known_bugs, programs))
        for directory in candidates:
            if not (executable := find_program(name, "/", directory)):
                continue
            if is_versioned:
                server_version = _reported_version(executable, programs.version_option)
                if version and not f"{server_version}.".startswith(f"{version}."):
                    continue
                if _numbers(server_version) < _numbers(programs.version_min):
                    continue
            directories.append(os.path.dirname(executable))
            break
        else:
            hint = f"install it: apt install {programs.apt}" if programs.apt else "install it, or add it to PATH"
            required = version or (programs.version_min and f"{programs.version_min} or later")
            qualifier = f"version {required} of " if required and is_versioned else ""
            raise NotFound(f"cannot find {qualifier}the program `{name}`", hint=hint)
    return PinnedPrograms(tuple(dict.fromkeys(directories)), version=major(server_version))


def untested_version(programs: Programs, pinned: PinnedPrograms, checks: Checks) -> str:
    """The version of the installed server if it is newer than the recipe's `version_tested`, otherwise empty."""
    tested = _numbers(programs.version_tested)
    if not tested or not checks.machine or programs.jars:
        return ""
    if pinned.packages:
        server = pinned.packages[0].partition("=")[0]
        records = (pinned.prefix(checks.home) / "conda-meta").glob(f"{server}-[0-9]*.json") if checks.home else ()
        version = next((record.name.rsplit("-", 2)[1] for record in records), pinned.version)
    elif programs.commands and programs.version_option:
        executable = find_program(programs.commands[0], "/", ":".join(pinned.directories))
        version = _reported_version(executable, programs.version_option) if executable else ""
    else:
        return ""
    return version if _numbers(version)[: len(tested)] > tested else ""


def check_external(programs: Programs, path: str) -> None:
    """Raise NotFound unless the programs that are never downloaded are on `path`."""
    for name, package in programs.external.items():
        if not find_program(name, "/", path):
            raise NotFound(f"cannot find the program `{name}`", hint=f"install it: apt install {package}")


def check_extra(programs: Programs, checks: Checks) -> None:
    """Raise Refused unless the recipe's Python packages are installed."""
    if programs.extra not in ("", *extras.all_extras()):
        raise Refused(f"Headworks has no extra `{programs.extra}`", hint=f"available: {', '.join(extras.all_extras())}")
    is_usable = extras.is_available if programs.extra == "patroni" else extras.is_installed  # see `unit_extras`
    if programs.extra and checks.machine and not is_usable(programs.extra):
        hint = f"run `{installer.install_command(programs.extra)}` on each of its nodes"
        raise Refused(f"the service needs the extra `{programs.extra}`", hint=hint)


def _has_known_bugs(programs: Programs, directory: str) -> bool:
    """Whether the server in a directory predates the fixed release of its series."""
    if not (executable := find_program(programs.commands[0], "/", directory)):
        return False
    version = _numbers(_reported_version(executable, programs.version_option))
    return any(version[:2] == fixed[:2] and version < fixed for fixed in map(_numbers, programs.versions_fixed))


def _reported_version(executable: str, option: str) -> str:
    try:
        return reported_version([executable, option], VERSION_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        return ""


def _numbers(path: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", path)]
