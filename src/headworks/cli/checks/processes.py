"""Checks of boot, the system process and everything that they started."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.cli.checks import CheckedPlatform, Problem
from headworks.cli.drift import older_sessions, older_system
from headworks.client.boot import connect_to_boot, installed_boot
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.platform_service import outside, service_of
from headworks.host.processes import all_pids, environment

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
    found = place.hello and place.hello["version"]
    if found and f'VERSION = "{found}"' not in text:
        yield Problem(
            f"the boot process runs version {found}, which differs from the installed version",
            "no action is required; to update the boot process: hw down; hw up",
        )


def under_service(place: CheckedPlatform) -> Iterator[Problem]:
    """The platform runs under its systemd service, if installed"""
    if place.hello and not place.hello["guarded"] and (service := service_of(place.home)):
        text, commands = outside(place.home, service)
        yield Problem(text, f"{commands} (restarts all units)")


def system(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process is running"""
    found = place.hello and place.hello["system"]
    if found and found["state"] == "starting" and found["why"]:  # it has ended before: wait whether it starts this time
        found = _settled(place) or found
    if found and found["state"] not in ("up", "starting"):
        words = str(found["why"]).strip().splitlines()
        fix = (
            "hw debug system release"
            if found["state"] == "held"
            else f"see {place.home}/{Layout.SYSTEM_LOG}; the boot process retries automatically"
        )
        yield Problem(f"the system process is {found['state']}" + (f": {words[-1]}" if words else ""), fix)


def _settled(place: CheckedPlatform) -> dict[str, Any] | None:
    """Boot's report on the system process once that runs, or has ended again."""
    until = time.monotonic() + SETTLED_S
    while time.monotonic() < until:
        with suppress(Error), connect_to_boot(place.home, timeout_s=5.0) as boot:
            found: dict[str, Any] = boot.call("hello")["system"]
            if found["state"] != "starting":
                return found
        time.sleep(0.1)
    return None


def older_code(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process and the sessions run the installed code"""
    found = place.hello and place.hello["system"]
    if found and found["state"] == "up" and (told := older_system(place.home, found["pid"])):
        yield Problem(told.partition(":")[0], "hw self-update --installed (units keep running)")
    for id in older_sessions(place.home):
        yield Problem(f"the session {id} runs older code than this `hw`", "exit the session and open a new one")


def system_answers(place: CheckedPlatform) -> Iterator[Problem]:
    """The system process responds"""
    found = place.hello and place.hello["system"]
    if found and found["state"] == "up":
        try:
            place.client.call("GET", "/v1/platform")
        except Error as error:
            yield Problem(
                f"the system process (pid {found['pid']}) is running, but a request failed: {error.message}",
                f"wait up to 30 seconds for an automatic restart, or run: kill -9 {found['pid']}",
            )


def nodes(place: CheckedPlatform) -> Iterator[Problem]:
    """All nodes are reachable"""
    if warning := place.nodes.get("warning"):
        yield Problem(warning, "hw node ls (shows node status); hw node address (if a node's address has changed)")


def store_version(place: CheckedPlatform) -> Iterator[Problem]:
    """The cluster store's server version is safe"""
    with suppress(Error):  # other checks report an unavailable store or system process
        if place.nodes.get("store") and (warning := place.client.call("GET", "/v1/nodes/store/server")["warning"]):
            yield Problem(warning, "upgrade the members one at a time")


def strangers(place: CheckedPlatform) -> Iterator[Problem]:
    """The boot process tracks all processes"""
    there = left_behind(place.home)  # before boot is asked: what it starts later is not in question
    known = {run["run"] for run in (place.runs or {}).get("runs", ()) if not run.get("ended")}
    unknown = {pid: run for pid, run in there.items() if run not in known and not run.startswith("system#")}
    still_there = left_behind(place.home) if unknown else {}  # others have ended before boot was asked
    for pid, run in sorted(unknown.items()):
        if pid in still_there:
            fix = "hw down (stops it)" if place.boot_pid else "hw up (adopts it), or hw down (stops it)"
            yield Problem(
                f"process {pid} ({run or 'unknown run'}) is not tracked by the boot process", f"{fix}, or kill {pid}"
            )


def left_behind(home: Path) -> dict[int, str]:
    """pid → run, for every living process that was started for this home."""
    mark = os.fsencode(home.absolute())
    found = {}
    for pid in all_pids():
        variables = environment(pid)
        run = variables.get(b"HEADWORKS_RUN")
        if run is not None and variables.get(b"HEADWORKS_HOME") == mark and pid not in (os.getpid(), os.getppid()):
            found[pid] = os.fsdecode(run)
    return found


CHECKS = (
    boot, boot_left, boot_version, under_service, system, older_code, system_answers, nodes, store_version, strangers,
)  # fmt: skip
