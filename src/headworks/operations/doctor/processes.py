"""Checks of the boot process, the system process and their descendants."""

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
from headworks.host.processes import all_pids, environment, stat
from headworks.operations.doctor import CheckedPlatform, Problem
from headworks.operations.drift import older_sessions, older_system

START_TIMEOUT_S = 10.0  # the time allowed for a start of the system process


def boot(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process responds"""
    if platform.boot_pid and platform.hello is None:
        yield Problem(
            f"the boot process (pid {platform.boot_pid}) is not responding",
            f"kill -9 {platform.boot_pid}; hw up (units keep running and are adopted)",
        )


def boot_left(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process was not killed"""
    if platform.boot_pid is None and (platform.home / Layout.BOOT_PID).exists():
        yield Problem(
            "the boot process was killed and left a stale pid file; its units may still be running",
            "hw up (adopts the units), or hw down (stops them)",
        )


def boot_version(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process is up to date"""
    text = (installed_boot() / "__init__.py").read_text()
    version = platform.hello and platform.hello["version"]
    if version and f'VERSION = "{version}"' not in text:
        yield Problem(
            f"the boot process runs version {version}, which differs from the installed version",
            "no action is required; to update the boot process: hw down; hw up",
        )


def under_service(platform: CheckedPlatform) -> Iterator[Problem]:
    """The platform runs under its systemd service, if installed"""
    if platform.hello and not platform.hello["guarded"] and (service := service_of(platform.home)):
        text, commands = outside(platform.home, service)
        yield Problem(text, f"{commands} (restarts all units)")


def system(platform: CheckedPlatform) -> Iterator[Problem]:
    """The system process is running"""
    status = platform.hello and platform.hello["system"]
    if status and status["state"] == "starting" and status["why"]:  # it exited before; see whether this start succeeds
        status = _wait_until_settled(platform) or status
    if status and status["state"] not in ("up", "starting"):
        lines = str(status["why"]).strip().splitlines()
        fix = (
            "hw debug system release"
            if status["state"] == "held"
            else f"see {platform.home}/{Layout.SYSTEM_LOG}; the boot process retries automatically"
        )
        yield Problem(f"the system process is {status['state']}" + (f": {lines[-1]}" if lines else ""), fix)


def _wait_until_settled(platform: CheckedPlatform) -> dict[str, Any] | None:
    """Boot's report on the system process, once that is running or has exited again."""
    until = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < until:
        with suppress(Error), connect_to_boot(platform.home, timeout_s=5.0) as boot:
            status: dict[str, Any] = boot.call("hello")["system"]
            if status["state"] != "starting":
                return status
        time.sleep(0.1)
    return None


def older_code(platform: CheckedPlatform) -> Iterator[Problem]:
    """The system process and the sessions run the installed code"""
    status = platform.hello and platform.hello["system"]
    if status and status["state"] == "up" and (warning := older_system(platform.home, status["pid"])):
        yield Problem(warning.partition(":")[0], "hw self-update --installed (units keep running)")
    for id in older_sessions(platform.home):
        yield Problem(f"the session {id} runs older code than this `hw`", "exit the session and open a new one")


def system_answers(platform: CheckedPlatform) -> Iterator[Problem]:
    """The system process responds"""
    status = platform.hello and platform.hello["system"]
    if status and status["state"] == "up":
        try:
            platform.client.call("GET", "/v1/platform")
        except Error as error:
            yield Problem(
                f"the system process (pid {status['pid']}) is running, but a request failed: {error.message}",
                f"wait up to 30 seconds for an automatic restart, or run: kill -9 {status['pid']}",
            )


def nodes(platform: CheckedPlatform) -> Iterator[Problem]:
    """All nodes are reachable"""
    if warning := platform.nodes.get("warning"):
        yield Problem(warning, "hw node ls (shows node status); hw node address (if a node's address has changed)")


def store_version(platform: CheckedPlatform) -> Iterator[Problem]:
    """The cluster store's server version is safe"""
    with suppress(Error):  # other checks report an unavailable store or system process
        if platform.nodes.get("store") and (
            warning := platform.client.fetch(StorePlaceShape, "GET", "/v1/nodes/store/server")["warning"]
        ):
            yield Problem(warning, "upgrade the members one at a time")


def strangers(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process tracks all processes"""
    processes = left_behind(platform.home)  # scan before querying boot, so that later starts are not suspected
    known = {run["run"] for run in (platform.runs or {}).get("runs", ()) if not run.get("ended")}
    unknown = {pid: run for pid, run in processes.items() if run not in known and not run.startswith("system#")}
    survivors = left_behind(platform.home) if unknown else {}  # ignore those that exited in between
    for pid, run in sorted(unknown.items()):
        if pid in survivors:
            fix = "hw down (stops it)" if platform.boot_pid else "hw up (adopts it), or hw down (stops it)"
            yield Problem(
                f"process {pid} ({run or 'unknown run'}) is not tracked by the boot process", f"{fix}, or kill {pid}"
            )


def left_behind(home: Path) -> dict[int, str]:
    """Map the PID of each live process that was started for this home to its run."""
    mark = os.fsencode(home.absolute())
    runs = {}
    own = os.getpid(), stat(os.getpid()).parent
    for pid in all_pids():
        variables = environment(pid)
        run = variables.get(b"HEADWORKS_RUN")
        if run is not None and variables.get(b"HEADWORKS_HOME") == mark and pid not in own:
            runs[pid] = os.fsdecode(run)
    return runs


CHECKS = (
    boot, boot_left, boot_version, under_service, system, older_code, system_answers, nodes, store_version, strangers,
)  # fmt: skip
