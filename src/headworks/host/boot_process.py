"""Installs boot into a home, starts it and stops it.

Boot runs from its own copy of `hwboot`, with the interpreter that the virtual environment was created from, so it
still starts when the environment or this package is broken. The copy's directory is named after its content hash,
and the link `modules/hwboot` is replaced atomically, so boot never starts from an incomplete copy. Other
systems than Linux run `portable_boot` from the installation instead.
"""

import hashlib
import importlib.util
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy import compileall

import hwboot
from headworks import errors
from headworks.foundation import disk_reserve, files
from headworks.foundation.timeline import timeline_above
from headworks.home import Layout
from headworks.host.boot_client_blocking import send_request
from headworks.host.processes import all_pids, arguments, is_running, running_pid, stat
from headworks.native import IS_LINUX, signals
from headworks.native.files import open_descriptor, set_mode
from headworks.native.locks import lock_file
from headworks.native.programs import inherited_environment, start_detached

PRESERVED_ENVIRONMENT = ("PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR", "HEADWORKS_AUTHORIZED_KEYS")
SLOW_LOAD_S = 300.0  # a virus scanner may inspect each module that the system process imports
SYSTEM_DEFAULTS = {} if IS_LINUX else {"load_s": SLOW_LOAD_S}
START_TIMEOUT_S = 90.0  # allows for a busy disk; a failed start is detected much earlier
HELLO_S = 5.0
SERVICE_START_S = 30.0  # other service managers than systemd return before boot listens
STRAY_STOP_TIMEOUT_S = 60.0  # to shut down a boot whose home was moved or removed
OLD_COPY_S = 3600.0
_ERROR = re.compile(r"^\w+(?:Error|Exception): (?:\[Errno \d+\] )?")  # prefix of a traceback's last line


def preserved_environment() -> dict[str, str]:
    """The variables that a process of the platform inherits from this one. Units inherit fewer."""
    return {name: os.environ[name] for name in PRESERVED_ENVIRONMENT if name in os.environ} | inherited_environment()


def install_boot(
    home: str | Path,
    system_argv: Sequence[str],
    system_env: Mapping[str, str],
    *,
    keep_code: bool = False,
    **system: Any,
) -> None:
    """Copy hwboot into the home and save the system process's settings. A running boot is not affected.

    With `keep_code`, an existing usable copy is kept. `system` may contain `cwd`, `watchdog_s`, `load_s`, `grace_s` and
    `backlog_bytes` (see hwboot/system_process.py).
    """
    home = Path(home)
    directory = home / Layout.BOOT_FOLDER
    directory.mkdir(mode=0o711, parents=True, exist_ok=True)  # other users' units need their notify sockets
    kept = keep_code and _can_start(home / Layout.BOOT_CODE) and interpreter(home)
    if IS_LINUX and not kept:
        _copy_package(home / Layout.BOOT_CODE)
    settings = {
        "interpreter": kept or _own_interpreter(),
        "system": {"argv": list(system_argv), "env": dict(system_env), **SYSTEM_DEFAULTS, **system},
    }
    file, data = home / Layout.BOOT_SETTINGS, json.dumps(settings, indent=1).encode()
    if not file.exists() or file.read_bytes() != data:
        disk_reserve.replace(file, data, durable=True, shared=True)


def _can_start(copy: Path) -> bool:
    """Whether a copy of any version of boot exists, and no power cut has emptied one of its modules."""
    return (copy / "__main__.py").exists() and all(module.stat().st_size for module in copy.glob("*.py"))


def _own_interpreter() -> str:
    """The base interpreter of this process's virtual environment. The portable boot process needs its packages."""
    if not IS_LINUX:
        return sys.executable
    return getattr(sys, "_base_executable", None) or sys.executable


def interpreter(home: str | Path) -> str:
    """The interpreter that runs boot, or an empty string if it is unknown or missing."""
    try:
        path = str(json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["interpreter"])
    except OSError, ValueError, LookupError, TypeError:
        return ""
    return path if os.access(path, os.X_OK) else ""


def system_argv(home: str | Path) -> list[str]:
    """The command line with which boot starts the system process."""
    return [str(argument) for argument in json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["system"]["argv"]]


def renew_code(home: str | Path) -> None:
    """Make the next boot process run this installation's code."""
    if IS_LINUX:
        _copy_package(Path(home) / Layout.BOOT_CODE)
    if interpreter(home) != _own_interpreter():
        file = Path(home) / Layout.BOOT_SETTINGS
        settings = json.loads(file.read_text()) | {"interpreter": _own_interpreter()}
        files.replace(file, json.dumps(settings, indent=1).encode(), durable=True, shared=True)


def start_system_with(home: str | Path, argv: Sequence[str]) -> bool:
    """Set the command line of the system process, keeping the other settings. Returns whether it changed."""
    file = Path(home) / Layout.BOOT_SETTINGS
    if system_argv(home) == list(argv):
        return False
    settings = json.loads(file.read_text())
    settings["system"]["argv"] = list(argv)
    files.replace(file, json.dumps(settings, indent=1).encode(), durable=True, shared=True)
    return True


def _copy_package(link: Path) -> None:
    source = Path(hwboot.__file__).parent
    sources = sorted(source.glob("*.py"))
    content = _content(sources)
    modules = link.parent
    copy = modules / f"hwboot-{hashlib.sha256(content).hexdigest()[:16]}"
    modules.mkdir(mode=0o700, exist_ok=True)
    if not _has_content([copy / file.name for file in sources], content):
        new = files.temporary_path(copy)
        shutil.rmtree(new, ignore_errors=True)
        new.mkdir()
        _compile(source, sources)
        (new / "__pycache__").mkdir()
        for file in sources:
            _copy_file(str(file), f"{new}/{file.name}")
            compiled = importlib.util.cache_from_source(str(file))
            with suppress(FileNotFoundError):
                _copy_file(compiled, f"{new}/__pycache__/{os.path.basename(compiled)}")
        files.sync_tree(new)
        try:
            new.rename(copy)
        except OSError:  # another command was faster, or the existing copy is damaged
            with suppress(OSError):
                for file in sources:
                    (new / file.name).replace(copy / file.name)
                files.sync(copy)
            shutil.rmtree(new, ignore_errors=True)
        files.sync(modules)
    if not link.is_symlink() or os.readlink(link) != copy.name:
        if link.is_dir() and not link.is_symlink():
            shutil.rmtree(link)
        files.link(link, copy.name, shared=True)
        files.sync(modules)
    now = timeline_above(modules).now()
    for old in modules.iterdir():
        with suppress(FileNotFoundError):  # another command may have renamed its new copy meanwhile
            if old.name not in (link.name, copy.name) and now.age_s(old.lstat().st_mtime) > OLD_COPY_S:
                shutil.rmtree(old, ignore_errors=True)


def _content(modules: Sequence[Path]) -> bytes:
    return b"\0".join(module.name.encode() + b"\0" + module.read_bytes() for module in modules)


def _has_content(modules: Sequence[Path], content: bytes) -> bool:
    try:
        return _content(modules) == content
    except OSError:
        return False


def _copy_file(source: str, target: str) -> None:
    """Preserves the mtime, which Python uses to validate bytecode. `shutil.copy2` takes twice as long."""
    with open(source, "rb", buffering=0) as old, open(target, "wb") as new:
        new.write(old.read())
        new.flush()
        status = os.fstat(old.fileno())
        set_mode(new.fileno(), status.st_mode & 0o777)
        os.utime(new.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))


def _compile(source: Path, files: Sequence[Path]) -> None:
    """Compile the bytecode once for all homes, which halves the time of a first start."""
    compiled = (Path(importlib.util.cache_from_source(str(file))) for file in files)
    if not all(
        pyc.exists() and pyc.stat().st_mtime >= file.stat().st_mtime for file, pyc in zip(files, compiled, strict=True)
    ):
        compileall.compile_dir(source, maxlevels=0, quiet=2)


def saved_env(home: str | Path) -> dict[str, str]:
    """The environment saved for the system process when the platform was started, or an empty dict.

    Units keep this PATH until the platform is down and a user starts it again.
    """
    try:
        env = json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["system"]["env"]
        return {str(name): str(value) for name, value in env.items()}
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return {}


def boot_argv(home: str | Path) -> list[str]:
    """The command line that runs boot in the foreground, as under a service manager."""
    home = Path(home).absolute()
    try:
        interpreter = json.loads((home / Layout.BOOT_SETTINGS).read_text())["interpreter"]
    except OSError, ValueError, KeyError, TypeError:
        message = f"cannot start the boot process: {home / Layout.BOOT_SETTINGS} is missing or invalid"
        raise errors.NotFound(message, hint="run `hw up` to recreate it") from None
    if not IS_LINUX:
        return [interpreter, "-P", "-X", "utf8", "-m", "headworks.host.portable_boot", str(home)]
    return [interpreter, "-I", "-S", "-X", "utf8", str(home / Layout.BOOT_CODE), str(home)]


def start_boot(home: str | Path) -> dict[str, Any]:
    """Start boot unless it is running, and return its `hello` reply. Concurrent callers get the same process."""
    return BootStart(home).wait()


class BootStart:
    """A start of the boot process in progress, which lets the caller do other work until boot responds.

    `by_service` tries to start boot through a service manager. If it returns False, boot is launched directly.
    """

    def __init__(self, home: str | Path, by_service: Callable[[], bool] = lambda: False) -> None:
        boot_argv(home)  # raises if boot is not installed
        self._home, self._pid = home, 0
        log = Path(home) / Layout.BOOT_LOG
        self._log_start = log.stat().st_size if log.exists() else 0
        self._start_lock = open_descriptor(Path(home) / Layout.BOOT_STARTING, os.O_RDWR | os.O_CREAT, 0o644)
        # A second boot that starts late would outlive a `down` of the first.
        lock_file(self._start_lock)
        try:
            self._reply = hello(home)
            if self._reply is None:
                stop_stray_boots(home, STRAY_STOP_TIMEOUT_S)
            if self._reply is None or self._reply["closing"]:  # a new boot waits for the old one to shut down
                self._reply = _first_hello(home) if by_service() else None
                self._pid = 0 if self._reply else _launch(home)
        except BaseException:
            os.close(self._start_lock)
            raise

    def wait(self) -> dict[str, Any]:
        """Wait for the `hello` reply. Call only once."""
        try:
            if self._reply is not None and not self._pid:
                return self._reply
            return _wait_for_hello(self._home, self._pid, self._log_start)
        finally:
            os.close(self._start_lock)


def hello(home: str | Path) -> dict[str, Any] | None:
    """Boot's status and that of the system process, or None if boot does not respond."""
    try:
        return send_request(home, "hello", wire=1, timeout_s=HELLO_S)
    except errors.Unavailable:
        return hello(home) if _resume_if_suspended(home) else None


def _first_hello(home: str | Path) -> dict[str, Any] | None:
    """Poll for a reply, because systemd also reports a just-killed boot as started, and then restarts it."""
    deadline = time.monotonic() + (HELLO_S if IS_LINUX else SERVICE_START_S)
    while time.monotonic() < deadline:
        if (reply := hello(home)) and not reply["closing"]:
            return reply
        time.sleep(0.02)
    return None


def _resume_if_suspended(home: str | Path) -> bool:
    """Send SIGCONT if boot is suspended by SIGSTOP, and return whether it was."""
    try:
        pid = running_pid(Path(home) / Layout.BOOT_PID)
        if pid is None or stat(pid).state != "T":
            return False
        signals.send(pid, signals.CONT)
    except ProcessLookupError:
        return False
    return True


def _launch(home: str | Path, *extra_args: str) -> int:
    """Start boot detached: in a new session, without a waiting parent, with only the preserved environment."""
    argv = boot_argv(home) + list(extra_args)
    log = Path(home).absolute() / Layout.BOOT_LOG
    try:
        return start_detached(argv, preserved_environment(), str(log))
    except OSError as problem:
        raise errors.Unavailable(f"cannot start the boot process: {problem}") from None


def _wait_for_hello(home: str | Path, pid: int, log_offset: int) -> dict[str, Any]:
    """`log_offset` is the size of boot's log before this start."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline:
        running = is_running(pid)  # check first: a boot that finds another one exits, and the other then responds
        if (reply := hello(home)) and not reply["closing"]:
            return reply
        if not running:
            break
        time.sleep(0.02)
    log = Path(home) / Layout.BOOT_LOG
    output = log.read_bytes()[log_offset:].decode("utf-8", "replace")[-2000:].strip() if log.exists() else ""
    last_line = _ERROR.sub("", output.rpartition("\n")[2]).lower()
    hint = "raise the limit with `ulimit -n 1024`" if "too many open files" in last_line else f"see {log}"
    raise errors.Unavailable(
        f"cannot start the boot process for {home}: {last_line or 'no response'}", hint=hint, log=output
    )


def _was_not_taken_down(start: Path) -> bool:
    """The file contains a number, followed by the boot ID until the platform is shut down cleanly."""
    return start.exists() and " " in start.read_text()


def stop_stray_boots(home: str | Path, timeout_s: float) -> bool:
    """Stop boot processes whose home was moved or removed from this path. Returns whether there were any."""
    strays = _stray_boots(Path(home).absolute()) if IS_LINUX else []  # the portable one notices within seconds
    for pid in strays:
        with suppress(ProcessLookupError):
            signals.send(pid, signals.TERM)
    _wait_for_exit(strays, timeout_s)
    return bool(strays)


def _stray_boots(home: Path) -> list[int]:
    """Boot processes that were started for this path but hold the lock of a home that is no longer there."""
    argv_suffix, lock = os.fsencode(f"{home}/{Layout.BOOT_CODE}\0{home}\0"), home / Layout.BOOT_LOCK
    pids = []
    for pid in all_pids():
        with suppress(OSError):  # it has exited, or belongs to another user
            if (
                argv_suffix in arguments(pid)
                and (held := _held_lock(pid))
                and not (lock.exists() and held.samefile(lock))
            ):
                pids.append(pid)
    return pids


def _held_lock(pid: int) -> Path | None:
    """The /proc path of the descriptor with which a boot process locks its home."""
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # other descriptors may be closed during the scan
            if f"/{Layout.BOOT_LOCK}" in os.readlink(file):
                return file
    return None


def _wait_for_exit(pids: Sequence[int], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while running := [pid for pid in pids if is_running(pid)]:
        if time.monotonic() > deadline:
            message = f"cannot stop boot process {running[0]}: still running after {timeout_s:g} s"
            raise errors.Unavailable(message, hint="list the remaining units with `hw ps`")
        time.sleep(0.02)


def stop_boot(home: str | Path, timeout_s: float = 120.0) -> bool:
    """Shut the platform down gracefully and wait for boot to exit. Returns False if nothing was running.

    If boot was killed, a new boot adopts its children and stops them immediately.
    """
    reply = hello(home)
    if reply:
        pid = int(reply["pid"])
        send_request(home, "shutdown")
    elif _was_not_taken_down(Path(home) / Layout.PLATFORM_START):
        pid = _launch(home, "down")
    else:
        return stop_stray_boots(home, timeout_s)
    _wait_for_exit([pid], timeout_s)
    return True
