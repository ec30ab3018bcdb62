"""Finding and starting programs on Linux and macOS. `subprocess` is imported late, since most commands start none."""

import os
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn
lazy import subprocess
lazy from subprocess import Popen

from headworks.native import IS_LINUX, PORTABLE_VARIABLE

assert sys.platform != "win32"

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def inherited_environment() -> dict[str, str]:
    """The variables that every child needs on this system, however clean its environment is."""
    if IS_LINUX:
        return {}
    return {name: os.environ[name] for name in (PORTABLE_VARIABLE, "TMPDIR") if name in os.environ}


def has_directory(name: str) -> bool:
    """Whether a program is given by its path, and so is not looked up in PATH."""
    return "/" in name


def find_program(name: str, directory: str, path: str) -> str:
    """Resolve a program as a shell would: relative to `directory` if its name contains `/`, otherwise in `path`."""
    if "/" in name:
        candidates = [os.path.join(directory, name)]
    else:
        candidates = [f"{entry}/{name}" for entry in path.split(":") if entry]
    return next(
        (candidate for candidate in candidates if os.access(candidate, os.X_OK) and os.path.isfile(candidate)), ""
    )


def popen(argv: Sequence[str], **options: Any) -> Popen[Any]:
    """`subprocess.Popen`. The program is looked up in the PATH of `env`, or relative to `cwd`."""
    return subprocess.Popen(argv, **options)


class ProcessGroup:
    """A program that can be killed together with its descendants. Takes the arguments of `popen`."""

    def __init__(self, argv: Sequence[str], **options: Any) -> None:
        self.process = popen(argv, start_new_session=True, **options)

    def kill(self) -> None:
        """Kill the remaining processes."""
        with suppress(ProcessLookupError, PermissionError):  # macOS reports the latter for a group of zombies
            os.killpg(self.process.pid, signal.SIGKILL)

    def close(self) -> None:
        """Release the group. On Windows, that kills its remaining processes."""


def start_detached(argv: Sequence[str], env: Mapping[str, str], log: str) -> int:
    """Start a daemon that outlives this process and its terminal, and return its PID. Raises OSError."""
    script = 'log=$1; shift; "$@" </dev/null >>"$log" 2>&1 & echo $!'
    try:
        pid = subprocess.check_output(
            ["/bin/sh", "-c", script, "sh", log, *argv],
            env=env,
            cwd="/",
            start_new_session=True,
            stdin=subprocess.DEVNULL,
        )
    except subprocess.CalledProcessError as error:
        raise OSError(str(error)) from None
    return int(pid)


def replace_process(argv: Sequence[str], env: Mapping[str, str]) -> NoReturn:
    """Continue as another program. Raises OSError."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the program would inherit that
        signal.signal(number, signal.SIG_DFL)
    os.execvpe(argv[0], list(argv), env)


def lower_priority() -> None:
    """Let this process yield the CPU to others."""
    os.nice(10)
