"""Checks of the boot process, the system process and their descendants."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.client.boot import connect_to_boot, installed_boot
from headworks.client.responses import StorePlaceShape
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.platform_service import outside, service_of
from headworks.host.processes import all_pids, environment
from headworks.operations.doctor import CheckedPlatform, Problem
from headworks.operations.drift import older_sessions, older_system

SETTLED_S = 10.0  # the time allowed for a start of the system process


def boot(place: CheckedPlatform) -> Iterator[Problem]:
    """The boot process responds"""
    if place.boot_pid and place.hello is None:
        yield Problem(
            f"the boot process (pid {place.boot_pid}) is not responding",
            f"kill -9 {place.boot_pid}; hw up (units keep running and are adopted)",
        )


def boot_left(place: CheckedPlatform) -> Iterator[Problem]:
    """The boot process was not killed"""
    if place.boot_pid is None and (place.home / Layout.BOOT_PID).exists():
        yield Problem(
            "the boot process was killed and left a stale pid file; its units may still be running",
            "hw up (adopts the units), or hw down (stops them)",
        )


def boot_version(place: CheckedPlatform) -> Iterator[Problem]:
    """The boot process is up to date"""
    text = (installed_boot() / "__init__.py").read_text("utf-8")
    version = place.hello and place.hello["version"]
    if version and f'VERSION = "{version}"' not in text:
        yield Problem(
            f"the boot process runs version {version}, which differs from the installed version",
            "no action is required; to update the boot process: hw down; hw up",
        )


def under_service(place: CheckedPlatform) -> Iterator[Problem]:
    """The platform runs under its systemd service, if installed"""
    if place.hello and not place.hello["guarded"] and (service := service_of(place.home)):
        text, commands = outside(place.home, service)
        yield Problem(text, f"{commands} (restarts all units)")


def system(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process is running"""
    status = place.hello and place.hello["system"]
    if status and status["state"] == "starting" and status["why"]:  # it exited before; see whether this start succeeds
        status = _settled(place) or status
    if status and status["state"] not in ("up", "starting"):
        lines = str(status["why"]).strip().splitlines()
        fix = (
            "hw debug system release"
            if status["state"] == "held"
            else f"see {place.home}/{Layout.SYSTEM_LOG}; the boot process retries automatically"
        )
        yield Problem(f"the system process is {status['state']}" + (f": {lines[-1]}" if lines else ""), fix)


def _settled(platform: CheckedPlatform) -> dict[str, Any] | None:
    """Boot's report on the system process, once that is running or has exited again."""
    until = time.monotonic() + SETTLED_S
    while time.monotonic() < until:
        with suppress(Error), connect_to_boot(platform.home, timeout_s=5.0) as boot:
            status: dict[str, Any] = boot.call("hello")["system"]
            if status["state"] != "starting":
                return status
        time.sleep(0.1)
    return None


def older_code(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process and the sessions run the installed code"""
    status = place.hello and place.hello["system"]
    if status and status["state"] == "up" and (warning := older_system(place.home, status["pid"])):
        yield Problem(warning.partition(":")[0], "hw self-update --installed (units keep running)")
    for id in older_sessions(place.home):
        yield Problem(f"the session {id} runs older code than this `hw`", "exit the session and open a new one")


def system_answers(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process responds"""
    status = place.hello and place.hello["system"]
    if status and status["state"] == "up":
        try:
            place.client.call("GET", "/v1/platform")
        except Error as error:
            yield Problem(
                f"the system process (pid {status['pid']}) is running, but a request failed: {error.message}",
                f"wait up to 30 seconds for an automatic restart, or run: kill -9 {status['pid']}",
            )


def nodes(place: CheckedPlatform) -> Iterator[Problem]:
    """All nodes are reachable"""
    if warning := place.nodes.get("warning"):
        yield Problem(warning, "hw node ls (shows node status); hw node address (if a node's address has changed)")


def store_version(place: CheckedPlatform) -> Iterator[Problem]:
    """The cluster store's server version is safe"""
    with suppress(Error):  # other checks report an unavailable store or system process
        if place.nodes.get("store") and (
            warning := place.client.fetch(StorePlaceShape, "GET", "/v1/nodes/store/server")["warning"]
        ):
            yield Problem(warning, "upgrade the members one at a time")


def strangers(place: CheckedPlatform) -> Iterator[Problem]:
    """The boot process tracks all processes"""
    processes = left_behind(place.home)  # scan before querying boot, so that later starts are not suspected
    known = {run["run"] for run in (place.runs or {}).get("runs", ()) if not run.get("ended")}
    unknown = {pid: run for pid, run in processes.items() if run not in known and not run.startswith("system#")}
    survivors = left_behind(place.home) if unknown else {}  # ignore those that exited in between
    for pid, run in sorted(unknown.items()):
        if pid in survivors:
            fix = "hw down (stops it)" if place.boot_pid else "hw up (adopts it), or hw down (stops it)"
            yield Problem(
                f"process {pid} ({run or 'unknown run'}) is not tracked by the boot process", f"{fix}, or kill {pid}"
            )


def left_behind(home: Path) -> dict[int, str]:
    """Map the PID of each live process that was started for this home to its run."""
    mark = os.fsencode(home.absolute())
    runs = {}
    for pid in all_pids():
        variables = environment(pid)
        run = variables.get(b"HEADWORKS_RUN")
        if run is not None and variables.get(b"HEADWORKS_HOME") == mark and pid not in (os.getpid(), os.getppid()):
            runs[pid] = os.fsdecode(run)
    return runs


CHECKS = (
    boot, boot_left, boot_version, under_service, system, older_code, system_answers, nodes, store_version, strangers,
)  # fmt: skip
