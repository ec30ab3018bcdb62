"""Starts boot and the system process of a home, for `hw up`.

Reading a configuration takes about as long as starting an empty platform. A new home has nothing to run yet, so
`EarlyBoot` starts its boot while the configuration is read, and removes everything again if that has a mistake.
In any other home a start would bring back the units of the last configuration, so there the file is read first.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from headworks.client import Answer, Client, new_config
from headworks.client.boot import connect_to_boot, pid_of
from headworks.disk_space import DISK_FULL
from headworks.errors import Error, Refused, Unavailable
from headworks.home import Layout

if TYPE_CHECKING:
    from headworks.cli.context import CliContext
    from headworks.config import Loaded
    from headworks.host.boot_process import BootStart

SYSTEM_S = 90.0  # a busy disk needs its time; one that keeps dying, or cannot be started, is told much earlier
DEATHS_MAX = 4
WORDS_MAX = 10  # lines of a log that was removed with a new home
ROOM_BYTES = 64 * 1024
_BOOT_SAYS = re.compile(r"^cannot start the system process: (cannot start system#\d+: )?")


def start(client: Client) -> Answer:
    """See that boot and the system process of this home run; return what the system process says of the platform."""
    return wait_for_system(client, start_boot(client.home))


def start_with(client: Client, loaded: Loaded, by: str, early: EarlyBoot | None) -> Answer:
    """As `start`; a platform that is down, or that `early` is starting, begins with this configuration."""
    import msgspec

    from headworks import files

    file = client.home / Layout.NEXT_CONFIG
    handed = early is not None or (pid_of(client.home) is None and file.parent.is_dir())
    if handed:
        with suppress(OSError):  # a full disk: then it is applied after the start
            file.parent.mkdir(mode=0o700, exist_ok=True)
            files.replace(file, msgspec.json.encode(new_config(loaded.spec, by)), durable=False, shared=True)
    try:
        platform_start = early.join() if early else None  # only now: the system process may be waiting for the file
        return start(client) if platform_start is None else wait_for_system(client, platform_start)
    finally:
        if handed:
            with suppress(OSError):
                files.remove_durably(file)  # if it reappeared, it would override a later configuration


def start_boot(home: Path) -> int:
    """See that boot runs; return the number of this platform start."""
    return int(begin_boot(home).wait()["platform_start"])


def begin_boot(home: Path) -> BootStart:
    """Start boot unless it runs: through its service if it has one, else without waiting for it."""
    from headworks.host import boot_process, platform_service

    try:
        home.mkdir(mode=home_mode(), parents=True, exist_ok=True)
        runs = pid_of(home) is not None
        env = (runs and boot_process.saved_env(home)) or boot_process.preserved_environment()
        boot_process.install_boot(home, system_argv(home), env, keep_code=bool(_launcher_argv(home)))
        if not runs and not (home / Layout.DISK_RESERVE).is_dir():
            _see_that_there_is_room(home)
        return boot_process.BootStart(home, lambda: platform_service.start_service(home))
    except OSError as error:
        reason = (error.strerror or "unknown error").lower()
        is_in_use = error.errno in DISK_FULL and (home / Layout.PLATFORM_NAME).exists()
        hint = "free 1 MB on its disk, then try again" if is_in_use else "choose another with --home"
        raise Refused(f"cannot use {home} as a home directory: {reason}", hint=hint) from error
    finally:
        platform_service.give_up_right(home)


def warn_if_outside_service(cli: CliContext) -> None:
    """Say when the platform has a service and runs without it."""
    from headworks.host.boot_process import hello
    from headworks.host.platform_service import outside, service_of

    if (service := service_of(cli.home)) and (reply := hello(cli.home)) and not reply["guarded"]:
        text, commands = outside(cli.home, service)
        cli.message(f"{text}\nto move it under systemd (restarts all units): {commands}", "yellow")


def home_mode() -> int:
    """Of a new home: only root's units can have other users, who reach their sockets and records through it."""
    return 0o700 if os.geteuid() else 0o711


def _see_that_there_is_room(home: Path) -> None:
    """Raises OSError on a full disk, where without a reserve a system process could only end again and again."""
    probe = home / Layout.RUNTIME / f".room.{os.getpid()}"
    try:
        probe.write_bytes(bytes(ROOM_BYTES))
    finally:
        probe.unlink(missing_ok=True)


class EarlyBoot:
    """Boot of a new home, started while something else is done. `begin` returns None for a home that is not new."""

    def __init__(self, home: Path, made: list[Path]) -> None:
        self._home = home
        self._made = made
        self._start: BootStart | None = None
        with suppress(Error):  # `start` does the same again and tells
            self._start = begin_boot(home)

    @classmethod
    def begin(cls, home: Path) -> EarlyBoot | None:
        """Only the command that made the folder `runtime` may remove it again."""
        made = [folder for folder in (home, *home.parents) if not folder.exists()]
        try:
            home.mkdir(mode=home_mode(), parents=True, exist_ok=True)
            (home / Layout.RUNTIME).mkdir(mode=0o755)
        except OSError:
            return None  # it exists, or `start` tells why it cannot be made
        return cls(home, made)

    def join(self) -> int | None:
        """Wait until boot answers: the number of this platform start. None if it could not be started."""
        start, self._start = self._start, None
        with suppress(Error):
            return int(start.wait()["platform_start"]) if start else None
        return None

    def take_back(self) -> None:
        """End it and remove what was made, unless another command has applied a configuration meanwhile."""
        from headworks.host.boot_process import stop_boot

        self.join()
        if _has_units(self._home):
            return
        stop_boot(self._home)
        shutil.rmtree(self._home / Layout.RUNTIME, ignore_errors=True)
        for folder in self._made:
            try:
                folder.rmdir()
            except OSError:
                return  # there are other files


@contextmanager
def nothing_left(home: Path, early: EarlyBoot | None) -> Iterator[None]:
    """Whatever fails in this block leaves no platform running that was down before and has nothing to run."""
    was_down = pid_of(home) is None
    try:
        yield
    except BaseException as error:
        from headworks.host.boot_process import stop_boot

        with suppress(Error, OSError):  # what failed first is told
            if early is not None:
                early.take_back()
            elif was_down and _has_units(home) is False:
                stop_boot(home)
        if isinstance(error, Error):
            _name_no_lost_file(error, home / Layout.RUNTIME)
        raise


def _name_no_lost_file(error: Error, folder: Path) -> None:
    """When `folder` was taken back, no file in it is named, and a hint to one gives way to what stood there."""
    if folder.exists():
        return
    error.message = re.sub(re.escape(str(folder.absolute())) + "/[^:]*: ", "", error.message)
    if str(folder) not in error.hint:
        return
    words = str(error.detail.get("log", "")).strip().splitlines()[-WORDS_MAX:]
    if len(words) > 1:  # of one line the message has all
        error.hint = "\n".join(["last output:", *words])
    else:
        error.hint = "" if words else "no error was logged; check the resource limits with `ulimit -a`"


def _has_units(home: Path) -> bool | None:
    """Whether a configuration is applied; None when the system process does not say."""
    try:
        return bool(Client(home).call("GET", "/v1/config")["spec"])
    except Error:
        return None


def _launcher_argv(home: Path) -> list[str]:
    """Few homes have versions of their own, so the module is loaded only for these: each start waits for it."""
    if not (home / Layout.PLATFORM_VERSIONS).exists():
        return []
    from headworks.host.platform_versions import launcher_argv

    return launcher_argv(home)


def system_argv(home: Path) -> list[str]:
    """How boot starts the system process of a home. `hw upgrade` has decided that for a home with its own versions."""
    return _launcher_argv(home) or [sys.executable, "-X", "utf8", "-m", "headworks.system", str(home.absolute())]


def wait_for_system(client: Client, platform_start: int) -> Answer:
    """The answer of a system process that has seen this platform start; before that it tells of the last one.

    Raises Unavailable with its last words when it keeps dying.
    """
    deadline = time.monotonic() + SYSTEM_S
    before: int | None = None  # how often it had died before we came
    while True:
        try:
            answer = client.call("GET", "/v1/platform")
            if answer["platform_start"] >= platform_start:
                return answer
        except Unavailable:
            pass
        with connect_to_boot(client.home) as boot:
            system = boot.call("hello")["system"]
        before = system["restarts"] if before is None else before
        if time.monotonic() > deadline or (system["why"] and system["restarts"] - before >= DEATHS_MAX):
            raise _not_started(client.home, str(system["why"]))
        time.sleep(0.01)


def _not_started(home: Path, why: str) -> Unavailable:
    """What to tell of a system process that boot cannot start, or that keeps dying with these last words."""
    why = _BOOT_SAYS.sub("", why.strip())
    last = why.rpartition("\n")[2]
    hint = f"the boot process keeps retrying; run `hw doctor`, or see {home}/{Layout.SYSTEM_LOG}"
    if "too many open files" in last.lower():
        hint = "run `hw down`, then raise the limit with `ulimit -n 1024`"
    return Unavailable("cannot start the system process" + (f": {last}" if last else ""), hint=hint, log=why)
