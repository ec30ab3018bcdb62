"""Starts the boot and system processes of a home, for `hw up`.

Loading a configuration takes about as long as starting an empty platform. A new home has nothing to run yet, so
`EarlyBoot` starts its boot process while the configuration loads, and removes everything if that is invalid. In an
existing home, a start would bring back the units of the last configuration, so the file is loaded first.
"""

import json
import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

lazy import msgspec

from headworks.client import Client, new_config
from headworks.client.boot import connect_to_boot, pid_of
from headworks.client.change_origin import origin
from headworks.client.responses import Config, Platform
from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.disk_space import DISK_FULL
from headworks.home import Layout
from headworks.native import IS_LINUX
from headworks.native.accounts import effective_uid
from headworks.native.private_directories import make_private_directory
from headworks.operations.listener import Reporter
lazy from headworks.config import Loaded
lazy from headworks.foundation import files
lazy from headworks.host import boot_process, platform_service
lazy from headworks.host.boot_process import SLOW_LOAD_S, BootStart, hello, stop_boot
lazy from headworks.host.platform_service import outside, service_of
lazy from headworks.host.platform_versions import launcher_argv
lazy from headworks.operations import portable_service

# Allows for a busy disk. A crash loop or a failed spawn is reported much sooner.
SYSTEM_S = 90.0
POLL_S = 0.01 if IS_LINUX else 0.5  # elsewhere, connections are costly enough to delay the start
DEATHS_MAX = 4
LOG_LINES_MAX = 10  # lines to quote from a log that was removed with a new home
FREE_BYTES_MIN = 64 * 1024
_BOOT_ERROR_PREFIX = re.compile(r"^cannot start the system process: (cannot start system#\d+: )?")


def start(client: Client) -> Platform:
    """Ensure that the boot and system processes run, and return the response of `GET /v1/platform`."""
    return wait_for_system(client, start_boot(client.home))


def start_with(client: Client, loaded: Loaded, by: str, early: EarlyBoot | None) -> Platform:
    """Like `start`, but a platform that is down, or that `early` is starting, begins with this configuration."""
    file = client.home / Layout.NEXT_CONFIG
    origin_file = client.home / Layout.NEXT_CONFIG_ORIGIN
    via_file = early is not None or (pid_of(client.home) is None and file.parent.is_dir())
    if via_file:
        with suppress(OSError):  # on a full disk, it is applied after the start instead
            file.parent.mkdir(mode=0o700, exist_ok=True)
            files.replace(origin_file, json.dumps(origin()).encode(), durable=False, shared=True)
            files.replace(file, msgspec.json.encode(new_config(loaded.spec, by)), durable=False, shared=True)
    try:
        platform_start = early.join() if early else None  # after the write: the system process may be waiting for it
        return start(client) if platform_start is None else wait_for_system(client, platform_start)
    finally:
        if via_file:
            with suppress(OSError):
                files.remove(origin_file)
                files.remove_durably(file)  # if it reappeared, it would override a later configuration


def start_boot(home: Path) -> int:
    """Ensure that the boot process runs, and return the number of this platform start."""
    return int(begin_boot(home).wait()["platform_start"])


def begin_boot(home: Path) -> BootStart:
    """Start the boot process unless it is running: through its systemd service if any, otherwise without waiting."""
    try:
        make_private_directory(home, home_mode())
        runs = pid_of(home) is not None
        env = (runs and boot_process.saved_env(home)) or boot_process.preserved_environment()
        boot_process.install_boot(home, system_argv(home), env, keep_code=bool(_launcher_argv(home)))
        if not runs and not (home / Layout.DISK_RESERVE).is_dir():
            _require_space(home)
        if not IS_LINUX:
            return boot_process.BootStart(home, lambda: portable_service.start_service(home))
        return boot_process.BootStart(home, lambda: platform_service.start_service(home))
    except OSError as error:
        reason = (error.strerror or "unknown error").lower()
        is_in_use = error.errno in DISK_FULL and (home / Layout.PLATFORM_NAME).exists()
        hint = "free 1 MB on its disk, then try again" if is_in_use else "choose another with --home"
        raise Refused(f"cannot use {home} as a home directory: {reason}", hint=hint) from error
    finally:
        platform_service.dismiss_starter(home)


def warn_if_outside_service(report: Reporter, home: Path) -> None:
    """Warn if the platform has a service but runs outside it."""
    if not IS_LINUX:
        portable_service.warn_if_outside(report, home)
    elif (service := service_of(home)) and (reply := hello(home)) and not reply["guarded"]:
        text, commands = outside(home, service)
        report(f"{text}\nto move it under systemd (restarts all units): {commands}", "yellow")


def home_mode() -> int:
    """The mode of a new home. Only root's units can run as other users, who must reach their sockets and records."""
    return 0o700 if effective_uid() else 0o711


def _require_space(home: Path) -> None:
    """Raise OSError on a full disk, where a system process without a disk reserve would only crash-loop."""
    probe = home / Layout.RUNTIME / f".room.{os.getpid()}"
    try:
        probe.write_bytes(bytes(FREE_BYTES_MIN))
    finally:
        probe.unlink(missing_ok=True)


class EarlyBoot:
    """The boot process of a new home, started in the background. `begin` returns None for an existing home."""

    def __init__(self, home: Path, created: list[Path]) -> None:
        self._home = home
        self._created = created
        self._start: BootStart | None = None
        with suppress(Error):  # `start` retries and reports the error
            self._start = begin_boot(home)

    @classmethod
    def begin(cls, home: Path) -> EarlyBoot | None:
        """Create the home and start its boot process. Only the command that created `runtime` may remove it again."""
        created = [directory for directory in (home, *home.parents) if not directory.exists()]
        try:
            make_private_directory(home, home_mode())
            (home / Layout.RUNTIME).mkdir(mode=0o755)
        except OSError:
            return None  # it exists, or `start` will report why it cannot be created
        return cls(home, created)

    def join(self) -> int | None:
        """Wait for the boot process and return the number of this platform start, or None if it failed to start."""
        start, self._start = self._start, None
        with suppress(Error):
            return int(start.wait()["platform_start"]) if start else None
        return None

    def roll_back(self) -> None:
        """Stop boot and remove the new directories, unless another command has since applied a configuration."""
        self.join()
        if _has_units(self._home):
            return
        stop_boot(self._home)
        shutil.rmtree(self._home / Layout.RUNTIME, ignore_errors=True)
        for directory in self._created:
            try:
                directory.rmdir()
            except OSError:
                return  # there are other files


@contextmanager
def rollback_on_failure(home: Path, early: EarlyBoot | None) -> Iterator[None]:
    """If this block fails, stop the platform again, provided that it was down before and has no configuration."""
    was_down = pid_of(home) is None
    try:
        yield
    except BaseException as error:
        with suppress(Error, OSError):  # report the original error
            if early is not None:
                early.roll_back()
            elif was_down and _has_units(home) is False:
                stop_boot(home)
        if isinstance(error, Error):
            _drop_removed_paths(error, home / Layout.RUNTIME)
        raise


def _drop_removed_paths(error: Error, directory: Path) -> None:
    """If `directory` was removed, drop its paths from the error, and quote the log instead of pointing to it."""
    if directory.exists():
        return
    error.message = re.sub(re.escape(str(directory.absolute())) + "/[^:]*: ", "", error.message)
    if str(directory) not in error.hint:
        return
    lines = str(error.detail.get("log", "")).strip().splitlines()[-LOG_LINES_MAX:]
    if len(lines) > 1:  # a single line is already in the message
        error.hint = "\n".join(["last output:", *lines])
    else:
        error.hint = "" if lines else "no error was logged; check the resource limits with `ulimit -a`"


def _has_units(home: Path) -> bool | None:
    """Whether a configuration is applied; None if the system process does not respond."""
    try:
        return bool(Client(home).fetch(Config, "GET", "/v1/config")["spec"])
    except Error:
        return None


def _launcher_argv(home: Path) -> list[str]:
    """The launcher of a home with pinned versions. Few have any, so the import is deferred to keep startup fast."""
    if not (home / Layout.PLATFORM_VERSIONS).exists():
        return []
    return launcher_argv(home)


def system_argv(home: Path) -> list[str]:
    """The command line of the system process. In a home with pinned versions, `hw self-update` has determined it."""
    return _launcher_argv(home) or [sys.executable, "-X", "utf8", "-m", "headworks.system", str(home.absolute())]


def wait_for_system(client: Client, platform_start: int) -> Platform:
    """Wait until the system process has seen this platform start; earlier responses describe the previous one.

    Raises Unavailable with the tail of its stderr if it keeps crashing.
    """
    deadline = time.monotonic() + (SYSTEM_S if IS_LINUX else SLOW_LOAD_S)
    before: int | None = None  # its restart count when we began to wait
    while True:
        try:
            response = client.fetch(Platform, "GET", "/v1/platform")
            if response["platform_start"] >= platform_start:
                return response
        except Unavailable:
            pass
        with connect_to_boot(client.home) as boot:
            system = boot.call("hello")["system"]
        before = system["restarts"] if before is None else before
        if time.monotonic() > deadline or (system["why"] and system["restarts"] - before >= DEATHS_MAX):
            raise _start_error(client.home, str(system["why"]))
        time.sleep(POLL_S)


def _start_error(home: Path, reason: str) -> Unavailable:
    """The error for a system process that cannot be spawned or keeps crashing. `reason` is the tail of its stderr."""
    reason = _BOOT_ERROR_PREFIX.sub("", reason.strip())
    last = reason.rpartition("\n")[2]
    hint = f"the boot process keeps retrying; run `hw doctor`, or see {home}/{Layout.SYSTEM_LOG}"
    if "too many open files" in last.lower():
        hint = "run `hw down`, then raise the limit with `ulimit -n 1024`"
    return Unavailable("cannot start the system process" + (f": {last}" if last else ""), hint=hint, log=reason)
