"""Bounds the files that no other component prunes: the logs of the platform's own processes, unused packages, and
the query cache.
"""

import asyncio
import os
import shutil
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.config.recipes.pins import read_pins
from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.host.processes import all_pids
from headworks.model.state import State
from headworks.system.cleanup.query_cache import expire_query_cache
from headworks.system.loop.controller import Controller

INTERVAL_S = 300.0
CACHE_SWEEP_TURNS = 12  # once an hour
PACKAGE_SWEEP_TURNS = 288  # once a day
LOG_BYTES_MAX = 1 << 20
LOGS = (
    *(Layout.BOOT_LOG, Layout.SYSTEM_LOG, Layout.BROKER_LOG, Layout.CONSOLE_LOG, Layout.SQL_LOG),
    *(f"{directory}/log" for directory in (Layout.LINK_FOLDER, Layout.NGINX_FOLDER)),
    *(f"{directory}/*/log" for directory in (Layout.PROXY_FOLDER, Layout.DEPLOYMENTS, Layout.SESSIONS_FOLDER)),
)
UNUSED_PACKAGE_S = 30 * 86_400.0
PERMANENT_PACKAGES = ("nginx",)  # `proxy:` uses it without a pin


async def run_housekeeping(home: Path, controller: Controller) -> None:
    """Run until cancelled."""
    turn = 0
    while True:
        try:
            await asyncio.to_thread(rotate_logs, home)
            if turn % CACHE_SWEEP_TURNS == 0:
                await asyncio.to_thread(expire_query_cache, home)
            if turn % PACKAGE_SWEEP_TURNS == 1 and (home / Layout.PACKAGES).is_dir():
                await asyncio.to_thread(prune_packages, home, _stored_specs(controller.state))
        except (Error, OSError) as error:
            log(f"cannot clean up {home}: {error}")
        turn += 1
        await asyncio.sleep(INTERVAL_S)


def rotate_logs(home: Path) -> None:
    """Copy the end of each oversized log to `log.1`, and truncate it: its process keeps the file open for appending."""
    for path in (path for pattern in LOGS for path in home.glob(pattern)):
        with suppress(FileNotFoundError):
            if path.stat().st_size > LOG_BYTES_MAX:
                with path.open("r+b") as file:
                    file.seek(-LOG_BYTES_MAX, os.SEEK_END)
                    with suppress(OSError):  # a full disk needs the truncation all the more
                        files.replace(path.with_name("log.1"), file.read(LOG_BYTES_MAX), durable=False)
                    file.truncate(0)


def _stored_specs(state: State) -> bytes:
    """Everything that may run again, including the releases that a rollback can return to."""
    return msgspec.json.encode((state.spec, state.previous, state.releases))


def prune_packages(home: Path, specs: bytes) -> None:
    """Delete the packages that no pin, unit or process has used for `UNUSED_PACKAGE_S`. The mtime records the use."""
    if any((home / Layout.SERVICE_UPGRADES).glob("*.json")):  # either version may be needed
        return
    pins = [pin.programs for pin in read_pins(home).values()]
    used = {
        *PERMANENT_PACKAGES,
        *(programs.prefix(home).name for programs in pins if programs.packages),
        *(programs.jar_directory(home).name for programs in pins if programs.jars),
    }
    references, now = specs + _running_programs(), timeline_of(home).now()
    for package in (home / Layout.PACKAGES).glob("[!.]*"):
        if package.name in used or os.fsencode(f"{Layout.PACKAGES}/{package.name}") in references:
            os.utime(package)
        elif now.age_s(package.stat().st_mtime) > UNUSED_PACKAGE_S:
            package.rename(package.with_name(f".unused-{package.name}"))  # a package is either complete or absent
            files.sync(package.parent)
            log(f"deleting the unused package {package.name}")
    for unused in (home / Layout.PACKAGES).glob(".unused-*"):
        shutil.rmtree(unused)


def _running_programs() -> bytes:
    paths = []
    for pid in all_pids():
        with suppress(OSError):
            paths.append(os.readlink(b"/proc/%d/exe" % pid))
    return b"\0".join(paths)
