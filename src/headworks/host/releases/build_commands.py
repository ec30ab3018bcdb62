"""Runs an app's `build:` and `test:` commands, and forwards their output line by line.

Each command runs in its own session. When it exits or the deployment is interrupted, the session's remaining processes
are killed. They inherit the lock on the release directory (`folders.py`).

Used by `operations/releases/preparation.py`.
"""

import errno
import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from headworks.errors import Error, Refused
from headworks.foundation.redact import Redactor
from headworks.host import processes
from headworks.native import polling
from headworks.native.accounts import account_named, groups_of

LINE_BYTES_MAX = 8 * 1024  # a longer line is shown in parts
LOG_BYTES_MAX = 8 * 1024**2  # then the log is rotated to `NAME.log.1`
ENCODING_GROWTH_MAX = 6  # a byte as a JSON escape
POLL_S, LAST_OUTPUT_S, GRACE_S = 0.1, 1.0, 5.0
START_HINTS = {
    errno.EACCES: "make it executable with `chmod +x`, or run it through its interpreter",
    errno.ENOEXEC: "add a shebang line such as `#!/bin/sh`",
}


class BuildContext(Struct, frozen=True):
    """Where and how commands run. An empty `user` means the current one; `deadline` is monotonic time."""

    folder: Path
    env: Mapping[str, str]
    lock: int
    user: str = ""
    deadline: float | None = None
    secrets: tuple[str, ...] = ()  # redacted in the output


class BuildLog:
    """The output of a build, in a file of limited size."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = path.open("ab", buffering=0)
        self._size_bytes = self._file.tell()

    def write(self, line: str) -> None:
        """Add a line."""
        data = f"{line}\n".encode("utf-8", "surrogateescape")
        if self._size_bytes + len(data) > LOG_BYTES_MAX:
            self._file.close()
            self._path.replace(f"{self._path}.1")
            self._file, self._size_bytes = self._path.open("wb", buffering=0), 0
        self._file.write(data)
        self._size_bytes += len(data)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def run_command(argv: Sequence[str], context: BuildContext, show: Callable[[str], None]) -> None:
    """Run a command to completion. Raises Error if it fails, and Refused if it cannot be started."""
    try:
        user, group, groups = _account(context.user)
        process = subprocess.Popen(
            argv, cwd=context.folder, env=context.env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, pass_fds=(context.lock,), start_new_session=True, user=user, group=group,
            extra_groups=groups,
        )  # fmt: skip
    except FileNotFoundError:
        if _exists(argv[0], context):
            hint = "check that the shebang line refers to an existing interpreter and has no Windows (CRLF) line ending"
            raise Refused(f"the interpreter of `{argv[0]}` is missing", hint=hint) from None
        hint = f"install it or use its absolute path; searched {context.env['PATH']}"
        raise Refused(f"program `{argv[0]}` not found", hint=hint) from None
    except (OSError, ValueError) as error:
        hint = START_HINTS.get(getattr(error, "errno", 0), "")
        reason = getattr(error, "strerror", "") or str(error)
        raise Refused(f"cannot execute `{argv[0]}`: {reason.lower()}", hint=hint) from None
    try:
        in_time = _follow(process, context.deadline, _Lines(show, context.secrets))
    finally:
        end_session(process.pid)
        process.wait()
        assert process.stdout is not None
        process.stdout.close()
    if not in_time:
        raise Error("timed out", exit_code=124)
    if process.returncode:
        code = process.returncode
        name = next((member.name for member in signal.Signals if member == -code), f"signal {-code}")
        raise Error(f"exited with status {code}" if code > 0 else f"was killed by {name}")


def _exists(program: str, context: BuildContext) -> bool:
    directories = [""] if "/" in program else context.env["PATH"].split(":")
    return any((context.folder / directory / program).is_file() for directory in directories)


def _account(user: str) -> tuple[int | None, int | None, list[int] | None]:
    """The UID, GID and supplementary groups for a process. None keeps the current ones."""
    if not user:
        return None, None, None
    entry = account_named(user)
    return entry.pw_uid, entry.pw_gid, groups_of(user, entry.pw_gid)


def _follow(process: subprocess.Popen[bytes], deadline: float | None, lines: _Lines) -> bool:
    """Forward output until the process exits, since leftover children may hold the pipe open. False on timeout."""
    assert process.stdout is not None
    fd, exited_at = process.stdout.fileno(), None
    while True:
        ready = polling.is_readable(fd, 0 if exited_at else POLL_S)
        data = os.read(fd, LINE_BYTES_MAX) if ready else b""
        lines.add(data)
        now = time.monotonic()
        if deadline is not None and now > deadline:
            return False
        if exited_at is None and _has_ended(process.pid):
            exited_at = now
        elif exited_at is not None and (not data or now > exited_at + LAST_OUTPUT_S):
            lines.add(b"\n" if lines.rest else b"")
            return True
        elif ready and not data:
            time.sleep(POLL_S)  # it closed its output but is still running


def _has_ended(pid: int) -> bool:
    """Whether a child has exited. Does not reap it, so its PID stays reserved."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


class _Lines:
    """Splits output into redacted lines. A carriage return, as in progress bars, also ends a line."""

    def __init__(self, show: Callable[[str], None], secrets: Sequence[str]) -> None:
        self.rest = b""
        self._show, self._redact = show, Redactor(secrets).known_bytes
        # A long line is split this far from its end, where an encoded secret may still be incomplete.
        self._margin = ENCODING_GROWTH_MAX * max((len(secret.encode()) for secret in secrets), default=0)

    def add(self, data: bytes) -> None:
        *complete, self.rest = (self.rest + data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")).split(b"\n")
        if len(self.rest) > LINE_BYTES_MAX + self._margin:
            redacted = self._redact(self.rest)
            end = max(0, len(redacted) - self._margin)
            complete, self.rest = [*complete, redacted[:end]], redacted[end:]
        for line in complete:
            self._show(self._redact(line).decode("utf-8", "replace"))


def end_session(leader: int) -> None:
    """Terminate all processes of a session with SIGTERM, then SIGKILL."""
    for signum in (signal.SIGTERM, signal.SIGKILL):
        deadline = time.monotonic() + GRACE_S
        while remaining := _members(leader):
            for pid in remaining:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signum)
            if time.monotonic() > deadline:
                break
            time.sleep(POLL_S / 10)
        else:
            return


def _members(leader: int) -> list[int]:
    stats = ((pid, processes.stat(pid)) for pid in processes.all_pids())
    return [pid for pid, stat in stats if stat.session == leader and stat.state not in "ZX"]
