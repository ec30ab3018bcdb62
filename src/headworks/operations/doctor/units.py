"""Checks for problems that keep units from starting or working."""

import json
import os
import shlex
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from urllib.parse import urlsplit

from headworks.client import name_of
from headworks.errors import Error, NotFound
from headworks.foundation.file_timeouts import map_with_timeout
from headworks.home import Layout
from headworks.host.releases.defects import find_defect
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.repository import repository_fault
from headworks.model.supervision.proxy import PORT_VARIABLE
from headworks.names import short, unit_of
from headworks.operations.applied_files import layers_of
from headworks.operations.doctor import CheckedPlatform, Problem
from headworks.operations.listener import state_phrase
lazy from headworks.config import Checks, Launch, RunFacts, expand_unit, load
lazy from headworks.config.building.host_checks import closed_to
lazy from headworks.config.run_environment import ProgramFinder, user_path
lazy from headworks.model.digests import config_digest
lazy from headworks.model.specs import Probe, UnitSpec

RESTARTS_MANY = 5
FILES_S_MAX = 3.0  # for one unit's directory, program and `${file:…}` references
STABLE_UPTIME_S = 3600.0  # restarts count from the platform's start; a unit that has been up this long is stable


def as_wanted(platform: CheckedPlatform) -> Iterator[Problem]:
    """All units are in their desired state"""
    for unit in platform.units:
        if not unit["ok"] and unit["found"] not in ("starting", "stopping"):
            name = short(name_of(unit))
            state = f"{state_phrase(unit['found'])}: {unit['reason']}"
            for word, key in (("is late", "late"), ("is hung", "hangs")):
                state = f"{word}: {text}" if (text := unit.get(key)) else state
            yield Problem(f"{name} {state}", f"hw why {name}; hw logs {name}")


def restarts(platform: CheckedPlatform) -> Iterator[Problem]:
    """No unit is in a restart loop"""
    now = time.time()
    for unit in platform.units:
        if unit["restarts"] >= RESTARTS_MANY and now - (unit["started_at"] or now) < STABLE_UPTIME_S:
            name = short(name_of(unit))
            yield Problem(f"{name} was restarted automatically {unit['restarts']} times", f"hw logs {name} --previous")


def configuration(platform: CheckedPlatform) -> Iterator[Problem]:
    """The configuration file is valid and applied"""
    if platform.spec is None or not platform.spec.root:
        return
    layers = layers_of(platform.home, platform.spec.digest) or [str(Path(platform.spec.root, "platform.yaml"))]
    file = " and ".join(layers)
    try:
        loaded = load(layers, checks=Checks.here(platform.home))
    except NotFound:
        yield Problem(
            f"the configuration file {file} is missing",
            "restore the file; to save the applied configuration, run: hw config > platform.txt",
        )
    except Error as error:
        yield Problem(f"{error.message}; the next `hw apply` would fail", f"hw validate {' -f '.join(layers)}")
    else:
        if loaded.spec.digest not in (platform.spec.digest, config_digest(platform.spec)):
            file_args = " -f ".join(layers)
            yield Problem(f"{file} has unapplied changes", f"hw plan {file_args}; hw apply {file_args}")


def folders(platform: CheckedPlatform) -> Iterator[Problem]:
    """The units' working directories exist"""
    for name, launch in _launches(platform):
        if isinstance(launch, Error):
            continue
        if not os.path.isdir(launch.directory):
            yield Problem(
                f"{name} cannot start: directory {launch.directory} does not exist",
                f"mkdir -p {shlex.quote(launch.directory)}",
            )


def programs(platform: CheckedPlatform) -> Iterator[Problem]:
    """The units' programs exist"""
    for name, launch in _launches(platform):
        if not isinstance(launch, Error) and os.path.isdir(launch.directory) and not launch.executable:
            program = "podman" if launch.container else launch.argv[0]
            fix = (
                f"chmod +x {os.path.join(launch.directory, program)}"
                if "/" in program
                else f"install the program (searched {launch.env['PATH']})"
            )
            yield Problem(f"{name} cannot start: program {program} not found", fix)


def variables(platform: CheckedPlatform) -> Iterator[Problem]:
    """The units' secrets and variables exist"""
    for name, launch in _launches(platform):
        if isinstance(launch, Error):
            reason = launch.message.partition(": ")[2] or launch.message
            yield Problem(f"{name} cannot start: {reason}", launch.hint or f"hw why {name}")


def other_users(platform: CheckedPlatform) -> Iterator[Problem]:
    """Units that run as other users can reach the platform"""
    for unit in platform.spec.units.values() if platform.spec is not None else ():
        if unit.user and (closed := closed_to(unit.user, platform.home / Layout.RUNTIME)):
            text = f"{short(unit.full_name)} runs as {unit.user}, who cannot access {closed}"
            yield Problem(f"{text}, so the unit cannot report readiness or use the unit API", f"chmod o+x {closed}")


def addresses(platform: CheckedPlatform) -> Iterator[Problem]:
    """Units accept connections at their configured addresses"""
    ready = {short(unit_of(name_of(unit))) for unit in platform.units if unit["found"] in ("ready", "degraded")}
    for name, launch in _launches(platform):
        if isinstance(launch, Error) or name not in ready:
            continue
        if launch.container is not None and launch.container.port:  # its addresses are in a private network
            continue
        for probe in filter(None, (launch.health, launch.ready.probe)):
            address = address_of(probe)
            if address and (reason := _unreachable(*address)):
                yield Problem(
                    f"{name} is running, but {address[0]}:{address[1]} {reason}",
                    f"check the listen address: hw logs {name}",
                )
                break


def address_of(probe: Probe) -> tuple[str, int] | None:
    """The host and port that a probe connects to; None if it has no fixed port."""
    if probe.kind == "exec" or not isinstance(probe.target, str) or PORT_VARIABLE in probe.target:
        return None
    if probe.kind == "http":
        url = urlsplit(probe.target)
        return url.hostname or "127.0.0.1", url.port or (443 if url.scheme == "https" else 80)
    host, _, port = probe.target.rpartition(":")
    return (host.strip("[]") or "localhost", int(port)) if port.isdigit() else None


def _unreachable(host: str, port: int) -> str:
    try:
        try:
            socket.create_connection((host, port), timeout=5.0).close()
        except ConnectionRefusedError:
            if host != "localhost":
                raise
            socket.create_connection(("::1", port), timeout=5.0).close()
    except ConnectionRefusedError:
        return "refuses connections"
    except OSError as error:
        return f"cannot be reached: {(error.strerror or str(error)).lower()}"
    return ""


@lru_cache(maxsize=1)
def _launches(platform: CheckedPlatform) -> list[tuple[str, Launch | Error]]:
    """The launch parameters of each unit's next run, or the error that prevents it."""
    spec = platform.spec
    if spec is None:
        return []
    find, path, now = ProgramFinder(), _path(platform), time.time()

    def launch_of(unit: UnitSpec) -> Launch:
        facts = RunFacts(
            f"{platform.home}", f"{unit.instance_names()[0]}#0", now, spec.name, spec.root,
            interpreter_dir=_interpreter_dir(), path=path,
        )  # fmt: skip
        return expand_unit(unit, facts, find)

    units = [unit for unit in spec.units.values() if unit.instance_names()]  # the others run on other nodes
    return [
        (short(unit.full_name), launch)
        for unit, launch in zip(units, map_with_timeout(launch_of, units, FILES_S_MAX), strict=True)
    ]


def _interpreter_dir() -> str:
    return os.path.dirname(sys.executable)


def _path(platform: CheckedPlatform) -> str:
    """The PATH of the user who started the platform."""
    with suppress(OSError, ValueError, KeyError):
        settings = json.loads((platform.home / Layout.BOOT_SETTINGS).read_text())
        return user_path(settings["system"]["env"]["PATH"])
    return user_path("")


def releases(platform: CheckedPlatform) -> Iterator[Problem]:
    """Current releases are intact and built for this machine"""
    for app, release in sorted({(unit["app"], unit["version"]) for unit in platform.units}):
        if defect := find_defect(AppFolder(platform.home, app), release):
            fault = defect.fault(app, release)
            yield Problem(fault.text, fault.fix)


def repositories(platform: CheckedPlatform) -> Iterator[Problem]:
    """App git repositories and their hooks are intact"""
    for path in sorted(platform.home.glob(f"{Layout.APPS}/*/git")):
        if fault := repository_fault(AppFolder(platform.home, path.parent.name)):
            yield Problem(fault.text, fault.fix)


CHECKS = (
    releases,
    repositories,
    as_wanted,
    restarts,
    configuration,
    folders,
    programs,
    other_users,
    variables,
    addresses,
)
