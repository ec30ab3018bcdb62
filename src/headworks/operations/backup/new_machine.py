"""Adapts a restored home to its machine: server programs and data formats."""

import os
import platform
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.config.recipes.pins import Pin, PinnedPrograms, read_pins, write_pin
from headworks.config.recipes.programs import find_on_machine, programs_of
from headworks.config.recipes.versions import major
from headworks.errors import Error, NotFound
from headworks.foundation import files
from headworks.home import Layout
from headworks.names import short
from headworks.operations.backup.report import FALLBACK_SUFFIX, PhysicalCopy, Report
from headworks.operations.backup.restoring import discard_base
from headworks.operations.services.packages import install_pinned

Output = Callable[[str], None]


class Fallback(NamedTuple):
    """A server that loads its dump, because its base copy cannot be used."""

    base: PhysicalCopy
    reason: str


def find_programs(home: Path, report: Report, output: Output) -> dict[str, PinnedPrograms]:
    """Install or locate the programs of all services. Returns the previous choice for each pin that has changed.

    The same major version is preferred, from this machine or else from conda-forge. A server that has a dump can use
    any version.
    """
    has_dump = {*report.dumps, *(base.unit for base in report.bases if base.dump_at is not None)}
    changed = {}
    for name, pin in read_pins(home).items():
        try:
            programs = _programs_for(home, pin, output, any_version=f"main/{name}" in has_dump)
        except (Error, OSError) as error:
            output(f"warning: the programs of {name} are missing\n{error}")
            continue
        if programs != pin.programs:
            write_pin(home, name, replace(pin, programs=programs))
            changed[name] = pin.programs
    return changed


def choose_fallbacks(home: Path, report: Report, changed: dict[str, PinnedPrograms], *, always: bool) -> list[Fallback]:
    """The servers that must load their dumps. `changed` is the result of `find_programs`."""
    fallbacks, pins = [], read_pins(home) if changed else {}
    for base in report.bases:
        name = short(base.unit)
        versions = (major(changed[name].version), major(pins[name].programs.version)) if name in changed else ("", "")
        reasons = {
            "--dumps was given": always,
            "its snapshot is incomplete": not base.has_log,
            f"its snapshot is from a machine of the type {base.machine}": base.machine != platform.machine(),
            f"its snapshot needs version {versions[0]}, and this machine has {versions[1]}": len(set(versions)) > 1,
        }
        if base.dump_at is not None and any(reasons.values()):
            fallbacks.append(Fallback(base, next(reason for reason, applies in reasons.items() if applies)))
    return fallbacks


def use_fallbacks(home: Path, report: Report, fallbacks: list[Fallback], fetch: Callable[[str], None]) -> None:
    """Replace these base copies with their dumps, which `fetch` provides, and delete the other dumps."""
    chosen = [fallback.base for fallback in fallbacks]
    for base in report.bases:
        if base in chosen:
            if not (home / base.dump).exists():
                fetch(base.dump + FALLBACK_SUFFIX)
                discard_base(home, base)
        elif (path := home / f"{base.dump}{FALLBACK_SUFFIX}").resolve().is_relative_to(home.resolve()):
            files.remove(path)


def _programs_for(home: Path, pin: Pin, output: Output, *, any_version: bool) -> PinnedPrograms:
    pinned, path = pin.programs, os.environ.get("PATH", os.defpath)
    if pinned.jars or not pinned.directories:
        install_pinned(home, pinned, output)
        return pinned
    programs = programs_of(home / Layout.RECIPES / pin.digest)
    if not pinned.packages:
        with suppress(NotFound):
            located = find_on_machine(programs, major(pinned.version), path, pinned.directories)
            return pinned if set(located.directories) == set(pinned.directories) else located
    same = pinned if pinned.packages else PinnedPrograms.from_packages(programs.packages(pinned.version), programs.apt)
    try:
        return _ensure_installed(home, same, output)
    except Error:
        for version in (major(pinned.version), *([""] if any_version else [])):
            with suppress(NotFound):
                return find_on_machine(programs, version, path)
        if not any_version or programs.packages() == same.packages:
            raise
    return _ensure_installed(home, PinnedPrograms.from_packages(programs.packages(), programs.apt), output)


def _ensure_installed(home: Path, programs: PinnedPrograms, output: Output) -> PinnedPrograms:
    if not programs.packages:
        raise NotFound("the recipe has no conda package", hint="install its programs, then run `hw up DIRECTORY`")
    install_pinned(home, programs, output)
    return programs
