"""Installs boot into a home, starts it and stops it.

Boot runs from its own copy of `hwboot`, with the interpreter that the virtual environment was created from, so it
still starts when the environment or this package is broken. The folder of the copy is named by a hash of its content,
and the link `modules/hwboot` is replaced atomically, so boot never starts from an incomplete copy.
"""

from __future__ import annotations

import fcntl
import hashlib
import importlib.util
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import hwboot
from headworks import disk_reserve, errors, files
from headworks.home import Layout
from headworks.host.boot_client_blocking import ask
from headworks.host.processes import all_pids, arguments, is_running, running_pid, stat
from headworks.timeline import timeline_above

PRESERVED_ENVIRONMENT = ("PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR")
START_S = 90.0  # for a busy disk; a boot that cannot start is noticed much earlier
HELLO_S = 5.0
LOST_S = 60.0  # to shut down a boot whose home was moved or removed
OLD_COPY_S = 3600.0
_ERROR = re.compile(r"^\w+(?:Error|Exception): (?:\[Errno \d+\] )?")  # the last line of a traceback begins so


def preserved_environment() -> dict[str, str]:
    """The variables that a process of the platform inherits from this one. Units inherit fewer."""
    return {name: os.environ[name] for name in PRESERVED_ENVIRONMENT if name in os.environ}


def install_boot(
    home: str | Path,
    system_argv: Sequence[str],
    system_env: Mapping[str, str],
    *,
    keep_code: bool = False,
    **system: Any,
) -> None:
    """Copy hwboot into the home and write how the system process is started. A running boot is not disturbed.

    `keep_code`: only if the home has no copy that can be started. `system` may hold `cwd`, `watchdog_s`, `load_s`,
    `grace_s` and `backlog_bytes` (see hwboot/system_process.py).
    """
    home = Path(home)
    folder = home / Layout.BOOT_FOLDER
    folder.mkdir(mode=0o711, parents=True, exist_ok=True)  # units of other users reach their notify sockets below
    kept = keep_code and _can_start(home / Layout.BOOT_CODE) and interpreter(home)
    if not kept:
        _copy_package(home / Layout.BOOT_CODE)
    settings = {
        "interpreter": kept or _own_interpreter(),
        "system": {"argv": list(system_argv), "env": dict(system_env), **system},
    }
    file, data = home / Layout.BOOT_SETTINGS, json.dumps(settings, indent=1).encode()
    if not file.exists() or file.read_bytes() != data:
        disk_reserve.replace(file, data, durable=True, shared=True)


def _can_start(copy: Path) -> bool:
    """Whether a copy of any version of boot exists, and no power cut has emptied one of its modules."""
    return (copy / "__main__.py").exists() and all(module.stat().st_size for module in copy.glob("*.py"))


def _own_interpreter() -> str:
    """The Python that the environment of this process was created from."""
    return getattr(sys, "_base_executable", None) or sys.executable


def interpreter(home: str | Path) -> str:
    """The Python that starts the boot of a home; empty when it is not known, or gone."""
    try:
        found = str(json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["interpreter"])
    except (OSError, ValueError, LookupError, TypeError):
        return ""
    return found if os.access(found, os.X_OK) else ""


def system_argv(home: str | Path) -> list[str]:
    """The command by which boot starts the system process of an installed home."""
    return [str(word) for word in json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["system"]["argv"]]


def renew_code(home: str | Path) -> None:
    """The next boot process of the home runs the code of this installation."""
    _copy_package(Path(home) / Layout.BOOT_CODE)
    if interpreter(home) != _own_interpreter():
        file = Path(home) / Layout.BOOT_SETTINGS
        settings = json.loads(file.read_text()) | {"interpreter": _own_interpreter()}
        files.replace(file, json.dumps(settings, indent=1).encode(), durable=True, shared=True)


def start_system_with(home: str | Path, argv: Sequence[str]) -> bool:
    """Change only the command by which boot starts the system process. Returns whether it was another one."""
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
        new = files.own_name(copy)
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
    """With its time, by which Python knows that the compiled file fits. `shutil.copy2` takes twice as long."""
    with open(source, "rb", buffering=0) as old, open(target, "wb") as new:
        new.write(old.read())
        new.flush()
        state = os.fstat(old.fileno())
        os.fchmod(new.fileno(), state.st_mode & 0o777)
        os.utime(new.fileno(), ns=(state.st_atime_ns, state.st_mtime_ns))


def _compile(source: Path, files: Sequence[Path]) -> None:
    """Compile once for all homes: that halves the time of a first start."""
    compiled = (Path(importlib.util.cache_from_source(str(file))) for file in files)
    if not all(
        one.exists() and one.stat().st_mtime >= file.stat().st_mtime for file, one in zip(files, compiled, strict=True)
    ):
        import compileall  # takes longer than all the rest here

        compileall.compile_dir(source, maxlevels=0, quiet=2)


def saved_env(home: str | Path) -> dict[str, str]:
    """The environment that the system process got when the platform was started; empty when nothing was saved.

    Units keep this PATH until the platform is down and a user starts it again.
    """
    try:
        env = json.loads((Path(home) / Layout.BOOT_SETTINGS).read_text())["system"]["env"]
        return {str(name): str(value) for name, value in env.items()}
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return {}


def boot_argv(home: str | Path) -> list[str]:
    """The command that runs the boot of a home in the foreground; a service manager uses it."""
    home = Path(home).absolute()
    try:
        interpreter = json.loads((home / Layout.BOOT_SETTINGS).read_text())["interpreter"]
    except (OSError, ValueError, KeyError, TypeError):
        why = f"cannot start the boot process: {home / Layout.BOOT_SETTINGS} is missing or invalid"
        raise errors.NotFound(why, hint="run `hw up` to recreate it") from None
    return [interpreter, "-I", "-S", "-X", "utf8", str(home / Layout.BOOT_CODE), str(home)]


def start_boot(home: str | Path) -> dict[str, Any]:
    """Start the boot of an installed home unless it runs; return what it says to `hello`.

    Many may call this at the same time: they get one boot.
    """
    return BootStart(home).wait()


class BootStart:
    """A boot that is being started, so that the caller can do something else until it answers.

    `by_service` has a service manager start it, and returns whether that did. If not, it is started here.
    """

    def __init__(self, home: str | Path, by_service: Callable[[], bool] = lambda: False) -> None:
        boot_argv(home)  # raises when it is not installed
        self._home, self._pid = home, 0
        log = Path(home) / Layout.BOOT_LOG
        self._said_before = log.stat().st_size if log.exists() else 0
        self._turn = os.open(Path(home) / Layout.BOOT_STARTING, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        fcntl.flock(self._turn, fcntl.LOCK_EX)  # a second boot that starts late would outlive a `down` of the first
        try:
            self._reply = hello(home)
            if self._reply is None:
                stop_stray_boots(home, LOST_S)
            if self._reply is None or self._reply["closing"]:  # a new boot waits until the old one has ended in order
                self._reply = _first_hello(home) if by_service() else None
                self._pid = 0 if self._reply else _launch(home)
        except BaseException:
            os.close(self._turn)
            raise

    def wait(self) -> dict[str, Any]:
        """What it says to `hello`. Once only."""
        try:
            if self._reply is not None and not self._pid:
                return self._reply
            return _wait_for_answer(self._home, self._pid, self._said_before)
        finally:
            os.close(self._turn)


def hello(home: str | Path) -> dict[str, Any] | None:
    """What boot says about itself and the system process, or None when it does not answer."""
    try:
        return ask(home, "hello", wire=1, timeout_s=HELLO_S)
    except errors.Unavailable:
        return hello(home) if _was_stopped(home) else None


def _first_hello(home: str | Path) -> dict[str, Any] | None:
    """Of a boot that systemd calls started. It also says so of one that was just killed, and then starts the next."""
    until = time.monotonic() + HELLO_S
    while time.monotonic() < until:
        if (reply := hello(home)) and not reply["closing"]:
            return reply
        time.sleep(0.02)
    return None


def _was_stopped(home: str | Path) -> bool:
    """Whether boot was stopped (SIGSTOP). If so, this continues it."""
    try:
        pid = running_pid(Path(home) / Layout.BOOT_PID)
        if pid is None or stat(pid).state != "T":
            return False
        os.kill(pid, signal.SIGCONT)
    except ProcessLookupError:
        return False
    return True


def _launch(home: str | Path, *words: str) -> int:
    """Start boot detached: in a new session, without a waiting parent, with only the preserved environment."""
    argv = boot_argv(home) + list(words)
    log = Path(home).absolute() / Layout.BOOT_LOG
    script = 'log=$1; shift; "$@" </dev/null >>"$log" 2>&1 & echo $!'
    try:
        started = subprocess.run(
            ["/bin/sh", "-c", script, "sh", str(log), *argv],
            env=preserved_environment(),
            cwd="/",
            start_new_session=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            check=True,
        )
    except (OSError, subprocess.CalledProcessError) as problem:
        raise errors.Unavailable(f"cannot start the boot process: {problem}") from None
    return int(started.stdout)


def _wait_for_answer(home: str | Path, pid: int, said_before: int) -> dict[str, Any]:
    """`said_before`: the size of boot's log before this start."""
    until = time.monotonic() + START_S
    while time.monotonic() < until:
        running = is_running(pid)  # asked first: a boot that found another one ends, and then that one answers
        if (reply := hello(home)) and not reply["closing"]:
            return reply
        if not running:
            break
        time.sleep(0.02)
    log = Path(home) / Layout.BOOT_LOG
    words = log.read_bytes()[said_before:].decode("utf-8", "replace")[-2000:].strip() if log.exists() else ""
    last = _ERROR.sub("", words.rpartition("\n")[2]).lower()
    hint = "raise the limit with `ulimit -n 1024`" if "too many open files" in last else f"see {log}"
    raise errors.Unavailable(f"cannot start the boot process for {home}: {last or 'no response'}", hint=hint, log=words)


def _was_not_taken_down(start: Path) -> bool:
    """The file holds a number, and beside it the boot_id as long as that platform start was not ended in order."""
    return start.exists() and " " in start.read_text()


def stop_stray_boots(home: str | Path, timeout_s: float) -> bool:
    """Shut down boots that still run for a home that was at this path and was moved or removed. False if there were
    none.
    """
    lost = _lost_boots(Path(home).absolute())
    for pid in lost:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    _wait_for_end(lost, timeout_s)
    return bool(lost)


def _lost_boots(home: Path) -> list[int]:
    """Boots that were started for this path, but hold the lock of a home that is not here."""
    words, lock = os.fsencode(f"{home}/{Layout.BOOT_CODE}\0{home}\0"), home / Layout.BOOT_LOCK
    found = []
    for pid in all_pids():
        with suppress(OSError):  # it has ended, or is another user's
            if words in arguments(pid) and (held := _held_lock(pid)) and not (lock.exists() and held.samefile(lock)):
                found.append(pid)
    return found


def _held_lock(pid: int) -> Path | None:
    """The descriptor by which a boot holds the lock of its home."""
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # it opens and closes others all the time
            if f"/{Layout.BOOT_LOCK}" in os.readlink(file):
                return file
    return None


def _wait_for_end(pids: Sequence[int], timeout_s: float) -> None:
    until = time.monotonic() + timeout_s
    while left := [pid for pid in pids if is_running(pid)]:
        if time.monotonic() > until:
            why = f"cannot stop boot process {left[0]}: still running after {timeout_s:g} s"
            raise errors.Unavailable(why, hint="list the remaining units with `hw ps`")
        time.sleep(0.02)


def stop_boot(home: str | Path, timeout_s: float = 120.0) -> bool:
    """Shut the platform down in order; return when boot has ended. False if nothing was running.

    If boot was killed, a new boot adopts its children and shuts them down at once.
    """
    reply = hello(home)
    if reply:
        pid = int(reply["pid"])
        ask(home, "shutdown")
    elif _was_not_taken_down(Path(home) / Layout.PLATFORM_START):
        pid = _launch(home, "down")
    else:
        return stop_stray_boots(home, timeout_s)
    _wait_for_end([pid], timeout_s)
    return True
